//! The committed log, as a continuous backup reads it: [`crate::Request::Log`] and its answer.

use std::time::Duration;

use raftkv_base::limits::{ENTRY_OVERHEAD_BYTES, FETCH_BYTES_MAX};
use raftkv_base::{ClusterId, Entry, EntryId, LogIndex, Revision};

/// Asks for the committed entries after the entry `after`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPoll {
    pub after: EntryId,
    /// The age of the latest moment up to which the client has stored all changes durably. The node shows it as a metric.
    pub lag: Duration,
    /// The backup is stopped on purpose after this poll, so the node must not report a growing lag.
    pub is_last: bool,
}

/// The entries and the digest are those of a state whose signing key is blank, like a [`crate::Request::WholeImage`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogPage {
    pub cluster: ClusterId,
    /// Consecutive, and at most [`FETCH_BYTES_MAX`] unless there is only one.
    pub entries: Vec<Entry>,
    /// The last entry that the node has applied. Each write that was acknowledged before the poll is at or before it.
    pub applied: LogIndex,
    /// The revision and the digest of the state after `applied`.
    pub revision: Revision,
    pub digest: u64,
    /// The node's wall clock, in ms since 1970.
    pub date_ms: u64,
    /// This node's log does not continue the entry `after`. Another node's log may.
    pub is_gone: bool,
    /// The CRC-32 of the data of the entry `after`, if the node still has it. After all data directories were put back, the same
    /// index and term can name another entry.
    pub after_checksum: Option<u32>,
}

impl LogPage {
    pub const ENTRIES_MAX: usize = FETCH_BYTES_MAX / ENTRY_OVERHEAD_BYTES;

    /// The memory of the entries.
    pub fn cost_bytes(&self) -> usize {
        self.entries.iter().map(|entry| entry.data.len() + size_of::<Entry>()).sum()
    }
}
