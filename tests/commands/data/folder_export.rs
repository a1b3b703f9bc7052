//! `raftkv export --dir`.

use crate::common::site::Site;
use crate::common::{require, skip};

const EXPORT: &str = "raftkv export c/ --dir out --delete";

fn site() -> Site {
    let site = Site::prepare(1).start(&[]);
    site.succeed("raftkv put c/a 1; raftkv put c/sub/b 2; raftkv put other 3");
    site.expect(EXPORT, 0, "out: 2 keys as of revision 3; 2 written, 0 removed");
    site
}

fn files(site: &Site) -> String {
    site.succeed("cd out; grep -r '' --exclude .raftkv-export | LC_ALL=C sort | xargs")
}

#[test]
fn a_changed_file_is_replaced_in_one_step_and_keeps_its_mode() {
    let site = site();
    site.succeed("raftkv backup old.backup; chmod 640 out/a; ln out/a opened; raftkv put c/a 9");
    site.succeed("echo left by a kill > out/.raftkv-export.partial");
    site.expect(EXPORT, 0, "1 written");
    assert_eq!(site.succeed("stat -c %a out/a; cat opened"), "640\n1");
    assert_eq!(files(&site), "a:9 sub/b:2\n");
    site.expect("raftkv import out --prefix c/ --delete --dry-run", 0, "0 to add");
    site.succeed(&format!("{EXPORT} --from old.backup"));
    assert_eq!(files(&site), "a:1 sub/b:2\n");
}

#[test]
fn new_files_are_private_or_get_the_named_mode_whatever_the_umask() {
    let site = site();
    let modes = |paths: &str| site.succeed(&format!("stat -c %a {paths} | xargs"));
    site.succeed("umask 000; raftkv export c/ --dir new/private");
    assert_eq!(modes("new new/private new/private/sub new/private/sub/b"), "700 700 700 600\n");
    site.succeed("umask 077; raftkv export c/ --dir shared --mode 644");
    assert_eq!(modes("shared shared/sub shared/sub/b shared/.raftkv-export"), "755 755 644 644\n");

    site.succeed("raftkv put c/a 9; raftkv put c/deep/new 4; raftkv export c/ --dir shared --mode 0640");
    assert_eq!(modes("shared shared/a shared/deep shared/deep/new shared/.raftkv-export"), "755 644 750 640 640\n");
    for mode in ["u+r", "888", "4755", "040"] {
        site.expect(&format!("raftkv export c/ --dir refused --mode {mode}"), 2, "such as 640");
    }
    assert!(!site.path("refused").exists());
}

#[test]
fn the_list_has_the_permissions_that_all_its_files_share() {
    let site = site();
    let mode_after = |script: &str, options: &str| {
        site.succeed(&format!("{script}; raftkv export c/ --dir out {options}"));
        site.succeed("stat -c %a out/.raftkv-export")
    };
    assert_eq!(mode_after("true", ""), "600\n");
    assert_eq!(mode_after("raftkv put c/new 3", "--mode 644"), "600\n");
    assert_eq!(mode_after("chmod 755 out/a out/sub/b", ""), "600\n", "only the owner reaches out/sub");
    assert_eq!(mode_after("chmod 755 out/sub", ""), "644\n");
    assert_eq!(mode_after("raftkv put c/a 9", ""), "644\n");
    assert_eq!(mode_after("chmod 640 out/sub/b", "--mode 644"), "640\n");
    assert_eq!(mode_after("raftkv put c/private 4", ""), "600\n");
    assert_eq!(mode_after("raftkv delete c/private", "--delete"), "640\n");
}

#[test]
fn only_files_that_an_export_has_written_are_removed() {
    let site = site();
    site.succeed("echo mine > out/foreign; echo edited > out/a; raftkv delete --prefix c/");
    site.expect("raftkv export c/ --dir out", 0, "0 removed");
    site.expect("raftkv export typo/ --dir out --delete", 1, "belongs to the prefix c/");
    site.expect(EXPORT, 1, "the prefix has no key");
    site.expect(&format!("{EXPORT} --force"), 0, "out/a: its key is gone, but the file stays");
    assert_eq!(files(&site), "a:edited foreign:mine\n");
    site.expect(&format!("raftkv put c/foreign 4; {EXPORT}"), 1, "move it away");
    site.succeed(&format!("{EXPORT} --force"));
    assert_eq!(files(&site), "a:edited foreign:4\n");
    site.succeed(&format!("raftkv put c/a 5; {EXPORT}"));
    assert_eq!(files(&site), "a:5 foreign:4\n");
    site.expect("raftkv export typo/ --dir new --delete", 1, "the prefix has no key");
}

#[test]
fn a_file_and_a_folder_can_swap_their_names() {
    let site = site();
    site.succeed("raftkv delete --prefix c/; raftkv put c/a/deep/x 5; raftkv put c/sub 6");
    site.expect("raftkv export c/ --dir out", 1, "no file has changed");
    site.expect(&format!("touch out/sub/foreign; {EXPORT}"), 1, "a folder has it; no file has changed");
    site.succeed("mv out/sub/foreign out/sub/.raftkv-export.partial");
    site.expect(EXPORT, 0, "2 written, 2 removed");
    assert_eq!(files(&site), "a/deep/x:5 sub:6\n");
}

#[test]
fn a_key_that_can_not_be_a_file_stops_the_whole_export() {
    let site = site();
    let mut client = site.cluster.client();
    client.put("c/a", "9").unwrap();
    for path in
        ["../x", "sub/../../x", "/x", "", "x/", "./a", "a/x", "x\0", ".GIT/x", ".raftkv-export", &"x".repeat(256)]
    {
        client.put(format!("c/{path}"), "bad").unwrap();
        site.expect(EXPORT, 1, "can't be a file");
        client.delete(format!("c/{path}")).unwrap();
    }
    assert_eq!(files(&site), "a:1 sub/b:2\n");
    assert!(!site.path("x").exists());
}

#[test]
fn no_link_leads_a_write_or_a_removal_out_of_the_folder() {
    let site = site();
    site.succeed("mv out/sub outside; ln -s ../outside out/sub; ln -sf ../outside/b out/a; raftkv put c/sub/b 9");
    site.expect(&format!("{EXPORT} --force"), 1, "a link stands in the place");
    site.expect(&format!("raftkv delete c/sub/b; {EXPORT} --force"), 0, "1 written, 0 removed");
    assert_eq!(site.succeed("cat outside/b out/a"), "21");
}

#[test]
fn a_failed_export_claims_no_file_that_it_has_not_written() {
    let site = site();
    site.succeed("raftkv put c/new 4; raftkv put c/sub/new 5; mkdir out/sub/.raftkv-export.partial");
    site.expect(EXPORT, 1, "may have old and new files");
    site.succeed("rmdir out/sub/.raftkv-export.partial; echo mine > out/sub/new");
    site.expect(EXPORT, 1, "out/sub/new: no export has written this file");
}

#[test]
fn a_replaced_file_has_its_former_acl_and_no_other() {
    require!("setfacl");
    let site = site();
    if site.shell("chmod 600 out/a; setfacl -m user:33:r out/a; setfacl -d -m group:34:r out/sub").0 != 0 {
        return skip("the file system has no ACLs");
    }
    let acls = || site.succeed("getfacl -n out/a out/sub/b");
    let before = acls();
    site.expect(&format!("raftkv put c/a 8; raftkv put c/sub/b 9; {EXPORT}"), 0, "2 written");
    assert_eq!(acls(), before);
}

#[test]
fn a_file_that_equals_its_key_is_adopted() {
    let site = site();
    site.expect(&format!("rm out/.raftkv-export; {EXPORT}"), 0, "0 written");
    site.expect(&format!("raftkv put c/a 9; raftkv delete c/sub/b; {EXPORT}"), 0, "1 written, 1 removed");
}

#[test]
fn the_role_backup_exports_into_a_folder() {
    let site = site();
    site.succeed(
        "raftkv user add root --role root --no-password; raftkv user token add root a > root
         raftkv user add saver --role backup --no-password; raftkv user token add saver a > token
         raftkv put c/a 9; raftkv auth enable --token-file root",
    );
    site.expect(&format!("{EXPORT} --token-file token"), 0, "2 keys as of revision 4; 1 written");
    assert_eq!(files(&site), "a:9 sub/b:2\n");
}
