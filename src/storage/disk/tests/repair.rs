//! A repair can stop at any point. After that, the node is whole, or still knows that it is damaged.

use raftkv_base::{LogIndex, Random};
use raftkv_disk::{DiskOperation, MemoryDisk, Offered};
use raftkv_raft::Persist;

use crate::support::*;
use crate::truth::*;

const FIRST: &str = "wal/0000000000000001.seg";
const SECOND: &str = "wal/0000000000000002.seg";

/// Starts on a damaged directory and repairs it. Returns false if something failed.
fn repair(disk: &MemoryDisk, truth: &Truth) -> bool {
    let Ok(mut opened) = open(disk) else { return false };
    for missing in opened.repairer.missing() {
        if opened.repairer.offer(truth.entry(missing.index)).is_err() {
            return false;
        }
    }
    // An uncertain end keeps the suspect file. Only a leader can settle whether acknowledged entries are still missing.
    opened.recovered.damage.end_uncertain || opened.repairer.remove_suspect_file().is_ok()
}

fn damaged(truth: &Truth, random: &mut Random) -> MemoryDisk {
    let disk = truth.disk.fork();
    for _ in 0..=random.below(2) {
        let file = [FIRST, SECOND][random.below(2) as usize];
        let blocks = if file == FIRST { 4 } else { 3 };
        let at = (random.below(blocks) * 4096 + random.below(3) * 512 + random.below(512)) as usize;
        let byte = truth.bytes(file)[at];
        match random.below(3) {
            0 => disk.break_sector(file, at as u64 / 512),
            1 if file == FIRST => disk.alter(file, at / 512 * 512, &[0; 512]),
            _ => disk.alter(file, at, &[byte ^ 0x41]),
        }
    }
    disk
}

#[test]
fn a_repair_that_the_power_interrupts_anywhere_is_finished_by_the_next_start() {
    let truth = Truth::with_two_segments();
    let (mut interrupted, mut tally) = (0, Tally::default());
    for seed in 0..60 {
        let damaged = damaged(&truth, &mut Random::new(seed));
        let mut uncertain = match open(&damaged.fork()) {
            Ok(opened) => opened.recovered.damage.end_uncertain,
            // Two lost batches in a row can't be repaired.
            Err(_) => continue,
        };
        for off_at in 1.. {
            let disk = damaged.fork();
            disk.power_off_at(off_at);
            if repair(&disk, &truth) {
                break;
            }
            interrupted += 1;
            match off_at % 3 {
                0 => disk.kill(),
                1 => disk.crash(),
                _ => disk.crash_by_chance(&mut Random::new(off_at)),
            }
            let what = format!("seed {seed}, power off at operation {off_at}");
            // An earlier start may have cut the uncertain end. The suspect file still says that it was uncertain.
            let opened = open(&disk).unwrap_or_else(|error| panic!("{what}: {error}"));
            uncertain |= opened.recovered.damage.end_uncertain;
            drop(opened);
            disk.kill();
            let before = tally.uncertain;
            truth.check(&disk, &what, &mut tally);
            assert!(uncertain || tally.uncertain == before, "{what}: the end became uncertain");
        }
    }
    println!("{interrupted} interrupted repairs: {tally:?}");
    assert_eq!(tally.refused, 0, "{tally:?}");
    assert!(interrupted > 1000, "{interrupted}");
}

/// Mutant: a start trusts what an earlier start repaired, although the repair may exist only in the page cache.
#[test]
fn a_repair_whose_fsync_failed_is_made_durable_before_it_is_believed() {
    let truth = Truth::with_two_segments();
    for nth in 1..20 {
        let disk = truth.disk.fork();
        disk.alter(FIRST, 2 * 4096 + 512 + 9, &[0xff, 0, 0xff]);
        let mut opened = open_intact(&disk);
        disk.fail_nth(DiskOperation::Sync, nth);
        let offered = opened.repairer.offer(truth.entry(opened.repairer.missing()[0].index));
        if offered.is_ok() {
            return;
        }
        disk.kill();
        let mut opened = open_intact(&disk);
        assert_eq!(opened.repairer.missing(), [], "the cache holds the repair");
        opened.repairer.remove_suspect_file().unwrap();
        disk.crash();
        assert!(!open_intact(&disk).recovered.damage.suspect, "the start trusted data that was not durable");
    }
    panic!("the test never ends");
}

#[test]
fn an_offered_entry_that_differs_from_the_missing_entry_is_refused() {
    let truth = Truth::with_two_segments();
    let disk = truth.disk.fork();
    // This damages the data of entry 2. Its header is intact, and has the checksum of the data.
    disk.alter(FIRST, 4096 + 512 + 9, &[0xff, 0, 0xff]);
    let mut opened = open_intact(&disk);
    let missing = opened.repairer.missing();
    assert!(missing[0].checksum.is_some(), "{missing:?}");
    let mut other = truth.entry(missing[0].index).clone();
    other.data = vec![7; other.data.len()].into();
    assert_eq!(opened.repairer.offer(&other).unwrap(), Offered::Other);
    assert_eq!(opened.repairer.missing(), missing);
    truth.refill(opened, &disk, "after a wrong offer");
}

/// Consensus cuts the log before a missing entry, and may thereby remove acknowledged entries. A node that gets back
/// only some of them, and restarts, must not take these for the whole log. A leader that has other entries there
/// settles the case.
#[test]
fn a_log_that_was_cut_before_a_missing_entry_ends_uncertain_unless_another_term_replaced_it() {
    for (term, uncertain) in [(1, true), (2, false)] {
        let disk = disk_with(1, 600);
        let batch = (2..=4).map(|index| entry(index, 1, 600)).collect();
        open_intact(&disk).wal.persist(&[persist(None, batch)]).unwrap();
        disk.kill();
        disk.alter(FIRST, 2 * 4096 + 512 + 9, &[0xff, 0, 0xff]);
        let mut opened = open_intact(&disk);
        assert_eq!(opened.repairer.missing()[0].index, LogIndex(2));
        opened.wal.persist(&[persist(Some(hard_state(term, 0)), vec![entry(2, term, 600)])]).unwrap();
        for start in ["the first start", "the second start"] {
            disk.crash();
            let damage = open_intact(&disk).recovered.damage;
            assert!(damage.suspect && damage.missing.is_empty(), "{start}, term {term}: {damage:?}");
            assert_eq!(damage.end_uncertain, uncertain, "{start}, term {term}");
        }
    }
}

/// Entries 1 to 4. Entries 2 and 3 are one batch, and are lost.
fn disk_with_two_lost() -> MemoryDisk {
    let disk = disk_with(1, 600);
    let mut opened = open_intact(&disk);
    opened.wal.persist(&[persist(None, vec![entry(2, 1, 9), entry(3, 1, 9)])]).unwrap();
    opened.wal.persist(&[persist(None, vec![entry(4, 1, 9)])]).unwrap();
    disk.kill();
    disk.alter(FIRST, 2 * 4096 + 9, &[0xff, 0, 0xff]);
    disk
}

/// The repairer keeps an offered entry until it has the rest of the batch. If the rest is cut off or replaced, no peer
/// sends it any more.
#[test]
fn a_kept_entry_is_put_back_once_the_rest_of_its_batch_is_no_longer_needed() {
    for is_cut in [true, false] {
        let disk = disk_with_two_lost();
        let mut opened = open_intact(&disk);
        assert_eq!(opened.repairer.offer(&entry(2, 1, 9)).unwrap(), Offered::Kept);
        assert!(!opened.wal.take_given_up());
        let (cut_from, entries) = if is_cut { (Some(LogIndex(3)), vec![]) } else { (None, vec![entry(3, 2, 9)]) };
        opened.wal.persist(&[Persist { cut_from, ..persist(Some(hard_state(2, 0)), entries) }]).unwrap();
        assert!(opened.wal.take_given_up(), "the wal does not say that entry 3 is no longer needed");
        assert_eq!(opened.repairer.repair_given_up().unwrap(), [LogIndex(2)]);
        assert_eq!(opened.repairer.missing(), []);
        disk.crash();
        let opened = open_intact(&disk);
        let missing: Vec<LogIndex> = opened.repairer.missing().iter().map(|missing| missing.index).collect();
        assert_eq!(missing, if is_cut { vec![LogIndex(3)] } else { vec![] }, "the disk does not record a cut");
        let intact = opened.reader.read(LogIndex(1), LogIndex(2), usize::MAX).unwrap();
        assert_eq!(intact, [entry(1, 1, 600), entry(2, 1, 9)]);
    }
}

/// The wal writes a lost entry again after the repairer has received it. The repairer must then report it as durable.
#[test]
fn a_refilled_entry_is_reported_as_present() {
    let disk = disk_with_two_lost();
    let mut opened = open_intact(&disk);
    assert_eq!(opened.repairer.offer(&entry(3, 1, 9)).unwrap(), Offered::Kept);
    opened.wal.persist(&[persist(None, vec![entry(3, 1, 9)])]).unwrap();
    assert_eq!(opened.repairer.offer(&entry(3, 1, 9)).unwrap(), Offered::NotMissing);
    let there = Offered::Repaired(vec![LogIndex(2), LogIndex(3)]);
    assert_eq!(opened.repairer.offer(&entry(2, 1, 9)).unwrap(), there);
}

/// A cut that a leader has settled has no effect on later damage.
#[test]
fn a_cut_that_was_settled_makes_no_end_uncertain_any_more() {
    let disk = disk_with(3, 600);
    disk.alter(FIRST, 2 * 4096 + 9, &[0xff, 0, 0xff]);
    let mut opened = open_intact(&disk);
    opened.wal.persist(&[persist(None, vec![entry(2, 1, 600), entry(3, 1, 600)])]).unwrap();
    disk.crash();
    let mut opened = open_intact(&disk);
    assert!(opened.recovered.damage.end_uncertain);
    opened.repairer.remove_suspect_file().unwrap();
    disk.crash();
    assert!(!open_intact(&disk).recovered.damage.suspect);
    disk.alter(FIRST, 4096 + 9, &[0xff, 0, 0xff]);
    for start in ["the first start", "the second start"] {
        let damage = open_intact(&disk).recovered.damage;
        assert!(damage.suspect && !damage.end_uncertain, "{start}: {damage:?}");
        disk.crash();
    }
}

/// A page of the cache can hold both a damaged block and the end of the log.
#[test]
fn a_repair_beside_the_wal_writes_around_the_page_cache() {
    let disk = disk_with(3, 700);
    let mut opened = open_intact(&disk);
    disk.alter(FIRST, 3, b"X");
    disk.alter(FIRST, 2 * 4096 + 512 + 9, &[0xff, 0, 0xff]);
    let before = disk.direct_writes();
    opened.reader.scrub().step(&mut opened.repairer, u64::MAX).unwrap();
    assert_eq!(disk.direct_writes() - before, 2, "the segment's header, and the label of the batch");
    assert!(matches!(opened.repairer.offer(&entry(2, 1, 700)).unwrap(), Offered::Repaired(_)));
    assert_eq!(disk.direct_writes() - before, 3);
}
