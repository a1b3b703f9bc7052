//! The facts of each problem.
//!
//! A field of type `String` holds a cause from a lower layer, such as the system's error, or from an answer that clients get too.

use std::sync::Arc;
use std::time::Duration;

use raftkv_api::CapacityLimit;
pub use raftkv_api::health::StalledStage;
use raftkv_api::release::Release;
use raftkv_base::limits::DISK_LOW_WATER_BYTES;
use raftkv_base::{EntryId, InstanceId, LogIndex, NodeId, Revision, Space, SpaceShortage, Term};

use crate::ProblemKind;

/// A problem or a notice, as one node or one command sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    // ---- the stored data
    EntryLost(EntryId),
    AllLogsIncomplete,
    TwoHistories {
        id: NodeId,
        /// The first and the last committed entry that the other history is known to lack. `None`: the conflict file has lost them.
        own_entries: Option<(LogIndex, LogIndex)>,
    },
    LogBeyondRepair(String),
    LogDamaged(LogDamage),
    /// The node leads `term` by the votes of all. Only the `damaged` nodes may have held some acknowledged writes.
    WritesMayBeLost {
        term: Term,
        damaged: Vec<NodeId>,
    },
    OldDirectory(NodeId),
    StateDiffers {
        after: LogIndex,
    },
    MemberStateDiffers {
        member: NodeId,
        after: LogIndex,
    },
    SnapshotDamaged,
    SnapshotFailed(String),
    AwaitsData(DataSource),
    HistoryLost {
        before: Revision,
        loss: HistoryLoss,
    },

    // ---- progress
    Stalled(StalledStage),
    MemberStalled(NodeId),

    // ---- space and memory
    /// With etcd's `quota`, the alarm lasts until an operator disarms it.
    NoSpace {
        quota: Option<QuotaUse>,
    },
    OwnDiskShort {
        space: Space,
        shortage: Option<SpaceShortage>,
    },
    /// The file system is nearly full, but the log still has prepared space. So the node refuses nothing yet.
    LittleDiskFree,
    /// For a member that is down, `space` is its last report.
    MemberDiskShort {
        member: NodeId,
        space: Space,
        is_down: bool,
    },
    TermAwaitsSpace {
        leader: NodeId,
        term: Term,
        full: Vec<NodeId>,
    },
    SnapshotLacksSpace {
        bytes: u64,
    },
    HistoryUnsaved,
    /// `own_limit_bytes` is `None` if `member` is another node.
    MemoryNearlyFull {
        member: NodeId,
        space: Space,
        own_limit_bytes: Option<u64>,
        has_quota: bool,
    },
    DataNearLimit {
        data_bytes: u64,
        limit: DataLimit,
        has_memory: bool,
    },
    QuotaNearlyFull(QuotaUse),
    HistoryNearLimit {
        compacted: Revision,
        bytes: u64,
        bytes_max: u64,
        way_out: String,
    },
    HistoryDropped {
        before: Revision,
    },

    // ---- the members
    WrongCluster(String),
    Removed(String),
    DirectoryReplaced {
        id: NodeId,
        own: InstanceId,
        successor: InstanceId,
    },
    /// `voters` counts the voters of the cluster, and is `None` without a leader.
    ForeignDirectory {
        id: NodeId,
        why: String,
        advice: DirectoryAdvice,
        voters: Option<usize>,
    },
    RejoinStalled {
        id: NodeId,
        after: Duration,
    },
    AwaitsCluster(String),
    Unlisted,
    Joining,
    DuplicateId {
        member: NodeId,
        processes: String,
    },
    MemberDown {
        member: NodeId,
        why: String,
    },
    MemberSilent {
        member: NodeId,
        address: Arc<str>,
        silence: Duration,
    },

    // ---- only in the leader's list of members
    MemberUncounted,
    DirectoryUsedBefore,
    VersionTooOld,
    TooLittleMemoryToVote,
    TooManyVoters,
    VoteAwaitsVoter {
        joining: NodeId,
        missing: NodeId,
    },

    // ---- security
    CertificateExpires(String),
    CertificateFiles(String),
    /// In this mode, a link falls back to plain TCP after any failure of TLS. The operator must repair such a link first,
    /// because requiring TLS would split the cluster.
    TlsOptional {
        plain_link: Option<NodeId>,
    },
    AuthenticationOff,
    AuthenticationPending {
        leads: bool,
    },
    RescuePassword,
    /// `variable` has made the node trust such peers.
    PeersUnverified {
        variable: &'static str,
    },

    // ---- load and versions
    Refusals {
        limit: CapacityLimit,
        total: u64,
        is_over: bool,
    },
    /// The sum of the waits of all connections since the node's start.
    MemoryWait(Duration),
    OlderMembers(Vec<NodeId>),
    /// The leader knows no version of these members.
    UnreachedMembers(Vec<NodeId>),
    UpgradeHeld {
        release: Release,
        holders: Vec<NodeId>,
        oldest_reader: Release,
    },

    // ---- only a command finds these
    /// The address and the failure, if the command knows an address.
    Unreachable(Option<(String, String)>),
    NoStorageReport(String),
    NoLeader,
    KnowsNoLeader,
    FollowsOtherLeader {
        known: NodeId,
        leader: NodeId,
    },
    Lagging {
        entries: u64,
    },
    NoMember,
    /// The name of each cluster, with its nodes.
    MixedClusters(Vec<(String, Vec<NodeId>)>),
    Unchecked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogDamage {
    /// `can_fetch`: no entry is known to be lost on all nodes.
    EntriesMissing {
        count: usize,
        first: LogIndex,
        can_fetch: bool,
    },
    EndLost,
    NothingMissing,
}

/// Where a node without its data will get them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataSource {
    /// `is_loading`: the data are on the disk already.
    Transfer { from: NodeId, percent: u64, is_loading: bool },
    /// No transfer has begun, and the node has no intact snapshot.
    NoSnapshot,
    /// No transfer has begun, and the node's disk has no space for the log.
    NoSpaceForLog,
    /// No transfer has begun, and the others have removed entries that the node lacks.
    LogTruncated,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryLoss {
    /// A node without peers had no memory for these revisions. Its files still have them.
    EvictedAlone,
    AwaitsMemory,
    AwaitsPeer,
}

/// The way out for a node that runs on another directory than the cluster knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectoryAdvice {
    /// A cluster has counted this directory before, so it never rejoins.
    UsedBefore,
    RejoinIsOff,
    NoMajority,
    NoLeader,
    Rejoins {
        after_silence: Duration,
    },
}

/// The smallest data limit of all voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataLimit {
    pub bytes: u64,
    pub node: NodeId,
    /// All voters have announced the same limit.
    pub is_shared: bool,
}

/// The use of the nearer limit, for a cluster with etcd's quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaUse {
    Quota { used_bytes: u64, quota_bytes: u64 },
    Memory { used_bytes: u64, limit: DataLimit },
}

impl Problem {
    /// The problem of a node whose file system has `free_bytes`.
    pub fn from_disk_free(free_bytes: u64) -> Option<Problem> {
        (free_bytes < DISK_LOW_WATER_BYTES).then_some(Problem::LittleDiskFree)
    }

    pub fn kind(&self) -> ProblemKind {
        use ProblemKind as Kind;
        match self {
            Problem::EntryLost(_) => Kind::EntryLost,
            Problem::AllLogsIncomplete => Kind::AllLogsIncomplete,
            Problem::LogBeyondRepair(_) => Kind::LogBeyondRepair,
            Problem::LogDamaged(_) => Kind::LogDamaged,
            Problem::WritesMayBeLost { .. } => Kind::WritesMayBeLost,
            Problem::OldDirectory(_) => Kind::OldDirectory,
            Problem::StateDiffers { .. } => Kind::StateDiffers,
            Problem::MemberStateDiffers { .. } => Kind::MemberStateDiffers,
            Problem::SnapshotDamaged => Kind::SnapshotDamaged,
            Problem::SnapshotFailed(_) => Kind::SnapshotFailed,
            Problem::AwaitsData(_) => Kind::AwaitsData,
            Problem::HistoryLost { .. } => Kind::HistoryLost,
            Problem::Stalled(StalledStage::Persist) => Kind::DiskStalled,
            Problem::Stalled(StalledStage::Commit | StalledStage::Apply) => Kind::LogStalled,
            Problem::MemberStalled(_) => Kind::MemberStalled,
            Problem::NoSpace { .. } => Kind::NoSpace,
            Problem::LittleDiskFree
            | Problem::OwnDiskShort { space: Space::Low, .. }
            | Problem::MemberDiskShort { space: Space::Low, .. } => Kind::DiskNearlyFull,
            Problem::OwnDiskShort { .. } | Problem::MemberDiskShort { .. } => Kind::DiskFull,
            Problem::TermAwaitsSpace { .. } => Kind::TermAwaitsSpace,
            Problem::SnapshotLacksSpace { .. } => Kind::SnapshotLacksSpace,
            Problem::HistoryUnsaved => Kind::HistoryUnsaved,
            Problem::MemoryNearlyFull { .. } => Kind::MemoryNearlyFull,
            Problem::DataNearLimit { .. } | Problem::QuotaNearlyFull(_) => Kind::DataNearLimit,
            Problem::HistoryNearLimit { .. } | Problem::HistoryDropped { .. } => Kind::HistoryNearLimit,
            Problem::TwoHistories { .. } => Kind::TwoHistories,
            Problem::WrongCluster(_) => Kind::WrongCluster,
            Problem::Removed(_)
            | Problem::DirectoryReplaced { .. }
            | Problem::ForeignDirectory { .. }
            | Problem::MemberUncounted => Kind::Uncounted,
            Problem::RejoinStalled { .. } => Kind::RejoinStalled,
            Problem::AwaitsCluster(_) => Kind::AwaitsCluster,
            Problem::Unlisted => Kind::Unlisted,
            Problem::Joining => Kind::Joining,
            Problem::DuplicateId { .. } => Kind::DuplicateId,
            Problem::MemberDown { .. } => Kind::MemberDown,
            Problem::MemberSilent { .. } => Kind::MemberSilent,
            Problem::DirectoryUsedBefore
            | Problem::VersionTooOld
            | Problem::TooLittleMemoryToVote
            | Problem::TooManyVoters
            | Problem::VoteAwaitsVoter { .. } => Kind::JoinBlocked,
            Problem::CertificateExpires(_) => Kind::CertificateExpires,
            Problem::CertificateFiles(_) => Kind::CertificateFiles,
            Problem::TlsOptional { .. } => Kind::TlsOptional,
            Problem::AuthenticationOff => Kind::AuthenticationOff,
            Problem::AuthenticationPending { .. } => Kind::AuthenticationPending,
            Problem::RescuePassword => Kind::RescuePassword,
            Problem::PeersUnverified { .. } => Kind::PeersUnverified,
            Problem::Refusals { limit: CapacityLimit::UserRate, .. } => Kind::RateLimited,
            Problem::Refusals { is_over: true, .. } => Kind::WasOverloaded,
            Problem::Refusals { .. } => Kind::Overloaded,
            Problem::MemoryWait(_) => Kind::MemoryWait,
            Problem::OlderMembers(_) => Kind::OlderMember,
            Problem::UnreachedMembers(_) => Kind::UnreachedMember,
            Problem::UpgradeHeld { .. } => Kind::UpgradeHeld,
            Problem::Unreachable(_) | Problem::NoStorageReport(_) => Kind::Unreachable,
            Problem::NoLeader | Problem::KnowsNoLeader | Problem::FollowsOtherLeader { .. } => Kind::NoLeader,
            Problem::Lagging { .. } => Kind::Lagging,
            Problem::NoMember => Kind::NoMember,
            Problem::MixedClusters(_) => Kind::MixedClusters,
            Problem::Unchecked => Kind::Unchecked,
        }
    }

    /// The other member that the problem concerns.
    pub fn member(&self) -> Option<NodeId> {
        match *self {
            Problem::OldDirectory(member)
            | Problem::MemberStalled(member)
            | Problem::MemberStateDiffers { member, .. }
            | Problem::MemberDiskShort { member, .. }
            | Problem::MemoryNearlyFull { member, own_limit_bytes: None, .. }
            | Problem::DuplicateId { member, .. }
            | Problem::MemberDown { member, .. }
            | Problem::MemberSilent { member, .. } => Some(member),
            _ => None,
        }
    }
}
