//! The work that the replica passes to the background thread, and the results.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::access::Caller;
use raftkv_api::{Error, Outcome, SlowCommand, StoredData};
use raftkv_base::{LogIndex, Members, Revision};
use raftkv_kv::{Frozen, SnapshotAbout};
use raftkv_raft::EntryId;

use super::log_pages::LogRead;

/// A client's request that only the background thread can answer.
#[derive(Debug)]
pub enum NodeRequest {
    Image(Box<ImageStart>),
    ImageChunk {
        image: u64,
        chunk: u32,
    },
    Log(LogRead),
    /// With the figures that consensus knows.
    Storage(Box<StoredData>),
    Report,
    Slow {
        command: SlowCommand,
        caller: Caller,
    },
}

/// Everything that an image needs at its beginning.
#[derive(Debug)]
pub struct ImageStart {
    pub format: ImageFormat,
    pub state: StateCopy,
    /// See [`View::bytes`](raftkv_kv::View::bytes).
    pub data_bytes: u64,
}

#[derive(Debug)]
pub enum ImageFormat {
    /// The chunks of raftkv's snapshots, with only the keys that have this prefix.
    Chunks { prefix: Bytes },
    /// See [`Request::ExportImage`](raftkv_api::Request::ExportImage).
    Export { prefix: Bytes },
    /// See [`Request::EtcdImage`](raftkv_api::Request::EtcdImage).
    Etcd { taken_ms: u64, cluster_name: String },
}

impl ImageFormat {
    /// The image has only keys with this prefix.
    pub fn prefix(&self) -> Bytes {
        match self {
            ImageFormat::Chunks { prefix } | ImageFormat::Export { prefix } => prefix.clone(),
            ImageFormat::Etcd { .. } => Bytes::new(),
        }
    }
}

/// A copy of the state, and its place in the log.
#[derive(Debug)]
pub struct StateCopy {
    pub records: Frozen,
    /// The last entry that the state includes.
    pub last: EntryId,
    pub level: u32,
    pub cluster_time_ms: u64,
    /// The last Members entry that the state includes, and its index.
    pub members: (LogIndex, Arc<Members>),
}

impl StateCopy {
    /// For a backup, this may take too long for the consensus thread: see [`Frozen::digest`].
    pub fn describe(self) -> FrozenState {
        let StateCopy { records, last, level, cluster_time_ms, members } = self;
        FrozenState { about: SnapshotAbout::new(&records, last, level, cluster_time_ms, members), records }
    }
}

/// A copy of the state with its description, for a snapshot or an image.
#[derive(Debug)]
pub struct FrozenState {
    pub about: SnapshotAbout,
    pub records: Frozen,
}

/// The reply for the clients that wait for a snapshot.
#[derive(Debug)]
pub struct EndedSnapshot {
    /// The last entry that the snapshot includes.
    pub index: LogIndex,
    pub result: Result<Outcome, Error>,
}

impl EndedSnapshot {
    pub fn new(about: &SnapshotAbout, bytes: u64) -> EndedSnapshot {
        let SnapshotAbout { revision, records: keys, .. } = *about;
        let index = about.last.index;
        EndedSnapshot { index, result: Ok(Outcome::Snapshot { revision, index, bytes, keys }) }
    }
}

/// File work by which a node frees its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReclaimTask {
    /// Answer with [`ReclaimEvent::Measured`]. The history in memory begins at `oldest`, and has this stored size.
    Measure { oldest: Revision, history_bytes: u64 },
    /// Prepare no segment while less than this is free. 0 ends the reservation.
    Reserve { free_bytes: u64 },
    /// Remove the last prepared segment.
    RemoveSegment,
    /// Remove all history files.
    RemoveHistory,
}

#[derive(Debug)]
pub enum ReclaimEvent {
    Measured(Result<Box<DiskUsage>, String>),
    /// Whether the history is only in memory, because the disk had no space for it.
    HistoryUnsaved(bool),
    /// The start has found only the snapshot up to this entry, because the node had dropped the files before it.
    SingleSnapshot(LogIndex),
}

/// The sizes of a node's files, grouped by the step that would free their space.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskUsage {
    /// It includes the parts of an unfinished transfer, which the next transfer replaces.
    pub free_bytes: u64,
    /// The last entry of the newest intact snapshot, and the size of that file.
    pub newest: Option<LogIndex>,
    pub newest_bytes: u64,
    /// The snapshots before the newest one, and the segments that only they need.
    pub older_bytes: u64,
    /// The other full segments.
    pub later_log_bytes: u64,
    /// All history files, and those that the next snapshot drops.
    pub history_bytes: u64,
    pub trimmed_history_bytes: u64,
    pub has_prepared_segment: bool,
    pub segment_bytes: u64,
    /// The free space that a new segment must leave.
    pub low_water_bytes: u64,
    pub last_durable: LogIndex,
    /// The node is writing a snapshot, or freeing dropped files.
    pub is_changing: bool,
    /// The operator has turned automatic snapshots off, so only Defragment frees the disk.
    pub is_freed_only_on_request: bool,
}
