//! Logins at a node that lacks the latest users.

use raftkv::base::access::AccessMode;

use super::guarded::{Guarded, PASSWORD};
use crate::common::site::Site;
use crate::common::{eventually, require};
use crate::compatibility::resp::Redis;

/// Makes node 1 miss `changes`, and then run alone.
fn miss(site: &mut Site, changes: &str) {
    site.cluster.stop(1);
    site.succeed(&format!("change() {{ raftkv \"$@\" --timeout-ms 60000; }}; {changes}"));
    site.cluster.kill(2);
    site.cluster.kill(3);
    site.cluster.spawn(1);
    eventually("node 1 listens", || site.shell("curl $HTTP/health").0 == 0);
}

/// Runs the commands at the same time, because each one may wait for a leader. Each must print `part`.
fn expect_of_each(site: &Site, commands: &[&str], part: &str) {
    std::thread::scope(|scope| {
        for command in commands {
            scope.spawn(move || site.expect(&format!("{command} || true"), 0, part));
        }
    });
}

fn assert_that_ada_must_try_again(site: &Site) {
    // After some seconds without a leader, the node closes the connections of Redis. So each login gets a new one.
    for command in ["AUTH ada secret", "HELLO 3 AUTH ada secret", "AUTH secret"] {
        Redis::to(&site.cluster.address(1)).expect(command, "-ERR no_leader");
    }
    let commands = [
        "curl -i -uada:secret $HTTP/v1/kv/k",
        r#"curl -i $HTTP/v3/auth/authenticate -d '{"name":"ada","password":"secret"}'"#,
        r#"curl -i $HTTP/v3/kv/range -H "Authorization: $(cat token)" -d '{"key":"aw=="}'"#,
    ];
    expect_of_each(site, &commands, " 503 ");
    let (_, status) = site.shell("raftkv status --token-file token");
    assert!(!status.contains("login_"), "{status}");
}

const ADD_ADA: &str =
    "export RAFTKV_NEW_PASSWORD=secret; change user add ada --home ada/; change user token add ada web > token";

#[test]
fn a_node_without_users_calls_no_login_wrong_or_needless() {
    require!("curl");
    let mut site = Site::prepare(3).start(&[]);
    site.cluster.client().put("k", "v").unwrap();
    miss(&mut site, ADD_ADA);
    assert_that_ada_must_try_again(&site);
}

#[test]
fn a_node_with_old_users_calls_no_login_wrong() {
    require!("curl");
    let mut site = Guarded::over(Site::prepare(3).start(&[]), AccessMode::On).site;
    site.cluster.await_log(1, "authentication is on", 1);
    let as_root = format!("export RAFTKV_USER=root RAFTKV_PASSWORD={PASSWORD}");
    miss(&mut site, &format!("{as_root}; {ADD_ADA}"));
    assert_that_ada_must_try_again(&site);
}

#[test]
fn only_a_node_with_a_leader_says_that_a_certificate_has_no_user() {
    require!("curl");
    let mut site = Site::prepare(2).secured().start(&[]);
    let options = "--certs certs/client --timeout-ms 60000";
    site.succeed(&format!("raftkv user add root --role root --no-password {options}; raftkv auth enable {options}"));
    (1..=2).for_each(|node| site.cluster.await_log(node, "authentication is on", 1));
    let answer = |site: &Site, node, line| site.talk_as("certs/client", &site.cluster.address(node)).say(line).line();
    let ping = "*1\r\n$4\r\nPING\r";
    for node in 1..=2 {
        eventually("the node refuses", || answer(&site, node, "GET k").starts_with("ERR login_required"));
        eventually("the node refuses Redis's client", || answer(&site, node, ping).starts_with("-NOAUTH"));
    }
    site.cluster.kill(2);
    eventually("the node is in doubt", || answer(&site, 1, "GET k").contains("none for the certificate"));
    assert!(answer(&site, 1, ping).starts_with("-ERR no_leader"));
    let commands = [
        "curl -i $AS_CLIENT https://$HTTP/v1/kv/k",
        r#"curl -i $AS_CLIENT https://$HTTP/v3/kv/put -d '{"key":"aw=="}'"#,
    ];
    expect_of_each(&site, &commands, " 503 ");
}
