//! In a reused segment, a torn write never counts as damage, and damage never counts as a torn write.

use raftkv_base::Random;

use super::*;
use crate::inspect;
use crate::wal::sector::SectorPhase;
use crate::wal::segment::segment_name;
use crate::{MemoryDisk, Offered, Scope};

/// The second batch of a reused segment. Its block and the free space were full of the previous use.
struct Overwrite {
    before: MemoryDisk,
    after: MemoryDisk,
    file: String,
    block: Vec<u8>,
    index: LogIndex,
}

const OFFSET: usize = 2 * BLOCK;

fn overwrite(phase: SectorPhase, sectors: usize) -> Overwrite {
    // The log cycles through four files.
    let rounds = if phase == SectorPhase::Second { 4 } else { 8 };
    let after = MemoryDisk::new();
    let mut log = TestLog::after_rounds(after.attach(), rounds);
    let active = Segment::open(&*log.disk, rounds as u64 + 1).unwrap();
    assert!(active.previous_use.is_some());
    let before = after.fork();
    log.append(sectors).unwrap();
    let block = after.contents(&active.name()).unwrap()[OFFSET..][..BLOCK].to_vec();
    Overwrite { before, after, file: active.name(), block, index: log.last() }
}

/// The log ends with `last`, and also survives another batch and a loss of power.
fn check_start(disk: &MemoryDisk, last: LogIndex, what: &str) {
    let mut log = TestLog::open(disk.attach());
    log.assert_intact(last, what);
    log.append(1).unwrap();
    disk.crash();
    let mut log = TestLog::open(disk.attach());
    log.assert_intact(last.next(), what);
    assert_eq!(log.opened.report.cut, None, "{what}");
}

#[test]
fn every_byte_prefix_of_a_batch_and_its_padding_is_cut_or_is_the_whole_batch() {
    for (phase, sectors) in [(SectorPhase::Second, 2), (SectorPhase::First, 1)] {
        let Overwrite { before, file, block, index, .. } = overwrite(phase, sectors);
        for length in 0..=(sectors + 1) * SECTOR {
            let disk = before.fork();
            disk.alter(&file, OFFSET, &block[..length]);
            let last = if length >= sectors * SECTOR { index } else { index.prev() };
            check_start(&disk, last, &format!("{length} bytes with {phase:?}"));
        }
    }
}

#[test]
fn every_subset_of_the_sectors_is_cut_or_is_the_whole_batch_even_after_a_kill() {
    let Overwrite { before, file, block, index, .. } = overwrite(SectorPhase::Second, 4);
    for written in [3 * SECTOR + 300, 4 * SECTOR - 1, 5 * SECTOR + 300, BLOCK] {
        for subset in 0..1_u32 << written.div_ceil(SECTOR) {
            let disk = before.fork();
            for (i, sector) in block[..written].chunks(SECTOR).enumerate().filter(|(i, _)| subset & 1 << i != 0) {
                disk.alter(&file, OFFSET + i * SECTOR, sector);
            }
            let is_whole = written >= 4 * SECTOR && subset & 0b1111 == 0b1111;
            check_start(
                &disk,
                if is_whole { index } else { index.prev() },
                &format!("{subset:08b} of {written} bytes"),
            );
        }
    }
}

/// The last sector of the log is the only one in which damage could pass for a kill.
#[test]
fn every_flipped_bit_in_the_last_sector_is_reported() {
    for (phase, sectors, first_byte) in [(SectorPhase::Second, 1, 0), (SectorPhase::First, 2, SECTOR + 490)] {
        let Overwrite { after, file, index, .. } = overwrite(phase, sectors);
        for bit in first_byte * 8..sectors * SECTOR * 8 {
            let disk = after.fork();
            disk.flip_bit(&file, OFFSET + bit / 8, (bit % 8) as u8);
            let damage = TestLog::open(disk.attach()).opened.recovered.damage;
            let is_missing = damage.missing.iter().any(|missing| missing.index == index);
            assert!(damage.suspect && (damage.end_uncertain || is_missing), "bit {bit} with {phase:?}");
        }
    }
}

#[test]
fn a_flipped_bit_in_the_header_or_the_free_space_loses_no_entry() {
    let Overwrite { after, file, index, .. } = overwrite(SectorPhase::Second, 2);
    let free_trailer = 3 * BLOCK + 490..3 * BLOCK + SECTOR;
    for byte in (0..33).chain(SECTOR..SECTOR + 22).chain(7 * SECTOR..7 * SECTOR + 22).chain(free_trailer) {
        for bit in 0..8 {
            let disk = after.fork();
            disk.flip_bit(&file, byte, bit);
            let log = TestLog::open(disk.attach());
            let damage = &log.opened.recovered.damage;
            assert!(log.last() == index && damage.missing.is_empty(), "byte {byte}, bit {bit}");
            if byte < BLOCK {
                assert!(damage.suspect && !damage.end_uncertain, "byte {byte}, bit {bit}");
                assert!(disk.contents(&file) == after.contents(&file), "byte {byte}, bit {bit}");
            }
        }
    }
}

#[test]
fn without_its_whole_header_a_segment_keeps_its_batches_and_is_reused_again() {
    let Overwrite { after, file, index, .. } = overwrite(SectorPhase::Second, 2);
    (0..8).for_each(|sector| after.break_sector(&file, sector));
    let intact = after.contents(&file);
    let mut log = TestLog::open(after.attach());
    assert!(log.last() == index && log.is_suspect() && !log.opened.recovered.damage.end_uncertain);
    assert!(after.contents(&file) == intact, "the header names the previous use again");
    log.opened.repairer.remove_suspect_file().unwrap();
    for round in 0..6 {
        log.round(1).unwrap();
        check_start(&after.fork(), log.last(), &format!("round {round}"));
    }
}

#[test]
fn a_misplaced_sector_with_the_earlier_phase_is_damage() {
    let Overwrite { after, file, .. } = overwrite(SectorPhase::Second, 1);
    let foreign = after.contents(&segment_name(4)).unwrap()[BLOCK..][..SECTOR].to_vec();
    assert_eq!(foreign[SECTOR - 1], SectorPhase::First as u8);
    after.alter(&file, OFFSET, &foreign);
    assert!(TestLog::open(after.attach()).opened.recovered.damage.end_uncertain);
}

#[test]
fn a_durable_sector_that_falls_back_to_its_previous_use_is_missing_and_is_repaired() {
    let Overwrite { before, after, file, block, index } = overwrite(SectorPhase::Second, 3);
    TestLog::open(after.attach()).append(1).unwrap();
    for sector in 0..3 {
        let (disk, at) = (after.fork(), OFFSET + sector * SECTOR);
        disk.alter(&file, at, &before.contents(&file).unwrap()[at..][..SECTOR]);
        let mut repairer = TestLog::open(disk.attach()).opened.repairer;
        assert_eq!(repairer.offer(&entry(index, 3)).unwrap(), Offered::Repaired(vec![index]));
        repairer.remove_suspect_file().unwrap();
        assert!(disk.contents(&file).unwrap()[OFFSET..][..BLOCK] == block);
        check_start(&disk, index.next(), "after the repair");
    }
}

#[test]
fn a_start_that_is_killed_inside_any_write_leaves_no_damage() {
    let Overwrite { after, index, .. } = overwrite(SectorPhase::Second, 2);
    for nth in 1.. {
        let disk = after.fork();
        disk.shorten_nth_write(nth, BLOCK - 300);
        if TestLog::open_with(disk.attach(), SEGMENT_BYTES).is_ok() {
            break;
        }
        disk.kill();
        check_start(&disk, index, &format!("write {nth}"));
    }
}

#[test]
fn a_crash_at_any_step_of_the_drop_and_the_reuse_loses_nothing() {
    for nth in 1.. {
        let disk = MemoryDisk::new();
        let mut log = TestLog::after_rounds(disk.attach(), 4);
        disk.power_off_at(nth);
        if log.round(1).and_then(|()| log.round(1)).is_ok() {
            break;
        }
        for seed in 0..4 {
            let disk = disk.fork();
            disk.crash_by_chance(&mut Random::new(seed));
            let last = TestLog::open(disk.fork().attach()).last();
            assert!((log.last()..=log.last().next()).contains(&last));
            check_start(&disk, last, &format!("operation {nth}, seed {seed}"));
        }
    }
}

#[test]
fn remains_of_older_uses_in_the_unused_end_of_a_segment_are_no_damage() {
    let disk = MemoryDisk::new();
    let mut log = TestLog::after_rounds(disk.attach(), 4);
    for round in 0..12 {
        log.append(9).and_then(|()| log.prepare()).and_then(|()| log.snapshot()).unwrap();
        assert!(inspect(&disk.attach(), Scope::All, &mut |_, _| {}).unwrap().is_intact(), "round {round}");
        check_start(&disk.fork(), log.last(), &format!("round {round}"));
    }
    assert!(log.is_last_segment_reused());
}

#[test]
fn damage_in_a_spare_is_zeroed_and_an_unreadable_spare_is_replaced() {
    for is_readable in [true, false] {
        let disk = MemoryDisk::new();
        let mut log = TestLog::after_rounds(disk.attach(), 2);
        let spare = log.spares().remove(0);
        disk.flip_bit(&spare, OFFSET + 100, 0);
        if !is_readable {
            disk.break_sector(&spare, 20);
        }
        log.round(1).unwrap();
        assert_eq!((log.is_last_segment_reused(), disk.contents(&spare)), (is_readable, None));
        check_start(&disk, log.last(), "after the check");
    }
}

#[test]
fn a_repair_that_waited_for_space_does_not_write_into_a_reused_file() {
    let disk = MemoryDisk::new();
    let mut log = TestLog::after_rounds(disk.attach(), 2);
    let first = log.segments().remove(0);
    disk.refuse_writes(1, 1, 0);
    log.opened.repairer.take(Vec::new(), vec![first.clone()], vec![(first, BLOCK as u64)]).unwrap();
    (0..3).for_each(|_| log.round(1).unwrap());
    log.opened.repairer.resume().unwrap();
    check_start(&disk, log.last(), "after the repair");
}
