//! The work that the replica passes to the background thread, and the results.

use bytes::Bytes;
use raftkv_api::access::Caller;
use raftkv_api::{Error, Outcome, SlowCommand, StoredData};
use raftkv_base::LogIndex;
use raftkv_kv::{Frozen, SnapshotAbout};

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
    pub state: FrozenState,
    /// See [`View::bytes`](raftkv_kv::View::bytes).
    pub data_bytes: u64,
}

#[derive(Debug)]
pub enum ImageFormat {
    /// The chunks of raftkv's snapshots, with only the keys that have this prefix.
    Chunks { prefix: Bytes },
    /// See [`Request::EtcdImage`](raftkv_api::Request::EtcdImage).
    Etcd { taken_ms: u64, cluster_name: String },
}

impl ImageFormat {
    /// The image has only keys with this prefix.
    pub fn prefix(&self) -> Bytes {
        match self {
            ImageFormat::Chunks { prefix } => prefix.clone(),
            ImageFormat::Etcd { .. } => Bytes::new(),
        }
    }
}

/// A copy of the state for a snapshot.
#[derive(Debug)]
pub struct FrozenState {
    pub about: SnapshotAbout,
    pub records: Frozen,
}

/// The answer for the clients that wait for a snapshot.
#[derive(Debug)]
pub struct EndedSnapshot {
    /// The last entry that the snapshot includes.
    pub index: LogIndex,
    pub result: Result<Outcome, Error>,
}

impl EndedSnapshot {
    pub fn of(about: &SnapshotAbout, bytes: u64) -> EndedSnapshot {
        let SnapshotAbout { revision, records: keys, .. } = *about;
        let index = about.last.index;
        EndedSnapshot { index, result: Ok(Outcome::Snapshot { revision, index, bytes, keys }) }
    }
}
