//! The answers to [`crate::Request::Storage`] and [`crate::Request::Report`]: facts about one node for its operator.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_base::{InstanceId, LogIndex, NodeId, Revision, Term};

use crate::access::QuotaInfo;
use crate::cluster::release::Compatibility;
use crate::monitoring::health::HealthReport;

/// The data that a node stores, and the space that they take.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredData {
    /// The newest snapshot on the node's disk.
    pub snapshot: Option<StoredSnapshot>,
    /// The last image of all keys that a client has read from this node and stored.
    pub backup: Option<TakenBackup>,
    /// The size of the log: of all segments.
    pub log_bytes: u64,
    /// The free space on the disk that holds the data directory. `None`: the node does not know it.
    pub disk_free: Option<u64>,
    /// The size of this disk.
    pub disk_total: Option<u64>,
    /// The memory that the data take.
    pub data_bytes: u64,
    /// The memory that the data may take.
    pub data_bytes_max: u64,
    /// The time at which the node's certificate expires, in ms since 1970. `None`: the node has no TLS.
    pub certificate_expires_ms: Option<u64>,
    pub progress: OperationProgress,
    /// `None`: no continuous backup has polled this node since the node's start.
    pub continuous_backup: Option<ContinuousBackup>,
    pub leadership: Option<PlacementStatus>,
    /// `None` if the cluster keeps no history.
    pub history: Option<HistorySize>,
    /// The memory that the process may use now. `None` if the node knows no limit.
    pub memory_bytes_max: Option<u64>,
    /// The last rejoin of each member that the node has seen since its start.
    pub rejoins: Vec<Rejoin>,
    pub quorum: Option<QuorumFacts>,
    /// `None` if the cluster keeps no history.
    pub history_retention: Option<HistoryRetention>,
    #[doc(hidden)]
    pub quotas: Option<QuotaSummary>,
    #[doc(hidden)]
    pub compatibility: Option<Compatibility>,
    #[doc(hidden)]
    pub health: Option<HealthReport>,
}

/// A member has got a new data directory under its old id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejoin {
    pub node: NodeId,
    pub age: Duration,
}

impl Rejoin {
    pub fn new(node: NodeId, age: Duration) -> Rejoin {
        Rejoin { node, age }
    }
}

/// The facts with which a client advises an operator while the cluster has no leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumFacts {
    /// The term of the last log entry. Of two logs, the one with the higher term is newer.
    pub last_term: Term,
    /// The voters according to the node's log.
    pub voters: Vec<NodeId>,
    /// During a change of the voters, a quorum also needs a majority of these.
    pub outgoing_voters: Vec<NodeId>,
    /// These voters have a new data directory, which does not count among the outgoing voters.
    pub rejoining_voters: Vec<NodeId>,
    /// The node was started with etcd's flags.
    pub runs_as_etcd: bool,
    /// The node's own data directory.
    pub directory: Option<InstanceId>,
    /// The data directory of each member, according to the node's log. A rejoining voter has its new directory here.
    pub member_directories: BTreeMap<NodeId, InstanceId>,
    /// The node keeps a history that another node contradicts.
    pub has_history_conflict: bool,
}

/// The size of the past versions on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistorySize {
    /// The size without compression. `--history-mib` limits it.
    pub plain_bytes: u64,
    /// The memory that the history takes.
    pub stored_bytes: u64,
    /// The memory that it may take beside the present data. [`HistoryRetention`] has the limit that applies, which is mostly lower.
    pub stored_bytes_max: u64,
}

impl HistorySize {
    pub fn new(plain_bytes: u64, stored_bytes: u64, stored_bytes_max: u64) -> HistorySize {
        HistorySize { plain_bytes, stored_bytes, stored_bytes_max }
    }
}

/// How far back a node's history reaches, and the limits that apply while this node leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryRetention {
    /// The first revision that the node can read.
    pub oldest_revision: Revision,
    /// The date from which the history is complete, in ms since 1970. `None`: the history has no dated change.
    pub oldest_date_ms: Option<u64>,
    /// The lowest limit on [`HistorySize::plain_bytes`]. `None`: the size has no limit.
    pub plain_bytes_max: Option<u64>,
    /// The origin of `plain_bytes_max`.
    pub limited_by: HistoryLimitKind,
    /// Older versions are compacted. `None`: the age has no limit.
    pub age_max: Option<Duration>,
    /// An automatic compaction keeps this many revisions. `None`: their number has no limit.
    pub revisions_max: Option<u64>,
}

/// The origin of the limit on the history's size. The numbers are part of the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum HistoryLimitKind {
    /// The memory or the disk space that the data leave on the fullest member.
    #[default]
    Room = 0,
    /// The option `--history-mib`.
    HistoryMib,
    /// The node runs as etcd. At the limit it refuses puts, and compacts nothing.
    Quota,
}

impl HistoryLimitKind {
    /// In the order of their numbers.
    #[doc(hidden)]
    pub const ALL: [HistoryLimitKind; 3] =
        [HistoryLimitKind::Room, HistoryLimitKind::HistoryMib, HistoryLimitKind::Quota];

    /// The name in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            HistoryLimitKind::Room => "room",
            HistoryLimitKind::HistoryMib => "history_mib",
            HistoryLimitKind::Quota => "quota",
        }
    }
}

/// The use of the prefixes' quotas. Its size does not grow with their number.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaSummary {
    pub count: u64,
    /// The number of quotas that are nearly full, also of those that `fullest` leaves out.
    pub nearly_full: u64,
    /// At most [`QuotaSummary::LISTED_MAX`] quotas. The fullest comes first.
    pub fullest: Vec<QuotaInfo>,
}

impl QuotaSummary {
    /// It also bounds the series of a metric.
    pub const LISTED_MAX: usize = 20;
}

/// A node's part in the choice of the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlacementStatus {
    /// The node's `--leader-priority`.
    pub priority: u32,
    /// An operator has chosen the leader, so priorities don't count until the next election.
    pub are_priorities_suspended: bool,
    /// The node has given way. For this time, it gets the lead only by an election or from an operator.
    pub back_off: Duration,
    /// The node's last attempt since its start.
    pub last_hand_over: Option<HandOver>,
}

/// A leadership transfer that a leader has begun, because it was slow or had a lower priority.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HandOver {
    pub to: NodeId,
    pub age: Duration,
    /// A text for people, which may change between versions.
    pub reason: String,
}

impl HandOver {
    #[doc(hidden)]
    pub fn new(to: NodeId, age: Duration, reason: String) -> HandOver {
        HandOver { to, age, reason }
    }
}

/// The service of a continuous backup, as one node knows it. The service polls one node at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ContinuousBackup {
    /// The time since the last poll.
    pub since_poll: Duration,
    /// The age of the latest moment that the service has stored.
    pub lag: Duration,
    /// The service has said that it is stopped on purpose.
    pub is_stopped: bool,
}

impl ContinuousBackup {
    /// A service polls at least once a second, and leaves a frozen node after 2 s.
    const POLL_PAUSE_MAX: Duration = Duration::from_secs(5);

    #[doc(hidden)]
    pub fn new(since_poll: Duration, lag: Duration) -> ContinuousBackup {
        ContinuousBackup { since_poll, lag, is_stopped: false }
    }

    /// Whether the service has polled this node within the last seconds, and will poll again.
    pub fn is_running(&self) -> bool {
        !self.is_stopped && self.since_poll < ContinuousBackup::POLL_PAUSE_MAX
    }
}

/// How far each long operation of a node is, in percent. `None`: the operation does not run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OperationProgress {
    /// The node writes a snapshot, and reads it back.
    pub snapshot: Option<u32>,
    /// A client reads an image of all keys. With several images, this is the one that is least far.
    pub backup: Option<u32>,
    /// The node gets its data from another node.
    pub install: Option<u32>,
    /// The node moves its data, so that the system gets unused memory back.
    pub defragmentation: Option<u32>,
}

impl OperationProgress {
    /// The name and the progress of each operation.
    pub fn by_name(&self) -> [(&'static str, Option<u32>); 4] {
        let OperationProgress { snapshot, backup, install, defragmentation } = *self;
        [("snapshot", snapshot), ("backup", backup), ("install", install), ("defragmentation", defragmentation)]
    }

    /// The share of `total` that is `done`, in percent.
    #[doc(hidden)]
    pub fn percent(done: u64, total: u64) -> u32 {
        (100 * u128::from(done.min(total)) / u128::from(total.max(1))) as u32
    }
}

/// A snapshot on the disk of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredSnapshot {
    /// The last log entry that the snapshot includes.
    pub index: LogIndex,
    pub revision: Revision,
    pub keys: u64,
    /// The size of the file.
    pub bytes: u64,
    /// The time at which the snapshot was taken, in ms since 1970.
    pub taken_ms: u64,
}

/// An image of all keys that a client has stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TakenBackup {
    /// The last log entry that the image includes.
    pub index: LogIndex,
    pub revision: Revision,
    /// The time at which the client had stored the image, in ms since 1970.
    pub ended_ms: u64,
}

impl TakenBackup {
    #[doc(hidden)]
    pub fn new(index: LogIndex, revision: Revision, ended_ms: u64) -> TakenBackup {
        TakenBackup { index, revision, ended_ms }
    }
}

/// Facts about a node for a support archive. They hold no keys, values or secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// Names and values: versions, settings, and facts about the machine.
    pub facts: Vec<(String, String)>,
    /// The last lines of the node's own log.
    pub log: Vec<String>,
}
