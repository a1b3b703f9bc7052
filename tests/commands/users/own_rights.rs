//! The commands of a user who is not root, in each mode.

use super::*;

/// Adds ada, who may use the keys below `invoices/`.
fn add_ada(root: &Shell) {
    root.succeed("role add billing");
    root.succeed("role grant billing readwrite --prefix invoices/");
    root.add_user("ada --role billing");
}

#[test]
fn a_home_confines_exports_and_backups_in_each_mode() {
    let cluster = Processes::start(1);
    let (root, shop) = (protect(&cluster), Shell::for_user(&cluster, "shop"));
    root.succeed("put other 1");
    shop.succeed("put cart 1");
    for mode in ["auth enable --trial", "auth disable"] {
        root.succeed(mode);
        assert_eq!(shop.succeed("export").trim(), "PUT cart 1");
        shop.fail(&format!("backup {}", path(&cluster, "refused")), 1, "without a home");
    }
}

#[test]
fn a_command_that_works_is_no_refusal() {
    let mut cluster = Processes::prepare(1);
    let audit = path(&cluster, "audit");
    cluster.add_options(1, &["--audit-log", &audit]);
    cluster.start_all();
    let (root, ada) = (protect(&cluster), Shell::for_user(&cluster, "ada"));
    add_ada(&root);
    for mode in ["auth enable --trial", "auth enable"] {
        root.succeed(mode);
        ada.succeed("export invoices/");
        ada.succeed("status");
        Shell::anonymous(&cluster).succeed("auth status");
        ada.run("get forbidden", "");
    }
    cluster.stop(1);
    let lines = std::fs::read_to_string(audit).unwrap();
    assert_eq!((lines.matches("refus").count(), lines.matches("forbidden").count()), (2, 2), "{lines}");
}

#[test]
fn the_export_of_a_prefix_takes_an_image_of_only_that_prefix() {
    let mut cluster = Processes::prepare(1);
    let audit = path(&cluster, "audit");
    cluster.add_options(1, &["--audit-log", &audit]);
    cluster.start_all();
    let root = protect(&cluster);
    root.succeed("put --ttl 1h invoices/1 open");
    assert!(root.succeed("export invoices/").contains("ms PUT invoices/1 open"));
    cluster.stop(1);
    let lines = std::fs::read_to_string(audit).unwrap();
    let images: Vec<&str> = lines.lines().filter(|line| line.contains("\"backup\"")).collect();
    assert!(matches!(images[..], [image] if image.contains("invoices/")), "{lines}");
}

#[test]
fn a_user_sees_its_rights_with_a_secret_from_the_file_of_a_variable() {
    let cluster = Processes::start(1);
    let root = protect(&cluster);
    add_ada(&root);
    let token = file(&cluster, "token", root.succeed("user token add ada web"));
    let password = file(&cluster, "password", password_of("ada"));
    let with = |name, value| Shell::anonymous(&cluster).with(name, value);
    for shell in [with("RAFTKV_TOKEN_FILE", &token), with("RAFTKV_PASSWORD_FILE", &password).with("RAFTKV_USER", "ada")]
    {
        let output = shell.run("user show", "");
        assert!(output.stderr.is_empty() && said(&output).contains("prefix \"invoices/\""), "{}", said(&output));
    }
}
