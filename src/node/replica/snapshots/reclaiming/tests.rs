//! The steps of a follower whose disk is full. The tests play the background thread and the leader.

use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{Error, ErrorCode, Outcome, Reply, Request, StoredData};
use raftkv_base::limits::LEAN_STORAGE_LEVEL;
use raftkv_base::{EntryId, EntryKind, LogIndex, Revision, Space, SpaceShortage};
use raftkv_interthread::events::{FromNet, ToNet};
use raftkv_raft::{Body, Check, DiskEvent, StateDigest};

use crate::Effects;
use crate::jobs::{DiskUsage, EndedSnapshot, ReclaimEvent, ReclaimTask};
use crate::testing::{Rig, entry, node, noop};

const MIB: u64 = 1024 * 1024;

/// The state is empty, and the disk holds a snapshot up to entry 3 and much log.
const GARBAGE: DiskUsage = DiskUsage {
    free_bytes: 20 * MIB,
    newest: Some(LogIndex(3)),
    newest_bytes: 100 * MIB,
    older_bytes: 0,
    later_log_bytes: 100 * MIB,
    history_bytes: 0,
    trimmed_history_bytes: 0,
    has_prepared_segment: false,
    segment_bytes: 32 * MIB,
    low_water_bytes: 16 * MIB,
    last_durable: LogIndex(100),
    is_changing: false,
    is_freed_only_on_request: false,
};

/// Node 2 leads, and entries 2 to 4 are applied.
struct Follower {
    rig: Rig,
    /// The last state on which the majority has agreed.
    agreed: Option<StateDigest>,
}

impl Follower {
    fn with_space() -> Follower {
        let mut rig = Rig::start(0);
        rig.follow();
        let level = Bytes::copy_from_slice(&LEAN_STORAGE_LEVEL.to_be_bytes());
        rig.append(2, 2, (1, 1), vec![entry(2, 2, EntryKind::Level, level), noop(3, 2), noop(4, 2)], 4);
        rig.on_disk(DiskEvent::SnapshotTaken { last: id(3), before: None });
        Follower { rig, agreed: None }
    }

    fn short(space: Space) -> Follower {
        let mut follower = Follower::with_space();
        follower.rig.replica.on_shortage(Some(SpaceShortage { is_full: true, what: "no space is left".into() }));
        follower.rig.on_disk(DiskEvent::Space(space));
        follower
    }

    fn agree(&mut self, index: u64) {
        self.agreed = Some(StateDigest { index: LogIndex(index), digest: self.rig.replica.store().view().digest() });
    }

    /// A second passes, and the leader sends a heartbeat.
    fn tick(&mut self) -> Effects {
        self.rig.now = self.rig.now + Duration::from_secs(1);
        let check = Check { asked: LogIndex::ZERO, agreed: self.agreed };
        self.rig.receive(2, 2, Body::Heartbeat { commit: LogIndex(4), round: 1, check, promise_ms: 0 });
        self.rig.tick()
    }

    fn asks_for_measurement(&mut self) -> bool {
        self.tick().reclaim_tasks.iter().any(|task| matches!(task, ReclaimTask::Measure { .. }))
    }

    #[track_caller]
    fn measure(&mut self, usage: DiskUsage) -> Effects {
        assert!(self.asks_for_measurement());
        self.report(ReclaimEvent::Measured(Ok(Box::new(usage))))
    }

    fn report(&mut self, event: ReclaimEvent) -> Effects {
        self.rig.turn(|replica, effects| replica.on_reclaim(event, effects))
    }

    fn end_snapshot(&mut self, index: u64, result: Result<(), ErrorCode>) {
        if result.is_ok() {
            self.rig.on_disk(DiskEvent::SnapshotTaken { last: id(index), before: None });
        }
        let index = LogIndex(index);
        let taken = Outcome::Snapshot { revision: Revision(0), index, bytes: 0, keys: 0 };
        let ended = EndedSnapshot { index, result: result.map(|()| taken).map_err(|code| Error::new(code, "refused")) };
        self.rig.turn(|replica, effects| replica.on_snapshot_ended(&ended, effects));
    }

    /// A whole round, up to the drop of the log.
    fn replace_files(&mut self) {
        assert_eq!(self.measure(GARBAGE).snapshot_wanted, Some(LogIndex(4)));
        self.end_snapshot(4, Ok(()));
        self.agree(4);
        assert_eq!(self.tick().raft.log_begins_after, Some(id(4)));
    }

    /// The node asks the leader for entry 5, and takes a snapshot after it.
    fn take_fallback(&mut self) {
        let is_request = |event: &ToNet| matches!(event, ToNet::Forward { request: Request::Transaction(_), .. });
        assert!(self.tick().net.iter().any(is_request));
        self.apply_entry(5);
        assert_eq!(self.tick().snapshot_wanted, Some(LogIndex(5)));
        self.end_snapshot(5, Ok(()));
    }

    /// A round on a disk with space, up to the confirmation of its first snapshot.
    fn take_first_of_two(&mut self) {
        self.measure(GARBAGE);
        self.end_snapshot(4, Ok(()));
        self.agree(4);
        assert_eq!(self.tick().raft.log_begins_after, None);
    }

    fn apply_entry(&mut self, index: u64) {
        self.rig.append(2, 2, (index - 1, 2), vec![noop(index, 2)], index);
    }

    /// Measures, and answers the question to the leader.
    fn hear_of_leader(&mut self, usage: DiskUsage, data_bytes: u64) -> Effects {
        let question = |event: &ToNet| match event {
            ToNet::Forward { id, request: Request::Storage, .. } => Some(*id),
            _ => None,
        };
        let id = self.measure(usage).net.iter().find_map(question).expect("it asks the leader");
        let mut stored = StoredData::default();
        stored.data_bytes = data_bytes;
        let reply = Reply { result: Ok(Outcome::Storage(Box::new(stored))), leader: None };
        self.rig.on_net(FromNet::ForwardReply { from: node(2), id, reply })
    }

    fn says(&mut self, what: &str) -> bool {
        format!("{:?}", self.rig.ask(Request::Status).net).contains(what)
    }
}

fn id(index: u64) -> EntryId {
    noop(index, 2).id()
}

#[test]
fn a_node_with_space_measures_nothing() {
    assert!(!Follower::with_space().asks_for_measurement());
}

#[test]
fn the_log_goes_only_after_a_majority_has_confirmed_the_new_snapshot() {
    let mut follower = Follower::short(Space::Low);
    follower.agree(3);
    assert_eq!(follower.measure(GARBAGE).snapshot_wanted, Some(LogIndex(4)));
    follower.end_snapshot(4, Ok(()));
    assert!((0..5).all(|_| follower.tick().raft.log_begins_after.is_none()));
    follower.agree(4);
    let effects = follower.tick();
    assert_eq!(effects.raft.log_begins_after, Some(id(4)));
    assert_eq!(effects.reclaim_tasks, [ReclaimTask::Reserve { free_bytes: 0 }]);
}

#[test]
fn the_second_snapshot_follows_when_there_is_space_also_in_an_idle_cluster() {
    let mut follower = Follower::short(Space::Low);
    follower.replace_files();
    follower.rig.replica.on_shortage(None);
    follower.measure(GARBAGE);
    follower.take_fallback();
    follower.tick();
    follower.measure(GARBAGE);
    assert!(!follower.asks_for_measurement());
}

#[test]
fn a_node_that_starts_with_a_single_snapshot_takes_a_second_one() {
    let mut follower = Follower::with_space();
    follower.report(ReclaimEvent::SingleSnapshot(LogIndex(3)));
    follower.measure(GARBAGE);
    assert_eq!(follower.tick().snapshot_wanted, Some(LogIndex(4)));
    follower.end_snapshot(0, Err(ErrorCode::NoSpace));
    assert!(!(0..50).any(|_| follower.asks_for_measurement()));
    assert!((0..20).any(|_| follower.asks_for_measurement()));
}

#[test]
fn a_snapshot_that_exceeds_its_estimate_is_not_repeated() {
    let mut follower = Follower::short(Space::Low);
    follower.replace_files();
    let after = DiskUsage { newest: Some(LogIndex(4)), later_log_bytes: 0, ..GARBAGE };
    for index in 5..10 {
        assert_eq!(follower.measure(after).snapshot_wanted, None);
        follower.apply_entry(index);
    }
    assert_eq!(follower.measure(DiskUsage { later_log_bytes: 32 * MIB, ..after }).snapshot_wanted, Some(LogIndex(9)));
}

#[test]
fn the_newest_snapshot_is_checked_before_the_older_files_are_dropped() {
    let mut follower = Follower::short(Space::Low);
    follower.agree(4);
    let effects = follower.measure(DiskUsage { free_bytes: 0, older_bytes: MIB, ..GARBAGE });
    assert_eq!(effects.snapshot_wanted, Some(LogIndex(3)));
    assert!(matches!(effects.reclaim_tasks[..], [ReclaimTask::Reserve { free_bytes: 1.. }]));
    assert_eq!(follower.tick().raft.log_begins_after, None);
    follower.end_snapshot(3, Ok(()));
    assert_eq!(follower.tick().raft.log_begins_after, Some(id(3)));
    assert_eq!(follower.measure(DiskUsage { free_bytes: MIB, ..GARBAGE }).snapshot_wanted, Some(LogIndex(4)));
}

/// A quota does not show in the free space.
#[test]
fn after_a_refused_snapshot_the_node_frees_space_or_waits_for_a_change() {
    let mut follower = Follower::short(Space::Low);
    follower.measure(GARBAGE);
    follower.end_snapshot(0, Err(ErrorCode::NoSpace));
    let with_history = DiskUsage { history_bytes: MIB, ..GARBAGE };
    assert_eq!(follower.measure(with_history).reclaim_tasks, [ReclaimTask::RemoveHistory]);
    assert!((0..20).all(|_| follower.measure(GARBAGE).snapshot_wanted.is_none()));
    assert!(follower.says("needs about 1 MiB more"));
    follower.apply_entry(5);
    assert_eq!(follower.measure(GARBAGE).snapshot_wanted, Some(LogIndex(5)));
    assert!(!follower.says("needs about"));
}

#[test]
fn a_follower_that_takes_no_entries_fetches_the_leaders_data_once_they_have_shrunk() {
    let mut follower = Follower::short(Space::Exhausted);
    follower.agree(9);
    follower.hear_of_leader(GARBAGE, 150 * MIB);
    assert!(!follower.rig.replica.awaits_data());
    follower.hear_of_leader(GARBAGE, MIB);
    let is_request = |event: &ToNet| matches!(event, ToNet::Send { message } if matches!(message.body, Body::SnapshotWanted { at_least: LogIndex(9), .. }));
    assert!(follower.tick().net.iter().any(is_request));
    assert!(follower.says("because its disk has no space for the log"));
    assert!((0..60).any(|_| !follower.tick().raft.useless_transfers.is_empty()), "no part arrives");
    assert!(!follower.rig.replica.awaits_data());
}

/// The new leader may have restarted. It can't apply entry 9 again while its majority needs this node.
#[test]
fn a_fetch_demands_nothing_of_the_next_leader() {
    let mut follower = Follower::short(Space::Exhausted);
    follower.agree(9);
    follower.hear_of_leader(GARBAGE, MIB);
    assert!(follower.rig.replica.awaits_data());
    let rig = &mut follower.rig;
    for _ in 0..3 {
        rig.now = rig.now + Duration::from_secs(1);
        rig.receive(3, 3, Body::Heartbeat { commit: LogIndex(4), round: 1, check: Check::default(), promise_ms: 0 });
        rig.tick();
    }
    assert!(!rig.replica.awaits_data());
    let asks_leader = |event: &ToNet| matches!(event, ToNet::Forward { request: Request::Storage, .. });
    assert!(!follower.report(ReclaimEvent::Measured(Ok(Box::new(GARBAGE)))).net.iter().any(asks_leader));
}

#[test]
fn a_follower_that_lags_keeps_the_files_before_an_unconfirmed_snapshot() {
    let mut follower = Follower::short(Space::Exhausted);
    follower.agree(9);
    let effects = follower.hear_of_leader(DiskUsage { free_bytes: 0, older_bytes: 50 * MIB, ..GARBAGE }, MIB);
    assert_eq!((effects.snapshot_wanted, effects.reclaim_tasks), (None, Vec::new()));
}

#[test]
fn entries_that_wait_for_a_segment_get_the_space_of_the_older_files() {
    let mut follower = Follower::short(Space::Exhausted);
    let usage = DiskUsage { last_durable: LogIndex(3), older_bytes: 50 * MIB, is_changing: true, ..GARBAGE };
    assert_eq!(follower.measure(usage).snapshot_wanted, None);
    let effects = follower.measure(usage);
    assert_eq!((effects.snapshot_wanted, effects.reclaim_tasks), (Some(LogIndex(3)), Vec::new()));
}

#[test]
fn the_history_files_give_way_to_the_log_only_when_the_reserve_is_used_up() {
    let usage = DiskUsage { newest_bytes: 0, later_log_bytes: 0, history_bytes: 100 * MIB, ..GARBAGE };
    assert_eq!(Follower::short(Space::Low).measure(usage).reclaim_tasks, []);
    assert_eq!(Follower::short(Space::Exhausted).measure(usage).reclaim_tasks, [ReclaimTask::RemoveHistory]);
}

#[test]
fn the_status_shows_a_history_that_is_only_in_memory() {
    let mut follower = Follower::with_space();
    for is_unsaved in [true, false] {
        follower.report(ReclaimEvent::HistoryUnsaved(is_unsaved));
        assert_eq!(follower.says("a restart would lose the past revisions"), is_unsaved);
    }
}

#[test]
fn defragment_ends_when_the_files_are_gone_and_fails_without_a_majority() {
    let mut follower = Follower::with_space();
    let shared = follower.rig.shared.clone();
    let calls = &shared.status.defragment_calls;
    let unconfirmed = calls.add();
    follower.measure(GARBAGE);
    follower.end_snapshot(4, Ok(()));
    assert!((0..10).all(|_| follower.tick().raft.log_begins_after.is_none()));
    assert!(matches!(calls.result_of(unconfirmed), Some(Err(_))));

    let call = calls.add();
    follower.take_first_of_two();
    follower.take_fallback();
    follower.rig.on_disk(DiskEvent::SnapshotTaken { last: id(5), before: Some(id(4)) });
    assert!(!follower.asks_for_measurement(), "no majority has confirmed the fallback");
    follower.agree(5);
    follower.tick();
    assert_eq!(follower.rig.replica.log_start(), id(4));
    follower.measure(DiskUsage { is_changing: true, ..GARBAGE });
    assert_eq!(calls.result_of(call), None);
    follower.measure(GARBAGE);
    assert_eq!(calls.result_of(call), Some(Ok(())));
}

#[test]
fn defragment_drops_the_older_files_if_a_quota_refuses_the_fallback() {
    let mut follower = Follower::with_space();
    follower.rig.shared.status.defragment_calls.add();
    follower.take_first_of_two();
    follower.apply_entry(5);
    assert_eq!(follower.tick().snapshot_wanted, Some(LogIndex(5)));
    follower.end_snapshot(0, Err(ErrorCode::NoSpace));
    assert_eq!(follower.tick().raft.log_begins_after, Some(id(4)));
}

#[test]
fn without_automatic_snapshots_only_defragment_frees_the_disk() {
    let mut follower = Follower::short(Space::Exhausted);
    let usage = DiskUsage { history_bytes: 100 * MIB, is_freed_only_on_request: true, ..GARBAGE };
    let effects = follower.measure(usage);
    assert_eq!((effects.snapshot_wanted, effects.reclaim_tasks), (None, Vec::new()));
    follower.rig.shared.status.defragment_calls.add();
    assert_eq!(follower.measure(usage).snapshot_wanted, Some(LogIndex(4)));
}
