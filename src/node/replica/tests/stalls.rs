//! Pending entries without progress are a problem, and other waits are not.

use raftkv_base::{HardState, PersistSeq};
use raftkv_health::{Problem, StalledStage};
use raftkv_interthread::status::NodeCondition;
use raftkv_raft::LogTail;

use super::*;

const TICK: Duration = Duration::from_millis(50);

/// Ticks for `seconds`, while the peers send or answer heartbeats. Returns each stall that the node has reported meanwhile.
fn pass_with(rig: &mut Rig, seconds: u32, space: Space) -> Vec<Problem> {
    let mut seen = Vec::new();
    for _ in 0..20 * seconds {
        rig.now = rig.now + TICK;
        if rig.replica.view().leader == Some(node(1)) {
            for peer in 2..=5 {
                rig.receive(
                    peer,
                    2,
                    Body::HeartbeatReply { round: 0, digest: None, space, promise_ms: 0, memory: Space::Plenty },
                );
            }
        } else {
            rig.receive(
                2,
                2,
                Body::Heartbeat { commit: LogIndex::ZERO, round: 0, check: Check::default(), promise_ms: 0 },
            );
        }
        rig.tick();
        for problem in rig.replica.known_problems() {
            if matches!(problem, Problem::Stalled(_) | Problem::MemberStalled(_)) && !seen.contains(problem) {
                seen.push(problem.clone());
            }
        }
    }
    seen
}

fn pass(rig: &mut Rig, seconds: u32) -> Vec<Problem> {
    pass_with(rig, seconds, Space::Plenty)
}

fn fails_probes(rig: &Rig) -> bool {
    rig.shared.status.conditions.has(NodeCondition::Stalled)
}

/// The follower gets a committed entry. Its disk does not complete the returned persist.
fn append_unsynced(rig: &mut Rig) -> PersistSeq {
    let prev_index = rig.replica.view().last;
    let commit = prev_index.next();
    let body = Body::Append { prev_index, prev_term: Term(2), entries: vec![noop(commit.0, 2)], commit, round: 0 };
    let message = Message { from: node(2), to: node(1), instance: instance(2), term: Term(2), body };
    let mut effects = Effects::default();
    rig.replica.begin_turn(rig.now);
    rig.replica.on_net(FromNet::Raft { message }, &mut effects);
    rig.replica.end_turn(ApplyPolicy::Now, &mut effects);
    effects.raft.persists[0].seq
}

fn leader_with_pending_put() -> Rig {
    let mut rig = Rig::start(0);
    rig.lead();
    (2..=5).for_each(|peer| drop(rig.on_net(link_up(peer))));
    rig.ask(put());
    rig
}

#[test]
fn a_disk_is_stalled_from_some_seconds_after_a_write_until_its_completion() {
    let mut rig = Rig::following_to_entry_4();
    assert_eq!(pass(&mut rig, 20), [], "an idle node");
    let seq = append_unsynced(&mut rig);
    assert_eq!(pass(&mut rig, 4), []);
    assert_eq!(pass(&mut rig, 2), [Problem::Stalled(StalledStage::Persist)]);
    assert!(fails_probes(&rig));
    rig.on_disk(DiskEvent::Persisted { seq });
    assert_eq!(pass(&mut rig, 20), []);
    assert!(!fails_probes(&rig));
}

#[test]
fn a_slow_disk_that_works_through_an_old_backlog_is_not_stalled() {
    let mut rig = Rig::following_to_entry_4();
    for (seconds, seq) in [4, 8, 8, 8].map(|seconds| (seconds, append_unsynced(&mut rig))) {
        assert_eq!(pass(&mut rig, seconds), []);
        rig.on_disk(DiskEvent::Persisted { seq });
    }
}

#[test]
fn a_pause_of_the_process_is_no_stall() {
    let mut rig = Rig::following_to_entry_4();
    append_unsynced(&mut rig);
    pass(&mut rig, 1);
    rig.now = rig.now + Duration::from_secs(60);
    assert_eq!(pass(&mut rig, 1), []);
}

#[test]
fn a_leader_names_each_stalled_voter_but_fails_its_probes_only_without_a_majority() {
    let mut rig = leader_with_pending_put();
    assert!(pass(&mut rig, 20).contains(&Problem::Stalled(StalledStage::Commit)));
    assert!(rig.replica.locate(|_| true).is_none() && fails_probes(&rig), "the stall outlasts its request");
    commit(&mut rig);
    rig.on_net(FromNet::LinkDown { peer: node(5), why: "the connection was reset".to_string() });
    assert_eq!(pass(&mut rig, 1), [Problem::MemberStalled(node(4))]);
    assert!(!fails_probes(&rig));
}

#[test]
fn a_wait_for_disk_space_is_no_stall() {
    assert_eq!(pass_with(&mut leader_with_pending_put(), 20, Space::Exhausted), []);
    let mut rig = Rig::following_to_entry_4();
    append_unsynced(&mut rig);
    rig.on_disk(DiskEvent::Space(Space::Exhausted));
    assert_eq!(pass(&mut rig, 20), []);
}

#[test]
fn a_follower_that_lacks_committed_entries_is_stalled_unless_it_awaits_a_snapshot() {
    let mut rig = Rig::following_to_entry_4();
    rig.append(2, 2, (9, 2), Vec::new(), 9);
    assert_eq!(pass(&mut rig, 6), [Problem::Stalled(StalledStage::Commit)]);
    for _ in 0..20 {
        rig.receive(2, 2, Body::LogDropped { start: LogIndex(9) });
        assert_eq!(pass(&mut rig, 1), []);
    }
}

#[test]
fn a_leader_whose_quorum_awaits_a_snapshot_is_not_stalled() {
    let mut rig = Rig::start(0);
    rig.win([(2, false), (3, false)]);
    rig.receive(2, 2, Body::AppendAccepted { matched: LogIndex(2), round: 0 });
    for peer in 3..=5 {
        let (prev_index, hint_index, hint_term) = (LogIndex(1), LogIndex::ZERO, Term(1));
        rig.receive(peer, 2, Body::AppendRejected { prev_index, hint_index, hint_term, round: 0, suspect: false });
    }
    assert_eq!(pass(&mut rig, 20), []);
    assert!(rig.replica.view().commit < rig.replica.view().last);
}

#[test]
fn a_node_whose_disk_returns_no_committed_entry_is_stalled() {
    let log = LogTail { term_runs: vec![(LogIndex(1), Term(1))], last_index: LogIndex(4), ..LogTail::default() };
    let hard_state = HardState { term: Term(1), vote: None };
    let members = vec![(LogIndex(1), members().into())];
    let mut rig = Rig::recovered(Recovered { hard_state, log, members, ..Recovered::default() }, 0);
    rig.append(2, 2, (4, 1), Vec::new(), 4);
    assert_eq!(pass(&mut rig, 6), [Problem::Stalled(StalledStage::Apply)]);
}

#[test]
fn a_long_entry_is_no_stall() {
    let mut rig = leader_at(limits::PEER_PROTOCOL_LEVEL);
    long_entries::fill(&mut rig, 10 * crate::limits::TURN_APPLIED_KEYS_MAX);
    long_entries::commit_comparisons(&mut rig, 1);
    for _ in 0..7 {
        rig.now = rig.now + Duration::from_secs(1);
        rig.tick();
        assert!(rig.replica.runs_long_command() && !fails_probes(&rig));
    }
}
