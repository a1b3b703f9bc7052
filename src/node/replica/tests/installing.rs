//! A node's reports while it gets its data from another one.

use bytes::Bytes;
use raftkv_base::{LogIndex, Term};
use raftkv_raft::{Body, EntryId, SnapshotPart};

use super::problems::{no_leader, status};
use super::snapshots::{asked, without_state};
use crate::testing::{Rig, link_up, noop};

fn first_half() -> Body {
    let last = EntryId { index: LogIndex(9), term: Term(2) };
    Body::SnapshotPart(SnapshotPart { last, bytes_total: 8192, offset: 0, data: Bytes::from(vec![7; 4096]) })
}

/// The leader, node 2, has dropped the log that this node lacks, and sends half of a snapshot.
#[test]
fn a_node_with_incomplete_data_names_the_sender_and_the_progress() {
    let mut rig = Rig::start(0);
    rig.follow();
    rig.receive(2, 2, Body::LogDropped { start: LogIndex(9) });
    rig.tick();
    let waits = "it waits for the data from another node, because the others have removed log entries that it lacks";
    assert_eq!(status(&mut rig).problems, [waits]);
    assert_eq!(rig.receive(2, 2, first_half()).raft.snapshot_parts.len(), 1);
    assert_eq!(status(&mut rig).problems, ["it gets its data from node 2: 0 %"]);
    rig.turn(|replica, _| replica.on_state_progress(40));
    assert_eq!(status(&mut rig).problems, ["it gets its data from node 2: 40 %"]);
}

#[test]
fn a_new_node_that_gets_its_data_no_longer_says_that_it_waits_for_a_cluster() {
    let mut rig = Rig::joining();
    let waits = |rig: &mut Rig| status(rig).problems.iter().any(|problem| problem.contains("no cluster yet"));
    assert!(waits(&mut rig));
    rig.follow();
    rig.receive(2, 2, Body::LogDropped { start: LogIndex(9) });
    rig.tick();
    assert_eq!(rig.receive(2, 2, first_half()).raft.snapshot_parts.len(), 1);
    assert!(!waits(&mut rig));
}

/// If all nodes are in this state, there is no leader, and waiting does not help.
#[test]
fn a_node_without_an_intact_snapshot_names_the_cause_and_the_way_out() {
    let mut rig = without_state();
    (2..=5).for_each(|peer| drop(rig.on_net(link_up(peer))));
    rig.tick();
    let [problem] = &status(&mut rig).problems[..] else { panic!("{:?}", status(&mut rig).problems) };
    for said in [problem, &rig.replica.why_no_leader(), &no_leader(&mut rig)] {
        assert!(said.contains("no snapshot on ") && said.contains("fill a new cluster from a backup"), "{said}");
        assert!(!said.contains("try again"), "{said}");
    }
    asked(&mut rig, 5);
    rig.elect(3, [(2, false), (3, false)]);
    assert!(no_leader(&mut rig).contains("no snapshot on "), "it only lends its log");
}

#[test]
fn a_requested_snapshot_commits_only_the_same_entry_and_only_in_a_known_term() {
    for (senders_term, last, commit) in [(1, noop(1, 1), 1), (2, noop(1, 1), 0), (1, noop(1, 2), 0), (1, noop(2, 1), 0)]
    {
        let mut rig = Rig::start(0);
        rig.receive(2, senders_term, Body::SnapshotWanted { at_least: last.index, last: last.id(), offset: 0 });
        assert_eq!(rig.replica.view().commit, LogIndex(commit), "{last:?} in term {senders_term}");
    }
}
