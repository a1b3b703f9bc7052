//! The node notices a full disk before an append fails. It keeps running, and continues once there is space.

use raftkv_base::limits::DISK_LOW_WATER_BYTES;
use raftkv_disk::{MemoryDisk, OpenedLog, SegmentJob, Space, Wal, WalSettings};
use raftkv_raft::Persist;

use crate::support::*;

const SEGMENT: u64 = 64 * 1024;

fn settings() -> WalSettings {
    WalSettings { segment_bytes: SEGMENT, ..crate::support::settings() }
}

fn open(disk: &MemoryDisk) -> OpenedLog {
    Wal::open(disk.attach(), settings(), None)
        .unwrap_or_else(|error| panic!("a full disk kept the node from starting: {error}"))
}

/// A node's background thread, which repeats failed jobs.
#[derive(Default)]
struct Background(Option<SegmentJob>);

impl Background {
    fn run(&mut self, opened: &mut OpenedLog, disk: &MemoryDisk) {
        while let Some(mut job) = self.0.take().or_else(|| opened.wal.wants_segment()) {
            match job.run(&*disk.attach()) {
                Ok(prepared) => opened.wal.add_segment(prepared),
                Err(_) => return self.0 = Some(job),
            }
        }
    }
}

/// Writes up to `most` entries after `last`, but stops when the wal reports `until` or less space. Returns the last
/// index.
fn write(
    opened: &mut OpenedLog,
    background: &mut Background,
    disk: &MemoryDisk,
    last: u64,
    most: u64,
    until: Space,
) -> u64 {
    let mut last = last;
    for _ in 0..most {
        background.run(opened, disk);
        if opened.wal.space() >= until {
            return last;
        }
        last += 1;
        opened.wal.persist(&[persist(Some(hard_state(1, 1)), vec![entry(last, 1, 5000)])]).unwrap();
    }
    last
}

/// The disk is full from the nth entry on, whatever is prepared by then. Later there is space again.
#[test]
fn a_disk_that_fills_at_any_entry_fails_no_append_and_the_wal_continues_once_there_is_space() {
    let (mut low, mut exhausted) = (0, 0);
    for full_from in 0..40 {
        let disk = MemoryDisk::new();
        let mut opened = open(&disk);
        let mut background = Background::default();
        let last = write(&mut opened, &mut background, &disk, 0, full_from, Space::Low);
        assert_eq!(last, full_from, "there is plenty");
        disk.set_capacity(0);
        let grown = write(&mut opened, &mut background, &disk, last, 1000, Space::Low);
        low += grown - last;
        // Deletes and the cluster's own entries have a whole segment to themselves.
        let deleted = write(&mut opened, &mut background, &disk, grown, 1000, Space::Exhausted);
        exhausted += deleted - grown;
        assert!(
            full_from == 0 || (deleted - grown) * 8192 >= SEGMENT / 2,
            "full from {full_from}: {grown} to {deleted}"
        );
        // Entries that are under way have half a segment.
        for index in deleted + 1..=deleted + 3 {
            opened.wal.persist(&[persist(Some(hard_state(1, 1)), vec![entry(index, 1, 5000)])]).unwrap();
        }
        drop(background);
        disk.crash();

        let mut opened = open(&disk);
        assert_eq!(model_of(&opened).log.len() as u64, deleted + 3, "full from {full_from}");
        let mut background = Background::default();
        background.run(&mut opened, &disk);
        assert_eq!(opened.wal.space(), Space::Exhausted);
        disk.set_capacity(u64::MAX);
        background.run(&mut opened, &disk);
        assert_eq!(opened.wal.space(), Space::Plenty);
        assert_eq!(write(&mut opened, &mut background, &disk, deleted + 3, 40, Space::Low), deleted + 43);
        disk.crash();
        assert_eq!(model_of(&open(&disk)).log.len() as u64, deleted + 43);
    }
    println!("entries written on a full disk: {low} growing, {exhausted} from the reserve");
}

/// Tries every number of free blocks, up to the size of a few segments.
#[test]
fn no_append_fails_before_the_space_is_reported_as_exhausted_on_a_disk_of_any_size() {
    for blocks in 0..4 * SEGMENT / 4096 {
        let disk = MemoryDisk::new();
        let mut opened = open(&disk);
        disk.set_capacity(disk.used_bytes() + DISK_LOW_WATER_BYTES + blocks * 4096);
        let mut background = Background::default();
        let last = write(&mut opened, &mut background, &disk, 0, 1000, Space::Exhausted);
        assert!(last < 1000, "{blocks} blocks: the disk was never exhausted");
        let free = disk.attach().free_bytes().unwrap();
        assert!((DISK_LOW_WATER_BYTES..DISK_LOW_WATER_BYTES + SEGMENT).contains(&free), "{blocks} blocks: {free}");
        drop(background);
        disk.crash();
        assert_eq!(model_of(&open(&disk)).log.len() as u64, last, "{blocks} blocks");
    }
}

#[test]
fn a_segment_that_does_not_fit_the_disk_leaves_no_file() {
    let disk = MemoryDisk::new();
    let mut opened = open(&disk);
    let files = disk.files();
    let mut job = opened.wal.wants_segment().unwrap();
    disk.set_capacity(disk.used_bytes() + DISK_LOW_WATER_BYTES + SEGMENT - 1);
    assert_eq!(job.run(&*disk.attach()).map(|_| ()).unwrap_err().kind(), std::io::ErrorKind::StorageFull);
    assert_eq!(disk.files(), files);
    disk.set_capacity(disk.used_bytes() + DISK_LOW_WATER_BYTES + SEGMENT);
    opened.wal.add_segment(job.run(&*disk.attach()).unwrap());
}

#[test]
fn an_unused_log_is_kept_if_there_is_no_space_for_a_segment_of_another_size() {
    let disk = MemoryDisk::new();
    drop(open(&disk));
    disk.set_capacity(0);
    let larger = WalSettings { segment_bytes: 2 * SEGMENT, ..settings() };
    let mut opened = Wal::open(disk.attach(), larger, None).unwrap();
    opened.wal.persist(&[persist(Some(hard_state(1, 1)), vec![entry(1, 1, 5000)])]).unwrap();
    disk.crash();
    assert_eq!(model_of(&open(&disk)).log.len(), 1);
}

/// The entries under way need more space than the prepared segments have.
#[test]
fn entries_that_do_not_fit_a_full_disk_are_not_begun_and_fit_once_there_is_space() {
    for full_from in 0..12 {
        let disk = MemoryDisk::new();
        let mut opened = open(&disk);
        let mut background = Background::default();
        let last = write(&mut opened, &mut background, &disk, 0, full_from, Space::Low);
        disk.set_capacity(0);
        let under_way: Vec<Persist> =
            (last + 1..=last + 60).map(|index| persist(Some(hard_state(1, 1)), vec![entry(index, 1, 5000)])).collect();
        let (mut rest, mut written) = (&under_way[..], last);
        while let fitting @ 1.. = opened.wal.fitting(rest).unwrap() {
            opened.wal.persist(&rest[..fitting]).unwrap();
            written += fitting as u64;
            rest = &rest[fitting..];
        }
        assert!(!rest.is_empty() && (full_from > 0 || written >= 7), "full from {full_from}: {written} are written");
        assert_eq!(opened.wal.last_index().0, written);
        assert_eq!(opened.wal.space(), Space::Exhausted);
        // Term and vote need no space.
        let vote = [persist(Some(hard_state(2, 1)), vec![])];
        assert_eq!(opened.wal.fitting(&vote).unwrap(), 1);
        opened.wal.persist(&vote).unwrap();
        disk.set_capacity(u64::MAX);
        background.run(&mut opened, &disk);
        while !rest.is_empty() {
            let fitting = opened.wal.fitting(rest).unwrap();
            assert!(fitting > 0, "there is room");
            let entries = rest[..fitting].iter().flat_map(|persist| persist.entries.clone()).collect();
            opened.wal.persist(&[persist(None, entries)]).unwrap();
            rest = &rest[fitting..];
            background.run(&mut opened, &disk);
        }
        drop(background);
        disk.crash();
        assert_eq!(model_of(&open(&disk)).log.len() as u64, last + 60, "full from {full_from}");
    }
}

/// A leader or a follower can put all entries of a turn into one persist. This one is larger than the prepared
/// segments.
#[test]
fn the_space_is_reported_as_exhausted_while_a_large_persist_waits() {
    let disk = MemoryDisk::new();
    let mut opened = open(&disk);
    let mut background = Background::default();
    assert_eq!(write(&mut opened, &mut background, &disk, 0, 3, Space::Low), 3);
    disk.set_capacity(0);
    let large = [persist(None, (4..64).map(|index| entry(index, 1, 5000)).collect())];
    assert_eq!(opened.wal.fitting(&large).unwrap(), 0);
    assert_eq!(opened.wal.space(), Space::Exhausted);
    disk.set_capacity(u64::MAX);
    background.run(&mut opened, &disk);
    assert_eq!(opened.wal.fitting(&large).unwrap(), 1, "segments are made until it fits");
    assert_eq!(opened.wal.space(), Space::Plenty);
    opened.wal.persist(&large).unwrap();
    drop(background);
    disk.crash();
    assert_eq!(model_of(&open(&disk)).log.len(), 63);
}

#[test]
fn a_start_on_a_full_disk_knows_its_free_space_at_once_and_grants_a_small_reserve() {
    let disk = MemoryDisk::new();
    let mut opened = open(&disk);
    let mut background = Background::default();
    disk.set_capacity(0);
    let last = write(&mut opened, &mut background, &disk, 0, 1000, Space::Exhausted);
    assert!(last > 0);
    drop(background);
    disk.crash();
    let mut opened = open(&disk);
    assert_eq!(opened.wal.space(), Space::Low);
    assert_eq!(write(&mut opened, &mut Background::default(), &disk, last, 1000, Space::Exhausted), last + 1);
}

/// A quota does not show in the free space. So the disk can refuse the zeros of a segment that the wal makes itself.
#[test]
fn a_segment_that_the_full_disk_interrupts_takes_no_space() {
    let disk = MemoryDisk::new();
    let mut opened = open(&disk);
    let used = disk.used_bytes();
    disk.refuse_writes(2, 1, 4096);
    let batch: Vec<Persist> =
        (1..=20).map(|index| persist(Some(hard_state(1, 1)), vec![entry(index, 1, 5000)])).collect();
    let fitting = opened.wal.fitting(&batch).unwrap();
    assert!(fitting < batch.len(), "the disk refused nothing");
    assert_eq!(disk.used_bytes(), used, "{:?}", disk.files());
}
