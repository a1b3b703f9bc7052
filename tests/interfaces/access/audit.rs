//! The audit log.

use raftkv::api::{Credentials, MemberChange, Request};
use raftkv::base::access::{AccessChange, AccessMode};
use serde_json::{Value, json};

use super::guarded::{Guarded, PASSWORD, get, put, tenant, user};
use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::{eventually, id, require};
use crate::operation::page_routes::fetch;

pub fn audited(nodes: usize, options: &[&str]) -> Guarded {
    let mut site = Site::prepare(nodes);
    for node in 1..=nodes {
        site.cluster.add_options(node, &["--audit-log", site.path(&format!("audit{node}")).to_str().unwrap()]);
    }
    Guarded::over(site.start(options), AccessMode::On)
}

/// The lines that have all fields of `pattern`.
pub fn lines_like(cluster: &Guarded, node: usize, pattern: &Value) -> Vec<Value> {
    let text = std::fs::read_to_string(cluster.site.path(&format!("audit{node}"))).unwrap_or_default();
    let lines =
        text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(|line| line.parse::<Value>().unwrap());
    lines.filter(|line| pattern.as_object().unwrap().iter().all(|(name, value)| line[name] == *value)).collect()
}

#[track_caller]
fn await_line(cluster: &Guarded, node: usize, pattern: Value) {
    eventually(&format!("node {node} writes {pattern}"), || !lines_like(cluster, node, &pattern).is_empty());
}

#[test]
fn the_log_names_each_user_and_action_and_holds_no_secret() {
    const FORGED: &str = "k\"}\n{\"event\":\"forged\"}";
    let mut cluster = audited(2, &["--audit-writes"]);
    let (leader, follower) = (cluster.leader, cluster.follower());
    cluster.root.add_user(tenant("shop"));
    let token = cluster.root.add_token("shop", "web");
    let mut link = cluster.link(follower, None);
    link.ask(&get("k")).unwrap_err();
    link.log_in(Credentials::password("shop", "a-wrong-password")).unwrap_err();
    link.log_in(Credentials::token(&token)).unwrap();
    link.ask(&put(FORGED, "a-secret-value")).unwrap();
    link.ask(&Request::Scrub).unwrap_err();
    cluster.root.ask(&Request::Image { prefix: "shop/".into() }).unwrap();
    cluster.root.ask(&Request::Transfer { to: Some(id(leader as u32)) }).unwrap();

    for (node, line) in [
        (follower, json!({ "event": "refusal", "user": null, "code": "login_required", "address": "127.0.0.1" })),
        (follower, json!({ "event": "login", "user": "shop", "result": "login_failed" })),
        (follower, json!({ "event": "login", "user": "shop", "result": "ok" })),
        (follower, json!({ "event": "refusal", "user": "shop", "code": "permission_denied" })),
        (leader, json!({ "event": "backup", "user": "root", "prefix": "shop/" })),
        (leader, json!({ "event": "transfer", "user": "root", "member": leader })),
    ] {
        await_line(&cluster, node, line);
    }
    for node in [leader, follower] {
        await_line(&cluster, node, json!({ "event": "set_mode", "mode": "on", "node": node }));
        await_line(&cluster, node, json!({ "event": "add_user", "user": "root", "name": "shop", "roles": ["home"] }));
        await_line(&cluster, node, json!({ "event": "add_token", "name": "shop", "label": "web" }));
        await_line(&cluster, node, json!({ "event": "write", "user": "shop", "key": format!("shop/{FORGED}") }));
        let text = json!(lines_like(&cluster, node, &json!({}))).to_string();
        for secret in [PASSWORD, &token, "a-wrong-password", "a-secret-value", "$2"] {
            assert!(!text.contains(secret), "{secret} in {text}");
        }
    }
}

#[test]
fn a_restart_repeats_no_line_and_a_renamed_file_gets_a_successor() {
    let mut cluster = audited(1, &[]);
    cluster.root.add_user(tenant("shop"));
    cluster.root.ask(&put("k", "v")).unwrap();
    assert_eq!(cluster.site.cluster.stop(1), Some(0));
    cluster.site.cluster.start_all();
    let mut root = cluster.link(1, Some("root"));
    root.change(AccessChange::AddRole { role: "before".into() });
    await_line(&cluster, 1, json!({ "role": "before" }));
    assert_eq!(lines_like(&cluster, 1, &json!({ "name": "shop" })).len(), 1);
    assert!(lines_like(&cluster, 1, &json!({ "event": "write" })).is_empty());

    cluster.site.succeed("mv audit1 rotated");
    root.change(AccessChange::AddRole { role: "after".into() });
    await_line(&cluster, 1, json!({ "role": "after" }));
    assert_eq!(lines_like(&cluster, 1, &json!({})).len(), 1);
}

#[test]
fn a_restart_adds_the_lines_that_a_crash_has_lost() {
    let mut cluster = audited(1, &[]);
    for role in ["kept", "lost"] {
        cluster.root.change(AccessChange::AddRole { role: role.into() });
    }
    assert_eq!(cluster.site.cluster.stop(1), Some(0));
    let time = lines_like(&cluster, 1, &json!({ "role": "lost" }))[0]["time"].clone();
    cluster.site.succeed("sed -i /lost/d audit1");
    cluster.site.cluster.start_all();
    await_line(&cluster, 1, json!({ "role": "lost", "user": "root", "applied": "after a restart", "time": time }));
    assert_eq!(lines_like(&cluster, 1, &json!({ "role": "kept" })).len(), 1);
}

#[test]
fn the_log_has_changes_of_members_and_the_refusals_of_a_trial() {
    let mut cluster = audited(1, &[]);
    cluster.root.change(AccessChange::SetMode(AccessMode::Trial));
    cluster.link(1, None).ask(&get("k")).unwrap();
    await_line(&cluster, 1, json!({ "event": "would_refuse", "user": null, "code": "login_required" }));
    cluster.root.ask(&Request::ChangeMembers { change: MemberChange::Remove { id: id(1) }, force: false }).unwrap_err();
    await_line(&cluster, 1, json!({ "event": "change_members", "user": "root", "member": 1 }));
    await_line(
        &cluster,
        1,
        json!({ "event": "members", "members": [format!("1={}", cluster.site.cluster.address(1))] }),
    );
}

#[test]
fn each_watcher_that_loses_its_right_gets_one_line() {
    let mut cluster = audited(1, &[]);
    cluster.root.add_user(tenant("shop"));
    let token = cluster.root.add_token("shop", "web");
    cluster.root.ask(&put("shop/k", "v")).unwrap();
    // One watcher polls alone, and two share a poll.
    let mut watchers = [(); 3].map(|()| netcat(&cluster.site.cluster, 1));
    watchers.iter_mut().for_each(|talk| talk.say(&format!("LOGIN {token}\nWATCH FROM 1")).hear("OK\n1 PUT k v"));
    cluster.root.change(AccessChange::RevokeRole { user: "shop".into(), role: "home".into() });
    watchers.iter_mut().for_each(|talk| assert!(talk.line().starts_with("ERR permission_denied")));
    // The lines are in order, so this one shows that all earlier ones are written.
    cluster.link(1, None).log_in(Credentials::password("last", "a-wrong-password")).unwrap_err();
    await_line(&cluster, 1, json!({ "event": "login", "result": "login_failed" }));
    assert_eq!(lines_like(&cluster, 1, &json!({ "event": "refusal", "user": "shop" })).len(), 3);
}

#[test]
fn a_certificate_logs_in_once_for_each_connection_at_both_ports() {
    require!("curl");
    let mut site = Site::prepare(1).secured();
    site.cluster.add_options(1, &["--audit-log", site.path("audit1").to_str().unwrap()]);
    let site = site.start(&[]);
    let as_client = |script: &str| site.succeed(&format!("export RAFTKV_CERTS=certs/client; {script}"));
    as_client("for name in root client; do raftkv user add $name --role root --no-password; done; raftkv auth enable");
    let logins =
        || site.succeed(r#"grep -c '"user":"client".*"by":"certificate"' audit1; true"#).trim().parse::<u32>().unwrap();
    let count_after = |script: &str, role: &str| {
        as_client(&format!("{script}; raftkv role add {role}"));
        eventually("the change is logged", || site.shell(&format!("grep -q {role} audit1")).0 == 0);
        logins()
    };
    let (first, second) = (count_after("true", "first"), count_after("true", "second"));
    let third = count_after("curl $AS_CLIENT https://$HTTP/v1/status https://$HTTP/v1/status", "third");
    assert!(second > first && third - second == second - first + 1, "{first} {second} {third}");
}

#[test]
fn a_full_disk_costs_lines_but_no_request() {
    require!("curl");
    let site = Site::prepare(1).start(&["--audit-log", "/dev/full", "--audit-writes"]);
    site.succeed("raftkv put a 1; raftkv put b 2");
    eventually("both lines are counted", || {
        let metrics = site.succeed("curl $HTTP/metrics");
        let dropped = metrics.lines().find_map(|line| line.strip_prefix("raftkv_audit_dropped_total "));
        dropped.unwrap().parse::<u64>().unwrap() >= 2
    });
    site.cluster.await_log(1, "its lines are dropped", 1);
}

#[test]
fn a_late_line_about_the_members_claims_no_time() {
    let mut cluster = audited(2, &[]);
    let untimed = json!({ "event": "members", "time": null });
    for node in 1..=2 {
        await_line(&cluster, node, json!({ "event": "set_mode" }));
        assert_eq!(lines_like(&cluster, node, &untimed), [Value::Null; 0]);
    }
    // Without authentication, no snapshot shortens the replay.
    cluster.site = Site::prepare(1).start(&[]);
    cluster.site.cluster.client().put("k", "v").unwrap();
    cluster.site.cluster.stop(1);
    let path = cluster.site.path("audit1");
    cluster.site.cluster.add_options(1, &["--audit-log", path.to_str().unwrap()]);
    cluster.site.cluster.start_all();
    await_line(&cluster, 1, untimed);
}

#[test]
fn a_user_cannot_pose_as_the_rescue_login() {
    let mut cluster = audited(1, &["--audit-writes"]);
    cluster.root.add_user(user("(rescue)", &["root"]));
    cluster.link(1, Some("(rescue)")).ask(&put("k", "v")).unwrap();
    await_line(&cluster, 1, json!({ "event": "write", "user": "\"(rescue)\"" }));
    assert!(lines_like(&cluster, 1, &json!({ "user": "(rescue)" })).is_empty());
}

#[test]
fn a_signed_token_is_logged_as_a_login_and_fails_at_the_native_port() {
    require!("curl");
    let mut cluster = audited(1, &[]);
    cluster.root.add_user(tenant("shop"));
    let token = fetch(&cluster.site, 1, "/v1/login", &format!("-X POST -ushop:{PASSWORD}"))["token"].take();
    let await_failures = |count| {
        let failure = json!({ "event": "login", "result": "login_failed" });
        fetch(&cluster.site, 1, "/v1/user", &format!("--oauth2-bearer {token}0"));
        eventually("the failure is logged", || lines_like(&cluster, 1, &failure).len() == count);
    };
    let logins = || lines_like(&cluster, 1, &json!({ "event": "login", "user": "shop", "result": "ok" })).len();
    await_failures(1);
    let before = logins();
    assert_eq!(fetch(&cluster.site, 1, "/v1/user", &format!("--oauth2-bearer {token}"))["user"], "shop");
    await_failures(2);
    assert!(logins() > before);
    let refusals = json!(lines_like(&cluster, 1, &json!({ "event": "refusal" }))).to_string();
    assert!(!refusals.contains("revision"), "{refusals}");
    cluster.link(1, None).log_in(Credentials::token(token.as_str().unwrap())).unwrap_err();
}
