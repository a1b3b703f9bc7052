//! The hold of an upgrade and the floor, with nodes of this version. `tools/release/upgrade` also takes the way back, with the old
//! program.

use raftkv::api::release::Release;
use raftkv::api::{Action, Comparison, Condition, ErrorCode, Expected, Transaction};
use raftkv::base::limits::{DATA_FORMAT_VERSION, LEVEL_FLOOR, PEER_PROTOCOL_LEVEL, data_format_of};
use serde_json::{Value, json};

use crate::common::golden::expand;
use crate::common::site::Site;
use crate::common::{Processes, eventually, require};

const WAY_OUT: &str = "remove the hold, or name one of 0.3.3, 0.3.4, 0.3.5";

fn restart(cluster: &mut Processes, node: usize, release: &str) {
    cluster.kill(node);
    cluster.hold_at(node, release);
    cluster.spawn(node);
}

/// A write follows any entry with which its leader has raised the level.
fn formats_after_a_write(cluster: &mut Processes) -> Vec<u32> {
    cluster.client().put("written", "1").unwrap();
    cluster.converge();
    (1..=cluster.len()).map(|node| cluster.data_format(node)).collect()
}

#[test]
fn one_held_member_holds_the_cluster_through_restarts_and_is_no_problem() {
    require!("curl");
    let mut site = Site::prepare(3);
    site.cluster.hold_at(3, "0.3.5");
    let mut site = site.start(&[]);
    (1..=3).for_each(|node| site.cluster.await_log(node, "feature level 21", 1));
    site.succeed("raftkv status --check --wait --timeout-ms 60000");
    site.succeed("raftkv status --safe-to-stop 3 --wait --timeout-ms 60000");
    site.succeed("curl -f $HTTP/ready");
    site.expect("raftkv status", 0, "upgrade hold: 0.3.5 on node 3; to finish");
    let status: Value = serde_json::from_str(&site.succeed("raftkv status --json")).unwrap();
    let hold = json!({ "release": "0.3.5", "nodes": [3], "has_effect": true });
    assert_eq!(status["compatibility"], json!({ "oldest_release": "0.3.5", "holds": [hold] }));
    for series in ["upgrade_holds", "oldest_compatible_release"] {
        site.expect("curl -f $HTTP/metrics", 0, &format!("\nraftkv_{series}{{release=\"0.3.5\"}} 1\n"));
    }

    // First the leader remembers the hold. After their restarts, the others have never heard of it.
    let cluster = &mut site.cluster;
    cluster.kill(3);
    cluster.client().put("remembered", "1").unwrap();
    (1..=2).for_each(|node| restart(cluster, node, ""));
    cluster.client().put("forgotten", "1").unwrap();
    cluster.spawn(3);
    assert_eq!(formats_after_a_write(cluster), [19; 3]);

    restart(cluster, 3, "");
    (1..=3).for_each(|node| cluster.await_log(node, &format!("feature level {PEER_PROTOCOL_LEVEL}"), 1));
    assert_eq!(formats_after_a_write(cluster), [DATA_FORMAT_VERSION; 3]);
    let status = site.expect(
        "raftkv status",
        0,
        &format!("data readable by: raftkv {} and later", Release::oldest_reader_of(DATA_FORMAT_VERSION)),
    );
    assert!(!status.contains("upgrade hold"), "{status}");
}

#[test]
fn a_hold_at_0_3_3_keeps_its_format_and_is_no_problem() {
    let mut site = Site::prepare(1);
    site.cluster.hold_at(1, "0.3.3");
    let mut site = site.start(&[]);
    site.cluster.await_log(1, "the cluster turns on nothing that raftkv 0.3.3 can't read", 1);
    assert_eq!(formats_after_a_write(&mut site.cluster), [18]);
    site.succeed("raftkv status --check --wait --timeout-ms 60000");
    let status: Value = serde_json::from_str(&site.succeed("raftkv status --json")).unwrap();
    let hold = json!({ "release": "0.3.3", "nodes": [1], "has_effect": true });
    assert_eq!(status["compatibility"], json!({ "oldest_release": "0.3.3", "holds": [hold] }));
}

/// A write that needs a level above that of 0.3.5.
fn bounded_increment() -> Transaction {
    Transaction::new()
        .when(Condition::new("counter", Expected::Number(Comparison::Less, 50)))
        .then(Action::add("counter", 1))
}

#[test]
fn a_request_that_needs_a_newer_level_names_the_hold_of_a_single_node() {
    let mut cluster = Processes::prepare(1);
    cluster.hold_at(1, "0.3.4");
    cluster.start_all();
    assert_eq!(formats_after_a_write(&mut cluster), [18]);
    let refusal = cluster.client().transact(bounded_increment()).unwrap_err().to_string();
    let reason = "the upgrade is held at 0.3.4 until RAFTKV_NODE_COMPATIBLE_WITH is removed from node 1";
    assert!(refusal.contains(reason), "{refusal}");

    restart(&mut cluster, 1, "0.3.5");
    cluster.await_log(1, "feature level 21", 1);
    assert_eq!(formats_after_a_write(&mut cluster), [19]);

    // A hold that comes too late for its release still keeps the way back that is left.
    restart(&mut cluster, 1, "0.3.4");
    cluster.await_log(1, "set it to 0.3.5 to keep that way back", 1);
    assert_eq!(formats_after_a_write(&mut cluster), [19]);
}

#[test]
fn a_late_hold_has_no_effect_on_a_member_or_on_a_node_that_joins() {
    let mut site = Site::prepare(1).start(&[]);
    let cluster = &mut site.cluster;
    assert_eq!(formats_after_a_write(cluster), [DATA_FORMAT_VERSION]);
    let no_effect = "RAFTKV_NODE_COMPATIBLE_WITH=0.3.5 has no effect for a return to that version";
    restart(cluster, 1, "0.3.5");
    cluster.await_log(1, no_effect, 1);

    let joining = cluster.add_joining(1);
    restart(cluster, joining, "0.3.5");
    cluster.await_log(joining, no_effect, 1);
    eventually("the new node votes", || site.shell("raftkv transfer 2").0 == 0);
    site.expect("raftkv status", 0, &format!("upgrade hold: 0.3.5 on nodes 1 and 2; {no_effect}"));
    site.succeed("raftkv status --check --wait --timeout-ms 60000");
    site.expect("raftkv get written", 0, "1");
}

#[test]
fn an_unknown_version_stops_the_start_and_leaves_no_directory() {
    let mut cluster = Processes::prepare(1);
    for version in ["0.3.0", "0.3", "7.0.0"] {
        restart(&mut cluster, 1, version);
        assert_eq!(cluster.end(1), Some(10), "{version}");
    }
    assert_eq!(cluster.log(1).matches(WAY_OUT).count(), 3, "{}", cluster.log(1));
    assert!(!cluster.data_dir(1).exists());
}

#[test]
fn a_hold_below_the_floor_stops_the_start_and_changes_nothing() {
    let mut site = Site::prepare(1);
    expand(include_str!("../golden/format-2/directory.txt"), &site.cluster.data_dir(1));
    site.succeed("cp -a node1 before");
    for version in ["0.3.1", "0.3.2"] {
        restart(&mut site.cluster, 1, version);
        assert_eq!(site.cluster.end(1), Some(10), "{version}");
    }
    assert_eq!(site.cluster.log(1).matches(WAY_OUT).count(), 2, "{}", site.cluster.log(1));
    site.succeed("diff -r before node1");
}

#[test]
fn old_data_reach_the_floor_but_no_higher_level_while_a_member_is_absent() {
    let mut site = Site::prepare(3);
    let nodes = [(1, include_str!("../golden/format-3/node1.txt")), (3, include_str!("../golden/format-3/node3.txt"))];
    for (node, directory) in nodes {
        expand(directory, &site.cluster.data_dir(node));
        // A stall of either node would cost the leader.
        site.cluster.add_options(node, &["--election-timeout-min-ms", "1500", "--election-timeout-max-ms", "2000"]);
        site.cluster.spawn(node);
    }
    let mut client = site.cluster.client();
    assert!(client.transact(Transaction::new().then(Action::put("first", "1"))).unwrap().is_committed());
    site.succeed("raftkv put leased 1 --timeout-ms 60000 --lease $(raftkv lease grant 1h --timeout-ms 60000)");
    let revision = client.put("watched", "seen").unwrap();
    site.expect(&format!("raftkv watch watched --from {revision} --limit 1"), 0, "seen");

    // The absent member may have a hold.
    let refusal = client.transact(bounded_increment()).unwrap_err();
    assert!(refusal.is(ErrorCode::UpgradeNeeded) && refusal.to_string().contains("not reached node 2"), "{refusal}");
    for (node, _) in nodes {
        site.cluster.await_log(node, &format!("feature level {LEVEL_FLOOR}"), 1);
        assert_eq!(site.cluster.data_format(node), data_format_of(LEVEL_FLOOR));
    }
}
