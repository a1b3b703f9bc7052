//! One bad block in a segment without entries leaves the log's end certain. One bad block in a batch never passes for that.

use super::*;
use crate::inspect;
use crate::wal::segment::segment_name;
use crate::{Inspection, MemoryDisk, Scope, SegmentState};

/// The blocks of a segment, without its header.
const BLOCKS: usize = 3;

#[derive(Clone, Copy, Debug)]
enum BadBlock {
    Filled(u8),
    /// The first sector is zero, and the others are not.
    ZerosThenGarbage,
    Unreadable,
    UnreadableSector(usize),
    /// The lowest bit of this byte of the block.
    FlippedBit(usize),
}

impl BadBlock {
    /// The flipped bits lie in the payload, in the header's record of the previous use, and in each field of a trailer.
    fn all() -> impl Iterator<Item = BadBlock> {
        let filled = [0x00, 0xff, 0xa5, 0xc3].map(BadBlock::Filled);
        let unreadable = [0, 1, 7].map(BadBlock::UnreadableSector);
        let flipped = [0, 493, 499, 500, 504, 509, 510, 511, 512, BLOCK - 3, BLOCK - 1].map(BadBlock::FlippedBit);
        filled.into_iter().chain([BadBlock::ZerosThenGarbage, BadBlock::Unreadable]).chain(unreadable).chain(flipped)
    }

    fn apply(self, disk: &MemoryDisk, file: &str, block: usize) {
        let (offset, first_sector) = (block * BLOCK, block * BLOCK / SECTOR);
        match self {
            BadBlock::Filled(byte) => disk.alter(file, offset, &[byte; BLOCK]),
            BadBlock::ZerosThenGarbage => disk.alter(file, offset, &[&[0; SECTOR][..], &[7; BLOCK - SECTOR]].concat()),
            BadBlock::Unreadable => (0..8).for_each(|sector| disk.break_sector(file, (first_sector + sector) as u64)),
            BadBlock::UnreadableSector(sector) => disk.break_sector(file, (first_sector + sector) as u64),
            BadBlock::FlippedBit(byte) => disk.flip_bit(file, offset + byte, 0),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Files {
    Zeroed,
    Reused,
}

/// A stopped log. Without a further batch, it has two unused segments.
struct StoppedLog {
    disk: MemoryDisk,
    /// The segment with the last batch.
    active: u64,
    unused_count: usize,
    last: LogIndex,
}

fn count_unused(inspection: &Inspection) -> usize {
    inspection.segments.iter().filter(|segment| segment.state == SegmentState::Unused).count()
}

impl StoppedLog {
    /// Fills a segment up to its last `free_blocks`. Then appends a further batch, if `sectors` gives its size.
    fn new(files: Files, free_blocks: usize, sectors: Option<usize>) -> StoppedLog {
        let disk = MemoryDisk::new();
        let mut log = TestLog::at_level(disk.attach(), LEAN_STORAGE_LEVEL);
        if files == Files::Reused {
            (0..3).for_each(|_| log.round(5).unwrap());
        }
        for sectors in std::iter::repeat_n(8, BLOCKS - 1 - free_blocks).chain(sectors) {
            log.append(sectors).and_then(|()| log.prepare()).unwrap();
        }
        let segments = log.segments();
        let unused_count = count_unused(&inspect(&disk.attach(), Scope::Log, &mut |_, _| {}).unwrap());
        let from_active = &segments[segments.len() - unused_count - 1..];
        assert!(unused_count == 2 || sectors.is_some());
        assert_eq!(from_active.iter().all(|segment| segment.previous_use.is_some()), files == Files::Reused);
        let last = log.last();
        disk.crash();
        StoppedLog { disk, active: from_active[0].sequence, unused_count, last }
    }

    /// Starts on a copy with a bad block. The inspection must foresee the result.
    fn start_with(&self, damage: impl Fn(&MemoryDisk), what: &str) -> (MemoryDisk, TestLog) {
        let disk = self.disk.fork();
        damage(&disk);
        let inspection = inspect(&disk.attach(), Scope::Log, &mut |_, _| {}).unwrap();
        let log = TestLog::open(disk.attach());
        let found = &log.opened.recovered.damage;
        let is_uncertain = inspection.damage.iter().any(|damage| damage.what.contains("may have continued"));
        assert_eq!((inspection.is_intact(), is_uncertain), (!found.suspect, found.end_uncertain), "{what}");
        assert_eq!(inspection.log.map(|log| log.last.index), Some(log.last()), "{what}");
        assert!(found.end_uncertain || count_unused(&inspection) >= self.unused_count, "{what}");
        (disk, log)
    }

    /// The start finds the whole log, and is sure of its end. Nothing of the damage is left afterwards.
    fn assert_harmless(&self, damage: impl Fn(&MemoryDisk), what: &str) {
        let (disk, mut log) = self.start_with(damage, what);
        let found = &log.opened.recovered.damage;
        assert!(!found.end_uncertain && found.missing.is_empty(), "{what}: {:?}", log.opened.report);
        assert_eq!(log.last(), self.last, "{what}");
        log.opened.repairer.remove_suspect_file().unwrap();
        disk.crash();
        let log = TestLog::open(disk.attach());
        assert!(!log.is_suspect() && log.opened.report.cut.is_none(), "{what}: {:?}", log.opened.report);
    }

    fn assert_end_uncertain(&self, damage: impl Fn(&MemoryDisk), what: &str) {
        let (_, log) = self.start_with(damage, what);
        let found = &log.opened.recovered.damage;
        assert!(found.end_uncertain, "{what}: {found:?}");
    }
}

#[test]
fn no_bad_block_of_an_unused_segment_makes_the_end_uncertain_unless_a_batch_fits_there_alone() {
    for (files, free_blocks) in [(Files::Reused, 0), (Files::Reused, 1), (Files::Zeroed, 0), (Files::Zeroed, 2)] {
        let stopped = StoppedLog::new(files, free_blocks, None);
        for (ahead, block) in (1..=2).flat_map(|ahead| (0..=BLOCKS).map(move |block| (ahead, block))) {
            let file = segment_name(stopped.active + ahead);
            for bad in BadBlock::all().filter(|_| (free_blocks, ahead, block) != (0, 1, 1)) {
                let what = format!("{files:?}, {free_blocks} free, segment +{ahead}, block {block}, {bad:?}");
                stopped.assert_harmless(|disk| bad.apply(disk, &file, block), &what);
            }
        }
    }
}

/// Zeros are left out: a last batch that has lost whole sectors looks like a torn write.
#[test]
fn no_bad_block_of_a_batch_that_begins_a_segment_passes_for_damage_to_an_unused_segment() {
    for files in [Files::Reused, Files::Zeroed] {
        for (free_blocks, sectors) in [(0, 1), (0, 8), (0, 9), (1, 9), (1, 16)] {
            let stopped = StoppedLog::new(files, free_blocks, Some(sectors));
            let file = segment_name(stopped.active);
            for block in 0..=sectors.div_ceil(8) {
                for bad in BadBlock::all().filter(|bad| !matches!(bad, BadBlock::Filled(0))) {
                    let what = format!("{files:?}, {free_blocks} free, {sectors} sectors, block {block}, {bad:?}");
                    let (_, log) = stopped.start_with(|disk| bad.apply(disk, &file, block), &what);
                    let found = &log.opened.recovered.damage;
                    assert!(log.last() == stopped.last || found.end_uncertain, "{what}: {:?}", log.opened.report);
                }
            }
            let destroy = |disk: &MemoryDisk| disk.alter(&file, BLOCK, &vec![0xff; sectors.div_ceil(8) * BLOCK]);
            stopped.assert_end_uncertain(destroy, &format!("{files:?}, all of {sectors} sectors"));
        }
    }
}

#[test]
fn a_last_batch_that_lies_in_an_unused_segment_by_mistake_leaves_the_end_uncertain() {
    for files in [Files::Reused, Files::Zeroed] {
        let stopped = StoppedLog::new(files, 1, None);
        let active = segment_name(stopped.active);
        let batch = stopped.disk.contents(&active).unwrap()[2 * BLOCK..][..BLOCK].to_vec();
        for (ahead, block) in (1..=2).flat_map(|ahead| (0..=BLOCKS).map(move |block| (ahead, block))) {
            let file = segment_name(stopped.active + ahead);
            let misplace = |disk: &MemoryDisk| {
                disk.alter(&active, 2 * BLOCK, &[0; BLOCK]);
                disk.alter(&file, block * BLOCK, &batch);
            };
            let what = format!("{files:?}, segment +{ahead}, block {block}");
            stopped.assert_end_uncertain(misplace, &what);
            let with_lost_header = |disk: &MemoryDisk| {
                BadBlock::Filled(0xff).apply(disk, &file, 0);
                misplace(disk);
            };
            stopped.assert_end_uncertain(with_lost_header, &what);
        }
    }
}

#[test]
fn a_torn_write_is_still_cut_beside_a_bad_block_in_an_unused_segment() {
    for files in [Files::Reused, Files::Zeroed] {
        let mut stopped = StoppedLog::new(files, 1, None);
        stopped.disk.alter(&segment_name(stopped.active), 2 * BLOCK + SECTOR, &[0; SECTOR]);
        stopped.last = stopped.last.prev();
        for (ahead, block) in [(1, 0), (1, 2), (2, 1)] {
            let file = segment_name(stopped.active + ahead);
            stopped.assert_harmless(|disk| BadBlock::Unreadable.apply(disk, &file, block), &format!("{file} {block}"));
        }
    }
}

#[test]
fn a_start_that_ends_at_any_step_of_the_repair_leaves_no_bad_block_behind() {
    let stopped = StoppedLog::new(Files::Reused, 1, None);
    for (block, nth) in [0, 2].into_iter().flat_map(|block| (1..40).map(move |nth| (block, nth))) {
        let interrupt = |disk: &MemoryDisk| {
            BadBlock::Filled(0xff).apply(disk, &segment_name(stopped.active + 2), block);
            disk.power_off_at(nth);
            drop(TestLog::open_with(disk.attach(), SEGMENT_BYTES));
            disk.kill();
        };
        stopped.assert_harmless(interrupt, &format!("block {block}, operation {nth}"));
    }
}
