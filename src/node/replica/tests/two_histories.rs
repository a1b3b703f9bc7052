//! A leader contradicts the committed entries of this node.

use std::sync::Arc;

use raftkv_base::{EntryId, HardState, Role};
use raftkv_raft::{CommitRecord, HistoryConflict, LogTail, SnapshotPart};

use super::*;

fn assert_keeps_out(rig: &mut Rig) {
    let before = rig.replica.view();
    assert_eq!((before.role, before.leader), (Role::Uncounted, None));
    let vote = Body::Vote { last_index: LogIndex(99), last_term: Term(8), transfer: true };
    rig.now = rig.now + Duration::from_secs(1);
    for effects in [rig.receive(3, 9, vote), rig.append(3, 9, (4, 2), vec![noop(5, 9)], 5), rig.tick()] {
        assert!(
            effects.raft.persists.is_empty() && !effects.net.iter().any(|event| matches!(event, ToNet::Send { .. }))
        );
    }
    assert_eq!((rig.replica.view().last, rig.replica.view().term), (LogIndex(4), before.term));
    for request in [get(), put()] {
        assert_eq!(code(replies(&rig.ask_with(request, IfNotLeading::Read))[0].1), Some(ErrorCode::NoLeader));
    }
    assert!(rig.problems()[0].starts_with("two histories exist"), "{:?}", rig.problems());
}

/// A node whose log begins after entry 4 of term 2.
fn compacted(conflict: Option<HistoryConflict>) -> Rig {
    let start = EntryId { index: LogIndex(4), term: Term(2) };
    let recovered = Recovered {
        hard_state: HardState { term: Term(2), vote: None },
        log: LogTail { start, last_index: start.index, ..LogTail::default() },
        members: vec![(LogIndex(1), Arc::new(members()))],
        conflict,
        ..Recovered::default()
    };
    Rig::recovered(recovered, 0)
}

#[test]
fn a_contradicted_node_keeps_its_log_and_neither_votes_nor_serves() {
    for (previous, entries) in [((2, 2), vec![noop(3, 3)]), ((3, 3), Vec::new())] {
        for mut rig in [Rig::following_to_entry_4(), compacted(None)] {
            let conflict =
                rig.append(3, 3, previous, entries.clone(), 0).raft.conflict.expect("the disk must record it");
            assert_eq!((conflict.index, conflict.committed.index), (LogIndex(3), LogIndex(4)));
            assert_keeps_out(&mut rig);
            assert_keeps_out(&mut compacted(Some(conflict)));
        }
    }
}

/// A restarted node that has not applied its entries 2 to 4 of term 2 yet.
fn restarted(commit: Option<CommitRecord>) -> Rig {
    let term_runs = vec![(LogIndex(1), Term(1)), (LogIndex(2), Term(2))];
    let recovered = Recovered {
        hard_state: HardState { term: Term(2), vote: None },
        log: LogTail { term_runs, last_index: LogIndex(4), ..LogTail::default() },
        members: vec![(LogIndex(1), Arc::new(members()))],
        commit,
        ..Recovered::default()
    };
    Rig::recovered(recovered, 0)
}

fn record(index: u64, term: u64) -> Option<CommitRecord> {
    Some(CommitRecord { committed: noop(index, term).id(), leader: Some(node(2)) })
}

#[test]
fn a_restarted_node_keeps_the_entries_up_to_its_commit_record() {
    for (commit, is_conflict) in [(record(3, 2), true), (record(2, 2), false), (record(3, 1), false), (None, false)] {
        let mut rig = restarted(commit);
        let effects = rig.append(3, 3, (2, 2), vec![noop(3, 3)], 0);
        assert_eq!(effects.raft.conflict.is_some(), is_conflict, "{commit:?}");
        assert_eq!(rig.replica.view().last, LogIndex(if is_conflict { 4 } else { 3 }));
    }
}

#[test]
fn a_restarted_node_follows_no_second_leader_of_its_recorded_term() {
    for (leader, is_conflict) in [(2, false), (3, true)] {
        let effects = restarted(record(4, 2)).append(leader, 2, (4, 2), Vec::new(), 4);
        assert_eq!(effects.raft.conflict.is_some(), is_conflict);
    }
}

#[test]
fn a_commit_is_recorded_only_once_the_term_that_has_revealed_it_is_durable() {
    let mut rig = restarted(None);
    let body = Body::Append {
        prev_index: LogIndex(4),
        prev_term: Term(2),
        entries: Vec::new(),
        commit: LogIndex(4),
        round: 0,
    };
    let message = Message { from: node(3), to: node(1), instance: instance(3), term: Term(4), body };
    let mut effects = Effects::default();
    rig.replica.begin_turn(rig.now);
    rig.replica.on_net(FromNet::Raft { message }, &mut effects);
    rig.replica.end_turn(ApplyPolicy::Now, &mut effects);
    assert_eq!((rig.replica.view().commit, rig.replica.commit_record()), (LogIndex(4), None));
    let seq = effects.raft.persists.last().expect("the term goes to the disk").seq;
    rig.on_disk(DiskEvent::Persisted { seq });
    assert_eq!(rig.replica.commit_record().map(|record| record.committed), Some(noop(4, 2).id()));
}

#[test]
fn an_outdated_leader_and_entries_before_the_log_are_no_conflict() {
    assert_eq!(Rig::following_to_entry_4().append(3, 1, (1, 1), vec![noop(2, 1)], 0).raft.conflict, None);
    assert_eq!(compacted(None).append(3, 3, (1, 1), vec![noop(2, 1), noop(3, 2)], 0).raft.conflict, None);
}

#[test]
fn a_snapshot_of_another_history_is_a_conflict_and_its_sender_ends_an_earlier_term() {
    for (term, is_conflict) in [(2, false), (3, true)] {
        let mut rig = Rig::following_to_entry_4();
        let part = SnapshotPart { last: noop(4, term).id(), ..SnapshotPart::default() };
        assert_eq!(rig.receive(3, 5, Body::SnapshotPart(part)).raft.conflict.is_some(), is_conflict);
        assert_eq!((rig.replica.view().term, rig.replica.view().leader), (Term(5), None));
    }
}

#[test]
fn a_node_does_not_follow_a_second_leader_of_the_term_in_which_it_has_committed() {
    for mut rig in [Rig::following_to_entry_4(), leader_at(limits::PEER_PROTOCOL_LEVEL)] {
        assert_eq!(rig.append(3, 2, (2, 2), Vec::new(), 2).raft.conflict, None, "the side with a leader goes on");
        while rig.replica.view().leader.is_some() {
            rig.now = rig.now + Duration::from_millis(25);
            rig.tick();
        }
        let conflict = rig.append(3, 2, (2, 2), Vec::new(), 2).raft.conflict;
        assert_eq!(conflict.map(|conflict| conflict.index), Some(LogIndex(2)));
    }
}

#[test]
fn a_leader_that_has_dropped_its_log_shows_its_last_entry_to_a_peer_that_has_committed_more() {
    let mut rig = Rig::start(0);
    rig.lead();
    let (prev_index, hint_index, hint_term) = (LogIndex(1), LogIndex::ZERO, Term(1));
    rig.receive(4, 2, Body::AppendRejected { prev_index, hint_index, hint_term, round: 0, suspect: false });
    let effects = rig.receive(4, 2, Body::AppendAccepted { matched: LogIndex(46), round: 0 });
    let [ToNet::Send { message }] = &effects.net[..] else { panic!("{effects:?}") };
    assert!(matches!(message.body, Body::Append { prev_index: LogIndex(2), prev_term: Term(2), .. }), "{message:?}");
}
