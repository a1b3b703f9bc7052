//! The events that the other threads send to the consensus thread.

use raftkv_api::{Error, Outcome, ScrubStatus};
use raftkv_auth::logins::JobResult;
use raftkv_base::{Moment, PersistSeq, SpaceShortage};
use raftkv_disk::LoadedState;
use raftkv_interthread::events::FromNet;
use raftkv_interthread::script_jobs::ScriptResult;
use raftkv_raft::{Body, DiskEvent};
use raftkv_replica::jobs::{EndedSnapshot, ReclaimEvent};
use raftkv_replica::{LogGrowth, MemoryLimits, MemoryUse};

/// The inbox of the consensus thread.
#[derive(Debug)]
pub enum ConsensusEvent {
    FromNet(FromNet),
    FromDisk(DiskEvent),
    /// All persists up to `seq` are durable. `at` is the time of the fsync, or zero in a node that does not measure.
    Persisted {
        seq: PersistSeq,
        at: Moment,
    },
    /// Why the disk can't take the next data of the log, after the reason has changed. `None`: the disk can take it.
    SpaceShortage(Option<SpaceShortage>),
    /// A periodic sample of the memory of this process.
    Memory(MemoryUse),
    /// The limits in force: at the start, and after each change.
    MemoryLimits(MemoryLimits),
    /// A sample of the free space on the disk, in bytes.
    DiskFree(u64),
    /// The progress of the scrub. `beyond_repair` describes damage that no other node's copy can repair.
    Scrubbed {
        status: ScrubStatus,
        beyond_repair: Option<String>,
    },
    /// A snapshot must begin now.
    SnapshotDue,
    /// The log has grown enough for a snapshot.
    LogGrown(LogGrowth),
    /// Whether the background thread is writing a snapshot.
    SnapshotWriting(bool),
    /// A snapshot for which clients may wait.
    SnapshotEnded(Box<EndedSnapshot>),
    /// The reply to a [`BackgroundEvent::Request`](crate::background::BackgroundEvent::Request).
    Replied {
        request: u64,
        result: Result<Outcome, Error>,
    },
    /// The result of the last job for the thread that hashes passwords.
    PasswordResult(JobResult),
    /// The results of the last job for the thread that runs scripts.
    ScriptResults(Vec<ScriptResult>),
    /// How much of another node's data is installed.
    StateProgress {
        percent: u64,
    },
    /// Whether a snapshot is damaged and has no replacement yet.
    SnapshotDamaged(bool),
    /// Why the disk has refused the last snapshot. `None`: it has accepted one.
    SnapshotRefused(Option<String>),
    /// A report for a node that frees its disk.
    Reclaim(ReclaimEvent),
    /// The state of an adopted snapshot.
    StateLoaded(Box<LoadedState>),
    /// Refuse new requests, answer the accepted ones, then end.
    Stop,
    /// End at once, as if killed.
    Abandon,
}

impl ConsensusEvent {
    /// Whether the event is an append or a completed fsync. Neither needs the applied state.
    pub(super) fn only_replicates(&self) -> bool {
        match self {
            ConsensusEvent::FromNet(FromNet::Raft { message }) => matches!(message.body, Body::Append { .. }),
            other => matches!(other, ConsensusEvent::Persisted { .. }),
        }
    }
}
