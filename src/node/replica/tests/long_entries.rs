//! Reads and writes beside entries that take several turns. `keep_alives` has the leases beside such entries.

use raftkv_api::{Attribute, Comparison, Instruction, KeyRange, RoutineCondition};
use raftkv_base::limits::{PEER_PROTOCOL_LEVEL, WRITES_MAX};

use super::*;
use crate::limits::TURN_APPLIED_KEYS_MAX;
use crate::state_machine::read_gap::{READ_GAP, READ_GAP_INTERVAL};

/// Puts `keys` keys below the prefix `k`.
pub(super) fn fill(rig: &mut Rig, keys: u64) {
    let put = |key| Operation::Put { key: format!("k{key}").into(), value: "v".into() };
    for list in Vec::from_iter((0..keys).map(put)).chunks(WRITES_MAX) {
        rig.ask(Request::Writes(list.to_vec()));
        commit(rig);
    }
}

/// A leader that has committed `count` comparisons, and a put behind them. No comparison ends exactly with a turn.
pub(super) fn leader_with_comparisons(count: usize) -> Rig {
    let mut rig = leader_at(PEER_PROTOCOL_LEVEL);
    fill(&mut rig, 4 * TURN_APPLIED_KEYS_MAX + 100);
    commit_comparisons(&mut rig, count);
    rig
}

pub(super) fn commit_comparisons(rig: &mut Rig, count: usize) {
    let all_exist = RoutineCondition::Each {
        range: KeyRange::prefix("k"),
        how: Comparison::Greater,
        attribute: Attribute::Version(0),
    };
    let write = vec![Instruction::Delete("absent".into()), Instruction::CompareInSlices];
    for _ in 0..count {
        rig.ask(Instruction::when(vec![all_exist.clone()], write.clone()).into());
    }
    rig.ask(put());
    commit(rig);
    assert!(rig.replica.runs_long_command());
}

/// Runs turns of this length until the state can be read. Returns the number of entries that still wait.
pub(super) fn run_until_readable(rig: &mut Rig, turn: Duration) -> u64 {
    while rig.replica.runs_long_command() {
        rig.now = rig.now + turn;
        rig.tick();
    }
    rig.replica.view().commit.0 - rig.replica.applied().0
}

#[test]
fn a_series_of_long_entries_leaves_a_gap_for_readers_and_then_goes_on() {
    let mut rig = leader_with_comparisons(4);
    assert_eq!(run_until_readable(&mut rig, READ_GAP_INTERVAL), 3);
    let gap_end = rig.now + READ_GAP;
    assert_eq!(rig.replica.plan_ticks().extra_tick_at, Some(gap_end), "the thread sleeps in the gap");
    rig.now = rig.now + READ_GAP / 2;
    rig.tick();
    assert!(rig.replica.store().is_settled());
    rig.now = gap_end;
    rig.tick();
    assert!(!rig.replica.store().is_settled());
}

#[test]
fn a_write_behind_a_single_long_entry_waits_for_no_gap() {
    assert_eq!(run_until_readable(&mut leader_with_comparisons(1), READ_GAP_INTERVAL), 0);
}

#[test]
fn a_short_series_of_long_entries_has_no_gap() {
    assert_eq!(run_until_readable(&mut leader_with_comparisons(4), Duration::from_millis(1)), 0);
}

#[test]
fn one_client_causes_a_gap_only_if_it_leaves_none_between_its_long_entries() {
    for (pause, waiting_entries) in [(READ_GAP / 2, 1), (READ_GAP, 0)] {
        let mut rig = leader_with_comparisons(1);
        run_until_readable(&mut rig, Duration::ZERO);
        rig.now = rig.now + pause;
        commit_comparisons(&mut rig, 1);
        assert_eq!(run_until_readable(&mut rig, READ_GAP_INTERVAL), waiting_entries, "{pause:?}");
    }
}

/// Otherwise the successor could answer the client's later read first, from an older state.
#[test]
fn a_confirmed_read_behind_long_entries_goes_to_the_successor_after_a_hand_over() {
    let mut rig = leader_with_comparisons(8);
    let round = opened_round(&rig.ask(get())).expect("the read needs a confirmation");
    echo(&mut rig, 2, round);
    echo(&mut rig, 3, round);
    rig.ask(Request::Transfer { to: Some(crate::testing::node(3)) });
    assert!(!rig.replica.has_leader(), "the hand-over has begun");
    let last = rig.replica.view().last;
    let led = rig.append(3, 3, (last.0, 2), Vec::new(), last.0);
    assert!(rig.replica.applied() < last, "the read must still wait for its index");
    assert!(led.net.iter().any(|event| matches!(event, ToNet::Forward { request, .. } if *request == get())));
}
