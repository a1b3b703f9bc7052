//! The probes and the alarm that etcd's tools ask for.

use crate::common::site::Site;
use crate::common::{eventually, require};

/// The body, and then the status.
fn probe(site: &Site, node: usize, path: &str) -> String {
    site.shell(&format!("curl -w '%{{http_code}}' '{}{path}'", site.http(node))).1
}

#[track_caller]
fn await_replies(site: &Site, node: usize, cases: &[(&str, &str, &str)]) {
    for (path, status, part) in cases {
        eventually(&format!("{path} at node {node} gives {status} and {part}"), || {
            let answer = probe(site, node, path);
            answer.ends_with(status) && answer.contains(part)
        });
    }
}

#[test]
fn only_the_probes_for_a_majority_fail_without_a_leader() {
    require!("curl");
    let mut site = Site::prepare(2).start(&[]);
    let intact = [
        ("/readyz?verbose", "200", "[+]linearizable_read ok\n[+]non_learner ok\nok\n"),
        ("/health?serializable=false", "200", r#""health":"true""#),
        ("/livez/linearizable_read", "404", ""),
        ("/version", "200", r#""etcdserver":"3.6.0""#),
    ];
    await_replies(&site, 1, &intact);
    site.cluster.kill(2);
    let alone = [
        ("/health", "200", "RAFT NO LEADER"),
        ("/health?serializable=false", "503", "RAFT NO LEADER"),
        ("/health?exclude=NOSPACE", "503", r#""health":"false""#),
        ("/health?exclude=NOSPACE&serializable=true", "200", r#""health":"true""#),
        ("/readyz", "503", "[-]linearizable_read failed: no_leader\n"),
        ("/readyz?exclude=other&exclude=linearizable_read", "200", "ok\n"),
        ("/readyz/data_corruption", "200", "ok\n"),
    ];
    await_replies(&site, 1, &alone);
    assert_eq!(site.succeed("curl -f $HTTP/livez -H 'Host: pool_1'"), "ok\n");
}

#[test]
fn each_node_shows_a_full_store_until_a_delete_makes_space() {
    require!("curl");
    let mut site = Site::prepare(2).start(&["--data-mib", "1"]);
    let fill =
        "head -c 100000 /dev/zero >value; curl -X PUT -H 'X-Raftkv: 1' --data-binary @value \"$HTTP/v1/kv/k[0-11]\"";
    eventually("the store is full", || site.succeed(fill).contains("no_space"));
    let successor = 3 - site.cluster.leader();
    await_replies(&site, successor, &[("/health", "200", "ALARM NOSPACE")]);
    site.transfer_to(successor);
    let alarms = |node| site.succeed(&format!("curl {}/v3/maintenance/alarm -d '{{}}'", site.http(node)));
    let full = [
        ("/ready?write", "503", "no_space"),
        ("/health?serializable=true", "503", "ALARM NOSPACE"),
        ("/health?exclude=NOSPACE", "200", r#""health":"true""#),
        ("/ready", "200", ""),
        ("/readyz", "200", ""),
        ("/livez", "200", ""),
    ];
    for node in 1..=2 {
        await_replies(&site, node, &full);
        assert!(alarms(node).contains("NOSPACE"));
    }
    site.cluster.client().delete("k5").unwrap();
    for node in 1..=2 {
        await_replies(&site, node, &[("/ready?write", "200", ""), ("/health", "200", r#""health":"true""#)]);
        assert!(!alarms(node).contains("NOSPACE"));
    }
}
