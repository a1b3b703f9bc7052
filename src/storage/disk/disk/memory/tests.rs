use std::collections::BTreeSet;

use super::pages::PAGE_BYTES;
use super::*;
use crate::{DiskFile, is_full};

const NAME: &str = "file";
const ALWAYS: u32 = 1_000_000;

/// A seeded disk with one durable file.
fn disk_with(seed: u64, bytes: &[u8]) -> (MemoryDisk, Arc<dyn DiskFile>) {
    let disk = MemoryDisk::seeded(Random::new(seed));
    let file = disk.attach().create(NAME).unwrap();
    file.write_at(0, bytes).unwrap();
    file.sync_data().unwrap();
    disk.attach().sync_dir("").unwrap();
    (disk, file)
}

/// The first byte of each part of the file.
fn sample(disk: &MemoryDisk, part_bytes: usize) -> Vec<u8> {
    disk.contents(NAME).unwrap().into_iter().step_by(part_bytes).collect()
}

/// The results of `run` for many seeds. Each seed must repeat its result.
fn outcomes(run: impl Fn(u64) -> Vec<u8>) -> BTreeSet<Vec<u8>> {
    let run_twice = |seed| {
        let outcome = run(seed);
        assert_eq!(run(seed), outcome, "seed {seed}");
        outcome
    };
    (0..200).map(run_twice).collect()
}

#[test]
fn unsynced_bytes_survive_a_kill_but_no_crash() {
    let (disk, file) = disk_with(1, b"old");
    file.write_at(1, b"ther").unwrap();
    disk.kill();
    assert!(file.len().is_err());
    let fork = disk.fork();
    disk.crash();
    assert_eq!(disk.contents(NAME).unwrap(), b"old");
    assert_eq!(fork.contents(NAME).unwrap(), b"other");
}

#[test]
fn a_crash_gives_each_sector_its_fate() {
    let (disk, file) = disk_with(1, &[1; SECTOR_BYTES]);
    file.write_at(0, &[2; 4 * SECTOR_BYTES]).unwrap();
    let fates = [Fate::Lost, Fate::Written, Fate::Garbled, Fate::Lost];
    disk.crash_with(Crash { sector: &mut |_, sector| fates[sector as usize], names: &mut |_| 0 });
    assert_eq!(sample(&disk, SECTOR_BYTES), [1, 2, !2]);
}

#[test]
fn after_a_failed_sync_only_rewritten_sectors_become_durable() {
    let (disk, file) = disk_with(1, &[1; PAGE_BYTES]);
    file.write_at(0, &[2; PAGE_BYTES]).unwrap();
    disk.set_rates(DiskRates { sync_error: ALWAYS, ..DiskRates::default() });
    file.sync_data().unwrap_err();
    disk.set_rates(DiskRates::default());
    file.write_at(0, &[3]).unwrap();
    file.sync_data().unwrap();
    assert_eq!(sample(&disk, PAGE_BYTES / 2), [3, 2]);
    disk.lose_power();
    assert_eq!(sample(&disk, PAGE_BYTES / 2), [3, 1]);
}

#[test]
fn a_random_loss_of_power_keeps_sectors_and_the_length_independently() {
    let found = outcomes(|seed| {
        let (disk, file) = disk_with(seed, &[1; SECTOR_BYTES]);
        file.write_at(0, &[2; 2 * SECTOR_BYTES]).unwrap();
        disk.lose_power();
        sample(&disk, SECTOR_BYTES)
    });
    assert_eq!(found, [vec![1], vec![2], vec![1, 0], vec![1, 2], vec![2, 0], vec![2, 2]].into());
}

#[test]
fn a_misdirected_write_shows_only_after_a_loss_of_power() {
    let found = outcomes(|seed| {
        let (disk, file) = disk_with(seed, &[1; 3 * PAGE_BYTES]);
        disk.set_rates(DiskRates { misdirected_write: ALWAYS, ..DiskRates::default() });
        file.write_at(0, &[2; 2 * PAGE_BYTES]).unwrap();
        file.sync_data().unwrap();
        assert_eq!(sample(&disk, PAGE_BYTES), [2, 2, 1], "seed {seed}");
        disk.lose_power();
        sample(&disk, PAGE_BYTES)
    });
    assert_eq!(found, [vec![2, 2, 1], vec![1, 2, 2], vec![1, 1, 2]].into());
}

#[test]
fn an_interrupted_write_leaves_a_prefix_only_on_a_seeded_disk() {
    let interrupt = |disk: MemoryDisk| {
        let file = disk.attach().create(NAME).unwrap();
        disk.power_off_at(1);
        file.write_at(0, &[1, 2]).unwrap_err();
        file.write_at(0, &[3]).unwrap_err();
        assert_eq!(disk.faults(DiskFault::InterruptedOperation), 1);
        sample(&disk, 1)
    };
    assert!(interrupt(MemoryDisk::new()).is_empty());
    assert_eq!(outcomes(|seed| interrupt(MemoryDisk::seeded(Random::new(seed)))), [vec![], vec![1], vec![1, 2]].into());
}

#[test]
fn a_full_disk_refuses_overwrites_only_with_copy_on_write() {
    const FILE_BYTES: usize = 32 * PAGE_BYTES;
    let (disk, file) = disk_with(1, &[1; FILE_BYTES]);
    disk.set_capacity(disk.used_bytes());
    assert!(is_full(&file.write_at(1, &[2; FILE_BYTES]).unwrap_err()));
    disk.set_copies_on_write(true);
    assert!(is_full(&file.write_at(0, &[2; FILE_BYTES]).unwrap_err()));
    let mut content = vec![0; FILE_BYTES];
    file.read_at(0, &mut content).unwrap();
    assert_eq!(content.partition_point(|byte| *byte == 2) % PAGE_BYTES, 0, "the write ends between two pages");
    assert!(!disk.unsynced(NAME).is_empty());
    assert_eq!(disk.awaiting_sync(|_| true), None);
    disk.set_copies_on_write(false);
    file.write_at(0, &[2; FILE_BYTES]).unwrap();
    assert_eq!(disk.awaiting_sync(|_| true).as_deref(), Some(NAME));
}

#[test]
fn only_a_write_of_the_whole_sector_makes_a_broken_sector_readable() {
    let (disk, file) = disk_with(1, &[1; PAGE_BYTES]);
    disk.break_sector(NAME, 0);
    file.write_at(0, &[2; SECTOR_BYTES - 1]).unwrap();
    file.read_at(0, &mut [0]).unwrap_err();
    file.write_at(0, &[2; SECTOR_BYTES]).unwrap();
    file.read_at(0, &mut [0]).unwrap();
}
