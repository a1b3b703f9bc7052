use raftkv_base::limits::SNAPSHOTS_LEVEL;
use raftkv_base::{EntryKind, HardState, PersistSeq, Term};
use raftkv_disk::{MemoryDisk, OpenedLog, Wal, WalSettings};
use raftkv_interthread::events::ToNet;
use raftkv_kv::Store;
use raftkv_raft::{Body, Persist};
use raftkv_replica::testing::{Rig, entry, members, noop};

use super::*;
use crate::background::BackgroundEvent;
use crate::event_sink::DiscardingSink;
use crate::wal::WalEvent;

fn id(index: u64) -> EntryId {
    EntryId { index: LogIndex(index), term: Term(1) }
}

fn state(index: u64) -> FrozenState {
    let records = Store::new().freeze();
    let members = (LogIndex(1), members().into());
    let about = SnapshotAbout::new(&records, id(index), SNAPSHOTS_LEVEL, 0, members);
    FrozenState { about, records }
}

/// For each request for a snapshot, whether it waits for the snapshots of other nodes.
#[derive(Default)]
struct SnapshotRequestsSeen(Vec<bool>);

impl EventSink for SnapshotRequestsSeen {
    fn to_consensus(&mut self, event: ConsensusEvent) {
        self.0.push(matches!(event, ConsensusEvent::LogGrown(LogGrowth::Due { .. })));
    }
    fn to_wal(&mut self, _: WalEvent) {}
    fn to_background(&mut self, _: BackgroundEvent) {}
    fn to_net(&mut self, _: &mut Vec<ToNet>) {}
}

#[test]
fn a_growing_log_first_asks_for_a_turn_and_then_for_a_snapshot_at_once() {
    let mut opened = Wal::open(MemoryDisk::new().attach(), WalSettings::default(), None).unwrap();
    let (snapshotter, mut asked) =
        (Snapshotter::new(opened.snapshots, Some(1_000_000), Pace::AtOnce), SnapshotRequestsSeen::default());
    for index in 1..=3 {
        let entries = vec![entry(index, 1, EntryKind::Commands, vec![0; 500_000].into())];
        let hard_state = Some(HardState { term: Term(1), vote: None });
        opened.wal.persist(&[Persist { seq: PersistSeq(index), hard_state, entries, ..Persist::default() }]).unwrap();
        snapshotter.on_growth(&mut asked);
    }
    assert_eq!(asked.0, [true, false]);
}

/// The log never becomes durable up to the end of the outdated snapshot, so that one would wait for ever.
#[test]
fn an_install_ends_an_older_snapshot_that_is_being_written() {
    let opened = Wal::open(MemoryDisk::new().attach(), WalSettings::default(), None).unwrap();
    let mut snapshotter = Snapshotter::new(opened.snapshots, None, Pace::AtOnce);
    snapshotter.begin(Moment::ZERO, state(5));
    for _ in 0..9 {
        let due = snapshotter.due_at().expect("it goes on");
        snapshotter.step(due, &mut DiscardingSink).unwrap();
    }
    snapshotter.on_installed(id(4), &mut DiscardingSink);
    assert!(snapshotter.due_at().is_some(), "it is newer than the installed one");
    snapshotter.on_installed(id(9), &mut DiscardingSink);
    assert_eq!(snapshotter.due_at(), None);
    snapshotter.begin(Moment::ZERO, state(10));
    assert!(snapshotter.due_at().is_some(), "the next one begins");
}

/// Counts the replies to clients.
#[derive(Default)]
struct Replies(usize);

impl EventSink for Replies {
    fn to_consensus(&mut self, event: ConsensusEvent) {
        self.0 += usize::from(matches!(event, ConsensusEvent::SnapshotEnded(_)));
    }
    fn to_wal(&mut self, _: WalEvent) {}
    fn to_background(&mut self, _: BackgroundEvent) {}
    fn to_net(&mut self, _: &mut Vec<ToNet>) {}
}

/// The disk may damage a snapshot at any time. But if a check takes longer than a request may wait, the client must get its
/// result when it asks again.
#[test]
fn only_the_result_of_a_long_check_answers_another_request() {
    for (check_ms, is_known) in [(900, false), (1100, true)] {
        let mut snapshotter = Snapshotter::new(two_snapshots(), None, Pace::AtOnce);
        let (mut replies, mut now) = (Replies::default(), Moment::ZERO);
        let mut ask = |now, replies: &mut Replies| {
            let before = replies.0;
            snapshotter.on_wanted(now, LogIndex(6), replies).unwrap();
            let has_reply = replies.0 > before;
            snapshotter.step(now + Duration::from_millis(check_ms), replies).unwrap();
            assert_eq!(replies.0, before + 1);
            has_reply
        };
        assert!(!ask(now, &mut replies), "the snapshot is not checked yet");
        now = now + Duration::from_millis(check_ms + 20);
        assert_eq!(ask(now, &mut replies), is_known, "{check_ms} ms");
        now = now + Duration::from_secs(5);
        assert!(!ask(now, &mut replies), "the check is too old");
    }
}

#[test]
fn a_start_notices_a_snapshot_whose_older_files_were_dropped() {
    for (dropped_before, single) in [(4, None), (6, Some(LogIndex(6)))] {
        let mut snapshots = two_snapshots();
        snapshots.drop_before(noop(dropped_before, 2).id()).unwrap();
        assert_eq!(Snapshotter::new(snapshots, None, Pace::AtOnce).unreported_single, single);
    }
}

/// Snapshots after entries 4 and 6 of term 2.
fn two_snapshots() -> Snapshots {
    let opened = Wal::open(MemoryDisk::new().attach(), WalSettings::default(), None).unwrap();
    let OpenedLog { mut wal, mut snapshots, .. } = opened;
    let hard_state = Some(HardState { term: Term(2), vote: None });
    let entries = (1..=6).map(|index| noop(index, 2)).collect();
    wal.persist(&[Persist { hard_state, entries, ..Persist::default() }]).unwrap();
    for index in [4, 6] {
        let records = Store::new().freeze();
        let members = (LogIndex(1), members().into());
        let about = SnapshotAbout::new(&records, noop(index, 2).id(), SNAPSHOTS_LEVEL, 0, members);
        let mut job = snapshots.begin(about, records);
        let snapshot = loop {
            if let SnapshotStep::Done(snapshot) = job.step().unwrap() {
                break snapshot;
            }
        };
        snapshots.add(snapshot).unwrap();
    }
    snapshots
}

/// A majority has confirmed the state after entry 4, but not yet that after entry 6. Node 3 can use either, and could make a
/// wrong state the majority's.
#[test]
fn a_confirmed_snapshot_is_sent_rather_than_a_newer_one() {
    let (mut rig, mut snapshots) = (Rig::following_to_entry_4(), two_snapshots());
    rig.confirm_entry_4();
    rig.append(2, 2, (4, 2), vec![noop(5, 2), noop(6, 2)], 6);
    let wanted = Body::SnapshotWanted { at_least: LogIndex(3), last: EntryId::default(), offset: 0 };
    let sent_in = |event: &ToNet| match event {
        ToNet::Send { message } => match &message.body {
            Body::SnapshotPart(part) => Some(part.last),
            _ => None,
        },
        _ => None,
    };
    let mut sent = Vec::new();
    for _ in 0..6 {
        for read in rig.receive(3, 2, wanted.clone()).raft.snapshot_reads {
            let part = snapshots.read(&read).unwrap().expect("both are new enough");
            let reply = rig.on_disk(DiskEvent::SnapshotRead { to: read.to, part });
            sent.extend(reply.net.iter().filter_map(sent_in));
        }
    }
    assert!(!sent.is_empty() && sent.iter().all(|last| *last == noop(4, 2).id()), "{sent:?}");
}
