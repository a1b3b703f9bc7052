//! Reports which data this node stores, and how much space they take. `raftkv status` shows this. It runs on the background
//! thread, because it reads files.

use std::io::ErrorKind;
use std::time::SystemTime;

use raftkv_api::release::{Compatibility, Release};
use raftkv_api::{StoredData, StoredSnapshot, TakenBackup};
use raftkv_base::{LogIndex, Moment, Revision};
use raftkv_clock::unix_ms;
use raftkv_disk::{
    DataDir, Disk, OpenError, SnapshotAbout, log_bytes, may_lose_names, read_last_backup, write_last_backup,
};

use super::snapshotting::Snapshotter;
use crate::background::failure::{Task, TaskFailure};
use crate::event_sink::EventSink;

/// Adds the figures about files to those that consensus knows. A file that can't be read costs only its own figure.
/// This is no line in the log, because clients could fill the log with it.
pub fn describe(
    now: Moment,
    mut stored: StoredData,
    disk: &dyn Disk,
    snapshotter: &mut Snapshotter,
    outbox: &mut impl EventSink,
) -> Result<StoredData, TaskFailure> {
    let newest = newest(now, snapshotter, outbox)?;
    let taken_ms = snapshotter.snapshots.newest_written_at().map_or(0, unix_ms);
    let snapshot = newest.map(|(about, bytes)| {
        let mut snapshot = StoredSnapshot::default();
        snapshot.index = about.last.index;
        snapshot.revision = about.revision;
        snapshot.keys = about.records;
        snapshot.bytes = bytes;
        snapshot.taken_ms = taken_ms;
        snapshot
    });
    stored.progress.snapshot = snapshotter.percent();
    stored.snapshot = snapshot;
    stored.backup = read_last_backup(disk).ok().flatten();
    stored.log_bytes = log_bytes(disk).unwrap_or(0);
    stored.disk_free = disk.free_bytes().ok().filter(|bytes| *bytes < u64::MAX);
    stored.disk_total = disk.total_bytes().ok().flatten();
    Ok(stored)
}

/// The directory can need a later release than the applied state does, for example before a restarted node has a leader.
pub fn include_directory_format(stored: &mut StoredData, data_dir: &DataDir) {
    if let Some(Compatibility { oldest_reader, .. }) = &mut stored.compatibility {
        *oldest_reader = Release::oldest_reader_of(data_dir.format_with_layout()).max(*oldest_reader);
    }
}

/// The description of the newest snapshot, and the size of its file. `None`: there is none, or the system can't open it now, for
/// example because the process has no free file descriptor. That must not end the node, because `raftkv status` asks all
/// nodes at the same time. A damaged snapshot is replaced at once.
fn newest(
    now: Moment,
    snapshotter: &mut Snapshotter,
    outbox: &mut impl EventSink,
) -> Result<Option<(SnapshotAbout, u64)>, TaskFailure> {
    if snapshotter.snapshots.newest().is_none() {
        return Ok(None);
    }
    match snapshotter.snapshots.describe_newest() {
        Ok(described) => Ok(Some(described)),
        Err(OpenError::Io(error)) if error.kind() != ErrorKind::NotFound => Ok(None),
        Err(_) => snapshotter.newest(now, LogIndex::ZERO, outbox),
    }
}

/// Notes that a client has stored all data durably. They include the log up to `index`. If the disk refuses the note, only
/// `raftkv status` lacks it.
pub fn note_backup(disk: &dyn Disk, index: LogIndex, revision: Revision) -> Result<(), TaskFailure> {
    let backup = TakenBackup::new(index, revision, unix_ms(SystemTime::now()));
    match write_last_backup(disk, &backup) {
        Err(error) if may_lose_names(&error) => {
            return Err(Task::NoteBackup.failed(error));
        }
        Err(error) => {
            log::warn!("a backup is complete, but raftkv status does not show it: {error}")
        }
        Ok(()) => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use raftkv_base::limits::SNAPSHOTS_LEVEL;
    use raftkv_base::{EntryId, HardState, PersistSeq, Term};
    use raftkv_disk::{DiskOperation, MemoryDisk, Pace, Wal, WalSettings};
    use raftkv_kv::Store;
    use raftkv_raft::Persist;
    use raftkv_replica::jobs::FrozenState;
    use raftkv_replica::testing::{members, noop};

    use super::*;
    use crate::event_sink::DiscardingSink;

    #[test]
    fn a_new_node_has_a_log_and_neither_a_snapshot_nor_a_backup() {
        let memory = MemoryDisk::new();
        memory.set_capacity(1 << 30);
        let disk = memory.attach();
        let opened = Wal::open(disk.clone(), WalSettings::default(), None).unwrap();
        let mut snapshotter = Snapshotter::new(opened.snapshots, None, Pace::AtOnce);
        let mut describe =
            || describe(Moment::ZERO, StoredData::default(), &*disk, &mut snapshotter, &mut DiscardingSink).unwrap();
        let storage = describe();
        assert_eq!((storage.snapshot, storage.backup), (None, None));
        assert!(storage.log_bytes >= WalSettings::default().segment_bytes, "{storage:?}");
        assert_eq!(storage.disk_total, Some(1 << 30));
        assert_eq!(storage.disk_free, Some((1 << 30) - memory.used_bytes()));

        note_backup(&*disk, LogIndex(12), Revision(7)).unwrap();
        let backup = describe().backup.expect("it was noted");
        assert_eq!((backup.index, backup.revision), (LogIndex(12), Revision(7)));
        assert!(backup.ended_ms > 1_700_000_000_000, "{backup:?}");
    }

    /// A node whose snapshot includes its only log entry.
    fn with_snapshot(memory: &MemoryDisk) -> Snapshotter {
        let mut opened = Wal::open(memory.attach(), WalSettings::default(), None).unwrap();
        let hard_state = Some(HardState { term: Term(1), vote: None });
        let persist = Persist { seq: PersistSeq(1), hard_state, entries: vec![noop(1, 1)], ..Persist::default() };
        opened.wal.persist(&[persist]).unwrap();
        let (records, last) = (Store::new().freeze(), EntryId { index: LogIndex(1), term: Term(1) });
        let about = SnapshotAbout::new(&records, last, SNAPSHOTS_LEVEL, 0, (LogIndex(1), members().into()));
        let mut snapshotter = Snapshotter::new(opened.snapshots, None, Pace::AtOnce);
        snapshotter.begin(Moment::ZERO, FrozenState { about, records });
        while let Some(due) = snapshotter.due_at() {
            snapshotter.step(due, &mut DiscardingSink).unwrap();
        }
        snapshotter
    }

    /// `raftkv status` asks all nodes. If this ended a node without free file descriptors, it could end all of them.
    #[test]
    fn a_snapshot_that_can_not_be_opened_costs_only_its_own_figures() {
        let memory = MemoryDisk::new();
        let mut snapshotter = with_snapshot(&memory);
        let mut describe = || {
            describe(Moment::ZERO, StoredData::default(), &*memory.attach(), &mut snapshotter, &mut DiscardingSink)
                .unwrap()
        };
        memory.fail_nth(DiskOperation::Read, 1);
        let storage = describe();
        assert!(storage.snapshot.is_none() && storage.log_bytes > 0, "{storage:?}");
        assert_eq!(describe().snapshot.map(|snapshot| snapshot.index), Some(LogIndex(1)));
    }

    #[test]
    fn a_disk_that_refuses_the_note_costs_only_the_note() {
        let memory = MemoryDisk::new();
        for operation in [DiskOperation::Create, DiskOperation::Write, DiskOperation::Sync, DiskOperation::Rename] {
            memory.fail_nth(operation, 1);
            assert!(note_backup(&*memory.attach(), LogIndex(1), Revision(1)).is_ok(), "{operation:?}");
            assert_eq!(read_last_backup(&*memory.attach()).unwrap(), None, "{operation:?}");
        }
        memory.fail_nth(DiskOperation::SyncDir, 1);
        assert!(matches!(
            note_backup(&*memory.attach(), LogIndex(1), Revision(1)),
            Err(TaskFailure { task: Task::NoteBackup, .. })
        ));
    }
}
