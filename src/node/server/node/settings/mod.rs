//! The settings of a node. `base::limits` contains the defaults.

#[doc(hidden)]
pub mod checks;
#[doc(hidden)]
pub mod error;
pub(super) mod facts;
#[doc(hidden)]
pub mod memory;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use raftkv_api::access::Secret;
use raftkv_api::release::UpgradeHold;
use raftkv_base::{InstanceId, Members, NodeId, OptionNames, limits as bounds};
use raftkv_interthread::audit::{AuditScope, AuditSink};
use raftkv_interthread::call_limits::CallLimits;
use raftkv_interthread::peer_suffix::PeerSuffix;
use raftkv_net::NetLimits;
#[doc(inline)]
pub use raftkv_replica::HistoryBudget;
#[doc(hidden)]
pub use raftkv_replica::{AutoCompaction, RetentionPolicy};
use raftkv_tls::{TlsFiles, TlsMode};
use raftkv_workers::scripts::NewInterpreter;

use crate::node::start::listen::BindOptions;
use crate::node::start::named_member::NamedMember;

/// All settings of a node. Both the command line and programs that embed a node create this struct.
#[derive(Clone, Debug)]
pub struct Settings {
    pub id: NodeId,
    /// The address on which the node listens, as `HOST:PORT`.
    pub listen: String,
    /// The address at which clients and other nodes reach this node, as `HOST:PORT`.
    pub advertise: String,
    /// The other members of a new cluster. Once the cluster has formed, the members in the log count.
    pub peers: Vec<(NodeId, String)>,
    /// Nodes refuse peers whose cluster has another name, even before the clusters have formed.
    pub cluster_name: String,
    pub data_dir: PathBuf,
    pub tuning: Tuning,
    pub net: NetLimits,
    /// Warnings about these settings. The node logs them after its first line.
    pub warnings: Vec<String>,
}

impl Settings {
    /// Uses the defaults for all other settings. The node advertises the address on which it listens.
    pub fn new(id: NodeId, listen: String, peers: Vec<(NodeId, String)>, data_dir: PathBuf) -> Settings {
        Settings {
            id,
            advertise: listen.clone(),
            listen,
            peers,
            cluster_name: "raftkv".to_string(),
            data_dir,
            tuning: Tuning::default(),
            net: NetLimits::default(),
            warnings: Vec::new(),
        }
    }
}

/// Times and limits for real and embedded nodes.
#[derive(Clone, Debug)]
pub struct Tuning {
    pub election_timeout_min: Duration,
    pub election_timeout_max: Duration,
    pub heartbeat: Duration,
    /// Leader leases, for reads without a round trip. They are safe only on machines that are never paused. With `None`, which is
    /// the default, this node neither asks for promises nor gives them, and every read asks a majority.
    ///
    /// The nodes of an embedded cluster share one clock. So they always have leases, and `None` means the default [`Leases`].
    pub leases: Option<Leases>,
    pub request_timeout: Duration,
    pub persist_stall: Duration,
    /// Time in which the node checks its log and its snapshots for damage once. With `None`, it does so only on request,
    /// or after it could not read a part of the log.
    pub scrub_interval: Option<Duration>,
    /// How long a thread polls for the next event before it sleeps. With `None`, the node measures the cost of a wake
    /// at its start, and chooses the time by that.
    pub spin: Option<Duration>,
    pub segment_bytes: u64,
    pub log_memory_bytes_max: usize,
    pub uncommitted_bytes_max: usize,
    /// Measures the stages of requests for `raftkv status --latency`. The cost is close to zero. The hidden option
    /// `raftkv node --no-stages` turns this off, so that a comparison can show the cost.
    pub measure_stages: bool,
}

/// Settings that came after the first release. They are apart, because a new field in [`Settings`] or [`Tuning`] would
/// break programs that name all fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MoreSettings {
    /// The node takes a snapshot when the log after the last one is larger than this, and about twice that snapshot. `None`: the
    /// node takes snapshots only on request. Until then, its log grows with every write.
    pub snapshot_log_bytes_min: Option<u64>,
    /// The most memory that the keys and values may take on this node, in bytes. The smallest number of all members limits
    /// the data of the cluster. `None`: a share of the memory, or no limit in an embedded cluster.
    pub data_bytes_max: Option<u64>,
    /// The memory that the process may use, in bytes. Near this limit, the data stop to grow. `None`: the memory of the
    /// machine or of the control group, or no limit in an embedded cluster.
    pub memory_bytes_max: Option<u64>,
    /// The operator has named [`NetLimits::buffered_bytes_max`], even if it has its default value.
    #[doc(hidden)]
    pub has_named_buffers: bool,
    /// The same for [`Tuning::log_memory_bytes_max`].
    #[doc(hidden)]
    pub has_named_log_memory: bool,
    /// Whether the node may refuse connections below [`NetLimits::connections_max`] for lack of memory.
    #[doc(hidden)]
    pub connection_sizing: raftkv_net::BudgetSizing,
    /// Addresses of a running cluster that is to take in this node, if its data directory belongs to no cluster yet. The node
    /// then forms no cluster with the peers in its [`Settings`]. Empty: it does. Has no effect in an embedded cluster.
    pub join: Vec<String>,
    /// The node has a name and URLs. The peers in its [`Settings`] then don't count, and its address is that in its log.
    #[doc(hidden)]
    pub named_member: Option<NamedMember>,
    /// How much history the cluster keeps while this node leads.
    pub history: HistoryBudget,
    /// Keeps the history until a compaction. `history` then has no effect.
    #[doc(hidden)]
    pub retention: Option<RetentionPolicy>,
    /// The leader moves a new store to revision 1, at which etcd begins.
    #[doc(hidden)]
    pub begins_at_revision_one: bool,
    #[doc(hidden)]
    pub call_limits: CallLimits,
    /// The node lists a request as slow from this duration on. `None`: the duration follows that of the usual write. Has no
    /// effect in an embedded cluster.
    pub slow_threshold: Option<Duration>,
    /// The number of event loops that serve the clients of each port, from 1 to [`bounds::NET_THREADS_MAX`]. With several, one
    /// more loop accepts the connections and keeps the links of peers. Has no effect in an embedded cluster.
    pub net_threads: usize,
    /// The node's own port listens on these addresses too.
    #[doc(hidden)]
    pub further_listen: Vec<String>,
    #[doc(hidden)]
    pub bind_options: BindOptions,
    /// The lead moves to the healthy voter with the highest priority. Has no effect in an embedded cluster, whose nodes share
    /// their settings.
    pub leader_priority: u32,
    /// If this member starts with an empty data directory, the cluster gives it its vote back.
    pub auto_rejoin: bool,
    /// The node has no contact with members at other addresses. Its own address must have this suffix too.
    #[doc(hidden)]
    pub peer_suffix: Option<PeerSuffix>,
    /// The cluster turns on nothing that an older release can't read.
    #[doc(hidden)]
    pub hold: Option<UpgradeHold>,
    /// The node's certificates. `None`: it has no TLS. Has no effect in an embedded cluster.
    pub tls: Option<TlsFiles>,
    /// Separate rules for peers and for clients, in place of `tls` and `tls_mode`.
    #[doc(hidden)]
    pub split_tls: Option<raftkv_net::SplitTls>,
    pub tls_mode: TlsMode,
    /// The URL of the HTTP port, which the node tells its peers. Empty: it has none.
    #[doc(hidden)]
    pub http_url: String,
    /// With this password, a client logs in at this node with the rights of root, whatever the cluster's users are.
    #[doc(hidden)]
    pub rescue_password: Option<Secret>,
    /// The node admits only root until authentication is on. As the leader, it turns authentication on, and adds root with this
    /// password if the cluster has no such user. Its peers must have certificates, or be on loopback.
    #[doc(hidden)]
    pub root_password: Option<Secret>,
    #[doc(hidden)]
    pub audit_sink: Option<Arc<dyn AuditSink>>,
    #[doc(hidden)]
    pub audit_scope: AuditScope,
    /// Runs Redis's scripts. `None`: the node refuses them.
    #[doc(hidden)]
    pub interpreter: Option<NewInterpreter>,
    /// Lets Redis's `FLUSHDB` and `FLUSHALL` delete the keys of other protocols too. Give all nodes the same value.
    pub redis_flushes_all: bool,
    /// The names by which the log and the errors of a start call the options.
    #[doc(hidden)]
    pub option_names: OptionNames,
}

impl Default for MoreSettings {
    fn default() -> MoreSettings {
        MoreSettings {
            snapshot_log_bytes_min: Some(bounds::SNAPSHOT_LOG_BYTES),
            data_bytes_max: None,
            memory_bytes_max: None,
            has_named_buffers: false,
            has_named_log_memory: false,
            connection_sizing: raftkv_net::BudgetSizing::Fixed,
            join: Vec::new(),
            named_member: None,
            history: HistoryBudget::default(),
            retention: None,
            begins_at_revision_one: false,
            call_limits: CallLimits::default(),
            slow_threshold: None,
            net_threads: 1,
            further_listen: Vec::new(),
            bind_options: BindOptions::default(),
            leader_priority: 0,
            auto_rejoin: false,
            peer_suffix: None,
            hold: None,
            tls: None,
            split_tls: None,
            http_url: String::new(),
            rescue_password: None,
            root_password: None,
            audit_sink: None,
            audit_scope: AuditScope::Nothing,
            interpreter: None,
            redis_flushes_all: false,
            option_names: OptionNames::OF_NODE,
            tls_mode: TlsMode::Required,
        }
    }
}

/// The settings of leader leases. Leases are safe with any settings, as long as the clock rates differ by no more than
/// `drift_percent`.
#[derive(Clone, Copy, Debug)]
pub struct Leases {
    /// The duration of a promise to elect no other leader. With `None`, it follows from the election timeout.
    pub promise: Option<Duration>,
    /// The largest difference between the clock rates of any two nodes, in percent.
    pub drift_percent: u32,
}

impl Default for Leases {
    fn default() -> Leases {
        Leases { promise: None, drift_percent: bounds::LEASE_DRIFT_PERCENT }
    }
}

impl Leases {
    /// The duration of a promise, if `election_timeout_min` is the shortest election timeout.
    pub fn promise(&self, election_timeout_min: Duration) -> Duration {
        let suits = election_timeout_min * bounds::LEASE_PROMISE_PERCENT / 100;
        self.promise.unwrap_or(suits).min(bounds::PROMISE_MAX)
    }
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning {
            election_timeout_min: bounds::ELECTION_TIMEOUT_MIN,
            election_timeout_max: bounds::ELECTION_TIMEOUT_MAX,
            heartbeat: bounds::HEARTBEAT_INTERVAL,
            leases: None,
            request_timeout: bounds::REQUEST_TIMEOUT,
            persist_stall: bounds::PERSIST_STALL,
            scrub_interval: Some(bounds::SCRUB_INTERVAL),
            spin: None,
            segment_bytes: bounds::SEGMENT_BYTES,
            log_memory_bytes_max: bounds::LOG_MEMORY_BYTES_MAX,
            uncommitted_bytes_max: bounds::UNCOMMITTED_BYTES_MAX,
            measure_stages: true,
        }
    }
}

impl Tuning {
    /// The settings of the log on disk.
    pub(crate) fn wal_settings(&self) -> raftkv_disk::WalSettings {
        let usual = raftkv_disk::WalSettings::default();
        // Released versions had smaller entries, and took segments from about 1 MiB on.
        let least_bytes =
            if self.segment_bytes > bounds::OLD_VALUE_BYTES_MAX as u64 { usual.segment_bytes_min() } else { 0 };
        let segment_bytes = self.segment_bytes.max(least_bytes);
        raftkv_disk::WalSettings { segment_bytes, log_memory_bytes_max: self.log_memory_bytes_max, ..usual }
    }

    /// The settings of consensus.
    pub(super) fn raft_config(
        &self,
        id: NodeId,
        instance: InstanceId,
        bootstrap: Members,
        seed: u64,
    ) -> raftkv_raft::Config {
        raftkv_raft::Config {
            id,
            instance,
            bootstrap,
            election_timeout_min: self.election_timeout_min,
            election_timeout_max: self.election_timeout_max,
            heartbeat: self.heartbeat,
            lease: self.leases.map(|leases| raftkv_raft::LeaderLeaseConfig {
                promise: leases.promise(self.election_timeout_min),
                drift_percent: leases.drift_percent,
            }),
            promise_max: bounds::PROMISE_MAX,
            persist_stall: self.persist_stall,
            append_bytes_max: bounds::APPEND_BYTES_MAX,
            window_bytes_max: bounds::WINDOW_BYTES_MAX,
            window_messages_max: bounds::WINDOW_MESSAGES_MAX,
            log_memory_bytes_max: self.log_memory_bytes_max,
            uncommitted_bytes_max: self.uncommitted_bytes_max,
            seed,
        }
    }
}
