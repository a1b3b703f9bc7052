//! A data directory gets its new format before the first entry that older versions can't read. Otherwise an
//! older version would open the directory, and take that entry for damage.

use raftkv_base::limits::{DATA_FORMAT_VERSION, DATA_FORMAT_VERSION_MIN, PEER_PROTOCOL_LEVEL};
use raftkv_base::{Entry, EntryKind, InstanceId, LogIndex, NodeId, Random};
use raftkv_disk::{DataDir, MemoryDisk, OpenedLog, Space, WalError, Wanted};
use raftkv_raft::Persist;

use crate::support::*;

fn open_directory(disk: &MemoryDisk) -> (DataDir, OpenedLog) {
    let wanted = Wanted { node: NodeId::new(1).unwrap(), cluster_name: "test".into() };
    let data_dir = DataDir::on(disk.attach(), &wanted, InstanceId(1)).unwrap();
    let opened = data_dir.open_log(settings(), &mut |_| {}).unwrap();
    (data_dir, opened)
}

fn level(index: u64) -> Persist {
    let entry =
        Entry { kind: EntryKind::Level, data: PEER_PROTOCOL_LEVEL.to_be_bytes().to_vec().into(), ..entry(index, 1, 0) };
    persist(None, vec![entry])
}

/// A directory with one entry that all versions can read.
fn used_directory() -> MemoryDisk {
    let disk = MemoryDisk::new();
    let (data_dir, mut opened) = open_directory(&disk);
    opened.wal.persist(&[persist(Some(hard_state(1, 1)), vec![entry(1, 1, 40)])]).unwrap();
    assert_eq!(data_dir.format(), DATA_FORMAT_VERSION_MIN, "an older version can still open it");
    disk
}

#[test]
fn an_entry_with_a_level_is_never_on_disk_before_the_new_format() {
    for off_at in 1.. {
        let disk = used_directory().fork();
        let (_, mut opened) = open_directory(&disk);
        disk.power_off_at(off_at);
        let is_done = opened.wal.persist(&[level(2)]).is_ok();
        for chance in 0..8 {
            let disk = disk.fork();
            if chance == 0 {
                disk.kill()
            } else {
                disk.crash_by_chance(&mut Random::new(chance))
            }
            let (data_dir, opened) = open_directory(&disk);
            let has_level = opened.recovered.log.last_index == LogIndex(2);
            assert!(has_level || !is_done, "off at {off_at}: the entry was acknowledged");
            assert!(data_dir.format() == DATA_FORMAT_VERSION || !has_level, "off at {off_at}: the format is still old");
        }
        if is_done {
            return assert!(off_at > 4, "the format was not written");
        }
    }
}

/// Until the last member is upgraded, the others can go back to their earlier version.
#[test]
fn the_format_rises_only_as_far_as_the_level_needs_and_never_falls() {
    let (data_dir, mut opened) = open_directory(&used_directory());
    for (index, (announced, format)) in (2..).zip([(5, 3), (6, 4), (5, 4)]) {
        let mut persist = level(index);
        persist.entries[0].data = vec![0, 0, 0, announced].into();
        opened.wal.persist(&[persist]).unwrap();
        assert_eq!(data_dir.format(), format);
    }
}

#[test]
fn on_a_full_disk_the_new_format_waits_for_space_and_the_entry_waits_with_it() {
    let disk = used_directory();
    let (data_dir, mut opened) = open_directory(&disk);
    disk.set_capacity(0);
    let refused = opened.wal.persist(&[level(2)]);
    assert!(matches!(refused, Err(WalError::DiskFull(_))), "{refused:?}");
    assert_eq!((data_dir.format(), opened.wal.space()), (DATA_FORMAT_VERSION_MIN, Space::Exhausted));
    disk.set_capacity(u64::MAX);
    opened.wal.resume().unwrap();
    assert_eq!(data_dir.format(), DATA_FORMAT_VERSION);
    disk.crash();
    let (data_dir, opened) = open_directory(&disk);
    assert_eq!((data_dir.format(), opened.recovered.log.last_index), (DATA_FORMAT_VERSION, LogIndex(2)));
}

/// A node whose disk stays full must not refuse all writes for ever. The wal removes a prepared segment, as for a refused
/// write to the log.
#[test]
fn on_a_disk_that_stays_full_the_new_format_gets_the_space_of_a_prepared_segment() {
    let disk = used_directory();
    let (data_dir, mut opened) = open_directory(&disk);
    while let Some(mut job) = opened.wal.wants_segment() {
        opened.wal.add_segment(job.run(&*data_dir.disk()).unwrap());
    }
    disk.set_capacity(disk.used_bytes());
    let mut written = opened.wal.persist(&[level(2)]);
    let mut refused = 0;
    while let Err(error) = written {
        assert!(matches!(error, WalError::DiskFull(_)) && refused < 2, "after {refused} refusals: {error}");
        refused += 1;
        written = opened.wal.resume();
    }
    assert_eq!((refused, data_dir.format()), (2, DATA_FORMAT_VERSION));
}

/// The background thread records the cluster id while the wal raises the format.
#[test]
fn neither_the_new_format_nor_the_cluster_id_undoes_the_other() {
    for format_first in [true, false] {
        let disk = used_directory();
        let (mut data_dir, mut opened) = open_directory(&disk);
        if format_first {
            opened.wal.persist(&[level(2)]).unwrap();
        }
        data_dir.record_cluster_id(CLUSTER).unwrap();
        if !format_first {
            opened.wal.persist(&[level(2)]).unwrap();
        }
        disk.crash();
        let (data_dir, _) = open_directory(&disk);
        assert_eq!((data_dir.format(), data_dir.cluster_id()), (DATA_FORMAT_VERSION, Some(CLUSTER)));
    }
}
