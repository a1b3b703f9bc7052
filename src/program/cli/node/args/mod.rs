//! The options of `raftkv node`, each with its range. [`NodeArgs::settings`] checks whether they fit together.

mod settings;

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use raftkv_api::release::UpgradeHold;
use raftkv_args::addresses::{Address, Peer};
use raftkv_args::tls::NodeTlsArgs;
use raftkv_base::{NodeId, OptionNames, limits};
use raftkv_interthread::peer_suffix::PeerSuffix;
use raftkv_server::node::settings::checks;

use super::access_args::AccessArgs;
use super::http_args::HttpArgs;
use super::template::id_or_hostname;
use crate::arguments::units::Unit;

const MIB: u64 = 1024 * 1024;

// The range of each option. Some options also limit each other: see `settings`.
const TIMEOUT_MS: RangeInclusive<u64> = 1..=checks::TIMEOUT_OPTION_MAX.as_millis() as u64;
const HEARTBEAT_MS: RangeInclusive<u64> = 1..=30_000;
const LEASE_PROMISE_MS: RangeInclusive<u64> = 1..=limits::PROMISE_MAX.as_millis() as u64;
const LEASE_DRIFT_PERCENT: RangeInclusive<u64> = 0..=90;
const LEADER_PRIORITY: RangeInclusive<u64> = 0..=u32::MAX as u64;
const SLOW_MS: RangeInclusive<u64> = 0..=600_000;
const REQUEST_TIMEOUT_MS: RangeInclusive<u64> = 1..=600_000;
const SPIN_US: RangeInclusive<u64> = 0..=100_000;
const SCRUB_HOURS: RangeInclusive<u64> = 0..=24 * 365;
const SNAPSHOT_LOG_MIB: RangeInclusive<u64> = 0..=1024 * 1024;
const DATA_MIB: RangeInclusive<u64> = 1..=64 * 1024 * 1024;
const HISTORY_MIB: RangeInclusive<u64> = 0..=64 * 1024 * 1024;
const HISTORY_SECONDS: RangeInclusive<u64> = 0..=10 * 365 * 24 * 3600;
const MEMORY_MIB: RangeInclusive<u64> = 64..=64 * 1024 * 1024;
const SEGMENT_MIB: RangeInclusive<u64> = limits::SEGMENT_BYTES_MIN / MIB..=1024;
const LOG_MEMORY_MIB: RangeInclusive<u64> = 1..=1024 * 1024;
pub(super) const CONNECTIONS: RangeInclusive<u64> = 1..=1_000_000;
const TXN_OPERATIONS: RangeInclusive<u64> = 1..=limits::TRANSACTION_KEYS_MAX as u64;
const REQUESTS: RangeInclusive<u64> = 1..=10_000_000;
/// The minimum has capacity for one connection with the largest frame and its answer.
const BUFFERED_MIB: RangeInclusive<u64> = limits::CONNECTION_BUFFERED_BYTES_MAX as u64 * 2 / MIB..=1024 * 1024;

/// Runs one node of a cluster until a signal stops it.
#[derive(Args, Clone, Debug)]
#[command(mut_args = crate::help::node_options::grouped)]
#[command(after_help = "\
Examples:
  raftkv node --id 1 --listen 127.0.0.1:5001 --peer 2=localhost:5002 --peer 3=localhost:5003
  raftkv 1 5001 2:localhost:5002 3:localhost:5003      the same, in the short form
  raftkv node --id 1 --listen 0.0.0.0:5001 --advertise 10.0.0.1:5001 --peer 2=10.0.0.2:5001 --peer 3=10.0.0.3:5001
  raftkv node --id hostname --listen 0.0.0.0:5001 --peer 1=kv-0:5001 --peer 2=kv-1:5001 --peer 3=kv-2:5001
  raftkv node --id 4 --listen 127.0.0.1:5004 --join localhost:5001     a new node of a running cluster
  raftkv 4 5004 --join localhost:5001                  the same, in the short form

SIGTERM and SIGINT stop the node cleanly; a second signal stops it at once. SIGHUP stops it cleanly, except under nohup.
Exit status: 0 after a clean stop, 10 configuration, 11 damaged data, 12 input or output failed.")]
pub struct NodeArgs {
    /// A TOML file with these options. The command line overrides RAFTKV_NODE_* variables, and both override the file
    /// [default: none]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// This node's id, unique in the cluster: 1 to 4294967295. With the word hostname, the node adds 1 to the number at
    /// the end of its host name: raftkv-0 is node 1
    #[arg(long, value_parser = id_or_hostname)]
    pub id: NodeId,

    /// The address on which this node accepts clients and peers
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:5001")]
    pub listen: Address,

    /// A member of a new cluster. Repeat the option for each member, and give all nodes the same list. This node's own
    /// entry is optional. Once the cluster has formed, its log defines the members, and the node uses this list only as
    /// further addresses to try
    #[arg(long = "peer", value_name = "ID=HOST:PORT")]
    pub peers: Vec<Peer>,

    /// The end of all members' DNS names, such as kv.example.com. The node dials, accepts and tells clients only such
    /// addresses, so that a copy of the data elsewhere stays apart from this cluster [default: any address]
    #[arg(long, value_name = "SUFFIX")]
    pub peer_suffix: Option<PeerSuffix>,

    /// Join the running cluster of these nodes, separated by commas. This node copies the data, and becomes a voter
    /// when it has caught up. Has no effect once the node belongs to a cluster
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    pub join: Vec<Address>,

    /// Let this member rejoin under its old id if it has lost its data and starts with an empty directory. The node
    /// needs --peer or --join to find the cluster. Without a value, the option means on
    #[arg(long, value_name = "on|off", value_parser = on_or_off, default_value = "off", action = clap::ArgAction::Set)]
    #[arg(num_args = 0..=1, default_missing_value = "on")]
    pub auto_rejoin: bool,

    /// Hold the upgrade: the cluster turns on nothing that this older version can't read, so each node can return to it. The
    /// variable RAFTKV_NODE_COMPATIBLE_WITH does the same; see raftkv manual upgrades
    #[arg(long, value_name = "VERSION")]
    pub compatible_with: Option<UpgradeHold>,

    /// The directory for the node's log, snapshots, term and vote [default: ./data/nodeID]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// The address at which clients and peers reach this node [default: the address of --listen. If --listen is a
    /// wildcard address, the default is this node's own entry in --peer]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<Address>,

    /// The cluster's name. Nodes of clusters with different names refuse each other
    #[arg(long, value_name = "NAME", default_value = "raftkv")]
    pub cluster: String,

    #[command(flatten)]
    pub tls: NodeTlsArgs,

    #[command(flatten)]
    pub http: HttpArgs,

    #[command(flatten)]
    pub access: AccessArgs,

    /// The healthy voter with the highest priority becomes the leader. raftkv transfer suspends priorities until the
    /// next election
    #[arg(long, value_name = "N", value_parser = number::<u32>(LEADER_PRIORITY), default_value_t = 0)]
    #[arg(allow_negative_numbers = true)]
    pub leader_priority: u32,

    /// Shortest election timeout, in milliseconds
    #[arg(long, value_name = "MS", value_parser = Unit::MS.advising(TIMEOUT_MS))]
    #[arg(default_value_t = milliseconds(limits::ELECTION_TIMEOUT_MIN))]
    pub election_timeout_min_ms: u64,

    /// Longest election timeout, in milliseconds
    #[arg(long, value_name = "MS", value_parser = Unit::MS.advising(TIMEOUT_MS))]
    #[arg(default_value_t = milliseconds(limits::ELECTION_TIMEOUT_MAX))]
    pub election_timeout_max_ms: u64,

    /// Time between a leader's heartbeats, in milliseconds; at most half of the shortest election timeout
    #[arg(long, value_name = "MS", value_parser = Unit::MS.advising(HEARTBEAT_MS))]
    #[arg(default_value_t = milliseconds(limits::HEARTBEAT_INTERVAL))]
    pub heartbeat_ms: u64,

    /// Whether the leader may answer reads without asking the other nodes. It does so while a majority has promised to
    /// elect no other leader. Turn this on only if no machine is ever paused or migrated, and if clock rates differ by at
    /// most --lease-drift-percent
    #[arg(long, value_name = "on|off", value_parser = on_or_off, default_value = "off", action = clap::ArgAction::Set)]
    pub lease_reads: bool,

    /// For --lease-reads: how long a node promises to elect no other leader, in milliseconds. It must be less than the
    /// shortest election timeout [default: 80 % of the shortest election timeout, at most 500]
    #[arg(long, value_name = "MS", value_parser = Unit::MS.advising(LEASE_PROMISE_MS))]
    pub lease_promise_ms: Option<u64>,

    /// For --lease-reads: the largest difference between the clock rates of any two nodes, in percent
    #[arg(long, value_name = "PERCENT", value_parser = number::<u32>(LEASE_DRIFT_PERCENT))]
    #[arg(default_value_t = limits::LEASE_DRIFT_PERCENT)]
    pub lease_drift_percent: u32,

    /// Time limit for a request, in milliseconds. After it, the answer is `timeout` or `outcome_unknown`
    #[arg(long, value_name = "MS", value_parser = Unit::MS.advising(REQUEST_TIMEOUT_MS))]
    #[arg(default_value_t = milliseconds(limits::REQUEST_TIMEOUT))]
    pub request_timeout_ms: u64,

    /// The latency from which raftkv slow lists a request, in milliseconds. With 0, it lists every request that goes
    /// through the consensus thread [default: 5 times the median latency of writes, but at least 10 and at most 1000]
    #[arg(long, value_name = "MS", value_parser = Unit::MS.advising(SLOW_MS))]
    pub slow_ms: Option<u64>,

    /// How often the node checks its log and snapshots for damage, in hours. With 0, it checks them only for raftkv
    /// scrub
    #[arg(long, value_name = "HOURS", value_parser = Unit::HOURS.advising(SCRUB_HOURS))]
    #[arg(default_value_t = limits::SCRUB_INTERVAL.as_secs() / 3600)]
    pub scrub_hours: u64,

    /// How long a thread polls for its next event before it sleeps, in microseconds. Threads poll only under continuous
    /// load. The value 0 turns polling off [default: between 0 and 200. The node chooses it at its start, by measuring
    /// how long a thread takes to wake]
    #[arg(long, value_name = "US", value_parser = Unit::US.advising(SPIN_US))]
    pub spin_us: Option<u64>,

    /// Number of threads that serve the clients of each port: 1 to 64. The word auto means the number of cores minus 2.
    /// Above 1, an additional thread accepts the connections and talks to the other nodes
    #[arg(long, value_name = "N|auto", value_parser = net_threads, default_value = "1")]
    pub net_threads: usize,

    /// Size of a new log segment, in MiB: 4 to 1024
    #[arg(long, value_name = "MIB", value_parser = Unit::MIB.advising(SEGMENT_MIB))]
    #[arg(default_value_t = limits::SEGMENT_BYTES / MIB)]
    pub segment_mib: u64,

    /// The least growth of the log between two snapshots, in MiB. With much data, the node waits until the log has
    /// grown by about twice the snapshot's size. Snapshots allow log truncation. With 0, the log grows until you run
    /// raftkv snapshot
    #[arg(long, value_name = "MIB", value_parser = Unit::MIB.advising(SNAPSHOT_LOG_MIB))]
    #[arg(default_value_t = limits::SNAPSHOT_LOG_BYTES / MIB)]
    pub snapshot_log_mib: u64,

    /// The data limit: the memory that the keys and values may take, in MiB. The smallest limit of all voters applies
    /// to the whole cluster. At the limit, writes that add data get `no_space` [default: 60 % of the memory. A node
    /// with less than 640 MiB uses 40 to 60 %]
    #[arg(long, value_name = "MIB", value_parser = Unit::MIB.advising(DATA_MIB))]
    pub data_mib: Option<u64>,

    /// The history limit: the size of the past versions of keys, in MiB before compression. The history stays smaller
    /// if the data leave less memory. The leader's setting applies
    #[arg(long, value_name = "MIB", default_value_t = limits::HISTORY_BYTES / MIB, value_parser = Unit::MIB.advising(HISTORY_MIB))]
    pub history_mib: u64,

    /// How long a replaced or deleted version stays readable, in seconds. If you set this option, a compaction by a
    /// client of etcd suspends the history's limits only for a time. The leader's setting applies
    #[arg(long, value_name = "SECONDS", default_value_t = limits::HISTORY_AGE.as_secs(), value_parser = Unit::SECONDS.advising(HISTORY_SECONDS))]
    pub history_seconds: u64,

    /// Memory that the node may use, in MiB; at least 64. Set this if several nodes share one machine [default: the
    /// memory of the machine, or the limit of the control group]
    #[arg(long, value_name = "MIB", value_parser = Unit::MIB.advising(MEMORY_MIB))]
    pub memory_mib: Option<u64>,

    /// Memory for the latest log entries, in MiB. For slow followers, the node reads older entries from the segments
    /// [default: a 64th of the node's memory, from 4 to 16]
    #[arg(long, value_name = "MIB", value_parser = Unit::MIB.advising(LOG_MEMORY_MIB))]
    pub log_memory_mib: Option<u64>,

    /// The maximum number of client connections. Further clients get `busy` and are disconnected, or wait to be
    /// accepted [default: 10000, or as many as fit into the node's memory]
    #[arg(long, value_name = "COUNT", value_parser = number::<usize>(CONNECTIONS))]
    pub connections_max: Option<usize>,

    /// The maximum number of unanswered requests of all connections together. Further requests get `busy`
    #[arg(long, value_name = "COUNT", value_parser = number::<usize>(REQUESTS))]
    #[arg(default_value_t = limits::REQUESTS_MAX)]
    pub requests_max: usize,

    /// The maximum number of unanswered requests of one connection. At the limit, the node stops reading from that
    /// connection
    #[arg(long, value_name = "COUNT", value_parser = number::<usize>(REQUESTS))]
    #[arg(default_value_t = limits::CONNECTION_REQUESTS_MAX)]
    pub connection_requests_max: usize,

    /// For etcd's clients: the maximum number of conditions in a transaction, and of operations in each of its
    /// branches: 1 to 4096
    #[arg(long, value_name = "COUNT", value_parser = number::<usize>(TXN_OPERATIONS))]
    #[arg(default_value_t = limits::GATEWAY_OPERATIONS_MAX)]
    pub max_txn_ops: usize,

    /// Memory for the buffers of all connections to the node's own port, in MiB. Large requests and answers wait for it.
    /// A value of 48 or more replaces the node's own choice, and can get a small node killed
    /// [default: a sixteenth of the node's memory, from 8 to 256, plus loans of its spare memory]
    #[arg(long, value_name = "MIB", value_parser = Unit::MIB.advising(BUFFERED_MIB))]
    pub buffered_mib: Option<u64>,

    /// The log level: off, error, warn, info, debug or trace. RUST_LOG overrides it, and can set levels for single
    /// modules [default: info]
    #[arg(long, value_name = "LEVEL", value_parser = log_level)]
    pub log_level: Option<log::LevelFilter>,

    /// Don't measure the stages of requests. A comparison with and without this option shows the cost of measuring
    #[arg(long, hide = true)]
    pub no_stages: bool,

    /// Stop cleanly when standard input ends. The nodes of `raftkv demo` have this option, and so end with the demo
    #[arg(long, hide = true)]
    pub exit_on_stdin_close: bool,

    /// The names by which errors and warnings call these options. The start as etcd sets some of them, under other names.
    #[arg(skip)]
    pub option_names: OptionNames,
}

fn log_level(text: &str) -> Result<log::LevelFilter, String> {
    text.parse().map_err(|_| "a level is error, warn, info, debug, trace or off".to_string())
}

pub(super) fn on_or_off(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "on" | "true" => Ok(true),
        "off" | "false" => Ok(false),
        _ => Err("use on or off".to_string()),
    }
}

/// `auto` leaves one core to consensus, and one to the first loop and the wal.
fn net_threads(text: &str) -> Result<usize, String> {
    if text.eq_ignore_ascii_case("auto") {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        return Ok(cores.saturating_sub(2).clamp(1, limits::NET_THREADS_MAX));
    }
    let number = text.parse().ok().filter(|threads| (1..=limits::NET_THREADS_MAX).contains(threads));
    number.ok_or_else(|| format!("use a whole number from 1 to {}, or auto", limits::NET_THREADS_MAX))
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).expect("a default is a few seconds")
}

/// Installers often give etcd a far larger `--max-txn-ops` than their clients need. So such a value is no error.
pub fn txn_operations_warning(wanted: usize) -> Option<String> {
    let limit = limits::TRANSACTION_KEYS_MAX;
    (wanted > limit).then(|| format!("--max-txn-ops {wanted} counts as {limit}, which is the limit of a transaction"))
}

/// Checks the name of a cluster, which `--cluster` gives.
pub fn check_cluster_name(name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > 64 || !name.chars().all(|c| c.is_ascii_graphic()) {
        return Err(format!(
            "--cluster {name:?} is not a valid name; use 1 to 64 ASCII letters, digits or punctuation marks"
        ));
    }
    Ok(())
}

/// Parses any whole number. The error for other text names the range. [`NodeArgs::settings`] refuses numbers outside
/// the range, because they are errors of the configuration (exit status 10), not of usage.
pub fn number<T: TryFrom<u64>>(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let number = text.parse::<u64>().ok().and_then(|number| T::try_from(number).ok());
        number.ok_or_else(|| format!("use a whole number from {} to {}", range.start(), range.end()))
    }
}

#[cfg(test)]
mod tests;
