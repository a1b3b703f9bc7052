//! A member with a new data directory: when it asks for its vote, and when the leader gives it.

use std::sync::Arc;
use std::time::Duration;

use raftkv_api::incident::PeerNote;
use raftkv_base::limits::{HEARTBEAT_INTERVAL, PEER_PROTOCOL_LEVEL, REJOIN_LEVEL};
use raftkv_base::{ClusterId, Entry, EntryKind, HardState, InstanceId, Joining, LogIndex, Members, Space, Term};
use raftkv_health::ProblemKind;
use raftkv_interthread::events::{FromNet, ToNet};
use raftkv_raft::{Body, LogTail, Message, Recovered, StateDigest};

use super::DiskEvent;
use crate::limits::REJOIN_SILENCE_MIN;
use crate::testing::{Rig, config, entry, instance, link_up_with, members, node, noop};
use crate::{Effects, Replica, ReplicaConfig};

const NEW: InstanceId = InstanceId(105);
const SECOND: Duration = Duration::from_secs(1);

/// The behaviour of the process that runs as node 5.
#[derive(Clone, Copy)]
struct NodeFive {
    directory: InstanceId,
    keeps_up: bool,
    asks: bool,
}

const REJOINING: NodeFive = NodeFive { directory: NEW, keeps_up: true, asks: true };

fn leader_at(level: u32) -> Rig {
    let mut rig = Rig::start(0);
    rig.lead();
    for peer in 2..=5 {
        rig.on_net(link_up_with(peer, level, 0));
    }
    rig
}

/// Lets `time` pass. Nodes 2 and 3 acknowledge everything. Returns the Members entries that the leader has appended.
fn run(rig: &mut Rig, time: Duration, five: NodeFive) -> Vec<Members> {
    let until = rig.now + time;
    let mut appended = Vec::new();
    while rig.now < until {
        rig.now = rig.now + HEARTBEAT_INTERVAL;
        let entries = rig.tick().raft.persists.into_iter().flat_map(|persist| persist.entries);
        let changes = entries.filter(|entry| entry.kind == EntryKind::Members);
        appended.extend(changes.map(|entry| Members::decode(&entry.data).unwrap()));
        let last = rig.replica.view().last;
        for voter in [2, 3] {
            rig.receive(voter, 2, Body::AppendAccepted { matched: last, round: 0 });
        }
        let body = Body::AppendAccepted { matched: if five.keeps_up { last } else { LogIndex(1) }, round: 0 };
        let digest = Some(StateDigest { index: rig.replica.applied(), digest: rig.replica.store().view().digest() });
        let (space, memory) = (Space::Plenty, Space::Plenty);
        for body in [body, Body::HeartbeatReply { round: 0, digest, space, promise_ms: 0, memory }] {
            let message = Message { from: node(5), to: node(1), instance: five.directory, term: Term(2), body };
            rig.on_net(FromNet::Raft { message });
        }
        if five.asks {
            rig.on_net(FromNet::Told { from: node(5), note: PeerNote::Rejoin(NEW) });
        }
    }
    appended
}

#[test]
fn the_leader_names_the_new_directory_by_a_joint_change_after_the_old_one_has_been_silent() {
    let mut rig = leader_at(PEER_PROTOCOL_LEVEL);
    assert_eq!(run(&mut rig, REJOIN_SILENCE_MIN - SECOND, REJOINING), []);
    let mut wanted = members();
    wanted.voters[4].instance = Some(NEW);
    let joint = Members { outgoing: members().voters, ..wanted.clone() };
    assert_eq!(run(&mut rig, 2 * SECOND, REJOINING), [joint, wanted]);
}

#[test]
fn a_reply_of_the_old_directory_or_a_second_process_restarts_the_silence() {
    let old_replies =
        |rig: &mut Rig| _ = run(rig, HEARTBEAT_INTERVAL, NodeFive { directory: instance(5), ..REJOINING });
    let two_run = |rig: &mut Rig| _ = rig.on_net(FromNet::DuplicateId { node: node(5), text: String::new() });
    for interrupt in [old_replies, two_run] {
        let mut rig = leader_at(PEER_PROTOCOL_LEVEL);
        run(&mut rig, REJOIN_SILENCE_MIN / 2, REJOINING);
        interrupt(&mut rig);
        assert_eq!(run(&mut rig, REJOIN_SILENCE_MIN - SECOND, REJOINING), []);
        assert_eq!(run(&mut rig, 2 * SECOND, REJOINING).len(), 2);
    }
}

#[test]
fn no_rejoin_begins_while_a_voter_is_down_that_must_commit_it() {
    let mut rig = leader_at(PEER_PROTOCOL_LEVEL);
    run(&mut rig, REJOIN_SILENCE_MIN - SECOND, REJOINING);
    rig.on_net(FromNet::LinkDown { peer: node(2), why: "it closed the connection".to_string() });
    assert_eq!(run(&mut rig, 2 * SECOND, REJOINING), []);
    rig.on_net(link_up_with(2, PEER_PROTOCOL_LEVEL, 0));
    assert_eq!(run(&mut rig, SECOND, REJOINING).len(), 2);
}

#[test]
fn a_directory_gets_no_vote_if_it_lags_or_does_not_ask() {
    for five in [
        NodeFive { keeps_up: false, ..REJOINING },
        NodeFive { asks: false, ..REJOINING },
        NodeFive { directory: InstanceId(205), ..REJOINING },
    ] {
        assert_eq!(run(&mut leader_at(PEER_PROTOCOL_LEVEL), REJOIN_SILENCE_MIN + 2 * SECOND, five), []);
    }
}

#[test]
fn the_only_voter_announces_an_agreed_state_to_a_learner_whose_replies_do_not_count() {
    let mut members = members();
    members.learners = members.voters.split_off(1);
    let entries = vec![entry(1, 1, EntryKind::Members, members.encode())];
    let log =
        LogTail { term_runs: vec![(LogIndex(1), Term(1))], last_index: LogIndex(1), entries, ..LogTail::default() };
    let (hard_state, members) = (HardState { term: Term(1), vote: None }, vec![(LogIndex(1), Arc::new(members))]);
    let mut rig = Rig::recovered(Recovered { hard_state, log, members, ..Recovered::default() }, 0);
    let is_announced = (0..40).any(|_| {
        rig.now = rig.now + HEARTBEAT_INTERVAL;
        rig.tick().net.iter().any(|event| match event {
            ToNet::Send { message: Message { body: Body::Heartbeat { check, .. }, .. } } => check.agreed.is_some(),
            _ => false,
        })
    });
    assert!(is_announced);
}

/// The members as they were before node 1 lost its directory.
fn with_lost_directory() -> Members {
    let mut lost = members();
    lost.voters[0].instance = Some(InstanceId(101));
    lost
}

#[test]
fn a_rejoin_waits_for_its_level_while_a_full_disk_delays_the_floor() {
    let mut rig = Rig::start(0);
    rig.append(2, 1, (1, 1), vec![entry(2, 1, EntryKind::Level, (REJOIN_LEVEL - 1).to_be_bytes().to_vec().into())], 2);
    rig.win([(2, false), (3, false)]);
    rig.on_disk(DiskEvent::Space(Space::Low));
    (2..=5).for_each(|peer| drop(rig.on_net(link_up_with(peer, PEER_PROTOCOL_LEVEL, 0))));
    assert_eq!(run(&mut rig, 2 * REJOIN_SILENCE_MIN, REJOINING), []);
    rig.on_disk(DiskEvent::Space(Space::Plenty));
    assert!(run(&mut rig, SECOND, REJOINING)[0].is_rejoining(node(5)));
}

/// Node 1 has started with an empty log, and has applied entries 1 to 4 of leader 2.
fn follower(cluster: Option<ClusterId>, may_rejoin: bool) -> Rig {
    let mut rig = Rig::start(0);
    let config = ReplicaConfig { cluster, ..config(0, Arc::clone(&rig.shared)) };
    rig.replica = Replica::new(config, Recovered::default(), rig.now).rejoining(may_rejoin);
    rig.follow();
    let level = entry(2, 2, EntryKind::Level, REJOIN_LEVEL.to_be_bytes().to_vec().into());
    let entries = vec![entry(1, 1, EntryKind::Members, with_lost_directory().encode()), level, noop(3, 2), noop(4, 2)];
    rig.append(2, 2, (0, 0), entries, 4);
    rig
}

fn asks(rig: &mut Rig) -> bool {
    let is_request =
        |event: &ToNet| matches!(event, ToNet::Tell { note: PeerNote::Rejoin(own), .. } if *own == instance(1));
    rig.tick().net.iter().any(is_request)
}

#[test]
fn only_a_new_directory_with_the_option_and_an_agreed_state_asks() {
    for (cluster, may_rejoin, advice) in [
        (None, true, "it rejoins by itself"),
        (None, false, "restart the node with --auto-rejoin"),
        (Some(ClusterId(1)), true, "this directory never counts again"),
    ] {
        let mut rig = follower(cluster, may_rejoin);
        assert!(!asks(&mut rig), "no majority has confirmed its state");
        rig.confirm_entry_4();
        assert_eq!(asks(&mut rig), cluster.is_none() && may_rejoin);
        let problems = rig.problems();
        assert!(problems.iter().any(|problem| problem.contains(advice)), "{problems:?}");
    }
}

#[test]
fn a_rejoin_that_the_leader_never_begins_becomes_a_problem() {
    let mut rig = follower(None, true);
    let mut is_stalled_after = |time: Duration| {
        for _ in 0..time.as_millis() / HEARTBEAT_INTERVAL.as_millis() {
            rig.now = rig.now + HEARTBEAT_INTERVAL;
            rig.follow();
            rig.tick();
        }
        rig.replica.known_problems().iter().any(|problem| problem.kind() == ProblemKind::RejoinStalled)
    };
    assert!(!is_stalled_after(REJOIN_SILENCE_MIN + 10 * SECOND));
    assert!(is_stalled_after(REJOIN_SILENCE_MIN));
}

#[test]
fn an_empty_node_expects_no_new_cluster_once_a_peer_has_shown_its_own() {
    let mut rig = Rig::recovered(Recovered::default(), 0);
    assert!(rig.replica.why_no_leader().contains("a new cluster forms"));
    rig.on_net(link_up_with(3, PEER_PROTOCOL_LEVEL, 0));
    assert!(rig.replica.why_no_leader().contains("the cluster to which node 3 belongs"));
}

fn joint_entry(index: u64, term: u64) -> Entry {
    entry(index, term, EntryKind::Members, Members { outgoing: with_lost_directory().voters, ..members() }.encode())
}

#[test]
fn a_directory_stays_new_until_its_rejoin_is_committed() {
    let records_cluster =
        |rig: &mut Rig, effects: Effects| effects.record_cluster.or(rig.tick().record_cluster).is_some();
    let mut rig = follower(None, true);
    rig.confirm_entry_4();
    let effects = rig.append(2, 2, (4, 2), vec![joint_entry(5, 2)], 4);
    assert!(!records_cluster(&mut rig, effects));
    rig.append(3, 3, (4, 2), vec![noop(5, 3)], 5);
    assert!(asks(&mut rig), "another leader has replaced the entry");
    rig.append(3, 3, (5, 3), vec![joint_entry(6, 3)], 5);
    let effects = rig.append(3, 3, (6, 3), Vec::new(), 6);
    assert!(records_cluster(&mut rig, effects));
}

#[test]
fn a_directory_stays_new_while_the_committed_members_lack_its_id() {
    let mut rig = Rig::recovered(Recovered::default(), 0);
    rig.follow();
    let mut earlier = members();
    earlier.voters.remove(0);
    let lists = [(1, earlier), (2, with_lost_directory())];
    let mut entries = Vec::from(lists.map(|(index, list)| entry(index, 2, EntryKind::Members, list.encode())));
    entries.push(joint_entry(3, 2));
    let effects = rig.append(2, 2, (0, 0), entries, 1);
    assert_eq!(effects.record_cluster.or(rig.tick().record_cluster), None);
    let effects = rig.append(2, 2, (3, 2), Vec::new(), 3);
    assert_eq!(effects.record_cluster.or(rig.tick().record_cluster), Some(ClusterId(1)));
}

fn awaits_vote(rig: &Rig) -> bool {
    rig.shared.status.conditions.awaits_vote()
}

#[test]
fn a_rejoining_node_awaits_its_vote_from_its_start_until_the_joint_change_has_ended() {
    let mut empty = Rig::recovered(Recovered::default(), 0);
    empty.follow();
    assert!(awaits_vote(&empty));
    let mut rig = follower(None, true);
    assert!(awaits_vote(&rig));
    rig.append(2, 2, (4, 2), vec![joint_entry(5, 2)], 5);
    assert!(awaits_vote(&rig));
    rig.append(2, 2, (5, 2), vec![entry(6, 2, EntryKind::Members, members().encode())], 5);
    assert!(!awaits_vote(&rig));
}

#[test]
fn a_joining_node_awaits_its_vote_but_a_learner_that_stays_and_a_voter_do_not() {
    let mut learner = members();
    learner.learners.push(learner.voters.remove(0));
    let joining = Members { joining: vec![Joining { id: node(1), replaces: None }], ..learner.clone() };
    let promotion = Members { outgoing: learner.voters.clone(), ..members() };
    let demotion = Members { outgoing: members().voters, ..learner.clone() };
    for (listed, awaits) in
        [(learner, false), (joining, true), (promotion, true), (demotion, false), (members(), false)]
    {
        let mut rig = Rig::start(0);
        rig.append(2, 2, (1, 1), vec![entry(2, 2, EntryKind::Members, listed.encode())], 1);
        assert_eq!(awaits_vote(&rig), awaits, "{listed:?}");
    }
}
