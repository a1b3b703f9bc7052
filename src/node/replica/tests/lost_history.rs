//! A node whose loaded state lacks past versions.

use raftkv_api::incident::PeerNote;
use raftkv_api::protobuf::encode_envelope;
use raftkv_api::{Command, CommandKind, Envelope, Instruction};
use raftkv_base::NodeId;
use raftkv_base::limits::LEAN_STORAGE_LEVEL;
use raftkv_kv::{AuxiliaryCursor, LoadedState, SnapshotAbout, StoreBuilder};

use super::history_space::{flood, flooded_leader, report};
use super::*;
use crate::{HistoryBudget, MemoryUse};

/// The revision after one flood.
const LOST_UNTIL: Revision = Revision(3000);

fn leader_without_history() -> Rig {
    let mut rig = flooded_leader(LEVEL_FLOOR);
    let mut frozen = rig.replica.store().freeze();
    frozen.take_history();
    let mut builder = StoreBuilder::new(LOST_UNTIL).level_and_time(LEAN_STORAGE_LEVEL, 0);
    frozen.records_after(None).for_each(|record| builder.push(record.parts()).unwrap());
    frozen.auxiliary_items(&mut AuxiliaryCursor::default(), |item| builder.push_item(item).is_ok());
    let last = noop(rig.replica.applied().0, 2).id();
    let about = SnapshotAbout::new(&frozen, last, LEAN_STORAGE_LEVEL, 0, (LogIndex(1), members().into()));
    rig.replica.begin_turn(rig.now);
    rig.replica.restore(LoadedState { about, store: builder.finish() });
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
fn a_member_without_space_gets_its_trim_within_the_lost_revisions() {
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
    rig.turn(|replica, effects| replica.on_resident(memory, effects));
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

fn fetch_note(effects: Effects) -> Option<(NodeId, PeerNote)> {
    effects.net.into_iter().find_map(|event| match event {
        ToNet::Tell { to, note: note @ (PeerNote::HistoryWanted { .. } | PeerNote::HistoryBlock { .. }) } => {
            Some((to?, note))
        }
        _ => None,
    })
}

/// A node that has just confirmed its loss, and its first request.
fn asking_node(data_limit: Option<u64>) -> (Rig, (NodeId, PeerNote)) {
    let mut rig = leader_without_history();
    rig.replica = rig.replica.limited(data_limit);
    rig.ask(put());
    commit(&mut rig);
    let request = fetch_note(rig.tick()).unwrap();
    (rig, request)
}

/// Lets `peer` answer until `rig` sends no further request.
fn fetch_from(rig: &mut Rig, mut peer: Rig, first: (NodeId, PeerNote)) {
    let mut request = Some(first);
    while let Some((asked, note)) = request {
        let (_, note) = fetch_note(peer.on_net(FromNet::Told { from: node(2), note })).unwrap();
        request = fetch_note(rig.on_net(FromNet::Told { from: asked, note }));
    }
}

fn request_after(rig: &mut Rig, time: Duration) -> Option<(NodeId, PeerNote)> {
    rig.now = rig.now + time;
    fetch_note(rig.tick())
}

#[test]
fn a_node_asks_its_peers_in_turn_until_it_has_its_history_back() {
    let (mut rig, (silent, _)) = asking_node(None);
    assert_eq!(request_after(&mut rig, Duration::from_secs(2)), None);
    let second = request_after(&mut rig, Duration::from_millis(50)).unwrap();
    assert_ne!(second.0, silent);
    fetch_from(&mut rig, leader_without_history(), second);
    let third = request_after(&mut rig, Duration::from_millis(50)).unwrap();
    assert!(shows_loss(&mut rig));
    fetch_from(&mut rig, flooded_leader(LEVEL_FLOOR), third);
    assert!((0..5).any(|_| rig.tick().is_history_refilled));
    assert_eq!(rig.replica.store().view().oldest_revision(), Revision::ZERO);
    assert!(!shows_loss(&mut rig));
}

#[test]
fn a_node_without_space_cancels_its_refill() {
    let (mut rig, request) = asking_node(Some(100_000));
    fetch_from(&mut rig, flooded_leader(LEVEL_FLOOR), request);
    assert!((0..9).all(|_| request_after(&mut rig, Duration::from_secs(1)).is_none()));
    assert!(shows_loss(&mut rig));
}

#[test]
fn a_refill_that_had_no_space_to_begin_begins_soon_after_the_shortage() {
    let mut rig = leader_without_history();
    rig.replica = rig.replica.limited(Some(1));
    rig.ask(Request::Write(Operation::Delete { key: "absent".into() }));
    commit(&mut rig);
    assert!(fetch_note(rig.tick()).is_none() && shows_loss(&mut rig));
    rig.replica = rig.replica.limited(None);
    assert!((0..5).any(|_| request_after(&mut rig, Duration::from_secs(1)).is_some()));
}

#[test]
fn a_node_with_256_mebibytes_refills_the_fixed_share_of_its_history() {
    let (mut rig, request) = asking_node(Some(150 << 20));
    rig.turn(|replica, effects| replica.on_resident(MemoryUse { resident: 30 << 20, limit: 256 << 20 }, effects));
    fetch_from(&mut rig, flooded_leader(LEVEL_FLOOR), request);
    assert!((0..5).any(|_| rig.tick().is_history_refilled));
}
