//! Measures the snapshots and the log, grouped by the step that would free their space. It runs on the background thread.
//!
//! ```text
//!   snapshots:   | older |            | newest |
//!   segments:    |#######|#######|#######|#######|####...|.......|
//!                 before the newest       after it        prepared
//! ```

use std::io;

use raftkv_base::{LogIndex, Revision};

use super::receive::RECEIVED_ENDING;
use super::{SNAPSHOT_DIR, Snapshot, Snapshots, segments_on_disk};
use crate::wal::segment::segment_name;

impl Snapshots {
    /// The size of the last segment. Older segments have another size only after a change of the settings.
    pub fn segment_bytes(&self) -> io::Result<u64> {
        let last = self.last_prepared_segment()?.unwrap_or_else(|| self.active_segment());
        self.disk.open(&segment_name(last))?.len()
    }

    /// The number of the last segment, unless it has a batch.
    pub fn last_prepared_segment(&self) -> io::Result<Option<u64>> {
        let active = self.active_segment();
        Ok(segments_on_disk(&*self.disk)?.last().copied().filter(|last| *last > active))
    }

    /// The number of full segments that the newest snapshot replaces, and the number of those that only a new snapshot would.
    pub fn full_segments(&self) -> (u64, u64) {
        let newest = self.intact().next_back();
        let first_needed = newest.map_or(self.first_segment, |newest| newest.head.origin.segment);
        (first_needed.saturating_sub(self.first_segment), self.active_segment().saturating_sub(first_needed))
    }

    /// The size of the snapshots before the newest intact one, and the size of that one.
    pub fn file_bytes(&self) -> (u64, u64) {
        let Some(newest) = self.intact().next_back() else { return (0, 0) };
        let older = self.kept.iter().filter(|kept| kept.last() < newest.last());
        (older.map(Snapshot::bytes).sum(), newest.bytes)
    }

    /// The size of the history files that the next snapshot drops, if the history begins at `oldest`.
    pub fn trimmed_history_bytes(&self, oldest: Revision) -> u64 {
        let mut history = self.history.lock().clone();
        let bytes = history.bytes();
        history.trim(oldest);
        bytes - history.bytes()
    }

    /// The size of the parts that this node has received of another node's snapshot.
    pub fn received_bytes(&self) -> u64 {
        // The folder is missing before the first snapshot, and the wal may rename the file at any time.
        let names = self.disk.list(SNAPSHOT_DIR).unwrap_or_default();
        let received = names.iter().filter(|name| name.ends_with(RECEIVED_ENDING));
        received
            .filter_map(|name| self.disk.open(&format!("{SNAPSHOT_DIR}/{name}")).and_then(|file| file.len()).ok())
            .sum()
    }

    /// The last entry of the only intact snapshot, if this node has dropped the files before it. A restored or received snapshot never
    /// had such files.
    pub fn without_fallback(&self) -> Option<LogIndex> {
        let newest = self.intact().next_back().filter(|newest| !newest.head.replaces_log)?;
        (self.map.lock().start() == newest.last()).then_some(newest.last().index)
    }

    pub fn last_durable(&self) -> LogIndex {
        self.map.lock().last()
    }

    /// Frees the space of all history files at once. The history is then only in memory, and needs a repair.
    pub fn remove_history(&mut self) -> io::Result<()> {
        self.history.lock().remove_all(&*self.disk)
    }

    fn active_segment(&self) -> u64 {
        let map = self.map.lock();
        map.tail().map_or(map.origin().segment, |(tail, _)| tail.segment)
    }
}
