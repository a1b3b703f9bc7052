//! The hold of an upgrade, with nodes of this version. `tools/release/upgrade` also takes the way back, with the old programs.

use raftkv::api::release::Release;
use raftkv::api::{Action, KeyRange, Transaction};
use raftkv::base::Operation;
use raftkv::base::limits::{DATA_FORMAT_VERSION, PEER_PROTOCOL_LEVEL, TRANSACTION_KEYS_MAX};
use serde_json::{Value, json};

use crate::common::site::Site;
use crate::common::{Processes, eventually, require};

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
    site.cluster.hold_at(3, "0.3.2");
    let mut site = site.start(&[]);
    (1..=3).for_each(|node| site.cluster.await_log(node, "feature level 19", 1));
    site.succeed("raftkv status --check --wait --timeout-ms 60000");
    site.succeed("raftkv status --safe-to-stop 3 --wait --timeout-ms 60000");
    site.succeed("curl -f $HTTP/ready");
    site.expect("raftkv status", 0, "upgrade hold: 0.3.2 on node 3; to finish");
    let status: Value = serde_json::from_str(&site.succeed("raftkv status --json")).unwrap();
    let hold = json!({ "release": "0.3.2", "nodes": [3], "has_effect": true });
    assert_eq!(status["compatibility"], json!({ "oldest_release": "0.3.2", "holds": [hold] }));
    for series in ["upgrade_holds", "oldest_compatible_release"] {
        site.expect("curl -f $HTTP/metrics", 0, &format!("\nraftkv_{series}{{release=\"0.3.2\"}} 1\n"));
    }

    // First the leader remembers the hold. After their restarts, the others have never heard of it.
    let cluster = &mut site.cluster;
    cluster.kill(3);
    cluster.client().put("remembered", "1").unwrap();
    (1..=2).for_each(|node| restart(cluster, node, ""));
    cluster.client().put("forgotten", "1").unwrap();
    cluster.spawn(3);
    assert_eq!(formats_after_a_write(cluster), [17; 3]);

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

#[test]
fn a_request_that_needs_a_newer_level_names_the_hold_of_a_single_node() {
    let mut cluster = Processes::prepare(1);
    cluster.hold_at(1, "0.3.1");
    cluster.start_all();
    assert_eq!(formats_after_a_write(&mut cluster), [14]);
    let mut client = cluster.client();
    let put = |key| Operation::Put { key: format!("many/{key}").into(), value: "v".into() };
    for puts in Vec::from_iter((0..=TRANSACTION_KEYS_MAX).map(put)).chunks(1000) {
        client.write_all(puts).unwrap();
    }
    let refusal = client.delete_range(KeyRange::prefix("many/")).unwrap_err().to_string();
    let reason = "the upgrade is held at 0.3.1 until RAFTKV_NODE_COMPATIBLE_WITH is removed from node 1";
    assert!(refusal.contains(reason), "{refusal}");
    let with_put = Transaction::new().then(Action::put("k", "v")).then(Action::DeleteRange(KeyRange::prefix("many/")));
    let refusal = client.transact(with_put).unwrap_err().to_string();
    assert!(!refusal.contains(reason), "the limit of a transaction stays after the upgrade: {refusal}");

    restart(&mut cluster, 1, "0.3.2");
    cluster.await_log(1, "feature level 19", 1);
    assert_eq!(cluster.client().delete_range(KeyRange::prefix("many/")), Ok(TRANSACTION_KEYS_MAX as u64 + 1));

    // A hold that comes too late for its release still keeps the way back that is left.
    restart(&mut cluster, 1, "0.3.1");
    cluster.await_log(1, "set it to 0.3.2 to keep that way back", 1);
    assert_eq!(formats_after_a_write(&mut cluster), [17]);
}

#[test]
fn a_late_hold_has_no_effect_on_a_member_or_on_a_node_that_joins() {
    let mut site = Site::prepare(1).start(&[]);
    let cluster = &mut site.cluster;
    assert_eq!(formats_after_a_write(cluster), [DATA_FORMAT_VERSION]);
    let no_effect = "RAFTKV_NODE_COMPATIBLE_WITH=0.3.1 has no effect for a return to that version";
    restart(cluster, 1, "0.3.1");
    cluster.await_log(1, no_effect, 1);

    let joining = cluster.add_joining(1);
    restart(cluster, joining, "0.3.1");
    cluster.await_log(joining, no_effect, 1);
    eventually("the new node votes", || site.shell("raftkv transfer 2").0 == 0);
    site.expect("raftkv status", 0, &format!("upgrade hold: 0.3.1 on nodes 1 and 2; {no_effect}"));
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
    assert_eq!(cluster.log(1).matches("the known versions are 0.3.1, 0.3.2, 0.3.3").count(), 3, "{}", cluster.log(1));
    assert!(!cluster.data_dir(1).exists());
}
