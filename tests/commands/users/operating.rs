//! Backups, new nodes and certificates in a cluster that demands a login.

use std::fs;
use std::path::Path;

use raftkv::tls::{Certificates, TlsFiles};

use super::*;
use crate::common::site::Site;
use crate::common::{RAFTKV, eventually, require};

#[track_caller]
fn offline(line: &str) -> String {
    let output = Command::new(RAFTKV).args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {}", said(&output));
    said(&output)
}

#[test]
fn adding_a_user_if_absent_leaves_an_existing_user_alone() {
    let cluster = Processes::start(1);
    let root = protect(&cluster);
    root.fail("user add shop --no-password", 1, "has this name already");
    root.succeed("user add shop --no-password --if-absent");
    Shell::for_user(&cluster, "shop").succeed("put a 1");
    root.fail("user add ada --no-password --role missing --if-absent", 1, "role");
    root.add_user("ada --if-absent");
    Shell::for_user(&cluster, "ada").succeed("user show");
}

#[test]
fn a_restore_keeps_users_roles_quotas_and_the_mode() {
    let mut cluster = Processes::start(1);
    let (root, shop) = (protect(&cluster), Shell::for_user(&cluster, "shop"));
    root.add_user("nightly --role backup");
    for line in ["role add r", "role grant r read k", "quota set shop/ --keys 5", "user token add shop t"] {
        root.succeed(line);
    }
    shop.succeed("put a 1");
    let state = || ["user list", "role list", "quota list", "auth status"].map(|line| root.succeed(line));
    let (before, backup) = (state(), path(&cluster, "backup"));
    Shell::for_user(&cluster, "nightly").succeed(&format!("backup {backup}"));
    offline(&format!("verify {backup}"));

    cluster.stop(1);
    fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    let restore = format!("restore {backup} --data-dir {} --address {}", path(&cluster, "node1"), cluster.address(1));
    assert!(offline(&restore).contains("authentication is on"));
    cluster.spawn(1);
    assert_eq!(state(), before);
    assert_eq!(shop.succeed("get a"), "1\n");
    Shell::anonymous(&cluster).fail("get a", 1, "login_required");
}

#[test]
fn a_missing_right_or_login_exits_as_a_refusal() {
    let cluster = Processes::start(1);
    protect(&cluster);
    // A request about a node has a fixed time limit, so a late answer gives another exit status.
    let await_refusal = |shell: Shell, line: &str, causes: &[&str]| {
        eventually(&format!("{line} is refused with one of {causes:?}"), || {
            let output = shell.run(line, "");
            assert!(!output.status.success(), "{line}: {}", said(&output));
            output.status.code() == Some(1) && causes.iter().any(|cause| said(&output).contains(cause))
        });
    };
    for line in ["scrub", "scrub --json", "snapshot", "slow", "status --latency", "transfer 1", "member remove 2"] {
        await_refusal(Shell::for_user(&cluster, "shop"), line, &["shop"]);
        await_refusal(Shell::anonymous(&cluster), line, &["login", "log in"]);
    }
    Shell::for_user(&cluster, "shop").fail("status --check --wait", 1, "needs the role monitor");
    Shell::anonymous(&cluster).fail("status --check --wait", 1, "login");
}

#[test]
fn a_new_node_waits_until_root_adds_it() {
    let mut cluster = Processes::start(1);
    let root = protect(&cluster);
    let new = cluster.add_joining(1);
    cluster.spawn(new);
    cluster.await_log(new, "raftkv member add", 1);
    assert!(Shell::for_user(&cluster, "root").succeed("status").contains(&cluster.address(new)));
    root.succeed(&format!("member add {new}={}", cluster.address(new)));
    await_on(&cluster);

    cluster.stop(1);
    let recover = ["recover", "--new-cluster", "--yes", "--data-dir", &path(&cluster, "node1")];
    let refused = Command::new(RAFTKV).args(recover).output().unwrap();
    assert!(said(&refused).contains("it requires a login"), "{}", said(&refused));
    cluster.stop(new);
    assert!(offline(&recover.join(" ")).contains("authentication is on"));
}

#[test]
fn a_lone_node_whose_options_name_a_protected_cluster_serves_nothing() {
    let protected = Processes::start(1);
    protect(&protected);
    let mut lone = Processes::start(1);
    lone.stop(1);
    lone.add_options(1, &["--join", &protected.address(1)]);
    lone.spawn(1);
    lone.await_log(1, "a cluster with users", 1);

    // The node may have stopped before its directory had recorded the id of its cluster.
    lone.stop(1);
    forget_cluster(&lone.data_dir(1).join("identity"));
    lone.spawn(1);
    lone.await_log(1, "a cluster with users", 2);
}

fn forget_cluster(identity: &Path) {
    let text = fs::read_to_string(identity).unwrap();
    let head = format!("{}cluster: -\n", &text[..text.find("cluster: ").unwrap()]);
    fs::write(identity, format!("{head}checksum: {:08x}\n", crc32fast::hash(head.as_bytes()))).unwrap();
}

#[test]
fn a_client_logs_in_over_tls_with_only_the_authority_or_by_its_certificate() {
    let mut cluster = Processes::prepare(1);
    let (certs, public) = (path(&cluster, "certs"), path(&cluster, "public"));
    offline(&format!("certs new-cluster {certs} --nodes 1=localhost"));
    offline(&format!("certs add-user {certs} Ada.L"));
    fs::create_dir(&public).unwrap();
    fs::copy(format!("{certs}/client/ca.pem"), format!("{public}/ca.pem")).unwrap();
    cluster.certificates = Some(Certificates::load(TlsFiles::of_authority(format!("{public}/ca.pem"))).unwrap());
    cluster.add_options(1, &["--certs", &format!("{certs}/node1"), "--tls-mode", "login"]);
    cluster.start_all();

    let root = Shell::for_user(&cluster, "root").with("RAFTKV_CERTS", &public);
    root.add_user("root --role root");
    root.succeed("user add Ada.L --home ada/ --no-password");
    root.succeed("auth enable");
    let with_folder = |folder: &str| Shell::anonymous(&cluster).with("RAFTKV_CERTS", folder);
    with_folder(&format!("{certs}/Ada.L")).succeed("put a 1");
    assert_eq!(root.succeed("get ada/a"), "1\n");
    with_folder(&public).fail("get a", 1, "login_required");
    with_folder(&format!("{certs}/client")).fail("get a", 1, "login_required");
    Shell::for_user(&cluster, "root").fail("get a", 1, "tls_required");
    assert!(offline(&format!("certs revoke {certs} Ada.L")).contains("Ada.L is revoked. Copy crl.pem to all nodes. "));
    assert!(offline(&format!("certs revoke {certs} node1")).contains("to all nodes and clients. "));
}

#[test]
fn root_sets_a_lost_password_at_a_node_with_a_rescue_password() {
    let mut cluster = Processes::start(3);
    protect(&cluster);
    let rescue = file(&cluster, "rescue", "a temporary password\n");
    cluster.stop(1);
    cluster.add_options(1, &["--rescue-password-file", &rescue]);
    cluster.spawn(1);
    let operator =
        Shell { servers: vec![cluster.address(1)], variables: Vec::new() }.with("RAFTKV_NEW_PASSWORD", "new");
    operator.succeed(&format!("user password root --user root --password-file {rescue}"));
    Shell::for_user(&cluster, "root").with("RAFTKV_PASSWORD", "new").succeed("user list");
}

#[test]
fn a_user_with_the_lowest_rate_gets_its_status_its_export_and_its_backup() {
    let cluster = Processes::start(1);
    let (root, shop) = (protect(&cluster), Shell::for_user(&cluster, "shop"));
    root.add_user("nightly --role backup --role monitor --rate 1");
    shop.succeed("put a 1");
    root.succeed("user set shop --rate 1");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            assert_eq!(shop.succeed("export").trim(), "PUT a 1");
            assert!(shop.succeed("status").contains("leader"));
        });
        let nightly = Shell::for_user(&cluster, "nightly");
        nightly.succeed(&format!("backup {}", path(&cluster, "backup")));
        assert!(nightly.succeed("status").contains("DISK FREE"));
    });
}

#[test]
fn a_client_that_has_or_gets_no_certificate_learns_the_way_out() {
    require!("curl");
    let site = Site::prepare(1).secured().start(&[]);
    site.succeed("mkdir public; cp certs/client/ca.pem public");
    for (command, status) in [
        ("raftkv get k", 1),
        ("raftkv status", 1),
        ("raftkv get k --certs public", 3),
        ("raftkv status --certs public", 3),
        ("curl --cacert public/ca.pem https://$HTTP/v1/keys", 0),
    ] {
        site.expect(command, status, "--tls-mode login");
    }
}
