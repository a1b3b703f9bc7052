//! The status, the checks, the probes and the metrics give one account of a cluster's problems.

use std::time::Duration;

use raftkv::api::{Credentials, ErrorCode};
use serde_json::{Value, json};

use crate::common::site::Site;
use crate::common::{WAIT_MAX, eventually, id, repeat_until, require};

const ADD_USERS: &str = "RAFTKV_NEW_PASSWORD=secret-of-root raftkv user add root --role root --timeout-ms 60000
                         RAFTKV_NEW_PASSWORD=secret-of-shop raftkv user add shop --home shop/; raftkv auth enable";
const AS_ROOT: &str = "export RAFTKV_USER=root RAFTKV_PASSWORD=secret-of-root";

fn codes(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|item| item["code"].as_str().unwrap()).collect()
}

#[test]
fn a_rate_limit_at_work_is_a_notice_that_fails_no_check() {
    require!("curl");
    let site = Site::prepare(1).start(&[]);
    site.succeed(&format!("{ADD_USERS}; {AS_ROOT}; raftkv user set shop --rate 1"));
    eventually("the user is throttled", || {
        site.shell("curl -u shop:secret-of-shop $HTTP/v1/kv/cart").1.contains("rate_limited")
    });

    site.succeed(&format!("{AS_ROOT}; raftkv status --check; raftkv scrub; curl -f $HTTP/ready"));
    let status: Value = serde_json::from_str(&site.succeed(&format!("{AS_ROOT}; raftkv status --json"))).unwrap();
    let node = &status["nodes"][0];
    assert_eq!((&node["problems"], codes(&node["notices"])), (&json!([]), vec!["rate_limited"]));
    site.expect(&format!("{AS_ROOT}; raftkv status"), 0, "notice from node 1: it has refused clients");
    let metrics = site.expect("curl -fu root:secret-of-root $HTTP/metrics", 0, "\nraftkv_problems 0\n");
    assert!(metrics.contains("\nraftkv_problems_by_code{code=\"rate_limited\",severity=\"notice\"} 1\n"), "{metrics}");
}

#[test]
fn a_full_cluster_has_one_code_in_the_status_the_check_and_the_metrics_and_raises_the_alarm() {
    require!("curl");
    let mut site = Site::prepare(1).start(&["--data-mib", "1"]);
    site.cluster.converge();
    let mut client = site.cluster.client_of(&[1], Duration::from_secs(1));
    let mut keys = 0..;
    repeat_until("the cluster is full", WAIT_MAX, || {
        let put = client.put(format!("k{}", keys.next().unwrap()), vec![0; 50_000]);
        put.is_err_and(|error| error.is(ErrorCode::NoSpace))
    });

    let status: Value = serde_json::from_str(&site.succeed("raftkv status --json")).unwrap();
    assert!(codes(&status["nodes"][0]["problem_details"]).contains(&"no_space"), "{status}");
    site.expect("raftkv status --check --json", 1, r#""code":"no_space""#);
    site.expect("curl $HTTP/metrics", 0, r#"raftkv_problems_by_code{code="no_space",severity="warning"} 1"#);
    site.expect("curl $HTTP/health", 0, "ALARM NOSPACE");
    site.succeed("curl -f $HTTP/ready; raftkv delete --prefix k; raftkv status --check --wait --timeout-ms 60000");
}

#[test]
fn the_stop_hooks_of_all_running_voters_end_but_the_verdict_stays_unsafe() {
    let mut site = Site::prepare(3).start(&[]);
    site.cluster.converge();
    site.cluster.kill(3);
    site.expect("raftkv put k v --timeout-ms 60000; raftkv status --check --json", 1, r#""code":"unreachable""#);
    eventually("the leader misses node 3", || site.shell("raftkv status --safe-to-stop 1").1.contains("keep node 1"));
    let hooks =
        "raftkv status --safe-to-stop 1 --while-needed & raftkv status --safe-to-stop 2 --while-needed || wait $!";
    let said = site.expect(hooks, 1, "");
    for node in [1, 2] {
        let verdict = |line: &str| {
            line.starts_with(&format!("raftkv: keep node {node}")) && line.contains("all voters that run wait")
        };
        assert!(said.lines().any(verdict), "{said}");
    }

    site.cluster.kill(2);
    eventually("a change of the members names the last resort", || {
        site.shell("raftkv member remove 3").1.contains("raftkv recover")
    });
}

#[test]
fn only_an_operator_can_say_that_a_member_waits_to_stop() {
    let site = Site::prepare(1).start(&[]);
    site.succeed(ADD_USERS);
    for (user, counts) in [("shop", false), ("root", true)] {
        let mut client =
            site.cluster.client().with_credentials(Credentials::password(user, format!("secret-of-{user}")));
        assert_eq!(client.members_before_stop(id(1)).unwrap().members[0].waits_to_stop, counts, "{user}");
    }
}

#[test]
fn the_stop_hook_of_the_only_voter_ends() {
    let mut site = Site::prepare(1).start(&[]);
    site.cluster.converge();
    site.expect("raftkv status --safe-to-stop 1 --while-needed", 1, "the cluster has 1 voter");
}

#[test]
fn only_the_stop_hook_pauses_for_a_load_balancer() {
    let site = Site::prepare(1).start(&[]);
    let check = "RAFTKV_STOP_PAUSE_MS=$pause timeout $limit \"$RAFTKV\" status --safe-to-stop 7";
    site.expect(&format!("pause=3600000 limit=60; {check}"), 1, "7");
    site.expect(&format!("pause=1 limit=60; {check} --while-needed"), 1, "a load balancer gets 1 ms");
    site.expect(&format!("pause=3600000 limit=3; {check} --while-needed"), 124, "");
}

#[test]
fn a_member_on_an_old_copy_is_logged_and_counts_again_once_it_has_caught_up() {
    let mut site = Site::prepare(3).start(&[]);
    site.transfer_to(1);
    site.cluster.converge();
    site.cluster.kill(3);
    site.succeed("cp -a node3 old");
    site.cluster.spawn(3);
    site.succeed("raftkv put k v --timeout-ms 60000; raftkv status --safe-to-stop 2 --wait --timeout-ms 60000");
    site.cluster.kill(3);
    site.succeed("rm -r node3; mv old node3");
    site.cluster.spawn(3);
    site.cluster.await_log(1, "node 3 had lost log entries that it had acknowledged", 1);
    site.succeed(
        "raftkv status --safe-to-stop 2 --wait --timeout-ms 60000; raftkv status --check --wait --timeout-ms 60000",
    );
    site.transfer_to(3);
}

#[test]
fn a_crashed_leader_has_an_unknown_lag_in_the_list_and_in_the_metrics() {
    require!("curl");
    let mut site = Site::prepare(3).start(&[]);
    site.transfer_to(3);
    site.cluster.converge();
    site.cluster.kill(3);
    site.transfer_to(1);
    site.succeed("raftkv put k v --timeout-ms 60000");
    let list: Value = serde_json::from_str(&site.succeed("raftkv member list --json")).unwrap();
    assert!(list["members"][1]["lag"].is_u64() && list["members"][2]["lag"].is_null(), "{list}");
    let metrics = site.expect("curl $HTTP/metrics", 0, r#"raftkv_peer_lag_entries{peer="2"}"#);
    assert!(!metrics.contains(r#"raftkv_peer_lag_entries{peer="3"}"#), "{metrics}");
}
