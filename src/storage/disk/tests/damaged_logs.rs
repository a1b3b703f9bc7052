//! A part of the log is damaged or gone, and a snapshot replaces that part.

use raftkv_base::LogIndex;
use raftkv_disk::{DiskOperation, MemoryDisk, SnapshotStep};

use crate::machine::*;

/// The log's last segment, and the location of its last block.
fn last_block(disk: &MemoryDisk) -> (String, usize) {
    let content = |name: &str| disk.contents(name).unwrap();
    let has_batch = |name: &String| name.starts_with("wal/") && content(name)[4096..].iter().any(|byte| *byte != 0);
    let segment = disk.files().into_iter().rfind(has_batch).unwrap();
    let end = content(&segment).iter().rposition(|byte| *byte != 0).unwrap();
    (segment, end / 4096 * 4096)
}

// ---- a damaged log -------------------------------------------------------------------------------------------------

/// Two batches in a row have lost their first sectors, so their entries are unknown. Or a segment is gone. The newest snapshot
/// includes all of that. The power fails at every single operation of the next start.
#[test]
fn a_damaged_part_of_the_log_that_a_later_snapshot_replaces_is_given_up() {
    let intact = disk_with_snapshots();
    let newest = snapshots_of(&intact).pop().unwrap();
    let last = Machine::start(&intact.fork()).unwrap().last;
    let second = intact.files().into_iter().filter(|name| name.starts_with("wal/")).nth(1).unwrap();
    let (damaged, incomplete) = (intact.fork(), intact.fork());
    [3, 4].into_iter().for_each(|block| flip(&damaged, &second, block * 4096));
    incomplete.lose(&second);
    for damaged in [damaged, incomplete] {
        for nth in 1.. {
            let disk = damaged.fork();
            disk.power_off_at(nth);
            let report = Machine::start(&disk).map(|machine| machine.opened.report);
            if let Ok(report) = &report {
                assert_has(&report.warnings.join("\n"), &[&second, &newest, "which replaces that part"]);
            }
            disk.crash();
            let mut machine = Machine::start(&disk).unwrap_or_else(|error| panic!("operation {nth}: {error}"));
            assert_eq!((machine.last, machine.opened.recovered.damage.suspect), (last, false), "operation {nth}");
            if report.is_ok() {
                assert_eq!(snapshots_of(&disk), std::slice::from_ref(&newest));
                assert!(machine.work());
                break;
            }
        }
    }
}

/// The disk has written the last batch to a wrong location, over two others. The log seems to end before it.
#[test]
fn a_damaged_part_of_the_log_shows_that_the_end_is_there() {
    let disk = disk_with_snapshots();
    assert!(Machine::start(&disk).unwrap().write(2));
    let second = disk.files().into_iter().filter(|name| name.starts_with("wal/")).nth(1).unwrap();
    let (segment, block) = last_block(&disk);
    let batch = disk.contents(&segment).unwrap()[block..block + 4096].to_vec();
    disk.alter(&second, 3 * 4096, &batch);
    flip(&disk, &second, 4 * 4096);
    disk.alter(&segment, block, &[0; 4096]);
    for start in 0..2 {
        let machine = Machine::start(&disk).unwrap();
        assert!(machine.opened.recovered.damage.end_uncertain, "start {start}");
    }
}

/// An operator has put back a snapshot that the node had removed, and with it a part of the log.
#[test]
fn a_snapshot_whose_log_is_gone_is_given_up() {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.write(20) && machine.snapshot_at_once());
    let oldest = snapshots_of(&disk).pop().unwrap();
    let content = disk.contents(&oldest).unwrap();
    assert!(machine.work());
    let (last, names) = (machine.last, snapshots_of(&disk));
    drop(machine);
    replace(&disk, &oldest, &content);
    assert_eq!(Machine::start(&disk).unwrap().last, last);
    assert_eq!(snapshots_of(&disk), names);
}

// ---- a log without its end -------------------------------------------------------------------------------------

/// The disk has lost the last entries, but a snapshot includes them. Later entries may be lost, too.
#[test]
fn a_log_that_ends_before_a_snapshot_begins_anew_after_it() {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.work() && machine.write(3));
    let mut job = machine.freeze();
    while !matches!(job.step().unwrap(), SnapshotStep::Done(_)) {}
    let last = machine.last;
    drop((job, machine));
    let (segment, block) = last_block(&disk);
    disk.alter(&segment, block - 4096, &[0x55; 8192]);
    for start in 0..3 {
        let mut machine = Machine::start(&disk).unwrap();
        let recovered = &machine.opened.recovered;
        assert!(recovered.damage.end_uncertain, "start {start}");
        assert_eq!((recovered.applied, recovered.log.start.index), (LogIndex(last), LogIndex(last)), "start {start}");
        assert!(machine.last >= last);
        assert!(start == 0 || machine.write(5));
    }
}

/// The log has lost its end, and begins anew after a snapshot. A sync of that start fails, and the next start reads what is
/// only in the cache. Then the power fails.
#[test]
fn a_log_that_begins_anew_trusts_no_head_in_the_cache() {
    let damaged = MemoryDisk::new();
    let mut machine = Machine::start(&damaged).unwrap();
    assert!(machine.work() && machine.write(3) && machine.snapshot_at_once());
    drop(machine);
    let (segment, block) = last_block(&damaged);
    damaged.alter(&segment, block - 4096, &[0x55; 8192]);
    for nth in 1.. {
        let disk = damaged.fork();
        disk.fail_nth(DiskOperation::Sync, nth);
        let is_done = Machine::start(&disk).is_ok();
        disk.kill();
        let mut machine = Machine::start(&disk).unwrap_or_else(|error| panic!("sync {nth}: {error}"));
        assert!(machine.write(5));
        let acknowledged = machine.last;
        drop(machine);
        disk.crash();
        let machine = Machine::start(&disk).unwrap_or_else(|error| panic!("sync {nth}, without power: {error}"));
        assert!(machine.last >= acknowledged, "sync {nth}: {} of {acknowledged}", machine.last);
        if is_done {
            break;
        }
    }
}

/// The disk has lost the last entry without a trace, and also a part of the snapshot that includes the entry, or all of it.
/// The power fails at every single operation of the next start.
#[test]
fn a_damaged_snapshot_still_shows_that_the_log_has_lost_its_end() {
    let damaged = MemoryDisk::new();
    let mut machine = Machine::start(&damaged).unwrap();
    assert!(machine.work() && machine.write(3) && machine.snapshot_at_once());
    drop(machine);
    let (segment, block) = last_block(&damaged);
    damaged.alter(&segment, block, &[0; 4096]);
    let newest = snapshots_of(&damaged).pop().unwrap();
    let ruined = damaged.fork();
    ruin(&ruined, std::slice::from_ref(&newest), 0);
    flip(&damaged, &newest, FIRST_CHUNK + 4096 + 20);
    for damaged in [damaged, ruined] {
        for nth in 1.. {
            let disk = damaged.fork();
            disk.power_off_at(nth);
            let is_done = Machine::start(&disk).is_ok();
            disk.crash();
            let machine = Machine::start(&disk).unwrap();
            assert!(machine.opened.recovered.damage.end_uncertain, "operation {nth}");
            if is_done {
                break;
            }
        }
    }
}
