//! The plan of a seed, which is drawn before anything runs: the cluster, its settings, and the kinds and the number of
//! faults.
//!
//! Each seed enables only some kinds of faults, as in swarm testing (Groce and others, "Swarm testing", 2012). If all
//! seeds had all faults, one fault could always hide another. Some seeds do have all of them, and a few have none.
//!
//! | file | content |
//! |---|---|
//! | `swarm` | draws the cluster, its settings and its faults |
//! | `features` | adds the settings and the faults that each drawn feature needs |

mod features;
mod swarm;

use raftkv_api::release::UpgradeHold;
use raftkv_base::limits::{PEER_PROTOCOL_LEVEL, PEER_PROTOCOL_LEVEL_MIN};
use raftkv_raft::LeaderLeaseConfig;
use raftkv_replica::{HistoryBudget, RetentionPolicy};

use crate::chance::{Delay, PerMillion};
use crate::features::Features;
use crate::limits::Limits;
use crate::network::PortSettings;
use crate::prelude::*;

pub const MICRO: Time = 1_000;
pub const MILLI: Time = 1_000_000;
pub const SECOND: Time = 1_000_000_000;

/// Longer than any run.
pub const NEVER: Time = 3600 * SECOND;

/// Length of the phase with faults, in simulated time.
const SAFETY_PHASE: Time = 60 * SECOND;
/// The same if the members or their directories change, or with many features. Both slow the run.
const SAFETY_PHASE_WITH_CHANGES: Time = 36 * SECOND;
const MANY_FEATURES: usize = 5;
/// The same before old images return, and under [`Load::Users`]. The users ask twice as often as the other clients.
const SHORT_SAFETY_PHASE: Time = 20 * SECOND;

listed_enum! {
    /// A kind of fault that happens to the world from outside.
    pub enum Nemesis {
        Split,
        OneWay,
        Bridge,
        Rolling,
        Clog,
        BreakLink,
        Kill,
        Stop,
        Transfer,
        Absence,
        Pause,
        Drift,
        Jump,
        PowerSome,
        PowerAll,
        SyncErrors,
        Stall,
        Full,
        BitFlip,
        BadSector,
        Rot,
        Astray,
        ReadErrors,
        Wipe,
        Memory,
        Names,
        SilentPeer,
        DiskHang,
        BareQuorum,
        // The faults from here on are only in `Plan::recurring`.
        Move,
        SecondProcess,
        Hang,
        ResizeMemory,
        FillMemory,
        Burst,
        Storm,
        Silence,
    }
}

impl Nemesis {
    /// The faults that [`Plan::nemeses`] may hold.
    pub const RANDOM: &[Nemesis] = Nemesis::ALL.split_at(Nemesis::Move as usize).0;

    /// Whether this fault may destroy acknowledged data in a directory.
    pub fn damages(self) -> bool {
        matches!(self, Nemesis::BitFlip | Nemesis::BadSector | Nemesis::Rot | Nemesis::Astray | Nemesis::Wipe)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct NetworkPlan {
    pub delay: Delay,
    pub lose: PerMillion,
    pub overtake: PerMillion,
    pub repeat: PerMillion,
    /// Rate of messages that are delayed by up to two election timeouts.
    pub delay_long: PerMillion,
}

impl NetworkPlan {
    pub fn without_faults(&self) -> NetworkPlan {
        NetworkPlan { delay: self.delay, lose: 0, overtake: 0, repeat: 0, delay_long: 0 }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Delays {
    /// From the arrival of an event in an inbox until the thread has woken up.
    pub wake: Delay,
    /// A write and its fsync.
    pub persist: Delay,
    /// A task of the background thread.
    pub background: Delay,
    /// A start, from the first instruction of the process until it has read the disk.
    pub start: Delay,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct SnapshotPlan {
    /// A node takes a snapshot when its log has grown by this.
    pub log_bytes_min: u64,
    /// The size of the parts in which a snapshot goes to another node.
    pub part_bytes: usize,
    /// How often a node is killed in each step of its work on a snapshot, and on another node's snapshot.
    pub dies_saving: PerMillion,
    pub dies_installing: PerMillion,
}

/// Which disks lose durable data. In each case, an intact copy of everything that may have been acknowledged remains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Damages {
    #[default]
    None,
    /// The disk of one node may have any fault, even one whose effect nobody can predict: reads that fail, and writes
    /// that go to the wrong location.
    One(usize),
    /// On all disks, bits flip and sectors become unreadable, but only where another disk has a copy of the lost data.
    Many,
    /// The directories of a minority are emptied.
    Wipes(BTreeSet<usize>),
}

/// How the members of the cluster change during the run.
#[derive(Clone, Copy, Debug)]
pub struct ChangePlan {
    /// The nodes that form the cluster. All others are spare, and join it later.
    pub founders: usize,
    /// The mean time between two requests of the operator. [`NEVER`]: the members stay the same.
    pub every: Time,
    /// The operator leaves at least this many voters.
    pub voters_min: usize,
}

/// How the operator loses volumes. All nodes run with `--auto-rejoin`.
#[derive(Clone, Copy, Debug)]
pub struct RejoinPlan {
    /// The mean time between two changes of a directory. [`NEVER`]: each node keeps its directory.
    pub every: Time,
    /// How long a leader waits for an old directory. It is far shorter than in production, because safety must not need it.
    pub silence: Time,
}

/// How much the clients ask: about 25 or 60 requests per simulated second, all clients together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Load {
    #[default]
    Light,
    Busy,
    /// Mostly users with limited rights ask, while root changes these rights.
    Users,
}

impl Load {
    /// The option of `tools/sim` for this load, with a space before it.
    pub fn option(self) -> &'static str {
        match self {
            Load::Light => "",
            Load::Busy => " --busy",
            Load::Users => " --users",
        }
    }
}

/// The version that a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Program {
    /// The highest feature level that it can read.
    pub level: u32,
    pub hold: Option<UpgradeHold>,
}

impl Program {
    pub const NEWEST: Program = Program { level: PEER_PROTOCOL_LEVEL, hold: None };
    pub const PREVIOUS: Program = Program { level: PEER_PROTOCOL_LEVEL_MIN, hold: None };

    /// The highest feature level to which it agrees.
    pub fn agreed_level(self) -> u32 {
        self.hold.map_or(self.level, |hold| hold.level)
    }
}

/// A node that is far from all others.
#[derive(Clone, Copy, Debug)]
pub struct DistantNode {
    pub at: usize,
    /// The further delay of its links, in each direction.
    pub delay: Time,
}

#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub features: Features,
    pub load: Load,
    /// With the spare nodes, if the members change.
    pub nodes: usize,
    pub changes: Option<ChangePlan>,
    pub rejoins: Option<RejoinPlan>,
    pub clients: usize,
    /// One client in this many only reads.
    pub readers: u64,
    pub keys: usize,
    /// Most unanswered requests of a client. `think` is the client's pause before the next request.
    pub pipelined_max: usize,
    /// The same limit for clients that only read, if it differs. Reads without an answer add no work to the search for
    /// a linearizable order.
    pub reads_pipelined_max: Option<usize>,
    pub think: Delay,
    pub value_bytes_max: usize,
    pub client_timeout: Time,
    /// An agent leaves a node whose answer is this late.
    pub agent_timeout: Time,
    /// An agent without work looks again after this time.
    pub agent_idle_pause: Time,
    pub heartbeat: Duration,
    pub election_timeout_min: Duration,
    pub election_timeout_max: Duration,
    pub persist_stall: Duration,
    pub request_timeout: Duration,
    pub segment_bytes: u64,
    pub snapshots: SnapshotPlan,
    pub log_memory_bytes_max: usize,
    pub uncommitted_bytes_max: usize,
    pub append_bytes_max: usize,
    pub window_bytes_max: usize,
    pub window_messages_max: usize,
    pub requests_max: usize,
    pub network: NetworkPlan,
    pub delays: Delays,
    /// The kinds of faults in this seed. `nemesis_every` is the mean time between two faults.
    pub nemeses: Vec<Nemesis>,
    pub nemesis_every: Time,
    /// The faults that the features need, and the changes of the load. Each of them recurs every few seconds.
    pub recurring: Vec<Nemesis>,
    /// Longest duration of a partition, and longest time until a node restarts.
    pub lasts_max: Time,
    /// How often a node is killed while it makes a vote durable.
    pub dies_voting: PerMillion,
    pub damages: Damages,
    pub scrub_interval: Duration,
    /// For each node. No clock drifts more than the leases allow.
    pub leases: Vec<Option<LeaderLeaseConfig>>,
    /// For each node: its first program.
    pub programs: Vec<Program>,
    /// For each node: whether it has a name and URLs, as if it were started as etcd.
    pub named: Vec<bool>,
    /// The slot of a member that never starts.
    pub unstarted: Option<usize>,
    pub distant: Option<DistantNode>,
    /// No operator tells a node of a move. So the first node stays where it is, and the others find each other through it.
    pub first_node_stays: bool,
    /// The least memory that a node ever has. `None`: the memory is ample.
    pub memory_bytes_min: Option<u64>,
    /// `Some`: the history stays until a compaction, as in etcd.
    pub retention: Option<RetentionPolicy>,
    pub etcd_progress_interval: Duration,
    pub limits: Limits,
    /// `None`: the usual limit, which no run reaches.
    pub sessions_max: Option<u64>,
    /// The rate limit of the user that the agents' certificates name.
    pub requests_per_second: Option<u64>,
    /// For each node.
    pub histories: Vec<HistoryBudget>,
    pub ports: PortSettings,
    /// The number of loops for the clients of each node. With several, the loops answer confirmed reads.
    pub net_threads: u32,
    /// Whether each start of a node draws its leader priority.
    pub has_priorities: bool,
    /// Each request counts as this much work, so that few requests fill the windows.
    pub work_bytes_min: Option<usize>,
    /// Whether the background jobs rest between their steps.
    pub has_rests: bool,
    /// At the end of the run, nodes start on old copies of their directories.
    pub has_old_images: bool,
    /// A known sequence of faults that replaces the random ones.
    pub drill: Option<Drill>,
}

impl Plan {
    /// Three seeds in ten are drills. A quarter of the drills are about leases, and a quarter about snapshots.
    ///
    /// The plan lacks the features in `without`. The other features keep their settings then, as far as that is possible.
    pub fn draw(seed: u64, random: &mut Random, load: Load, without: Features) -> Plan {
        let plan = Plan::draw_swarm(random, load);
        let mut random = Random::new(seed ^ 0x6472_696c_6c73);
        let plan = match random.below(20) {
            _ if load == Load::Users => plan,
            0..4 => plan.for_drill(random.pick(&Drill::ALL)),
            4 => plan.for_drill(Drill::Lease),
            5 => plan.for_drill(Drill::Laggard),
            6 => plan.for_old_images(),
            _ => plan,
        };
        plan.with_features(seed, without).with_node_settings(&mut random).with_loads(&mut random)
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.has(feature)
    }

    /// Whether agents use expiring keys and leases.
    pub fn has_expiry(&self) -> bool {
        self.features.has_any(&[Feature::KeptLeases, Feature::Locks])
    }

    /// The longest election timeout.
    pub fn election_time(&self) -> Time {
        self.election_timeout_max.as_nanos() as Time
    }

    /// When the faults end.
    pub fn faults_end(&self) -> Time {
        if self.load == Load::Users || self.has_old_images {
            SHORT_SAFETY_PHASE
        } else if self.has_operator() || self.features.iter().count() >= MANY_FEATURES {
            SAFETY_PHASE_WITH_CHANGES
        } else {
            SAFETY_PHASE
        }
    }

    /// The nodes, and one further slot for a second process with the id of a node.
    pub fn slots(&self) -> usize {
        self.nodes + 1
    }

    pub fn nodes_except(&self, some: &[usize]) -> Vec<usize> {
        (0..self.nodes).filter(|at| !some.contains(at)).collect()
    }

    /// Whether a slot may hold a node that is no member, by the operator's will.
    pub fn has_operator(&self) -> bool {
        self.changes.is_some() || self.rejoins.is_some()
    }

    /// The number of nodes that form the cluster.
    pub fn founders(&self) -> usize {
        self.changes.map_or(self.nodes, |changes| changes.founders)
    }

    /// Whether any node answers reads by lease. Then no clock may show more time than has passed.
    pub fn has_leases(&self) -> bool {
        self.leases.iter().any(Option::is_some)
    }
}
