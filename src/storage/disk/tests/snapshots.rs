//! Snapshots replace the beginning of the log, and no crash in between changes the state.

use std::io::ErrorKind;

use raftkv_base::{EntryId, LogIndex, Term};
use raftkv_disk::limits::SNAPSHOTS_MAX;
use raftkv_disk::{DiskOperation, IncomingStep, MemoryDisk, SnapshotStep, Wal, WalSettings, is_full};

use crate::machine::*;
use crate::support::{entry, persist};

const FIRST_SEGMENT: &str = "wal/0000000000000001.seg";

#[test]
fn the_log_begins_at_the_second_newest_snapshot() {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.work());
    let files = disk.files();
    let count = |ending: &str| files.iter().filter(|name| name.ends_with(ending)).count();
    assert_eq!(count(".snap"), 2, "{files:?}");
    assert!(!files.contains(&FIRST_SEGMENT.to_string()), "{files:?}");
    let last = machine.last;
    drop(machine);
    disk.crash();
    let mut machine = Machine::start(&disk).unwrap();
    assert_eq!(machine.last, last);
    let start = machine.opened.recovered.log.start;
    assert!(start.index > LogIndex(1) && start.index < machine.opened.recovered.applied);
    assert_eq!(machine.opened.recovered.members, [members()]);
    assert!(machine.opened.reader.read(start.index, start.index, 1).unwrap().is_empty(), "it was dropped");
    assert!(machine.work());
}

/// The power fails at every single operation of the disk. Every acknowledged entry and the state after it are there
/// again, and the node goes on.
#[test]
fn a_loss_of_power_at_any_moment_leaves_the_acknowledged_or_a_later_state() {
    for nth in 1.. {
        let disk = MemoryDisk::new();
        disk.power_off_at(nth);
        let mut acknowledged = 0;
        let is_done = Machine::start(&disk).is_ok_and(|mut machine| {
            let is_done = machine.work();
            acknowledged = machine.last;
            is_done
        });
        disk.crash();
        let mut machine = Machine::start(&disk).unwrap_or_else(|error| panic!("operation {nth}: {error}"));
        assert!(machine.last >= acknowledged, "operation {nth}: {} of {acknowledged}", machine.last);
        let unfinished = disk.files().into_iter().find(|name| name.starts_with("snapshot/") && name.ends_with(".new"));
        assert_eq!(unfinished, None, "operation {nth}");
        if is_done {
            return;
        }
        assert!(machine.work(), "operation {nth}");
    }
}

/// The folder's sync reports a full disk after the snapshot has got its name. The node must not go on without this snapshot.
#[test]
fn a_snapshot_whose_name_can_not_be_synced_is_found_by_the_next_start() {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.write(20) && machine.snapshot_at_once() && machine.write(20));
    let mut job = machine.freeze();
    assert_eq!(job.step().unwrap(), SnapshotStep::More);
    disk.fail_nth_with(DiskOperation::SyncDir, 1, ErrorKind::StorageFull);
    let error = loop {
        match job.step() {
            Ok(SnapshotStep::More) => {}
            Ok(step) => panic!("the sync did not fail: {step:?}"),
            Err(error) => break error,
        }
    };
    assert!(!is_full(&error), "a node goes on if the disk is only full: {error}");
    drop((job, machine));
    disk.kill();
    let mut machine = Machine::start(&disk).unwrap();
    assert_eq!((snapshots_of(&disk).len(), machine.opened.recovered.applied), (2, LogIndex(40)));
    assert!(machine.work());
    drop(machine);
    Machine::start(&disk).unwrap();
}

/// Nobody has confirmed the first snapshot before there is a second one. Until then, a start keeps the whole log, and the
/// log can replace the snapshot.
#[test]
fn a_start_with_one_snapshot_keeps_the_whole_log() {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.write(60) && machine.snapshot() && machine.write(20));
    drop(machine);
    let machine = Machine::start(&disk).unwrap();
    assert_eq!(machine.opened.recovered.log.start, EntryId::default());
    assert!(machine.opened.recovered.applied == LogIndex(60));
    assert!(disk.files().contains(&FIRST_SEGMENT.to_string()));
    drop(machine);
    let [only] = &snapshots_of(&disk)[..] else { panic!("not one snapshot") };
    flip(&disk, only, FIRST_CHUNK + 20);
    let mut machine = Machine::start(&disk).unwrap();
    assert_eq!(machine.opened.recovered.applied, LogIndex::ZERO, "the state comes from the log");
    assert_eq!(snapshots_of(&disk), Vec::<String>::new(), "a damaged snapshot that nobody needs is removed");
    assert!(machine.work());
}

/// The power fails at every single operation while a node gets another node's snapshot. Its log is shorter than the
/// snapshot, or longer.
#[test]
fn a_loss_of_power_at_any_moment_of_an_install_leaves_the_old_or_the_new_state() {
    let disk = MemoryDisk::new();
    let mut source = Machine::start(&disk).unwrap();
    assert!(source.work());
    source.opened.snapshots.part_bytes = 4096;
    let parts = source.parts();
    assert!(parts.len() > 2);
    for entries in [10, source.last + 30] {
        let before = MemoryDisk::new();
        assert!(Machine::start(&before).unwrap().write(entries));
        before.kill();
        for nth in 1.. {
            let disk = before.fork();
            let mut machine = Machine::start(&disk).unwrap();
            disk.power_off_at(nth);
            let is_done = machine.install(&parts) && machine.write(5);
            let acknowledged = machine.last;
            drop(machine);
            disk.crash();
            let mut machine = Machine::start(&disk).unwrap_or_else(|error| panic!("operation {nth}: {error}"));
            assert!(machine.last >= acknowledged, "operation {nth}: {} of {acknowledged}", machine.last);
            assert!(machine.write(3) && machine.snapshot(), "operation {nth}");
            if is_done {
                assert!(nth > 10, "{nth}");
                break;
            }
        }
    }
}

/// The first segment has the entries that another node's snapshot has replaced, and those after it. Later snapshots of this
/// node also begin there. The power fails at every single operation.
#[test]
fn a_log_that_was_replaced_in_its_first_segment_does_not_go_back_to_the_first_entry() {
    let disk = MemoryDisk::new();
    let mut source = Machine::start(&disk).unwrap();
    assert!(source.work());
    let parts = source.parts();
    for (before, after) in [(0, 1), (2, 1), (2, 3)] {
        for nth in 1.. {
            let disk = MemoryDisk::new();
            let mut machine = Machine::start(&disk).unwrap();
            assert!(machine.write(before) && machine.install(&parts));
            disk.power_off_at(nth);
            let is_done = (0..2).all(|_| machine.write(after) && machine.snapshot_at_once());
            let acknowledged = machine.last;
            drop(machine);
            disk.crash();
            let machine = Machine::start(&disk)
                .unwrap_or_else(|error| panic!("{before} entries before, {after} after, operation {nth}: {error}"));
            assert!(machine.last >= acknowledged, "operation {nth}");
            if is_done {
                break;
            }
        }
    }
}

/// Another node's snapshot has replaced three batches, and nobody has written since. The disk loses the last of them, which
/// nobody needs. It reads as zeros, or as garbage.
#[test]
fn an_entry_after_a_replaced_log_is_found_although_the_last_replaced_batch_is_lost() {
    let disk = MemoryDisk::new();
    let mut source = Machine::start(&disk).unwrap();
    assert!(source.work());
    let parts = source.parts();
    for (lost, entries) in [(0, 1), (0, 2), (0x55, 1), (0x55, 2)] {
        let disk = MemoryDisk::new();
        let mut machine = Machine::start(&disk).unwrap();
        assert!(machine.write(3) && machine.install(&parts));
        drop(machine);
        disk.alter(FIRST_SEGMENT, 3 * 4096, &[lost; 4096]);
        let mut machine = Machine::start(&disk).unwrap();
        assert!(machine.write(entries));
        let acknowledged = machine.last;
        drop(machine);
        let machine =
            Machine::start(&disk).unwrap_or_else(|error| panic!("bytes {lost}, {entries} entries after it: {error}"));
        assert_eq!(machine.last, acknowledged, "bytes {lost}, {entries} entries after it");
    }
}

/// The same, and the state in the snapshot is lost, too. The node waits for another state, and goes on with its log.
#[test]
fn an_entry_after_a_replaced_log_is_found_although_no_snapshot_is_intact() {
    let disk = MemoryDisk::new();
    let mut source = Machine::start(&disk).unwrap();
    source.members = members_of(2);
    assert!(source.work());
    let parts = source.parts();
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.write(3) && machine.install(&parts));
    let (last, term) = (machine.last, machine.term);
    drop(machine);
    flip(&disk, &snapshots_of(&disk)[0], FIRST_CHUNK + 4096 + 20);
    disk.alter(FIRST_SEGMENT, 3 * 4096, &[0; 4096]);
    let mut opened = Wal::open(disk.attach(), settings(), None).unwrap();
    assert!(opened.recovered.lacks_state());
    opened.wal.persist(&[persist(None, vec![entry(last + 1, term, 40)])]).unwrap();
    drop(opened);
    let recovered = Wal::open(disk.attach(), settings(), None).unwrap().recovered;
    assert_eq!((recovered.log.start.index, recovered.log.last_index), (LogIndex(last), LogIndex(last + 1)));
}

/// The log has only entries that another node's snapshot has replaced. Then a start asks for segments of another size.
#[test]
fn a_segment_of_replaced_entries_stays_when_the_size_of_segments_changes() {
    let disk = MemoryDisk::new();
    let mut source = Machine::start(&disk).unwrap();
    assert!(source.work());
    let parts = source.parts();
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.write(3) && machine.install(&parts));
    let last = machine.last;
    drop(machine);
    let larger = WalSettings { segment_bytes: 64 * 1024, ..settings() };
    drop(Wal::open(disk.attach(), larger, None).unwrap());
    for start in 0..4 {
        let mut machine = Machine::start(&disk).unwrap_or_else(|error| panic!("start {start}: {error}"));
        assert_eq!(machine.last, last + start, "start {start}");
        assert!(machine.write(1));
    }
}

/// A leader of term 2 fills more than a segment with entries that nobody else gets. The next leader replaces them all. The
/// oldest snapshot ends just before them, and its segment is gone.
#[test]
fn a_log_can_begin_with_entries_that_replace_others() {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.write(20) && machine.snapshot_at_once() && machine.write(5));
    let (last, mut job) = (machine.last, machine.freeze());
    machine.term = 2;
    assert!(machine.write(10));
    (machine.last, machine.term, machine.store) = (last, 3, state_after(last));
    assert!(machine.write(5));
    let snapshot = loop {
        if let SnapshotStep::Done(snapshot) = job.step().unwrap() {
            break snapshot;
        }
    };
    machine.opened.snapshots.add(snapshot).unwrap();
    assert!(machine.snapshot_at_once());
    drop((job, machine));
    let machine = Machine::start(&disk).unwrap();
    let start = EntryId { index: LogIndex(last), term: Term(1) };
    assert_eq!((machine.opened.recovered.log.start, machine.last), (start, last + 5));
}

/// No majority confirms the state, so the log is never dropped. Another node is getting one of the snapshots.
#[test]
fn unconfirmed_snapshots_do_not_pile_up() {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    machine.opened.snapshots.part_bytes = 4096;
    let mut wanted = first_read(LogIndex::ZERO);
    let mut names = Vec::new();
    for round in 0..20 {
        assert!(machine.write(5) && machine.take_snapshot(|_| true).is_some());
        let found = snapshots_of(&disk);
        names.push(found.last().unwrap().clone());
        assert!(found.len() <= SNAPSHOTS_MAX, "{found:?}");
        for needed in [&names[0], &names[round.max(1) - 1]] {
            assert!(found.contains(needed), "{needed} is not in {found:?}");
        }
        if round >= 3 {
            let part = machine.opened.snapshots.read(&wanted).unwrap().unwrap();
            assert!((round, wanted.last) == (3, EntryId::default()) || part.last == wanted.last, "it begins anew");
            (wanted.last, wanted.offset) = (part.last, 4096);
        }
    }
    // Consensus does not know which snapshots are gone.
    let id = |index| EntryId { index: LogIndex(index), term: Term(1) };
    machine.opened.snapshots.drop_before(id(50)).unwrap();
    assert!(snapshots_of(&disk).contains(&names[3]));
    let last = machine.last;
    drop(machine);
    let mut machine = Machine::start(&disk).unwrap();
    assert_eq!(machine.last, last);
    machine.opened.snapshots.drop_before(id(95)).unwrap();
    assert_eq!(snapshots_of(&disk), names[18..]);
    drop(machine);
    assert_eq!(Machine::start(&disk).unwrap().last, last);
}

#[test]
fn a_snapshot_of_another_entry_than_the_sender_says_is_not_installed() {
    let disk = MemoryDisk::new();
    let mut source = Machine::start(&disk).unwrap();
    assert!(source.work());
    let mut parts = source.parts();
    parts.iter_mut().for_each(|part| part.last.index = part.last.index.next());
    let disk = MemoryDisk::new();
    let machine = Machine::start(&disk).unwrap();
    let mut incoming = machine.opened.snapshots.receive(&parts[0]).unwrap();
    parts.iter().for_each(|part| incoming.put(part).unwrap());
    let result = loop {
        match incoming.step().unwrap() {
            IncomingStep::More => {}
            result => break result,
        }
    };
    assert!(matches!(result, IncomingStep::Unusable(_)));
}

/// Another node can't get the newest snapshot. It gets the older one if that is new enough, and else a new one.
#[test]
fn a_snapshot_that_cannot_be_read_is_replaced() {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.work());
    let newest = machine.opened.snapshots.newest().unwrap();
    disk.break_sector(snapshots_of(&disk).last().unwrap(), 2 * 8);
    let parts = machine.parts();
    assert!(parts[0].last < newest && machine.opened.snapshots.newest() == Some(parts[0].last));
    let wanted = first_read(newest.index);
    assert_eq!(machine.opened.snapshots.read(&wanted).unwrap(), None);
    assert!(machine.snapshot());
    assert!(machine.opened.snapshots.read(&wanted).unwrap().is_some());
}

/// A node has learnt that its state is wrong. After a restart, it must not have that state again.
#[test]
fn the_log_replaces_the_snapshots_of_a_wrong_state() {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.write(20) && machine.snapshot());
    machine.opened.snapshots.remove_after(LogIndex::ZERO).unwrap();
    drop(machine);
    let mut machine = Machine::start(&disk).unwrap();
    assert_eq!(machine.opened.recovered.applied, LogIndex::ZERO, "the log is whole");
    assert!(machine.work());
    for intact_until in [LogIndex(machine.last), LogIndex::ZERO] {
        let names = snapshots_of(&disk);
        machine.opened.snapshots.remove_after(intact_until).unwrap();
        let kept = if intact_until == LogIndex::ZERO { &names[..1] } else { &names[..] };
        assert_eq!(snapshots_of(&disk), kept, "the log begins after the first one");
    }
    drop(machine);
    Machine::start(&disk).unwrap();
}

#[test]
fn a_start_removes_the_dropped_files_that_were_not_freed() {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.work() && machine.write(20));
    let before = machine.take_snapshot(|_| true).flatten().unwrap();
    machine.opened.snapshots.drop_before(before).unwrap();
    let last = machine.last;
    drop(machine);
    disk.crash();
    let has = |ending| disk.files().iter().any(|name| name.ends_with(ending));
    assert!(has(".snap.obsolete.new") && has(".seg.obsolete.new"), "the names are durable: {:?}", disk.files());
    assert_eq!(Machine::start(&disk).unwrap().last, last);
    assert!(!has(".new"), "{:?}", disk.files());
}
