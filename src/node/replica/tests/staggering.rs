//! When a snapshot for a grown log begins. The node is one of five voters, so a majority can spare two.

use std::time::Duration;

use raftkv_api::incident::{PeerNote, SnapshotPhase};
use raftkv_base::LogIndex;
use raftkv_interthread::events::{FromNet, ToNet};

use super::snapshot_requests::following;
use crate::testing::{Rig, node};
use crate::{Effects, LogGrowth};

const OWN_NEWEST: u64 = 2;

fn waiting(newest: u64) -> SnapshotPhase {
    SnapshotPhase::Waiting { newest: LogIndex(newest) }
}

fn told(effects: &Effects) -> Vec<SnapshotPhase> {
    let phase = |event: &ToNet| match event {
        ToNet::Tell { to: None, note: PeerNote::Snapshot { phase, .. } } => Some(*phase),
        _ => None,
    };
    effects.net.iter().filter_map(phase).collect()
}

fn hear(rig: &mut Rig, from: u32, phase: SnapshotPhase) -> Effects {
    rig.on_net(FromNet::Told { from: node(from), note: PeerNote::Snapshot { sent: rig.now, phase } })
}

fn tick_after(rig: &mut Rig, ms: u64) -> Effects {
    rig.now = rig.now + Duration::from_millis(ms);
    rig.tick()
}

fn due() -> Rig {
    let mut rig = following();
    let effects =
        rig.turn(|replica, effects| replica.on_log_grown(LogGrowth::Due { newest: LogIndex(OWN_NEWEST) }, effects));
    assert_eq!(told(&effects), [waiting(OWN_NEWEST)]);
    assert!(
        effects.frozen.is_none() && tick_after(&mut rig, 10).frozen.is_none(),
        "the others' notes are on their way"
    );
    rig
}

#[test]
fn a_node_waits_only_while_two_other_voters_are_ahead() {
    use SnapshotPhase::{Idle, Writing};
    for (phases, begins) in [
        ([(2, Writing), (3, Idle)], true),
        ([(2, Writing), (3, Writing)], false),
        ([(2, Writing), (3, waiting(OWN_NEWEST - 1))], false),
        ([(2, Writing), (3, waiting(OWN_NEWEST))], true),
        ([(2, Writing), (3, waiting(OWN_NEWEST + 1))], true),
        ([(2, Writing), (9, Writing)], true),
    ] {
        let mut rig = due();
        phases.into_iter().for_each(|(from, phase)| drop(hear(&mut rig, from, phase)));
        assert_eq!(tick_after(&mut rig, 50).frozen.is_some(), begins, "{phases:?}");
        hear(&mut rig, 2, Idle);
        assert_eq!(tick_after(&mut rig, 10).frozen.is_some(), !begins, "{phases:?}: one snapshot in all");
    }
}

#[test]
fn a_waiting_node_repeats_its_note_and_forgets_a_silent_writer() {
    let mut rig = due();
    hear(&mut rig, 2, SnapshotPhase::Writing);
    for _ in 0..2 {
        hear(&mut rig, 3, SnapshotPhase::Writing);
        let effects = tick_after(&mut rig, 1100);
        assert_eq!((told(&effects), effects.frozen.is_some()), (vec![waiting(OWN_NEWEST)], false));
    }
    assert!(tick_after(&mut rig, 1100).frozen.is_some());
}

#[test]
fn a_writing_node_hurries_for_a_waiting_node_and_reports_when_it_has_finished() {
    let mut rig = following();
    let writing = |rig: &mut Rig, is_so| rig.turn(|replica, effects| replica.on_writing(is_so, effects));
    let begun = writing(&mut rig, true);
    assert_eq!((told(&begun), begun.is_snapshot_awaited), (vec![SnapshotPhase::Writing], false));
    assert!(hear(&mut rig, 2, waiting(1)).is_snapshot_awaited);
    assert_eq!(told(&writing(&mut rig, false)), [SnapshotPhase::Idle]);
    assert!(!hear(&mut rig, 2, waiting(1)).is_snapshot_awaited);
}
