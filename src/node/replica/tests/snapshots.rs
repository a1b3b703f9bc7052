//! When a node drops its log, and which snapshots it takes from others.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{Command, ErrorCode, Operation, Outcome, Reply};
use raftkv_base::limits::{PROMISE_MAX, SNAPSHOTS_LEVEL};
use raftkv_base::{EntryKind, HardState, LogIndex, Members, NodeId, Role, Space, Term};
use raftkv_interthread::events::{FromNet, ToNet};
use raftkv_kv::{LoadedState, SnapshotAbout, Store};
use raftkv_raft::{
    Absence, Body, Check, DiskEvent, EntryId, LogDamage, LogTail, Message, MissingEntry, Recovered, SnapshotPart,
    StateDigest,
};

use super::{read_here, read_index_token, replies};
use crate::ApplyPolicy;
use crate::Effects;
use crate::testing::{Rig, entry, get, instance, members, node, noop, put};

fn id(index: u64, term: u64) -> EntryId {
    EntryId { index: LogIndex(index), term: Term(term) }
}

/// A log that begins after `start`, and has entries of the same term up to `last`.
fn log_after(start: EntryId, last: u64) -> LogTail {
    let first = start.index.next();
    LogTail {
        start,
        last_index: LogIndex(last),
        term_runs: vec![(first, start.term)],
        entries: (first.0..=last).map(|index| noop(index, start.term.0)).collect(),
    }
}

/// The disk has read a part for node 3.
fn sends_part(rig: &mut Rig, offset: u64) -> bool {
    let part = SnapshotPart { last: id(4, 2), bytes_total: 8192, offset, data: Bytes::from(vec![7; 4096]) };
    let is_part =
        |event: &ToNet| matches!(event, ToNet::Send { message } if matches!(message.body, Body::SnapshotPart(_)));
    rig.on_disk(DiskEvent::SnapshotRead { to: node(3), part }).net.iter().any(is_part)
}

/// A wrong state must not spread. But if too few nodes have a state, nobody can confirm it.
#[test]
fn a_snapshot_without_confirmation_is_sent_only_after_several_requests() {
    let mut rig = Rig::following_to_entry_4();
    for is_sent in [false, false, false, true] {
        assert_eq!(sends_part(&mut rig, 0), is_sent);
        assert!(sends_part(&mut rig, 4096), "a begun transfer goes on, and does not prolong the wait");
    }
    rig.confirm_entry_4();
    assert!(sends_part(&mut rig, 0));
}

#[test]
fn a_leader_holds_a_snapshot_back_only_once_if_its_quorum_needs_the_receiver() {
    for (heard, expected) in [(2, [false, true]), (4, [false, false])] {
        let mut rig = Rig::start(0);
        rig.lead();
        rig.receive(heard, 2, Body::AppendAccepted { matched: LogIndex(2), round: 0 });
        assert_eq!([(); 2].map(|()| sends_part(&mut rig, 0)), expected, "{heard:?}");
    }
}

#[test]
fn the_log_stays_until_a_majority_has_confirmed_the_state_of_the_snapshot() {
    let mut rig = Rig::following_to_entry_4();
    rig.on_disk(DiskEvent::SnapshotTaken { last: id(2, 2), before: None });
    let taken = rig.on_disk(DiskEvent::SnapshotTaken { last: id(4, 2), before: Some(id(2, 2)) });
    assert_eq!(taken.raft.log_begins_after, None);
    let confirmed = rig.confirm_entry_4();
    assert_eq!(confirmed.raft.log_begins_after, Some(id(2, 2)));
    assert_eq!(rig.replica.log_start(), id(2, 2));
}

#[test]
fn a_dropped_entry_is_not_called_replaced() {
    let log = log_after(id(5, 2), 6);
    let hard_state = HardState { term: Term(2), vote: None };
    let members = vec![(LogIndex(1), members().into())];
    let mut rig = Rig::recovered(Recovered { hard_state, log, members, ..Recovered::default() }, 0);
    let reply = rig.receive(2, 2, Body::Refill { wanted: vec![id(3, 1), id(5, 2)], nonce: 7 });
    let [ToNet::Send { message }] = &reply.net[..] else { panic!("{reply:?}") };
    let Body::Refilled { absent, .. } = &message.body else { panic!("{message:?}") };
    assert_eq!(absent[..], [(id(3, 1), Absence::Dropped), (id(5, 2), Absence::Dropped)]);
}

/// Entry 4 is lost, and the snapshot that this node has loaded ends with entry 6. Nobody can commit another entry without
/// this node, so there is no newer snapshot.
#[test]
fn a_lost_entry_that_others_have_dropped_does_not_keep_a_node_from_voting() {
    let log = LogTail {
        start: id(2, 1),
        last_index: LogIndex(8),
        term_runs: vec![(LogIndex(3), Term(1))],
        entries: (5..=8).map(|index| noop(index, 1)).collect(),
    };
    let hard_state = HardState { term: Term(1), vote: None };
    let missing = vec![MissingEntry { index: LogIndex(4), term: Term(1), checksum: None }];
    let damage = LogDamage { suspect: true, end_uncertain: false, missing };
    let (members, applied) = (vec![(LogIndex(1), members().into())], LogIndex(6));
    let mut rig = Rig::recovered(Recovered { hard_state, log, members, applied, damage, ..Recovered::default() }, 0);
    let absent = vec![(id(4, 1), Absence::Dropped)];
    let told = rig.receive(2, 1, Body::Refilled { entries: Vec::new(), absent, catch_up_target: None });
    assert_eq!((told.raft.log_begins_after, told.raft.cleared), (Some(id(6, 1)), true));
    rig.now = rig.now + PROMISE_MAX + Duration::from_secs(1);
    let wanted = Body::PreVote { proposed: Term(2), last_index: LogIndex(8), last_term: Term(1) };
    let votes = |event: &ToNet| matches!(event, ToNet::Send { message } if matches!(message.body, Body::PreVoteReply { granted: true, .. }));
    assert!(rig.receive(3, 1, wanted).net.iter().any(votes));
}

/// This node leads term 2. Nodes 2 and 3 have the same log and state, and node 4 has answered, but has nothing.
fn leading() -> Rig {
    let mut rig = Rig::start(0);
    rig.lead();
    rig.now = rig.now + Duration::from_millis(200);
    rig.tick();
    let digest = Some(StateDigest { index: LogIndex(2), digest: rig.replica.store().view().digest() });
    for (peer, digest) in [(2, digest), (3, digest), (4, None)] {
        rig.receive(
            peer,
            2,
            Body::HeartbeatReply { round: 0, digest, space: Space::Plenty, promise_ms: 0, memory: Space::Plenty },
        );
    }
    rig
}

#[test]
fn the_log_stays_for_a_node_that_answers_and_still_needs_it() {
    let mut rig = leading();
    rig.on_disk(DiskEvent::SnapshotTaken { last: id(1, 1), before: None });
    let taken = rig.on_disk(DiskEvent::SnapshotTaken { last: id(2, 2), before: Some(id(1, 1)) });
    assert_eq!(taken.raft.log_begins_after, None, "node 4 needs entry 1");
    let caught_up = rig.receive(4, 2, Body::AppendAccepted { matched: LogIndex(1), round: 0 });
    assert_eq!(caught_up.raft.log_begins_after, Some(id(1, 1)));
}

/// A probe of an entry that a snapshot has replaced would be rejected for ever.
#[test]
fn a_leader_names_the_beginning_of_its_log_to_a_node_that_needs_an_earlier_entry() {
    let log = log_after(id(5, 1), 6);
    let hard_state = HardState { term: Term(1), vote: None };
    let members = vec![(LogIndex(1), members().into())];
    let applied = LogIndex(5);
    let mut rig = Rig::recovered(Recovered { hard_state, log, members, applied, ..Recovered::default() }, 0);
    rig.win([(2, false), (3, false)]);
    let (hint_index, hint_term) = (LogIndex(2), Term(1));
    let rejected = Body::AppendRejected { prev_index: LogIndex(6), hint_index, hint_term, round: 9, suspect: false };
    rig.receive(4, 2, rejected);
    rig.now = rig.now + Duration::from_millis(200);
    let is_named = |event: &ToNet| {
        matches!(event, ToNet::Send { message } if message.to == node(4)
        && message.body == Body::LogDropped { start: LogIndex(5) })
    };
    assert!(rig.tick().net.iter().any(is_named));
}

/// A former leader has entries up to 8 that were never committed. The log of the new leader begins among them.
#[test]
fn a_node_whose_log_differs_where_the_leaders_log_begins_gets_a_snapshot() {
    let mut former = Rig::start(0);
    former.append(2, 1, (1, 1), (2..=8).map(|index| noop(index, 1)).collect(), 1);
    let log = log_after(id(5, 2), 6);
    let hard_state = HardState { term: Term(2), vote: None };
    let (members, applied) = (vec![(LogIndex(1), members().into())], LogIndex(5));
    let mut leader = Rig::recovered(Recovered { hard_state, log, members, applied, ..Recovered::default() }, 0);
    leader.win_term(3, [(2, false), (3, false)]);
    for prev in [(6, 2), (5, 2)] {
        let reply = former.append(3, 3, prev, Vec::new(), 5);
        let [ToNet::Send { message }] = &reply.net[..] else { panic!("{reply:?}") };
        let mut rejected = message.body.clone();
        let Body::AppendRejected { round, .. } = &mut rejected else { panic!("{message:?}") };
        *round = 9;
        leader.receive(4, 3, rejected);
    }
    leader.now = leader.now + Duration::from_millis(200);
    let is_named = |event: &ToNet| {
        matches!(event, ToNet::Send { message } if message.to == node(4)
        && message.body == Body::LogDropped { start: LogIndex(5) })
    };
    assert!(leader.tick().net.iter().any(is_named));
}

/// The first part of a snapshot that ends with `last`.
fn part(last: EntryId, offset: u64) -> Body {
    Body::SnapshotPart(SnapshotPart { last, bytes_total: 8192, offset, data: Bytes::from(vec![7; 4096]) })
}

fn stored(effects: &Effects) -> Vec<EntryId> {
    effects.raft.snapshot_parts.iter().map(|(_, part)| part.last).collect()
}

/// The leader has dropped the log up to entry 9, and this node has only entries up to 4.
fn lagging() -> Rig {
    let mut rig = Rig::following_to_entry_4();
    fall_behind(&mut rig);
    rig
}

fn fall_behind(rig: &mut Rig) {
    rig.receive(2, 2, Body::LogDropped { start: LogIndex(9) });
    let asks = |event: &ToNet| {
        matches!(event, ToNet::Send { message } if message.to == node(2)
        && matches!(message.body, Body::SnapshotWanted { at_least: LogIndex(9), offset: 0, .. }))
    };
    assert!(rig.tick().net.iter().any(asks));
}

#[test]
fn a_snapshot_that_ends_before_the_entry_that_this_node_needs_is_not_taken() {
    let mut rig = lagging();
    assert_eq!(stored(&rig.receive(2, 2, part(id(3, 2), 0))), []);
    assert_eq!(stored(&rig.receive(2, 2, part(id(9, 2), 0))), [id(9, 2)]);
}

#[test]
fn parts_of_two_snapshots_are_never_mixed() {
    let mut rig = lagging();
    assert_eq!(stored(&rig.receive(2, 2, part(id(9, 2), 0))), [id(9, 2)]);
    rig.on_disk(DiskEvent::PartStored { transfer: 1, stored: 4096, is_complete: false });
    assert_eq!(stored(&rig.receive(3, 2, part(id(9, 2), 4096))), [], "another node may have written it differently");
    assert_eq!(stored(&rig.receive(2, 2, part(id(12, 2), 4096))), []);
    assert_eq!(stored(&rig.receive(2, 2, part(id(9, 2), 4096))), [id(9, 2)]);
}

/// The source was removed and added again, and has got the same snapshot from another node.
#[test]
fn a_transfer_begins_anew_if_its_source_has_a_new_directory() {
    let mut rig = lagging();
    assert_eq!(stored(&rig.receive(2, 2, part(id(9, 2), 0))), [id(9, 2)]);
    rig.on_disk(DiskEvent::PartStored { transfer: 1, stored: 4096, is_complete: false });
    let from_new_directory = |offset| {
        let body = part(id(9, 2), offset);
        FromNet::Raft { message: Message { from: node(2), to: node(1), instance: instance(22), term: Term(2), body } }
    };
    let mut refused = rig.on_net(from_new_directory(4096));
    assert_eq!(stored(&refused), []);
    refused.net.extend(rig.tick().net);
    let asks_for_start = |event: &ToNet| {
        matches!(event, ToNet::Send { message: Message { body: Body::SnapshotWanted { offset: 0, .. }, .. } })
    };
    assert!(refused.net.iter().any(asks_for_start), "{refused:?}");
    assert_eq!(stored(&rig.on_net(from_new_directory(0))), [id(9, 2)]);
}

/// A snapshot after entry 9 of term 2, with one key.
fn state() -> LoadedState {
    let mut store = Store::new();
    let put = Operation::Put { key: "k".into(), value: "new".into() };
    store.apply(&Command { operations: [put].into_iter().collect(), ..Command::default() });
    let members = (LogIndex(1), members().into());
    let about = SnapshotAbout::new(&store.freeze(), id(9, 2), SNAPSHOTS_LEVEL, 1, members);
    LoadedState { about, store }
}

/// Node 2 sends the snapshot after entry 9 in two parts, and it is adopted.
fn adopt(rig: &mut Rig) {
    for offset in [0, 4096] {
        let sent = rig.receive(2, 2, part(id(9, 2), offset));
        let [(transfer, _)] = sent.raft.snapshot_parts[..] else { panic!("{sent:?}") };
        let (stored, is_complete) = (offset + 4096, offset > 0);
        rig.on_disk(DiskEvent::PartStored { transfer, stored, is_complete });
    }
    let members = Some((LogIndex(1), members().into()));
    let adopted = rig.on_disk(DiskEvent::SnapshotChecked { transfer: 1, last: id(9, 2), members });
    assert!(adopted.replaced.is_some());
}

/// The leader has confirmed a read up to an entry that the old state had applied. Meanwhile, a snapshot replaces the state.
#[test]
fn a_read_waits_while_a_snapshot_replaces_the_state() {
    let mut rig = Rig::following_to_entry_4();
    let token = read_index_token(&read_here(&mut rig, 1)).expect("it asks node 2");
    fall_behind(&mut rig);
    adopt(&mut rig);
    let told = rig.receive(2, 2, Body::ReadIndexReply { token, index: LogIndex(4) });
    assert!(replies(&told).is_empty(), "the state is not there yet: {told:?}");
    let loaded = rig.turn(|replica, effects| replica.on_state_loaded(state(), effects));
    let [(1, Reply { result: Ok(Outcome::Value { found: Some(found), .. }), .. })] = &replies(&loaded)[..] else {
        panic!("{loaded:?}")
    };
    assert_eq!(found.value, *b"new");
}

/// Otherwise a client's later read could see an older state than its earlier one.
#[test]
fn a_later_read_takes_the_waiting_reads_along_to_the_leader() {
    let mut rig = Rig::following_to_entry_4();
    read_index_token(&read_here(&mut rig, 1)).expect("it asks node 2");
    fall_behind(&mut rig);
    let forwards =
        |effects: &Effects| effects.net.iter().filter(|event| matches!(event, ToNet::Forward { .. })).count();
    let later = read_here(&mut rig, 2);
    assert_eq!((read_index_token(&later), forwards(&later)), (None, 2));
    assert_eq!(forwards(&read_here(&mut rig, 3)), 1);
    adopt(&mut rig);
    let loaded = rig.turn(|replica, effects| replica.on_state_loaded(state(), effects));
    assert!(replies(&loaded).is_empty(), "the leader answers them: {loaded:?}");
}

/// All snapshots of this node are damaged. Its log goes from entry 6 to entry 8.
pub fn without_state() -> Rig {
    let log = log_after(id(5, 2), 8);
    let hard_state = HardState { term: Term(2), vote: None };
    let history = vec![(LogIndex(1), members().into())];
    Rig::recovered(Recovered { hard_state, log, members: history, ..Recovered::default() }, 0)
}

/// Another node may need its vote to become the leader that sends the snapshot.
#[test]
fn a_node_without_a_state_votes_but_does_not_stand_for_election() {
    let mut rig = without_state();
    let asks = |event: &ToNet| {
        matches!(event, ToNet::Send { message }
        if matches!(message.body, Body::SnapshotWanted { at_least: LogIndex(5), offset: 0, .. }))
    };
    assert!(rig.tick().net.iter().any(asks), "it needs no leader for that");
    let role_after = |rig: &mut Rig| {
        rig.now = rig.now + PROMISE_MAX + Duration::from_secs(1);
        rig.tick();
        rig.now = rig.now + Duration::from_millis(25);
        rig.tick();
        rig.replica.view().role
    };
    assert_eq!(role_after(&mut rig), Role::Follower);
    let wanted = Body::PreVote { proposed: Term(3), last_index: LogIndex(20), last_term: Term(2) };
    let votes = |event: &ToNet| matches!(event, ToNet::Send { message } if matches!(message.body, Body::PreVoteReply { granted: true, .. }));
    assert!(rig.receive(3, 2, wanted).net.iter().any(votes));
    adopt(&mut rig);
    rig.turn(|replica, effects| replica.on_state_loaded(state(), effects));
    assert_eq!(rig.replica.applied(), LogIndex(9));
    assert_eq!(role_after(&mut rig), Role::PreCandidate);
}

/// Nobody sends a state for long. Perhaps the others lack entry 8, and can't win an election against this node.
#[test]
fn a_node_that_gets_no_state_leads_until_a_majority_has_its_log() {
    let mut rig = without_state();
    assert_eq!(asked(&mut rig, 5).len(), 5);
    rig.elect(3, [(2, false), (3, false)]);
    let asked_to_put = rig.ask(put());
    assert!(
        matches!(&replies(&asked_to_put)[..], [(_, Reply { result: Err(error), .. })] if error.code == ErrorCode::NoLeader)
    );
    let role_later = |rig: &mut Rig| {
        rig.now = rig.now + Duration::from_millis(25);
        rig.tick();
        rig.replica.view().role
    };
    assert_eq!(role_later(&mut rig), Role::Candidate, "it serves nobody");
    for voter in [2, 3] {
        rig.receive(voter, 3, Body::AppendAccepted { matched: LogIndex(9), round: 0 });
    }
    assert_eq!((role_later(&mut rig), rig.replica.applied()), (Role::Follower, LogIndex::ZERO));
    let asks_and_waits = (asked(&mut rig, 3).len(), rig.replica.view().role);
    assert_eq!(asks_and_waits, (3, Role::Follower));
}

/// The parts that this node asks for in its next turns, each 2 s after the one before.
pub fn asked(rig: &mut Rig, turns: usize) -> Vec<(NodeId, u64)> {
    let mut asked = Vec::new();
    for _ in 0..turns {
        rig.now = rig.now + Duration::from_secs(2);
        asked.extend(rig.tick().net.iter().filter_map(|event| match event {
            ToNet::Send { message: Message { to, body: Body::SnapshotWanted { offset, .. }, .. } } => {
                Some((*to, *offset))
            }
            _ => None,
        }));
    }
    asked
}

#[test]
fn a_transfer_stays_with_its_node_until_that_node_is_silent_for_long() {
    let mut rig = lagging();
    rig.receive(3, 2, part(id(9, 2), 0));
    rig.on_disk(DiskEvent::PartStored { transfer: 1, stored: 4096, is_complete: false });
    assert_eq!(rig.replica.view().leader, Some(node(2)));
    assert_eq!(asked(&mut rig, 4), [(node(3), 4096); 4], "the leader would begin anew");
    assert!(asked(&mut rig, 10).iter().any(|(node, offset)| *node != super::node(3) && *offset == 0));
}

/// Node 3 leads now. Its log begins after entry 6, and its only snapshot ends there.
fn hear_older_demand(rig: &mut Rig) -> Effects {
    rig.receive(3, 3, Body::Heartbeat { commit: LogIndex::ZERO, round: 1, check: Check::default(), promise_ms: 0 });
    rig.receive(3, 3, Body::LogDropped { start: LogIndex(6) })
}

#[test]
fn a_new_leader_replaces_the_demand_of_the_former_one() {
    let mut rig = lagging();
    hear_older_demand(&mut rig);
    assert_eq!(stored(&rig.receive(3, 3, part(id(5, 2), 0))), []);
    assert_eq!(stored(&rig.receive(3, 3, part(id(6, 2), 0))), [id(6, 2)]);
}

#[test]
fn a_transfer_leaves_a_silent_node_sooner_for_a_leader_that_needs_it() {
    let mut rig = lagging();
    rig.receive(2, 2, part(id(9, 2), 0));
    rig.on_disk(DiskEvent::PartStored { transfer: 1, stored: 4096, is_complete: false });
    hear_older_demand(&mut rig);
    assert_eq!(asked(&mut rig, 1), [(node(2), 4096)], "a broken connection only repeats the request");
    hear_older_demand(&mut rig);
    assert_eq!(asked(&mut rig, 1), [(node(3), 0)]);
}

/// The new leader has the log that this node lacks, so it names no demand of its own.
#[test]
fn the_demand_of_a_former_leader_ends_without_a_new_one() {
    let mut rig = lagging();
    rig.receive(3, 3, Body::Heartbeat { commit: LogIndex::ZERO, round: 1, check: Check::default(), promise_ms: 0 });
    assert_eq!(asked(&mut rig, 1), []);
}

#[test]
fn the_demand_of_a_former_leader_ends_also_if_its_transfer_had_begun() {
    let mut rig = lagging();
    rig.receive(2, 2, part(id(9, 2), 0));
    rig.on_disk(DiskEvent::PartStored { transfer: 1, stored: 4096, is_complete: false });
    for expected in [vec![(node(2), 4096)], Vec::new()] {
        rig.receive(3, 3, Body::Heartbeat { commit: LogIndex::ZERO, round: 1, check: Check::default(), promise_ms: 0 });
        assert_eq!(asked(&mut rig, 1), expected);
    }
}

/// The leader sends no snapshot, but repeats its demand with each heartbeat.
#[test]
fn a_transfer_from_a_peer_goes_on_while_its_first_part_is_being_stored() {
    let mut rig = lagging();
    asked(&mut rig, 5);
    assert_eq!(stored(&rig.receive(3, 2, part(id(9, 2), 0))), [id(9, 2)]);
    rig.receive(2, 2, Body::LogDropped { start: LogIndex(9) });
    rig.on_disk(DiskEvent::PartStored { transfer: 1, stored: 4096, is_complete: false });
    assert_eq!(asked(&mut rig, 1), [(node(3), 4096)]);
}

/// The next leader still has the log. Otherwise this node would get one snapshot after the other, and use none.
#[test]
fn a_node_that_gets_the_log_after_all_asks_for_no_more_snapshots() {
    for has_begun in [false, true] {
        let mut rig = lagging();
        if has_begun {
            rig.receive(2, 2, part(id(9, 2), 0));
            rig.on_disk(DiskEvent::PartStored { transfer: 1, stored: 8192, is_complete: true });
        }
        rig.append(3, 3, (4, 2), (5..=12).map(|index| noop(index, 3)).collect(), 12);
        assert_eq!(rig.replica.applied(), LogIndex(12));
        if has_begun {
            let members = Some((LogIndex(1), members().into()));
            let checked = rig.on_disk(DiskEvent::SnapshotChecked { transfer: 1, last: id(9, 2), members });
            assert!(checked.replaced.is_none());
        }
        assert_eq!(asked(&mut rig, 3), []);
    }
}

/// The operator may stop the sender then.
#[test]
fn a_node_says_when_it_only_loads_the_data_that_it_has_got() {
    let mut rig = lagging();
    rig.receive(2, 2, part(id(9, 2), 0));
    rig.turn(|replica, _| replica.on_state_progress(33));
    adopt(&mut rig);
    rig.turn(|replica, _| replica.on_state_progress(79));
    let problems = super::problems::status(&mut rig).problems;
    assert_eq!(problems, ["it gets its data from node 2: 79 %; they are on its disk, and it loads them"]);
}

/// The old state was found to be damaged while the new one is being loaded. The log before entry 9 is gone already.
#[test]
fn a_snapshot_never_takes_back_the_snapshot_that_is_being_loaded() {
    let mut rig = lagging();
    adopt(&mut rig);
    rig.on_disk(DiskEvent::StateDamaged { index: LogIndex(4) });
    rig.now = rig.now + Duration::from_secs(2);
    rig.tick();
    rig.receive(2, 2, part(id(5, 2), 0));
    rig.on_disk(DiskEvent::PartStored { transfer: 2, stored: 8192, is_complete: true });
    let members = Some((LogIndex(1), members().into()));
    let checked = rig.on_disk(DiskEvent::SnapshotChecked { transfer: 2, last: id(5, 2), members });
    assert!(checked.replaced.is_none());
    assert_eq!((rig.replica.log_start(), rig.replica.view().last), (id(9, 2), LogIndex(9)));
}

/// It would win without a state, and could answer nothing before the state is loaded.
#[test]
fn a_candidate_that_gets_a_snapshot_gives_up() {
    let mut rig = lagging();
    rig.receive(2, 2, part(id(9, 2), 0));
    rig.on_disk(DiskEvent::PartStored { transfer: 1, stored: 8192, is_complete: true });
    for time in [PROMISE_MAX + Duration::from_secs(1), Duration::from_millis(25)] {
        rig.now = rig.now + time;
        rig.tick();
    }
    assert_eq!(rig.replica.view().role, Role::PreCandidate);
    let members = Some((LogIndex(1), members().into()));
    let checked = rig.on_disk(DiskEvent::SnapshotChecked { transfer: 1, last: id(9, 2), members });
    assert!(checked.replaced.is_some());
    assert_eq!(rig.replica.view().role, Role::Follower);
}

/// The disk was slow, so this node asked twice for the first part.
#[test]
fn a_part_that_comes_twice_leads_to_one_request() {
    let mut rig = lagging();
    for _ in 0..2 {
        assert_eq!(stored(&rig.receive(2, 2, part(id(9, 2), 0))), [id(9, 2)]);
    }
    let mut questions = || {
        let told = rig.on_disk(DiskEvent::PartStored { transfer: 1, stored: 4096, is_complete: false });
        let asks = |event: &&ToNet| matches!(event, ToNet::Send { message } if matches!(message.body, Body::SnapshotWanted { .. }));
        told.net.iter().filter(asks).count()
    };
    assert_eq!([questions(), questions()], [1, 0]);
}

/// Node 1 has the log of `following`, whose end is uncertain. It has received a snapshot up to entry 9, which is checked.
#[test]
fn a_snapshot_is_acknowledged_once_it_is_installed_and_leaves_the_end_of_a_damaged_log_uncertain() {
    let log = LogTail {
        term_runs: vec![(LogIndex(1), Term(1))],
        last_index: LogIndex(1),
        entries: vec![entry(1, 1, EntryKind::Members, members().encode())],
        ..LogTail::default()
    };
    let hard_state = HardState { term: Term(2), vote: None };
    let damage = LogDamage { suspect: true, end_uncertain: true, missing: Vec::new() };
    let members = Arc::new(members());
    let recovered =
        Recovered { hard_state, log, members: vec![(LogIndex(1), members.clone())], damage, ..Recovered::default() };
    let mut rig = Rig::recovered(recovered, 0);
    rig.follow();
    rig.receive(2, 2, Body::LogDropped { start: LogIndex(9) });
    rig.tick();
    rig.receive(2, 2, part(id(9, 2), 0));
    rig.on_disk(DiskEvent::PartStored { transfer: 1, stored: 8192, is_complete: true });
    let last = id(9, 2);
    let checked = DiskEvent::SnapshotChecked { transfer: 1, last, members: Some((LogIndex(1), members)) };
    let mut effects = Effects::default();
    rig.replica.begin_turn(rig.now);
    rig.replica.on_disk(checked, &mut effects);
    rig.replica.end_turn(ApplyPolicy::Now, &mut effects);
    let accepted = |message: &Message| matches!(message.body, Body::AppendAccepted { matched: LogIndex(9), .. });
    let is_sent = |event: &ToNet| matches!(event, ToNet::Send { message } if accepted(message));
    assert!(!effects.net.iter().any(is_sent), "it is not on the disk");
    let persist = effects.raft.persists.iter().find(|persist| persist.install.is_some()).expect("it is installed");
    assert!(persist.messages.iter().any(accepted));
    assert!(rig.replica.health().end_uncertain);
}

/// While clients write, a snapshot is never newer than the last entry. So the node must stop there.
#[test]
fn a_node_whose_state_is_wrong_stops_applying_if_every_snapshot_comes_too_late() {
    let mut rig = Rig::following_to_entry_4();
    rig.on_disk(DiskEvent::StateDamaged { index: LogIndex(4) });
    rig.tick();
    rig.now = rig.now + Duration::from_secs(2);
    rig.tick();
    rig.append(2, 2, (4, 2), vec![noop(5, 2)], 5);
    assert_eq!((rig.replica.view().commit, rig.replica.applied()), (LogIndex(5), LogIndex(4)));
    rig.now = rig.now + Duration::from_secs(2);
    let wanted = |event: &ToNet| match event {
        ToNet::Send { message } => match message.body {
            Body::SnapshotWanted { at_least, .. } => Some(at_least),
            _ => None,
        },
        _ => None,
    };
    assert_eq!(rig.tick().net.iter().find_map(wanted), Some(LogIndex(4)));
}

#[test]
fn a_node_whose_state_is_wrong_sends_no_snapshot() {
    let mut rig = Rig::following_to_entry_4();
    let wanted = Body::SnapshotWanted { at_least: LogIndex(3), last: EntryId::default(), offset: 0 };
    assert_eq!(rig.receive(3, 2, wanted.clone()).raft.snapshot_reads.len(), 1);
    rig.on_disk(DiskEvent::StateDamaged { index: LogIndex(4) });
    assert_eq!(rig.receive(3, 2, wanted).raft.snapshot_reads.len(), 0);
}

#[test]
fn a_node_that_learns_that_its_state_is_wrong_gives_up_its_snapshots_of_it() {
    let mut rig = Rig::following_to_entry_4();
    rig.confirm_entry_4();
    rig.append(2, 2, (4, 2), vec![noop(5, 2)], 5);
    let agreed = Some(StateDigest { index: LogIndex(5), digest: !rig.replica.store().view().digest() });
    let check = Check { asked: LogIndex::ZERO, agreed };
    let wrong = Body::Heartbeat { commit: LogIndex(5), round: 2, check, promise_ms: 0 };
    assert_eq!(rig.receive(2, 2, wrong.clone()).raft.right_until, Some(LogIndex(4)));
    assert_eq!(rig.receive(2, 2, wrong).raft.right_until, None, "once is enough");
}

/// Entry 4 is lost, and the snapshot that this node has loaded ends with entry 6.
fn with_a_lost_entry(members: Members) -> Rig {
    let log = LogTail {
        start: id(2, 1),
        last_index: LogIndex(8),
        term_runs: vec![(LogIndex(3), Term(1))],
        entries: (5..=8).map(|index| noop(index, 1)).collect(),
    };
    let hard_state = HardState { term: Term(1), vote: None };
    let missing = vec![MissingEntry { index: LogIndex(4), term: Term(1), checksum: None }];
    let damage = LogDamage { suspect: true, end_uncertain: false, missing };
    let (members, applied) = ((LogIndex(1), Arc::new(members)), LogIndex(6));
    let history = vec![members.clone()];
    let mut rig =
        Rig::recovered(Recovered { hard_state, log, members: history, applied, damage, ..Recovered::default() }, 0);
    let LoadedState { about, store } = state();
    let loaded = LoadedState { about: SnapshotAbout { last: id(6, 1), members, ..about }, store };
    rig.turn(|replica, effects| replica.on_state_loaded(loaded, effects));
    rig
}

#[test]
fn a_lost_entry_that_its_own_snapshot_includes_does_not_stop_a_node_that_is_alone() {
    let mut alone = members();
    alone.voters.truncate(1);
    let mut rig = with_a_lost_entry(alone);
    for _ in 0..40 {
        rig.now = rig.now + Duration::from_millis(250);
        rig.tick();
    }
    assert_eq!(rig.replica.view().role, Role::Leader);
    assert!(rig.replica.applied() > LogIndex(8), "{:?}", rig.replica.view());
}

#[test]
fn a_node_that_is_alone_keeps_the_snapshots_of_a_wrong_state() {
    for (voters, right_until) in [(5, Some(LogIndex::ZERO)), (1, None)] {
        let mut members = members();
        members.voters.truncate(voters);
        let mut rig = with_a_lost_entry(members);
        let told = rig.on_disk(DiskEvent::StateDamaged { index: LogIndex(6) });
        assert_eq!(told.raft.right_until, right_until, "{voters} voters");
    }
}

/// Node 2 never had the entry. The others are away.
#[test]
fn a_lost_entry_that_its_own_snapshot_includes_keeps_no_node_from_voting() {
    let mut rig = with_a_lost_entry(members());
    for _ in 0..10 {
        rig.now = rig.now + Duration::from_secs(1);
        rig.tick();
        let absent = vec![(id(4, 1), Absence::Never)];
        rig.receive(2, 1, Body::Refilled { entries: Vec::new(), absent, catch_up_target: None });
    }
    let wanted = Body::PreVote { proposed: Term(2), last_index: LogIndex(8), last_term: Term(1) };
    let votes = |event: &ToNet| matches!(event, ToNet::Send { message } if matches!(message.body, Body::PreVoteReply { granted: true, .. }));
    assert!(rig.receive(2, 1, wanted).net.iter().any(votes));
}

/// The others may lack entry 4, and can't win an election against this node. Nobody must read the wrong state.
#[test]
fn a_node_whose_state_is_wrong_leads_if_no_other_node_can() {
    let mut rig = Rig::following_to_entry_4();
    rig.on_disk(DiskEvent::StateDamaged { index: LogIndex(4) });
    asked(&mut rig, 6);
    rig.elect(3, [(2, false), (3, false)]);
    let asked_to_read = rig.ask(get());
    assert!(replies(&asked_to_read).iter().all(|(_, reply)| reply.result.is_err()), "{asked_to_read:?}");
}

/// Nodes 2 and 3 may have no state either. Node 4 lacks entry 8.
#[test]
fn a_leader_without_a_state_waits_for_all_nodes_that_answer() {
    let mut rig = without_state();
    asked(&mut rig, 5);
    rig.elect(3, [(2, false), (3, false)]);
    let (prev_index, hint_index, hint_term) = (LogIndex(8), LogIndex(7), Term(2));
    rig.receive(4, 3, Body::AppendRejected { prev_index, hint_index, hint_term, round: 0, suspect: false });
    let mut role_after = |peers: &[u32]| {
        for peer in peers {
            rig.receive(*peer, 3, Body::AppendAccepted { matched: LogIndex(9), round: 0 });
        }
        rig.now = rig.now + Duration::from_millis(25);
        rig.tick();
        rig.replica.view().role
    };
    assert_eq!([role_after(&[2, 3]), role_after(&[4])], [Role::Candidate, Role::Follower]);
}

/// The state after entry 4 is wrong, so the background thread has removed its snapshot.
#[test]
fn a_removed_snapshot_replaces_no_lost_entry() {
    let mut rig = Rig::following_to_entry_4();
    rig.on_disk(DiskEvent::SnapshotTaken { last: id(4, 2), before: None });
    rig.on_disk(DiskEvent::StateDamaged { index: LogIndex(4) });
    let missing = vec![MissingEntry { index: LogIndex(3), term: Term(2), checksum: None }];
    rig.on_disk(DiskEvent::Damaged { missing });
    rig.on_disk(DiskEvent::Repaired { done: Vec::new(), refused: vec![LogIndex(3)] });
    let absent = vec![(id(3, 2), Absence::Dropped)];
    let told = rig.receive(3, 2, Body::Refilled { entries: Vec::new(), absent, catch_up_target: None });
    assert_eq!((told.raft.log_begins_after, told.raft.cleared), (None, false));
}

/// Entry 4 is lost, and this node has the log up to entry 8. A snapshot up to entry 6 is about to replace the loss. A crash
/// before that would bring it back.
#[test]
fn entries_after_a_lost_entry_are_acknowledged_only_once_the_snapshot_is_installed() {
    let log = LogTail {
        last_index: LogIndex(8),
        term_runs: vec![(LogIndex(1), Term(1))],
        entries: (5..=8).map(|index| noop(index, 1)).collect(),
        ..LogTail::default()
    };
    let hard_state = HardState { term: Term(1), vote: None };
    let missing = vec![MissingEntry { index: LogIndex(4), term: Term(1), checksum: None }];
    let damage = LogDamage { suspect: true, end_uncertain: false, missing };
    let members = (LogIndex(1), Arc::new(members()));
    let recovered = Recovered { hard_state, log, members: vec![members.clone()], damage, ..Recovered::default() };
    let mut rig = Rig::recovered(recovered, 0);
    let acknowledged = |rig: &mut Rig| {
        let reply = rig.append(2, 2, (8, 1), Vec::new(), 0);
        let matched = reply.net.iter().filter_map(|event| match event {
            ToNet::Send { message } => match message.body {
                Body::AppendAccepted { matched, .. } => Some(matched),
                _ => None,
            },
            _ => None,
        });
        matched.max()
    };
    acknowledged(&mut rig);
    assert_eq!(acknowledged(&mut rig), Some(LogIndex(3)));
    let absent = vec![(id(4, 1), Absence::Dropped)];
    rig.receive(2, 2, Body::Refilled { entries: Vec::new(), absent, catch_up_target: None });
    rig.tick();
    assert_eq!(stored(&rig.receive(2, 2, part(id(6, 1), 0))), [id(6, 1)]);
    rig.on_disk(DiskEvent::PartStored { transfer: 1, stored: 8192, is_complete: true });
    let mut effects = Effects::default();
    let checked = DiskEvent::SnapshotChecked { transfer: 1, last: id(6, 1), members: Some(members) };
    rig.replica.begin_turn(rig.now);
    rig.replica.on_disk(checked, &mut effects);
    rig.replica.end_turn(ApplyPolicy::Now, &mut effects);
    let install = effects.raft.persists.last().expect("the snapshot is to be installed").seq;
    assert!(!effects.raft.cleared, "the loss is still on the disk");
    assert!(acknowledged(&mut rig).is_none_or(|matched| matched <= LogIndex(3)));
    rig.on_disk(DiskEvent::Persisted { seq: install });
    assert_eq!(acknowledged(&mut rig), Some(LogIndex(8)));
}
