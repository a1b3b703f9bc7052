//! Incidents: the intervals in which something on a node took long. They are the evidence for the causes of slow
//! requests. Nodes tell each other their incidents, and the timelines of traced requests, in a [`PeerNote`].
//! Other notes let the nodes take turns with their snapshots, compare their fitness to lead, and report their free memory for the history.
//! A node also fetches lost history with notes, and announces a changed limit on the data.

use std::time::Duration;

use raftkv_base::{InstanceId, LogIndex, MemberProfile, Moment, NodeId, Revision};

use crate::Timeline;
use crate::cluster::fitness::FitnessReport;

/// Most incidents in one [`PeerNote`].
pub const NOTE_INCIDENTS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incident {
    pub kind: IncidentKind,
    pub from: Moment,
    pub to: Moment,
    /// See [`IncidentKind`]. 0 for a kind without a figure.
    pub figure: u64,
}

/// The numbers are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncidentKind {
    /// One write of the log with its fsync.
    Fsync = 1,
    /// The consensus thread was due, and did not run.
    Pause,
    /// The node was late because it had work.
    Backlog,
    /// From the last sign of a leader until the next leader was known.
    Election,
    /// The leader waited for a majority. The figure is the id of the node that completed it.
    Commit,
    /// From the append of a large entry until it was applied. The figure is its size in bytes.
    LargeEntry,
    /// A script, or a command with very many keys, held the other writes back.
    LongCommand,
    WritingSnapshot,
    InstallingSnapshot,
    /// The figure is the time in nanoseconds for which a processor quota stopped the process within the interval.
    Throttled,
}

impl IncidentKind {
    pub const ALL: [IncidentKind; 10] = {
        use IncidentKind::*;
        [
            Fsync,
            Pause,
            Backlog,
            Election,
            Commit,
            LargeEntry,
            LongCommand,
            WritingSnapshot,
            InstallingSnapshot,
            Throttled,
        ]
    };
}

impl Incident {
    pub fn new(kind: IncidentKind, from: Moment, to: Moment) -> Incident {
        Incident { kind, from, to, figure: 0 }
    }

    pub fn took(&self) -> Duration {
        self.to.since(self.from)
    }

    /// The node that completed the majority, for [`IncidentKind::Commit`].
    pub fn majority_by(&self) -> Option<NodeId> {
        u32::try_from(self.figure).ok().and_then(NodeId::new).filter(|_| self.kind == IncidentKind::Commit)
    }
}

/// How far a node is with its next snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SnapshotPhase {
    #[default]
    Idle,
    /// The node waits for its turn. Its newest snapshot ends with the entry `newest`.
    Waiting {
        newest: LogIndex,
    },
    Writing,
}

/// How much data and stored history a node can hold together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorageCapacity {
    pub bytes: u64,
    /// Otherwise, the memory sets the limit.
    pub is_limited_by_disk: bool,
}

/// The history that the sender holds, and its free memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryReport {
    pub sent: Moment,
    pub capacity: StorageCapacity,
    /// The first revision that the sender can read.
    pub oldest: Revision,
    pub plain_bytes: u64,
    pub stored_bytes: u64,
    /// The sender needs a trim up to this revision. Zero: it has enough memory.
    pub wanted_oldest: Revision,
}

/// A position among the past versions. It is the same on all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryCursor {
    /// The position follows all versions that were replaced up to this revision.
    pub after: Revision,
    /// It also follows this many later versions.
    pub skipped: u64,
}

/// A message between nodes that never changes the state. A lost note costs an explanation, or lets two snapshots overlap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerNote {
    /// The sender's new incidents. `sent` is on the sender's clock, like their times. The first note on a link may have
    /// no incident. It shows that the sender reports them.
    Incidents { sent: Moment, incidents: Vec<Incident> },
    /// Asks the leader to trace the forwarded request `id`, which follows.
    Trace { id: u64 },
    /// The leader's part of the forwarded request `id`. The answer to the request follows.
    Traced { id: u64, timeline: Box<Timeline> },
    /// An older version reads this note as `Incidents` without incidents, so `sent` must be the sender's real time.
    Snapshot { sent: Moment, phase: SnapshotPhase },
    /// The leader answers `no_space` to a write that adds `wanted_bytes`. 0 ends the alarm. `sent` is as in `Snapshot`.
    ///
    /// A follower sends 0 to its leader to disarm the alarm of a quota.
    SpaceAlarm { sent: Moment, wanted_bytes: u64 },
    /// The sender's fitness to lead. An older version reads this note as `Incidents` without incidents.
    FitnessReport(Box<FitnessReport>),
    /// The sender repeats this note, so a lost one only delays a trim.
    HistoryReport(Box<HistoryReport>),
    /// The sender has lost history, and asks for the block at `cursor`.
    HistoryWanted { sent: Moment, cursor: HistoryCursor },
    /// The answer. `block` is empty if the sender can't give it.
    HistoryBlock { sent: Moment, cursor: HistoryCursor, block: Vec<u8> },
    /// The sender's limit on the data has changed since its start. It repeats this note. `sent` is as in `Snapshot`.
    DataLimit { sent: Moment, bytes: u64 },
    /// Asks the leader to put the sender's name and client URLs into the log. The sender repeats this note.
    Profile(Box<MemberProfile>),
    /// Asks the leader to name this new data directory for the sender's id. The sender repeats this note.
    Rejoin(InstanceId),
}
