//! Loads everything that a stopped node has, for `raftkv recover`: its newest snapshot, and all entries after it. Changes
//! nothing on disk.
//!
//! A survivor can't know which of its last entries are committed, because the other nodes are lost. Each of them may have
//! been acknowledged, so all of them count.

use std::io;
use std::sync::Arc;

use raftkv_base::limits::LOG_MEMORY_BYTES_MAX;
use raftkv_base::{ClusterId, EntryId, LogIndex};
use raftkv_clock::unix_ms;
use raftkv_disk::{Disk, LoadedState, OpenError, ReadSoFar, SnapshotAbout, StoredLog, has_conflict_file};
use raftkv_kv::apply::{Results, apply};
use raftkv_kv::{Frozen, Store};

/// The way to treat a log with a lost entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LostEntries {
    Refuse,
    /// Gives up the first lost entry and all after it.
    GiveUp,
}

/// The last state of a stopped node.
pub struct RecoveredState {
    /// Describes the state. Also names the last entry, and the members that the log knows.
    pub about: SnapshotAbout,
    pub records: Frozen,
    /// The first entry that was given up, and the last entry in the log.
    pub given_up: Option<(LogIndex, LogIndex)>,
    pub is_damaged: bool,
    /// Another node has contradicted the committed entries of this log.
    pub has_history_conflict: bool,
    /// More entries may have followed the last one.
    pub end_uncertain: bool,
    /// When the end of the log was written: Unix time, in milliseconds. A start writes it again.
    pub written_ms: Option<u64>,
}

impl RecoveredState {
    /// `disk` holds the directory of a node of `cluster`. Calls `report` while it reads.
    pub fn load(
        disk: &Arc<dyn Disk>,
        cluster: ClusterId,
        lost: LostEntries,
        report: &mut dyn FnMut(ReadSoFar),
    ) -> Result<RecoveredState, OpenError> {
        let mut stored = StoredLog::read(disk, cluster, report)?;
        let given_up = stored.missing.map(|missing| (missing, stored.last.index));
        if let Some((missing, last)) = given_up.filter(|_| lost == LostEntries::Refuse) {
            return Err(OpenError::Configuration(format!(
                "entry {missing} is damaged, and the log goes on to entry {last}; recover another node that has survived. \
                 If there is none, --accept-loss gives up entry {missing} and all after it"
            )));
        }
        let end = given_up.map_or(stored.last.index, |(missing, _)| missing.prev());
        let (about, records) = apply_until(end, stored.state.take(), &stored)?;
        let StoredLog { is_damaged, end_uncertain, written_at, .. } = stored;
        Ok(RecoveredState {
            about,
            records,
            given_up,
            is_damaged,
            has_history_conflict: has_conflict_file(&**disk)?,
            end_uncertain,
            written_ms: written_at.map(unix_ms),
        })
    }
}

/// Applies the entries after `state`, up to `end`.
fn apply_until(
    end: LogIndex,
    state: Option<LoadedState>,
    stored: &StoredLog,
) -> Result<(SnapshotAbout, Frozen), OpenError> {
    let (mut store, mut last, mut level, mut time_ms, mut members) = match state {
        Some(LoadedState { about, store }) => {
            (store, about.last, about.level, about.cluster_time_ms, Some(about.members))
        }
        None => (Store::new(), EntryId::default(), 0, 0, None),
    };
    while last.index < end {
        let entries = stored.reader.read(last.index.next(), end, LOG_MEMORY_BYTES_MAX)?;
        if entries.is_empty() {
            return Err(io::Error::other(format!("entry {} can't be read", last.index.next())).into());
        }
        for entry in &entries {
            let applied = apply(&mut store, entry, Results::Unwanted)
                .map_err(|error| OpenError::Configuration(error.to_string()))?;
            last = entry.id();
            level = applied.level.unwrap_or(0).max(level);
            time_ms = applied.cluster_time_ms.unwrap_or(0).max(time_ms);
            members = applied.members.map(|members| (entry.index, members)).or(members);
        }
    }
    let empty = || OpenError::Configuration("the log names no members, so it has no data of a cluster".to_string());
    let records = store.freeze_for_backup();
    Ok((SnapshotAbout::new(&records, last, level, time_ms, members.ok_or_else(empty)?), records))
}

#[cfg(test)]
mod tests {
    use raftkv_base::{Entry, EntryKind, HardState, PersistSeq, Term};
    use raftkv_disk::{MemoryDisk, Wal, WalSettings};
    use raftkv_raft::Persist;
    use raftkv_replica::testing::{members, noop};

    use super::*;

    /// A log whose batches are entries 1, 2 to 3, and 4.
    fn with_log(memory: &MemoryDisk) {
        let mut opened = Wal::open(memory.attach(), WalSettings::default(), None).unwrap();
        let first = Entry { kind: EntryKind::Members, data: members().encode(), ..noop(1, 1) };
        for (seq, entries) in [vec![first], vec![noop(2, 1), noop(3, 1)], vec![noop(4, 2)]].into_iter().enumerate() {
            let hard_state = Some(HardState { term: Term(2), vote: None });
            let persist = Persist { seq: PersistSeq(seq as u64 + 1), hard_state, entries, ..Persist::default() };
            opened.wal.persist(&[persist]).unwrap();
        }
    }

    fn load(memory: &MemoryDisk, lost: LostEntries) -> Result<RecoveredState, OpenError> {
        RecoveredState::load(&memory.attach(), members().cluster, lost, &mut |_| {})
    }

    #[test]
    fn the_whole_log_counts_and_nothing_on_disk_changes() {
        let memory = MemoryDisk::new();
        with_log(&memory);
        let before = memory.used_bytes();
        let survivor = load(&memory, LostEntries::Refuse).unwrap();
        assert_eq!(survivor.about.last, EntryId { index: LogIndex(4), term: Term(2) });
        assert_eq!(survivor.about.members, (LogIndex(1), members().into()));
        assert!(survivor.given_up.is_none() && !survivor.is_damaged && !survivor.end_uncertain);
        assert_eq!(memory.used_bytes(), before);
    }

    #[test]
    fn a_lost_entry_is_refused_unless_the_operator_accepts_the_loss() {
        let memory = MemoryDisk::new();
        with_log(&memory);
        // The second batch begins after the header of the segment and the first batch, with 4 KiB each.
        let disk = memory.attach();
        let segment = disk.open("wal/0000000000000001.seg").unwrap();
        segment.write_at(2 * 4096, &[0xff; 4096]).unwrap();
        segment.sync_data().unwrap();
        let refused = load(&memory, LostEntries::Refuse).err().expect("the loss went unnoticed").to_string();
        assert!(refused.contains("entry 2 is damaged") && refused.contains("--accept-loss"), "{refused}");
        let survivor = load(&memory, LostEntries::GiveUp).unwrap();
        assert_eq!(survivor.about.last, EntryId { index: LogIndex(1), term: Term(1) });
        assert_eq!(survivor.given_up, Some((LogIndex(2), LogIndex(4))));
        assert!(survivor.is_damaged);
    }
}
