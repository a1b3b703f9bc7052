//! `raftkv import DIR`.

use rustix::process::Signal;

use crate::common::site::Site;
use crate::common::talk::Running;
use crate::common::terminal::Terminal;
use crate::common::{RAFTKV, eventually, require};

const IMPORT: &str = "raftkv import files --prefix c/";

/// The folder `files` is imported at revision 1.
fn site() -> Site {
    let site = Site::prepare(1).start(&[]);
    site.succeed(
        "mkdir -p files/sub files/.git; printf 1 > files/a; printf 2 > files/sub/b; echo secret > files/.git/config",
    );
    site.expect(&format!("{IMPORT} --yes"), 0, "Changed 2 keys at revision 1.");
    site
}

#[test]
fn an_import_writes_only_the_differences_at_one_revision() {
    let site = site();
    site.expect(&format!("{IMPORT} --dry-run"), 0, "0 to add, 0 to change, 0 to delete.");
    site.succeed("raftkv put c/old x; raftkv put c2 x; printf 3 > files/a; ln -s sub/b files/link");
    site.expect(&format!("{IMPORT} --dry-run"), 6, "1 to add, 1 to change, 0 to delete.\n1 key has no file");
    site.expect(&format!("{IMPORT} --delete"), 1, "--yes");
    site.expect(&format!("{IMPORT} --delete --yes --json"), 0, r#"{"keys":3,"revision":4}"#);
    assert_eq!(site.succeed("raftkv watch --from 4 --limit 1"), "4 PUT c/a 3\n4 PUT c/link 2\n4 DELETE c/old\n");
    site.expect(IMPORT, 0, "Nothing has changed.");
}

#[test]
fn a_folder_may_be_deeper_than_the_limit_of_descriptors() {
    let site = site();
    let deep = "d/".repeat(200);
    site.succeed(&format!("mkdir -p files/{deep}; printf 3 > files/{deep}k; ulimit -n 128; {IMPORT} --yes"));
    assert_eq!(site.succeed(&format!("raftkv get c/{deep}k")), "3\n");
}

#[test]
fn any_change_of_the_prefix_during_the_question_stops_the_import() {
    require!("script");
    let site = site();
    site.succeed("printf 3 > files/a");
    let line =
        format!("{RAFTKV} import {} --prefix c/ --server {}", site.path("files").display(), site.cluster.address(1));
    for (change, status, value) in [
        ("raftkv put c/sub/b x", 6, "1\n"),
        ("raftkv put c/new x", 6, "1\n"),
        ("raftkv delete c/new", 6, "1\n"),
        ("raftkv delete c/sub/b; raftkv put c/new x", 6, "1\n"),
        ("raftkv put elsewhere x", 0, "3\n"),
    ] {
        let mut terminal = Terminal::run(&line, &site.path("state"));
        terminal.expect("Type yes");
        site.succeed(change);
        terminal.type_in("yes\n");
        assert_eq!(terminal.end(), Some(status), "{change}");
        assert_eq!(site.succeed("raftkv get c/a"), value);
    }
}

#[test]
fn a_doubtful_folder_or_prefix_changes_nothing() {
    let site = site();
    for (preparation, status, cause) in [
        ("rmdir new", 1, "No such file"),
        ("rmdir new; echo PUT a 1 > new", 2, "need a folder"),
        ("mkdir new/.git new/sub; touch new/.git/HEAD", 1, "has no file"),
        ("ln -s ../files/a new/a", 1, "leads out"),
        ("ln -s ../files new/a", 1, "leads out"),
        ("cp -r files/.git new; ln -s .git/config new/a", 1, "leads out"),
        ("ln -s . new/a", 1, "loop"),
        ("ln -s nowhere new/a", 1, "new/a: this link leads nowhere"),
        ("mkfifo new/a", 1, "pipe"),
        ("truncate -s 2M new/a", 1, "value_too_large"),
        ("truncate -s 1M new/a new/b", 1, "transaction_too_large"),
        ("(cd new; seq 4097 | xargs touch)", 1, "too_many_keys"),
    ] {
        site.succeed(&format!("rm -rf new; mkdir new; {preparation}"));
        site.expect("raftkv import new --prefix c/ --delete --yes", status, cause);
    }
    site.expect("raftkv import files --prefix '' --delete --yes", 2, "needs a --prefix");
    site.expect("raftkv import files --prefix / --delete --yes", 2, "needs a --prefix");
    for file in ["a/x", "sub"] {
        site.expect(
            &format!("rm -r new; mkdir -p new/a; touch new/{file}; raftkv import new --prefix c/ --yes"),
            1,
            "add --delete",
        );
    }
    site.expect("raftkv import files --prefix c --delete --yes", 2, "as in c/");
    site.expect("echo PUT c/a 9 | raftkv import --dry-run", 2, "FILE");
    assert_eq!(site.succeed("raftkv export").trim(), "PUT c/a 1\nPUT c/sub/b 2");
}

#[test]
fn all_files_of_the_largest_folder_can_change_at_once() {
    let site = site();
    for content in [1, 2] {
        site.succeed(&format!("mkdir -p many; for name in $(seq 4096); do echo {content} > many/$name; done"));
        site.expect("raftkv import many --prefix m/ --yes | tail -n 1", 0, "Changed 4096 keys");
    }
}

#[test]
fn a_user_with_a_home_imports_and_exports_within_it() {
    let site = site();
    site.succeed(&format!(
        "export RAFTKV_NEW_PASSWORD='a long password'; raftkv user add root --role root; raftkv user add shop --home shop/
         export RAFTKV_PASSWORD=\"$RAFTKV_NEW_PASSWORD\" RAFTKV_USER=root; raftkv auth enable
         raftkv put shop/c/old x; {IMPORT} --delete --yes --user shop; raftkv export c/ --dir out --user shop
         diff -r -x '.*' files out; raftkv get -e shop/c/sub/b"
    ));
    site.expect(
        "RAFTKV_PASSWORD='a long password' raftkv export c/ --dir out --user root",
        1,
        "prefix shop/c/, not to c/",
    );
}

#[test]
fn a_mounted_configmap_is_stored_once_at_any_depth() {
    let site = Site::prepare(1).start(&[]);
    // The kubelet has switched the version, but has neither linked the new file nor removed the old link yet.
    site.succeed(
        "mkdir -p files/app/..2027_01_01.1/sub files/app/..2026_12_31.1; printf 0 > files/..plain; cd files/app
         printf 1 > ..2027_01_01.1/a; printf 2 > ..2027_01_01.1/sub/b; printf 3 > ..2026_12_31.1/old
         ln -s ..2027_01_01.1 ..data; ln -s ..data/a a; ln -s ..data/old old",
    );
    site.succeed(&format!("{IMPORT} --yes; raftkv import files/app --prefix d/ --yes"));
    assert_eq!(site.succeed("raftkv list --values"), "c/..plain 0\nc/app/a 1\nc/app/sub/b 2\nd/a 1\nd/sub/b 2\n");
}

/// The link switches while the import waits for its first answer, and git-sync deletes the old version.
#[test]
fn an_import_through_a_link_that_switches_stores_one_version() {
    let site = Site::prepare(1).start(&[]);
    site.succeed("mkdir old new; printf 1 > old/a; printf 2 > new/a; printf 3 > new/b; ln -s old files");
    site.cluster.signal(1, Signal::STOP);
    let mut import = Running::start_line(&site.cluster, &format!("{IMPORT} --yes --timeout-ms 60000"));
    let descriptors = format!("/proc/{}/fd", import.process.id());
    eventually("the import has found its files, and connects", || {
        // The first three descriptors are the test's own sockets.
        site.shell(&format!("ls -l {descriptors} | grep -c socket:"))
            .1
            .trim()
            .parse::<u32>()
            .is_ok_and(|count| count > 3)
    });
    site.succeed("ln -sfn new files; rm -r old");
    site.cluster.signal(1, Signal::CONT);
    assert_eq!(import.end().0, Some(0));
    assert_eq!(site.succeed("raftkv list --values"), "c/a 2\nc/b 3\n");
}
