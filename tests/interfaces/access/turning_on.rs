//! The ways from an open cluster to a protected one, and back in after a lost password.

use raftkv::api::{Credentials, ErrorCode, Outcome, Request};
use raftkv::base::Instruction;
use raftkv::base::access::{AccessChange, AccessMode};

use super::guarded::{Guarded, Link, PASSWORD, get, hash_of, put, user};
use crate::common::require;
use crate::common::site::Site;
use crate::compatibility::rest::Gateway;

#[test]
fn a_trial_serves_and_counts_forbidden_requests_and_open_connections_follow_the_mode() {
    require!("curl");
    let mut cluster = Guarded::over(Site::prepare(1).start(&[]), AccessMode::Trial);
    cluster.root.add_user(user("ada", &[]));
    let mut links = [cluster.link(1, None), cluster.link(1, Some("ada"))];
    let mut answers =
        || links.each_mut().map(|link| [get("k"), put("k", "v")].map(|it| link.ask(&it).err().map(|e| e.code)));
    assert_eq!(answers(), [[None; 2]; 2]);
    let metrics =
        cluster.site.expect(&format!("curl -uroot:{PASSWORD} $HTTP/metrics"), 0, "raftkv_trial_refusals_total 4\n");
    assert!(metrics.contains("raftkv_authentication{mode=\"trial\"} 1\n"));
    cluster.site.cluster.await_log(1, "would be refused", 1);

    cluster.root.change(AccessChange::SetMode(AccessMode::On));
    assert_eq!(answers(), [[Some(ErrorCode::LoginRequired); 2], [Some(ErrorCode::PermissionDenied); 2]]);
    cluster.root.change(AccessChange::SetMode(AccessMode::Off));
    assert_eq!(answers(), [[None; 2]; 2]);
}

#[test]
fn the_holder_of_a_node_replaces_a_lost_root_password() {
    const RESCUE: &str = "only-for-the-rescue";
    let mut cluster = Guarded::start(3);
    cluster.root.change(AccessChange::SetPassword { user: "root".into(), hash: Some(hash_of("lost")) });
    let (node, file) = (cluster.follower(), cluster.site.path("rescue.txt"));
    std::fs::write(&file, format!("\u{feff}{RESCUE}\r\n")).unwrap();
    cluster.site.cluster.stop(node);
    cluster.site.cluster.add_options(node, &["--rescue-password-file", file.to_str().unwrap()]);
    cluster.site.cluster.start_all();
    cluster.site.cluster.converge();

    let rescue = Credentials::password("root", RESCUE);
    assert_eq!(cluster.link(cluster.leader, None).log_in(rescue.clone()).unwrap_err().code, ErrorCode::LoginFailed);
    let call = format!(r#"auth/authenticate {{"name":"root","password":"{RESCUE}"}}"#);
    let (_, answer) = Gateway::to(&cluster.site.http(node)).ask(&call);
    assert!(answer["message"].as_str().unwrap().contains("raftkv user password root"), "{answer}");
    let mut link = cluster.link(node, None);
    link.log_in(rescue).unwrap();
    link.change(AccessChange::SetPassword { user: "root".into(), hash: Some(hash_of(PASSWORD)) });
    cluster.link(cluster.leader, Some("root")).ask(&put("k", "v")).unwrap();
    let Ok(Outcome::Status(status)) = link.ask(&Request::Status) else { panic!("the node gives no status") };
    assert!(status.problems.iter().any(|problem| problem.contains("--rescue-password-file")), "{status:?}");
    assert!(!cluster.site.cluster.log(node).contains(RESCUE));
}

#[test]
fn a_node_refuses_a_short_rescue_password_and_an_audit_log_that_it_cannot_write() {
    let site = Site::prepare(1);
    for (options, part) in [
        ("--rescue-password-file short.txt", "needs 12 to"),
        ("--rescue-password-file missing.txt", "the file of --rescue-password-file can't be read"),
        ("--audit-log missing/audit.log", "can't be opened"),
        ("--audit-writes", "needs --audit-log"),
    ] {
        site.expect(
            &format!("echo short > short.txt; raftkv node --id 1 --listen $NODE --data-dir d {options}"),
            10,
            part,
        );
    }
}

#[test]
fn no_change_removes_the_last_login_with_the_role_root() {
    use AccessChange::*;
    let refuses = |link: &mut Link, change: AccessChange| {
        let refusal = link.ask(&Instruction::from(change).into()).unwrap_err();
        assert!(refusal.message.contains("nobody could act as root"), "{refusal:?}");
    };
    let no_password = |user: &str| SetPassword { user: user.into(), hash: None };
    let mut cluster = Guarded::start(1);
    cluster.root.change(RemoveToken { user: "root".into(), label: "tests".into() });
    refuses(&mut cluster.root, no_password("root"));

    cluster.root.add_user(user("admin", &["root"]));
    let mut admin = cluster.link(1, None);
    admin.log_in(Credentials::token(cluster.root.add_token("admin", "only"))).unwrap();
    admin.change(no_password("root"));
    admin.change(no_password("admin"));
    refuses(&mut admin, RemoveToken { user: "admin".into(), label: "only".into() });
    refuses(&mut admin, RevokeRole { user: "admin".into(), role: "root".into() });
    refuses(&mut admin, RemoveUser { user: "admin".into() });

    admin.change(SetMode(AccessMode::Off));
    admin.change(RemoveUser { user: "admin".into() });
    refuses(&mut cluster.link(1, None), SetMode(AccessMode::On));
}
