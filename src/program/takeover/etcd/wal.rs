//! Builds etcd's log from its records. A later record of an index replaces that entry and all entries after it.

use std::io;

use bytes::Bytes;
use prost::Message;
use raftkv_base::guard::{Guard, mutant};

use super::records::{ENTRY, HARD_STATE, METADATA, SNAPSHOT, WalRecord, invalid};
use super::requests::RequestEffect;
use crate::report::LogPosition;

/// Most bytes of requests that are kept for a comparison with the database. Further ones count as unapplied writes.
const REQUEST_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most entries that are kept. etcd makes a snapshot after 100,000 entries by default.
const EFFECTS_MAX: usize = 4_000_000;

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct WalOwner {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(uint64, tag = "2")]
    pub cluster: u64,
}

#[derive(Message)]
struct WalEntry {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    data: Bytes,
}

#[derive(Message)]
struct WalState {
    #[prost(uint64, tag = "3")]
    commit: u64,
}

#[derive(Default)]
pub(super) struct EtcdLog {
    pub owner: Option<WalOwner>,
    pub commit: u64,
    /// The last entry of each term.
    pub term_ends: Vec<LogPosition>,
    /// The entries that may change the members, the v2 store or the database, with their indexes.
    pub effects: Vec<(u64, RequestEffect)>,
    pub is_torn: bool,
    snapshots: Vec<LogPosition>,
    /// The log has no gap after this index. A snapshot from the leader leaves a gap, and so does the removal of old files.
    complete_after: u64,
    /// The database has applied the entries up to this index.
    applied: u64,
    request_bytes: usize,
}

impl EtcdLog {
    pub fn new(applied: u64) -> EtcdLog {
        EtcdLog { applied, ..EtcdLog::default() }
    }

    pub fn add(&mut self, record: WalRecord) -> io::Result<()> {
        match record.kind {
            METADATA => {
                let owner = WalOwner::decode(record.data)?;
                if *self.owner.get_or_insert(owner) != owner {
                    return Err(invalid("it belongs to another member than the file before"));
                }
            }
            ENTRY => self.append(WalEntry::decode(record.data)?)?,
            HARD_STATE => self.commit = WalState::decode(record.data)?.commit,
            SNAPSHOT => self.snapshots.push(LogPosition::decode(record.data)?),
            other => return Err(invalid(format!("a record has the unknown type {other}"))),
        }
        Ok(())
    }

    fn append(&mut self, WalEntry { kind, term, index, data }: WalEntry) -> io::Result<()> {
        let previous = index.checked_sub(1).ok_or_else(|| invalid("an entry has index 0"))?;
        if !(self.complete_after..=self.last_index()).contains(&previous) {
            self.complete_after = previous;
        }
        if !mutant(Guard::EtcdEntryReplaces) {
            self.truncate(previous);
        }
        self.term_ends.pop_if(|end| end.term == term);
        self.term_ends.push(LogPosition { index, term });

        let bytes = data.len();
        let Some(mut effect) = RequestEffect::from_entry(kind, data) else { return Ok(()) };
        if let RequestEffect::Database(request) = &mut effect {
            if index <= self.applied {
                return Ok(());
            }
            self.request_bytes = self.request_bytes.saturating_add(bytes);
            if self.request_bytes > REQUEST_BYTES_MAX {
                *request = None;
            }
        }
        if self.effects.len() == EFFECTS_MAX {
            return Err(invalid(format!("more than {EFFECTS_MAX} entries are missing in the database")));
        }
        self.effects.push((index, effect));
        Ok(())
    }

    fn truncate(&mut self, last: u64) {
        self.effects.truncate(self.effects.partition_point(|(index, _)| *index <= last));
        self.term_ends.truncate(self.term_ends.partition_point(|end| end.index < last) + 1);
        if let Some(end) = self.term_ends.last_mut() {
            end.index = end.index.min(last);
        }
    }

    pub fn last_index(&self) -> u64 {
        self.term_ends.last().map_or(0, |end| end.index)
    }

    /// The snapshots from which etcd could start, the newest first. A new log records a snapshot with index 0.
    pub fn usable_snapshots(&self) -> Vec<LogPosition> {
        let usable = self.complete_after..=self.commit;
        let mut snapshots: Vec<_> = self.snapshots.iter().copied().filter(|at| usable.contains(&at.index)).collect();
        snapshots.sort_by_key(|at| std::cmp::Reverse(at.index));
        snapshots
    }

    pub fn newest_snapshot_index(&self) -> u64 {
        self.usable_snapshots().first().map_or(0, |snapshot| snapshot.index)
    }

    /// Drops the entries that `snapshot` replaces.
    pub fn begin_at(&mut self, snapshot: LogPosition) {
        self.effects.retain(|(index, _)| *index > snapshot.index);
        self.term_ends.retain(|end| end.index > snapshot.index);
        self.term_ends.insert(0, snapshot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends unreadable requests, given by index and term.
    fn log_of(applied: u64, entries: &[(u64, u64)]) -> EtcdLog {
        let mut log = EtcdLog::new(applied);
        for &(index, term) in entries {
            log.append(WalEntry { kind: 0, term, index, data: Bytes::from_static(&[0xff]) }).unwrap();
        }
        log
    }

    #[test]
    fn an_entry_replaces_all_entries_from_its_index_on() {
        let log = log_of(1, &[(1, 1), (2, 1), (3, 1), (4, 2), (5, 2), (3, 3)]);
        assert_eq!(log.term_ends, [LogPosition { index: 2, term: 1 }, LogPosition { index: 3, term: 3 }]);
        assert_eq!(Vec::from_iter(log.effects.iter().map(|(index, _)| *index)), [2, 3]);
    }

    #[test]
    fn a_usable_snapshot_is_committed_and_no_gap_follows_it() {
        let mut log = log_of(0, &[(1, 1), (2, 1), (11, 2)]);
        log.snapshots = [0, 10, 20].map(|index| LogPosition { index, term: 2 }).to_vec();
        log.commit = 11;
        assert_eq!(log.usable_snapshots(), [LogPosition { index: 10, term: 2 }]);
    }
}
