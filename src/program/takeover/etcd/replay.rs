//! Computes the v2 store after the committed entries, from a snapshot and the log after it. Opens no file.

use std::path::Path;

use raftkv_base::guard::{Guard, mutant};

use super::database::DatabaseFacts;
use super::unreadable;
use super::v2_store::V2Store;
use super::wal::EtcdLog;
use crate::error::TakeoverError;
use crate::report::LogPosition;

pub(super) struct LogReplay<'a> {
    /// The folders are named in errors.
    pub wal_dir: &'a Path,
    pub snap_dir: &'a Path,
    pub facts: &'a DatabaseFacts,
}

impl LogReplay<'_> {
    /// `read_snapshot` returns `None` if the file of a snapshot is missing.
    pub fn committed_store(
        &self,
        log: &mut EtcdLog,
        read_snapshot: impl Fn(LogPosition) -> Result<Option<V2Store>, TakeoverError>,
    ) -> Result<V2Store, TakeoverError> {
        let facts = self.facts;
        let mut store = self.begin_at_snapshot(log, read_snapshot)?;
        if log.commit > log.last_index() && !mutant(Guard::EtcdLogComplete) {
            return Err(TakeoverError::damaged(self.wal_dir, format!("the committed entry {} is missing", log.commit)));
        }
        let committed = log.commit.max(facts.applied);
        for (_, effect) in log.effects.iter().take_while(|(index, _)| *index <= committed) {
            store.apply(effect, &facts.members).map_err(|error| unreadable(self.wal_dir, error))?;
        }
        // A crash can leave the database slightly ahead. But a log that has lost its end could hide members, and so their data.
        if facts.applied > log.last_index() && !store.members.keys().eq(facts.members.members.keys()) {
            let what =
                format!("the log ends before entry {}, and names other members than the database", facts.applied);
            return Err(TakeoverError::damaged(self.wal_dir, what));
        }
        Ok(store)
    }

    /// Returns the newest stored state of the members, and drops the entries before it.
    fn begin_at_snapshot(
        &self,
        log: &mut EtcdLog,
        read_snapshot: impl Fn(LogPosition) -> Result<Option<V2Store>, TakeoverError>,
    ) -> Result<V2Store, TakeoverError> {
        let facts = self.facts;
        for snapshot in log.usable_snapshots() {
            let mut store = match read_snapshot(snapshot)? {
                Some(store) => store,
                None if snapshot.index == 0 => V2Store::default(),
                // etcd 3.7 starts without the file.
                None if facts.has_current_members => {
                    log.effects.retain(|(index, _)| *index > facts.applied);
                    facts.members.clone()
                }
                None => continue,
            };
            store.add_names_of_founders(&log.effects).map_err(|error| unreadable(self.wal_dir, error))?;
            log.begin_at(snapshot);
            return Ok(store);
        }
        Err(TakeoverError::damaged(self.snap_dir, "no snapshot fits the beginning of the log"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::records::{ENTRY, HARD_STATE, SNAPSHOT, WalRecord};
    use super::*;

    #[test]
    fn a_log_that_lacks_a_committed_entry_is_refused() {
        for (commit, is_complete) in [(1, true), (2, false)] {
            // In protobuf: the snapshot with index 0, the entry 1 of term 1, and the commit index.
            let mut log = EtcdLog::new(0);
            for (kind, data) in [(SNAPSHOT, vec![]), (ENTRY, vec![0x10, 1, 0x18, 1]), (HARD_STATE, vec![0x18, commit])]
            {
                log.add(WalRecord { kind, crc: 0, data: data.into() }).unwrap();
            }
            let folder = Path::new("member");
            let replay = LogReplay { wal_dir: folder, snap_dir: folder, facts: &DatabaseFacts::default() };
            assert_eq!(replay.committed_store(&mut log, |_| Ok(None)).is_ok(), is_complete);
        }
    }
}
