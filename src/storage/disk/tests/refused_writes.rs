//! A full disk can refuse a write even if the file does not grow. The wal repeats such a write at the
//! same location before anything else. A full disk ends neither a node nor a start, and nothing is lost if the process
//! ends meanwhile.

use std::io::ErrorKind;

use raftkv_base::Random;
use raftkv_disk::{
    DiskOperation, MemoryDisk, Offered, OpenError, OpenedLog, Space, Wal, WalError, WalSettings, may_write_again,
};
use raftkv_raft::Persist;

use crate::support::*;

/// How many bytes are written before the disk refuses the rest: none, a part of a sector, sectors, blocks.
const WRITTEN: [usize; 6] = [0, 300, 512, 1100, 4096, 5000];

/// A copy of the disk, as the next start finds it if the process or the machine ends now.
fn ended(disk: &MemoryDisk, power_lost: bool, random: &mut Random) -> MemoryDisk {
    let ended = disk.fork();
    if power_lost {
        ended.crash_by_chance(random)
    } else {
        ended.kill()
    }
    ended
}

/// Ends the process in several ways while `batch` waits for space. The next start must be intact, and find everything
/// that was acknowledged.
fn check_every_end(disk: &MemoryDisk, model: &Model, batch: &[Persist], what: &str) {
    let possible = model.outcomes_of(batch);
    for chance in 0..4 {
        let ended = ended(disk, chance > 0, &mut Random::new(chance));
        let opened = open(&ended).unwrap_or_else(|error| panic!("{what}: the next start was refused: {error}"));
        assert!(possible.contains(&model_of(&opened)), "{what}: acknowledged data is missing, or other data is there");
        assert_eq!(opened.recovered.damage, raftkv_raft::LogDamage::default(), "{what}: a torn write is not damage");
    }
}

/// Makes `batch` durable on a disk that sometimes has no space. Returns how often the disk refused.
fn persist_with_retries(
    opened: &mut OpenedLog,
    disk: &MemoryDisk,
    model: &mut Model,
    batch: &[Persist],
    what: &str,
) -> u64 {
    let (mut refused, mut written) = (0, opened.wal.persist(batch));
    while let Err(error) = written {
        assert!(matches!(error, WalError::DiskFull(_)), "{what}: {error}");
        check_every_end(disk, model, batch, what);
        refused += 1;
        written = opened.wal.resume();
    }
    model.apply(batch);
    refused
}

/// Repeats a start until the disk has space. A refused start must change nothing that the next one needs.
fn open_with_retries(disk: &MemoryDisk, what: &str) -> (OpenedLog, u64) {
    let mut refused = 0;
    loop {
        match open(disk) {
            Ok(opened) => return (opened, refused),
            Err(OpenError::Io(error)) if may_write_again(&error) => refused += 1,
            Err(error) => panic!("{what}: {error}"),
        }
    }
}

#[test]
fn every_refused_write_is_repeated_and_no_end_of_the_process_meanwhile_loses_data() {
    let base = disk_with(2, 700);
    let base_model = model_of(&open_intact(&base.fork()));
    for (times, written) in WRITTEN.into_iter().flat_map(|written| [(1, written), (3, written)]) {
        for nth in 1.. {
            let what = format!("write {nth}, {times} times, after {written} bytes");
            assert!(nth < 500, "the test never ends");
            let (disk, mut model, mut random) = (base.fork(), base_model.clone(), Random::new(3));
            disk.refuse_writes(nth, times, written);
            let (mut opened, mut refused) = open_with_retries(&disk, &what);
            assert_eq!(model_of(&opened), model, "{what}");
            for _ in 0..12 {
                refused += prepare(&mut opened, &disk);
                let batch = model.next_batch(&mut random);
                refused += persist_with_retries(&mut opened, &disk, &mut model, &batch, &what);
            }
            disk.crash();
            let opened = open_intact(&disk);
            assert_eq!(model_of(&opened), model, "{what}");
            assert_eq!((opened.report.cut, opened.report.warnings), (None, vec![]), "{what}");
            if refused < times {
                assert!(nth > 20, "{what}: only {refused} were refused");
                break;
            }
        }
    }
}

/// Prepares a segment if the wal wants one. Returns 1 if the disk refused a write, else 0.
fn prepare(opened: &mut OpenedLog, disk: &MemoryDisk) -> u64 {
    let Some(mut job) = opened.wal.wants_segment() else { return 0 };
    match job.run(&*disk.attach()) {
        Ok(prepared) => {
            opened.wal.add_segment(prepared);
            0
        }
        Err(_) => 1,
    }
}

fn segments(disk: &MemoryDisk) -> usize {
    disk.files().iter().filter(|name| name.ends_with(".seg")).count()
}

/// The zeros of a prepared segment take up space that can be freed at once.
#[test]
fn a_refused_write_gets_the_space_of_prepared_segments_at_run_time_and_at_a_start() {
    let disk = disk_with(0, 0);
    let mut opened = open_intact(&disk);
    let mut model = model_of(&opened);
    (0..2).for_each(|_| assert_eq!(prepare(&mut opened, &disk), 0));
    assert_eq!((segments(&disk), opened.wal.space()), (3, Space::Plenty));
    for left in [2, 1, 1] {
        disk.refuse_writes(1, 2, 600);
        let batch = [persist(None, vec![entry(model.log.len() as u64 + 1, 1, 700)])];
        assert_eq!(persist_with_retries(&mut opened, &disk, &mut model, &batch, "a write"), 2);
        assert_eq!(segments(&disk), left);
        assert!(opened.wal.space() > Space::Plenty || left == 2);
    }
    (0..2).for_each(|_| assert_eq!(prepare(&mut opened, &disk), 0));
    assert_eq!((segments(&disk), opened.wal.space()), (3, Space::Plenty), "there is room again");

    // A loss of power undoes the removal.
    for (power_lost, left) in [(false, 2), (true, 2), (false, 1)] {
        if power_lost {
            disk.crash()
        } else {
            disk.kill()
        }
        disk.refuse_writes(1, 1, 600);
        assert!(matches!(open(&disk), Err(OpenError::Io(error)) if may_write_again(&error)));
        assert_eq!(segments(&disk), left);
    }
    disk.crash();
    assert_eq!(model_of(&open_intact(&disk)), model);
}

/// The wal must not remove a segment that the background thread has prepared but not handed over. Otherwise the wal
/// would write to a file without a name.
#[test]
fn a_segment_that_arrives_after_a_refused_write_is_still_there_when_the_log_reaches_it() {
    let disk = disk_with(0, 0);
    let mut opened = open_intact(&disk);
    let mut model = model_of(&opened);
    let mut job = opened.wal.wants_segment().expect("no segment is ready");
    let prepared = job.run(&*disk.attach()).unwrap();
    disk.refuse_writes(1, 2, 600);
    let batch = [persist(Some(hard_state(1, 1)), vec![entry(1, 1, 700)])];
    assert!(matches!(opened.wal.persist(&batch), Err(WalError::DiskFull(_))));
    assert!(matches!(opened.wal.resume(), Err(WalError::DiskFull(_))));
    opened.wal.add_segment(prepared);
    opened.wal.resume().unwrap();
    model.apply(&batch);
    for index in 2..=5 {
        let batch = [persist(None, vec![entry(index, 1, 700)])];
        opened.wal.persist(&batch).unwrap();
        model.apply(&batch);
    }
    disk.kill();
    assert_eq!(model_of(&open_intact(&disk)), model);
}

/// The node can start only if at least one of the two slots is intact.
#[test]
fn a_refused_write_of_a_vote_goes_to_the_same_slot_again_also_if_another_vote_follows() {
    for (nth, written) in [1, 2].into_iter().flat_map(|nth| [0, 20, 300].map(|written| (nth, written))) {
        let disk = disk_with(1, 10);
        let mut opened = open_intact(&disk);
        let mut model = model_of(&opened);
        disk.refuse_writes(nth, 2, written);
        for term in [7, 8] {
            let what = format!("term {term}, slot {nth}, {written} bytes");
            let vote = [persist(Some(hard_state(term, 2)), vec![])];
            let refused = persist_with_retries(&mut opened, &disk, &mut model, &vote, &what);
            assert_eq!(refused, if term == 7 { 2 } else { 0 }, "{what}");
        }
        disk.crash();
        for damaged in [0, 4096] {
            let one = disk.fork();
            one.alter("term", damaged + 20, &[0xff]);
            assert_eq!(open_intact(&one).recovered.hard_state, hard_state(8, 2), "the slot at {damaged} is bad");
        }
    }
}

/// After a failed fsync, nobody knows what is on the disk. That is also true if the disk was full.
#[test]
fn an_fsync_that_reports_a_full_disk_ends_the_wal_and_the_start() {
    let disk = disk_with(1, 10);
    disk.fail_nth_with(DiskOperation::Sync, 1, ErrorKind::StorageFull);
    let Err(OpenError::Io(error)) = open(&disk) else { panic!("it opened") };
    assert!(!may_write_again(&error), "{error}");
    disk.kill();
    for nth in [1, 2, 3] {
        let mut opened = open_intact(&disk);
        disk.fail_nth_with(DiskOperation::Sync, nth, ErrorKind::StorageFull);
        let batch = [persist(Some(hard_state(nth + 1, 1)), vec![entry(2, nth + 1, 10)])];
        assert!(matches!(opened.wal.persist(&batch), Err(WalError::Failed(_))), "sync {nth}");
        assert!(matches!(opened.wal.persist(&[]), Err(WalError::Stopped(_))), "sync {nth}");
        disk.kill();
    }
}

/// Refuses each write in turn, from the damage to the end of the repair.
#[test]
fn a_repair_on_a_full_disk_continues_later_with_the_offered_entries() {
    let damaged = disk_with(3, 700);
    let lost = entry(2, 1, 700);
    damaged.alter("wal/0000000000000001.seg", 2 * 4096 + 512 + 9, &[0xff, 0, 0xff]);
    let mut interrupted = 0;
    for nth in 1..4 {
        let disk = damaged.fork();
        let mut opened = open_intact(&disk);
        assert_eq!(opened.repairer.missing().len(), 1);
        disk.refuse_writes(nth, 2, 512);
        let mut offered = opened.repairer.offer(&lost).unwrap();
        if opened.repairer.is_waiting_for_space() {
            interrupted += 1;
            assert_eq!(offered, Offered::Kept);
            assert_eq!(opened.repairer.resume().unwrap(), [], "the second attempt has no room either");
            assert!(opened.repairer.is_waiting_for_space());
            offered = Offered::Repaired(opened.repairer.resume().unwrap());
        }
        assert_eq!(offered, Offered::Repaired(vec![lost.index]), "write {nth}");
        assert!(!opened.repairer.is_waiting_for_space() && opened.repairer.missing().is_empty());
        opened.repairer.remove_suspect_file().unwrap();
        disk.crash();
        let opened = open_intact(&disk);
        assert_eq!(opened.recovered.damage, raftkv_raft::LogDamage::default());
        assert_eq!(model_of(&opened).log.len(), 3);
    }
    assert!(interrupted > 0);
}

/// Refuses each write after that of the suspect file in turn: first in the scrub that finds the damage, then in the repair.
#[test]
fn damage_that_a_full_disk_keeps_from_being_mended_is_missing_at_once_and_recorded_until_it_is_mended() {
    let base = disk_with(3, 700);
    let lost = entry(2, 1, 700);
    let mut interrupted = 0;
    for nth in 2..9 {
        let disk = base.fork();
        let mut opened = open_intact(&disk);
        disk.alter("wal/0000000000000001.seg", 2 * 4096 + 512 + 9, &[0xff, 0, 0xff]);
        disk.alter("wal/0000000000000001.seg", 3, b"X");
        disk.refuse_writes(nth, 1, 512);
        let step = opened.reader.scrub().step(&mut opened.repairer, u64::MAX).unwrap();
        assert_eq!(step.missing.iter().map(|missing| missing.index).collect::<Vec<_>>(), [lost.index], "write {nth}");
        opened.repairer.offer(&lost).unwrap();
        if opened.repairer.missing().is_empty() {
            opened.repairer.remove_suspect_file().unwrap();
        }
        if opened.repairer.is_waiting_for_space() {
            interrupted += 1;
            assert!(opened.repairer.progress().suspect, "write {nth}: the mark went before the damage");
            opened.repairer.resume().unwrap();
            assert!(!opened.repairer.is_waiting_for_space());
        }
        if opened.repairer.progress().suspect {
            opened.repairer.remove_suspect_file().unwrap();
        }
        disk.crash();
        let opened = open_intact(&disk);
        assert_eq!((opened.recovered.damage.suspect, opened.report.damaged.len()), (false, 0), "write {nth}");
        assert_eq!(model_of(&opened).log.len(), 3);
    }
    assert!(interrupted > 0);
}

#[test]
fn a_start_reports_a_full_disk_also_if_it_has_removed_the_prepared_segments() {
    let disk = disk_with(1, 10);
    let mut opened = open_intact(&disk);
    assert_eq!(prepare(&mut opened, &disk), 0);
    disk.kill();
    let larger = WalSettings { segment_bytes: 2 * SEGMENT_BYTES, ..settings() };
    let mut refused = 0;
    for nth in 1..8 {
        let disk = disk.fork();
        disk.refuse_writes(nth, 1, 0);
        match Wal::open(disk.attach(), larger.clone(), None) {
            Err(OpenError::Io(error)) if may_write_again(&error) => refused += 1,
            Err(error) => panic!("write {nth}: {error}"),
            Ok(_) => {}
        }
    }
    assert!(refused > 2, "the last writes are the term's: {refused}");
}

#[test]
fn a_suspect_file_that_a_full_disk_can_not_remove_goes_later_unless_new_damage_is_found() {
    let disk = disk_with(3, 700);
    disk.alter("wal/0000000000000001.seg", 3, b"X");
    let mut opened = open_intact(&disk);
    assert!(opened.repairer.progress().suspect);
    disk.fail_nth_with(DiskOperation::Remove, 1, ErrorKind::QuotaExceeded);
    opened.repairer.remove_suspect_file().unwrap();
    assert!(opened.repairer.is_waiting_for_space() && opened.repairer.progress().suspect);
    let damaged = disk.fork();
    assert_eq!(opened.repairer.resume().unwrap(), []);
    assert!(!opened.repairer.is_waiting_for_space() && !opened.repairer.progress().suspect);
    disk.crash();
    assert!(!open_intact(&disk).recovered.damage.suspect);
    damaged.crash();
    assert!(open_intact(&damaged).recovered.damage.suspect, "the mark was not removed");
}
