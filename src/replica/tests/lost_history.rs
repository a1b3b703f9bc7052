//! A node whose loaded state lacks past versions.

use raftkv_api::protobuf::encode_envelope;
use raftkv_api::{Command, CommandKind, Envelope, Instruction};
use raftkv_base::limits::LEAN_STORAGE_LEVEL;
use raftkv_kv::{AuxiliaryCursor, LoadedState, SnapshotAbout, StoreBuilder};

use super::history_room::{flood, flooded_leader, report};
use super::*;
use crate::{HistoryBudget, MemoryUse};

/// The revision after one flood.
const LOST_UNTIL: Revision = Revision(3000);

fn leader_without_history() -> Rig {
    let mut rig = flooded_leader(LEAN_STORAGE_LEVEL);
    let mut frozen = rig.replica.store().freeze();
    frozen.take_history();
    let mut builder = StoreBuilder::new(LOST_UNTIL).level_and_time(LEAN_STORAGE_LEVEL, 0);
    frozen.records_after(None).for_each(|record| builder.push(record.parts()).unwrap());
    frozen.auxiliary_items(&mut AuxiliaryCursor::default(), |item| builder.push_item(item).is_ok());
    let last = noop(rig.replica.applied().0, 2).id();
    let about = SnapshotAbout::of(&frozen, last, LEAN_STORAGE_LEVEL, 0, (LogIndex(1), members().into()));
    rig.replica.restore(rig.now, LoadedState { about, store: builder.finish() });
    assert_eq!(rig.replica.store().view().oldest_revision(), LOST_UNTIL);
    rig
}

fn trimmed_after_tick(rig: &mut Rig) -> Revision {
    rig.tick();
    commit(rig);
    rig.replica.store().view().trimmed_revision()
}

fn shows_loss(rig: &mut Rig) -> bool {
    rig.tick();
    format!("{:?}", replies(&rig.ask(Request::Status))).contains("lost the history before revision 3000")
}

#[test]
fn a_leader_shows_its_loss_and_keeps_the_copies_of_the_others_until_an_ordinary_trim() {
    let mut rig = leader_without_history();
    rig.ask(put());
    assert_eq!(trimmed_after_tick(&mut rig), Revision::ZERO);
    assert!(shows_loss(&mut rig));
    flood(&mut rig);
    assert!(trimmed_after_tick(&mut rig) > LOST_UNTIL);
    assert!(!shows_loss(&mut rig));
}

#[test]
fn lost_revisions_expire_only_up_to_the_last_compaction() {
    let mut rig = leader_without_history();
    rig.ask(Instruction::Compact(Revision(100)).into());
    commit(&mut rig);
    rig.replica = rig.replica.keeping_history(HistoryBudget { age_max: Duration::ZERO, ..HistoryBudget::default() });
    rig.now = rig.now + Duration::from_millis(20);
    assert_eq!(trimmed_after_tick(&mut rig), Revision(99));
}

#[test]
fn a_member_without_room_gets_its_trim_within_the_lost_revisions() {
    let mut rig = leader_without_history();
    report(&mut rig, |report| report.wanted_oldest = Revision(10));
    assert_eq!(trimmed_after_tick(&mut rig), Revision(10));
    assert!(rig.tick().raft.persists.is_empty());
}

#[test]
fn short_memory_costs_the_lost_revisions() {
    let mut rig = leader_without_history();
    let memory = MemoryUse { resident: 9_900_000_000, limit: 10_000_000_000 };
    let _copy = rig.replica.store().freeze();
    rig.turn(|replica, now, effects| replica.on_resident(now, memory, effects));
    assert_eq!(trimmed_after_tick(&mut rig), LOST_UNTIL);
}

#[test]
fn a_follower_shows_a_loss_only_if_the_committed_log_does_not_trim_the_gap() {
    for (oldest, is_lost) in [(LOST_UNTIL, false), (LOST_UNTIL.prev(), true)] {
        let mut rig = leader_without_history();
        assert!(!shows_loss(&mut rig));
        let last = rig.replica.view().last.0;
        rig.append(2, 3, (last, 2), vec![noop(last + 1, 3)], last + 2);
        assert!(!shows_loss(&mut rig));
        let commands = vec![Command::from(CommandKind::Trim { oldest })];
        let trim = encode_envelope(&Envelope { version: commands[0].version(), commands, ..Envelope::default() });
        rig.append(2, 3, (last + 1, 3), vec![entry(last + 2, 3, EntryKind::Commands, trim)], last + 2);
        assert_eq!(shows_loss(&mut rig), is_lost);
    }
}
