//! Which dropped segments are reused, and how much space they take.

use super::*;
use crate::limits::{SEGMENTS_READY, SLOW_FREEING_SPACE_BYTES_MIN};
use crate::wal::segment::segment_name;
use crate::{MemoryDisk, Pace, RealDisk, Space, log_bytes};

#[test]
fn a_steady_load_reuses_every_segment_although_the_intervals_vary() {
    let mut log = TestLog::after_rounds(MemoryDisk::new().attach(), 0);
    (0..3).for_each(|_| log.round(7).unwrap());
    let peak = log_bytes(&*log.disk).unwrap();
    assert_eq!(peak, (2 * 7 + 1 + SEGMENTS_READY as u64) * SEGMENT_BYTES);
    for segments in [5, 7, 5, 6, 7, 7] {
        log.round(segments).unwrap();
        assert!(log.segments().iter().all(|segment| segment.previous_use.is_some()));
        assert_eq!(log_bytes(&*log.disk).unwrap(), peak);
    }
}

#[test]
fn a_short_log_takes_four_files_and_still_has_a_job_for_each_segment() {
    let mut log = TestLog::after_rounds(MemoryDisk::new().attach(), 0);
    for _ in 0..6 {
        (0..3).for_each(|_| log.append(8).unwrap());
        let mut job = log.opened.wal.wants_segment().expect("it makes the node look whether a snapshot is due");
        log.opened.wal.add_segment(job.run(&*log.disk).unwrap());
        assert!(log.opened.wal.wants_segment().is_none());
        assert_eq!(log.opened.wal.space(), Space::Plenty);
        assert!(log_bytes(&*log.disk).unwrap() <= 4 * SEGMENT_BYTES);
        log.snapshot().unwrap();
    }
}

#[test]
fn a_wal_without_a_ready_segment_takes_a_spare_and_then_keeps_two_ready() {
    let mut log = TestLog::after_rounds(MemoryDisk::new().attach(), 2);
    (0..6).for_each(|_| log.append(8).unwrap());
    assert!(log.is_last_segment_reused());
    let used = log.segments().len();
    log.prepare().unwrap();
    assert_eq!(log.segments().len(), used + SEGMENTS_READY);
}

#[test]
fn a_short_log_prepares_its_spare_before_it_needs_another_segment() {
    let mut log = TestLog::after_rounds(MemoryDisk::new().attach(), 4);
    let bytes = log_bytes(&*log.disk).unwrap();
    assert_eq!(log.spares().len(), 1);
    log.prepare().unwrap();
    assert_eq!((log.spares().len(), log_bytes(&*log.disk).unwrap()), (0, bytes));
}

#[test]
fn an_older_format_reuses_nothing() {
    let mut log = TestLog::at_level(MemoryDisk::new().attach(), LEAN_STORAGE_LEVEL - 1);
    (0..4).for_each(|_| log.round(1).unwrap());
    assert!(log.spares().is_empty() && !log.is_last_segment_reused());
}

#[test]
fn segments_of_another_size_are_freed() {
    let disk = MemoryDisk::new();
    TestLog::after_rounds(disk.attach(), 5);
    let mut log = TestLog::open_with(disk.attach(), SEGMENT_BYTES + BLOCK as u64).unwrap();
    for _ in 0..5 {
        log.round(2).unwrap();
        assert!(log.spares().iter().all(|spare| disk.file_bytes(spare) as u64 > SEGMENT_BYTES));
    }
    assert!(log.is_last_segment_reused());
}

#[test]
fn a_second_snapshot_a_filling_disk_and_a_refused_write_each_free_the_spares() {
    let causes: [fn(&MemoryDisk, &mut TestLog); 3] = [
        |_, log| log.append(1).and_then(|()| log.snapshot()).unwrap(),
        |disk, log| {
            disk.set_capacity(SLOW_FREEING_SPACE_BYTES_MIN);
            log.opened.snapshots.obsolete.check_space_for_spares();
        },
        |disk, log| {
            disk.refuse_writes(1, 1, 100);
            log.append(1).unwrap_err();
            log.opened.wal.resume().unwrap();
        },
    ];
    for (i, cause) in causes.into_iter().enumerate() {
        let disk = MemoryDisk::new();
        let mut log = TestLog::after_rounds(disk.attach(), 4);
        log.opened.snapshots.obsolete.check_space_for_spares();
        assert_eq!(log.spares().len(), 1);
        cause(&disk, &mut log);
        assert!(log.spares().is_empty(), "cause {i}");
    }
}

/// A log with one spare in real files.
fn real_log(folder: &tempfile::TempDir) -> TestLog {
    let disk = Arc::new(RealDisk::open(folder.path()).unwrap());
    assert!(disk.free_bytes().unwrap() > SLOW_FREEING_SPACE_BYTES_MIN, "the file system is too full for spares");
    TestLog::after_rounds(disk, 2)
}

#[test]
fn a_file_with_a_second_link_keeps_its_content() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = real_log(&folder);
    let copies = [(log.spares().remove(0), "a"), (segment_name(2), "b")].map(|(name, copy)| {
        let copy = folder.path().join(copy);
        std::fs::hard_link(folder.path().join(name), &copy).unwrap();
        (std::fs::read(&copy).unwrap(), copy)
    });
    (0..3).for_each(|_| log.round(1).unwrap());
    assert!(log.is_last_segment_reused());
    assert!(copies.iter().all(|(content, copy)| std::fs::read(copy).unwrap() == *content));
}

#[test]
fn a_check_that_hurries_leaves_no_damage() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = real_log(&folder);
    log.disk.open(&log.spares()[0]).unwrap().write_at(SEGMENT_BYTES - 6, b"damage").unwrap();
    (0..4).for_each(|_| log.append(8).unwrap());
    let mut job = log.opened.wal.wants_segment().unwrap();
    assert!(job.is_hurried());
    while job.step(&*log.disk, Pace::WithRests).unwrap().is_none() {}
    assert!(log.is_last_segment_reused());
    TestLog::open(log.disk.clone()).assert_intact(log.last(), "after the hurry");
}
