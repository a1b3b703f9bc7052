//! Nodes that lose all their snapshots, after these have replaced the beginning of the log.

use std::sync::Arc;
use std::time::Duration;

use raftkv::api::Status;
use raftkv::base::{ClusterId, EntryId, HardState, InstanceId, LogIndex, Member, Members, Moment, NodeId, Term};
use raftkv::client::ClientSettings;
use raftkv::node::settings::Tuning;
use raftkv::raft::{Body, Config, Input, LogTail, Outputs, Raft, Recovered};

use crate::common::embedded::Embedded;
use crate::common::{WAIT_MAX, id};

const FIRST_SEGMENT: &str = "wal/0000000000000001.seg";

/// Writes, and takes snapshots, until the node has dropped the first segment of its log. Returns the number of keys.
fn fill(nodes: &Embedded, id: NodeId) -> usize {
    let mut client = nodes.cluster.client(nodes.leader());
    for round in 1..=10 {
        for key in 0..10 {
            client.put(format!("k{round}.{key}"), vec![round as u8; 500_000]).expect("a majority runs");
        }
        nodes.cluster.snapshot(id, WAIT_MAX).expect("the node takes a snapshot");
        if !nodes.disks[&id].files().contains(&FIRST_SEGMENT.to_string()) {
            return 10 * round;
        }
    }
    panic!("the log never ends: {:?}", nodes.disks[&id].files());
}

fn ruin_snapshots(nodes: &Embedded, id: NodeId) {
    let disk = &nodes.disks[&id];
    let names: Vec<String> = disk.files().into_iter().filter(|name| name.ends_with(".snap")).collect();
    assert!(!names.is_empty());
    for name in names {
        let length = disk.contents(&name).expect("it is there").len();
        disk.alter(&name, 0, &vec![0x55; length]);
    }
}

/// Nothing is left of the snapshots but their names. The node keeps its log and its vote.
#[test]
fn a_node_with_ruined_snapshots_gets_the_data_from_another_node() {
    let tuning = Tuning { segment_bytes: 4 * 1024 * 1024, scrub_interval: None, ..Tuning::default() };
    let mut nodes = Embedded::start(tuning, 7);
    let (_, follower) = nodes.leader_and_follower();
    let keys = fill(&nodes, follower);
    nodes.cluster.kill(follower);
    ruin_snapshots(&nodes, follower);
    nodes.cluster.restart(follower).expect("the node starts");
    let has_all = |status: &Status| status.keys == keys as u64 && status.problems.is_empty();
    nodes.await_status(follower, "all data", has_all);
    nodes.assert_all_run();
}

/// The node with the longer log can't campaign without the members, and refuses its vote. The other node has all committed entries,
/// but has forgotten that they are committed.
#[test]
fn two_voters_elect_a_leader_although_the_longer_log_has_lost_its_snapshots_and_the_members() {
    let tuning = Tuning { segment_bytes: 4 * 1024 * 1024, scrub_interval: None, ..Tuning::default() };
    let mut nodes = Embedded::start(tuning, 7);
    let (ruined, intact) = nodes.leader_and_follower();
    let keys = fill(&nodes, ruined) as u64;
    nodes.await_status(intact, "all data", |status| status.keys == keys);
    nodes.cluster.kill(intact);
    let settings = ClientSettings { timeout: WAIT_MAX, ..ClientSettings::default() };
    nodes.cluster.connect(settings).put("last", "v").expect("a majority runs");
    for id in (1..=3).map(id).filter(|id| *id != intact) {
        nodes.cluster.kill(id);
    }
    ruin_snapshots(&nodes, ruined);
    for id in [ruined, intact] {
        nodes.cluster.restart(id).expect("the node starts");
    }
    for id in [ruined, intact] {
        nodes.await_status(id, "a leader, and all data", |status| status.leader.is_some() && status.keys == keys + 1);
    }
}

/// Nobody answers a node that waits for a state. Then it stands for election, because only its log may help the others. But
/// if it has lost the members, too, it could not tell a member from a node with a new, empty directory.
#[test]
fn a_node_that_has_lost_the_members_never_stands_for_election() {
    let member = |number: u32| {
        let instance = Some(InstanceId(u128::from(number)));
        Member { id: id(number), instance, address: format!("node{number}").into() }
    };
    let members = Members::new(ClusterId(7), (1..=3).map(member).collect());
    let config = Config {
        id: id(1),
        instance: InstanceId(1),
        bootstrap: members.clone(),
        election_timeout_min: Duration::from_millis(150),
        election_timeout_max: Duration::from_millis(300),
        heartbeat: Duration::from_millis(50),
        lease: None,
        promise_max: Duration::ZERO,
        persist_stall: Duration::from_secs(2),
        append_bytes_max: 1 << 20,
        window_bytes_max: 1 << 20,
        window_messages_max: 8,
        log_memory_bytes_max: 1 << 20,
        uncommitted_bytes_max: 1 << 20,
        seed: 7,
    };
    let start = EntryId { index: LogIndex(5), term: Term(3) };
    for known in [vec![(LogIndex(1), Arc::new(members))], vec![]] {
        let recovered = Recovered {
            hard_state: HardState { term: Term(3), vote: None },
            log: LogTail { start, last_index: start.index, ..LogTail::default() },
            members: known.clone(),
            ..Recovered::default()
        };
        let (mut now, mut out) = (Moment::ZERO, Outputs::default());
        let mut raft = Raft::new(config.clone(), recovered, now);
        for _ in 0..6000 {
            now = now + Duration::from_millis(10);
            raft.step(now, Input::Tick, &mut out);
        }
        let stands = out.send.iter().any(|message| matches!(message.body, Body::PreVote { .. }));
        assert_eq!(stands, !known.is_empty());
        assert!(out.send.iter().any(|message| matches!(message.body, Body::SnapshotWanted { .. })));
    }
}
