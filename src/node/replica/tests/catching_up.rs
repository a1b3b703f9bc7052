//! When a node with a backlog begins the snapshot for its grown log.

use std::time::Duration;

use bytes::Bytes;
use raftkv_api::Operation;
use raftkv_base::limits::SNAPSHOTS_LEVEL;
use raftkv_base::{EntryKind, LogIndex, SpaceShortage};

use super::snapshot_requests::following;
use crate::LogGrowth;
use crate::testing::{Rig, entry, noop, put_entry};

/// A follower with a value of 1,000 bytes in entry 5. The leader has committed entry 7.
fn behind(data_bytes_max: u64) -> Rig {
    let mut rig = following();
    rig.replica = rig.replica.limited(Some(data_bytes_max));
    rig.append(2, 2, (4, 2), vec![put_entry(5, 2, 1000)], 7);
    rig
}

fn freezes_for_overdue_log(rig: &mut Rig) -> bool {
    rig.turn(|replica, effects| replica.on_log_grown(LogGrowth::Overdue, effects)).frozen.is_some()
}

fn freezes_after(rig: &mut Rig, ms: u64) -> bool {
    rig.now = rig.now + Duration::from_millis(ms);
    rig.tick().frozen.is_some()
}

#[test]
fn a_node_with_memory_for_a_copy_of_its_data_does_not_wait() {
    assert!(freezes_for_overdue_log(&mut behind(10_000)));
}

#[test]
fn a_full_node_waits_until_it_applies_its_backlog_in_a_short_round() {
    let mut rig = behind(2000);
    assert!(!freezes_for_overdue_log(&mut rig) && !freezes_after(&mut rig, 500));
    rig.append(2, 2, (5, 2), vec![noop(6, 2), noop(7, 2)], 8);
    assert!(!freezes_after(&mut rig, 10), "the first round was long");
    assert!(!freezes_after(&mut rig, 10), "entry 8 is missing");
    rig.append(2, 2, (7, 2), vec![noop(8, 2)], 9);
    assert!(freezes_after(&mut rig, 10));
    assert!(!freezes_after(&mut rig, 10));
}

#[test]
fn uncommitted_entries_delay_no_snapshot() {
    let mut rig = behind(2000);
    rig.append(2, 2, (5, 2), (6..=9).map(|index| noop(index, 2)).collect(), 7);
    assert!(freezes_for_overdue_log(&mut rig) || freezes_after(&mut rig, 10));
}

#[test]
fn the_wait_ends_after_five_minutes_or_when_the_disk_is_short_of_space() {
    let mut rig = behind(2000);
    assert!(!freezes_for_overdue_log(&mut rig) && !freezes_after(&mut rig, 299_000));
    assert!(freezes_after(&mut rig, 1000));

    assert!(!freezes_for_overdue_log(&mut rig));
    rig.replica.on_shortage(Some(SpaceShortage { is_full: true, what: "no space is left".into() }));
    assert!(freezes_after(&mut rig, 10));
}

#[test]
fn another_snapshot_replaces_the_postponed_snapshot() {
    let mut rig = behind(2000);
    assert!(!freezes_for_overdue_log(&mut rig));
    rig.turn(|replica, effects| replica.on_writing(true, effects));
    assert!(!freezes_after(&mut rig, 300_000));
}

#[test]
fn a_node_without_a_backlog_has_caught_up_although_its_ticks_are_rare() {
    let mut rig = behind(2000);
    assert!(!freezes_for_overdue_log(&mut rig));
    rig.append(2, 2, (5, 2), vec![noop(6, 2), noop(7, 2)], 7);
    assert!(freezes_after(&mut rig, 300));
}

#[test]
fn a_due_snapshot_then_waits_for_its_turn_unless_it_has_become_overdue() {
    for is_overdue in [false, true] {
        let mut rig = behind(2000);
        let due = LogGrowth::Due { newest: LogIndex::ZERO };
        rig.turn(|replica, effects| replica.on_log_grown(due, effects));
        if is_overdue {
            assert!(!freezes_for_overdue_log(&mut rig));
        }
        assert!(!freezes_after(&mut rig, 100));
        rig.append(2, 2, (5, 2), vec![noop(6, 2), noop(7, 2)], 7);
        assert_eq!([10, 100].map(|ms| freezes_after(&mut rig, ms)), [is_overdue, !is_overdue]);
    }
}

#[test]
fn a_restarted_node_does_not_take_its_own_log_for_the_whole_backlog() {
    let mut rig = Rig::start(0);
    rig.replica = rig.replica.limited(Some(2000));
    // The snapshot of the node has this value.
    rig.shared.served.write().store.apply(&Operation::Put { key: "k".into(), value: vec![0; 1000].into() }.into());
    assert!(!freezes_for_overdue_log(&mut rig));
    let level = Bytes::copy_from_slice(&SNAPSHOTS_LEVEL.to_be_bytes());
    rig.append(2, 2, (1, 1), vec![entry(2, 2, EntryKind::Level, level)], 3);
    assert!(!freezes_after(&mut rig, 10) && !freezes_after(&mut rig, 10), "entry 3 is missing");
    rig.append(2, 2, (2, 2), vec![noop(3, 2)], 9);
    assert!(freezes_after(&mut rig, 10));
}
