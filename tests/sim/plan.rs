//! The plan of a seed, which is drawn before anything runs: the cluster, its settings, and the kinds and the number of
//! faults.
//!
//! Each seed enables only some kinds of faults, as in swarm testing (Groce and others, "Swarm testing", 2012). If all
//! seeds had all faults, one fault could always hide another. Some seeds do have all of them, and a few have none.

use std::collections::BTreeSet;
use std::time::Duration;

use raftkv_base::Random;
use raftkv_base::limits::{
    LEASE_DRIFT_PERCENT, MARKED_LEASES_LEVEL, MEMBER_CHANGES_LEVEL, PROMISE_MAX, REJOIN_LEVEL, SNAPSHOT_PART_BYTES,
    SNAPSHOTS_LEVEL, TRANSACTIONS_LEVEL,
};
use raftkv_raft::LeaderLeaseConfig;
use raftkv_server::node::HistoryBudget;

use super::chance::{Chance, Delay, PerMillion};
use super::drills::Drill;
use super::world::Time;

pub const MICRO: Time = 1_000;
pub const MILLI: Time = 1_000_000;
pub const SECOND: Time = 1_000_000_000;

/// Longer than any run.
pub const NEVER: Time = 3600 * SECOND;

/// Length of the phase with faults, in simulated time.
const SAFETY_PHASE: Time = 60 * SECOND;
/// The same if the members or their directories change. Each new node gets all data, which slows the run.
const SAFETY_PHASE_WITH_CHANGES: Time = 36 * SECOND;
/// The same with users. They ask twice as often as the other clients.
const SAFETY_PHASE_WITH_USERS: Time = 20 * SECOND;

/// A kind of fault that happens to the world from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// Only [`Plan::with_moves`] adds this.
    Move,
}

impl Nemesis {
    pub const ALL: [Nemesis; 25] = [
        Nemesis::Split,
        Nemesis::OneWay,
        Nemesis::Bridge,
        Nemesis::Rolling,
        Nemesis::Clog,
        Nemesis::BreakLink,
        Nemesis::Kill,
        Nemesis::Stop,
        Nemesis::Transfer,
        Nemesis::Absence,
        Nemesis::Pause,
        Nemesis::Drift,
        Nemesis::Jump,
        Nemesis::PowerSome,
        Nemesis::PowerAll,
        Nemesis::SyncErrors,
        Nemesis::Stall,
        Nemesis::Full,
        Nemesis::BitFlip,
        Nemesis::BadSector,
        Nemesis::Rot,
        Nemesis::Astray,
        Nemesis::ReadErrors,
        Nemesis::Wipe,
        Nemesis::Memory,
    ];

    /// Whether this fault may destroy acknowledged data in a directory.
    pub fn damages(self) -> bool {
        matches!(self, Nemesis::BitFlip | Nemesis::BadSector | Nemesis::Rot | Nemesis::Astray | Nemesis::Wipe)
    }
}

#[derive(Clone, Copy, Debug)]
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

#[derive(Clone, Debug)]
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Damages {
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    Light,
    Busy,
    /// Only users with limited rights ask, while root changes these rights.
    Users,
}

#[derive(Clone, Debug)]
pub struct Plan {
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
    /// Longest duration of a partition, and longest time until a node restarts.
    pub lasts_max: Time,
    /// How often a node is killed while it makes a vote durable.
    pub dies_voting: PerMillion,
    pub damages: Damages,
    pub scrub_interval: Duration,
    /// For each node. No clock drifts more than the leases allow.
    pub leases: Vec<Option<LeaderLeaseConfig>>,
    /// For each node: the feature level of its first program.
    pub levels: Vec<u32>,
    /// Whether the newest program has transactions, sessions, scans and a history, and the clients use them.
    pub has_transactions: bool,
    /// The same for expiry, clients' leases and watches.
    pub has_expiry: bool,
    /// See [`Load::Users`].
    pub has_users: bool,
    /// For each node.
    pub histories: Vec<HistoryBudget>,
    /// How long the net thread may stall between the steps of a read: it looks up the value, then checks the clock,
    /// then answers.
    pub read_stands: Delay,
    /// The number of loops for the clients of each node. With several, the loops answer confirmed reads.
    pub net_threads: u32,
    /// Whether the nodes exchange fitness reports. Each start of a node then draws its leader priority.
    pub has_priorities: bool,
    /// Each request counts as this much work, so that few requests fill the windows. Without users, the greedy client then runs too.
    pub work_bytes_min: Option<usize>,
    /// A known sequence of faults that replaces the random ones.
    pub drill: Option<Drill>,
}

impl Plan {
    /// Three seeds in ten are drills. A quarter of the drills are about leases, and a quarter about snapshots.
    pub fn draw(seed: u64, random: &mut Random, load: Load) -> Plan {
        let plan = Plan::draw_swarm(random, load);
        let mut random = Random::new(seed ^ 0x6472_696c_6c73);
        let plan = match random.below(20) {
            _ if load == Load::Users => return plan.with_users(&mut random),
            0..4 => plan.for_drill(Drill::ALL[random.index(Drill::ALL.len())]),
            4 => plan.for_drill(Drill::Lease),
            5 => plan.for_drill(Drill::Laggard),
            _ => plan,
        };
        let plan = match plan.drill {
            None => plan.with_changes(&mut Random::new(seed ^ 0x6d65_6d62_6572)),
            Some(_) => plan,
        };
        let plan = plan.with_transactions(&mut Random::new(seed ^ 0x7472_616e_7361));
        let plan = plan.with_expiry(&mut Random::new(seed ^ 0x6578_7069_7279));
        let plan = plan.with_moves(&mut Random::new(seed ^ 0x6d_6f76_6573));
        let plan = plan.with_rejoins(&mut Random::new(seed ^ 0x7265_6a6f_696e));
        let leases = draw_leases(&plan, &mut random);
        let levels = draw_levels(&plan, &mut random);
        let snapshots = draw_snapshots(&plan, &mut random);
        let net_threads = [1, 1, 2, 4][Random::new(seed ^ 0x6c_6f6f_7073).below(4) as usize];
        let has_priorities = plan.drill.is_none() && Random::new(seed ^ 0x7072_696f).below(4) == 0;
        let work_bytes_min = draw_work_min(&mut random).filter(|_| plan.drill.is_none());
        Plan { leases, levels, snapshots, net_threads, has_priorities, work_bytes_min, ..plan }
    }

    /// The other clients and the operator don't log in, so they stay away. A wrong value in memory needs a key of those clients.
    fn with_users(mut self, random: &mut Random) -> Plan {
        self.nemeses.retain(|nemesis| *nemesis != Nemesis::Memory);
        let plan = Plan { has_users: true, clients: 0, ..self.with_transactions(random) };
        let (leases, levels) = (draw_leases(&plan, random), draw_levels(&plan, random));
        Plan { leases, levels, snapshots: draw_snapshots(&plan, random), work_bytes_min: draw_work_min(random), ..plan }
    }

    /// In two of five plans, the members change. All other plans stay as they are.
    fn with_changes(self, random: &mut Random) -> Plan {
        if random.below(5) >= 2 {
            return self;
        }
        let founders = random.within(3, 4) as usize;
        let nodes = random.within(founders as u64 + 2, 7) as usize;
        // Only one directory at a time is damaged or lost. If a copy of each lost entry was left on just one other node, the
        // operator could remove that node.
        let damages = match self.damages {
            Damages::None => Damages::None,
            Damages::Wipes(_) => Damages::Wipes(BTreeSet::from([random.index(nodes)])),
            Damages::One(_) | Damages::Many => Damages::One(random.index(nodes)),
        };
        let is_gentle = damages == Damages::None && !self.nemeses.contains(&Nemesis::Memory);
        let voters_min = if is_gentle { random.within(1, 3) as usize } else { 3 };
        let every = random.skewed(SECOND / 10, SECOND);
        Plan { nodes, changes: Some(ChangePlan { founders, every, voters_min }), damages, ..self }
    }

    /// Three in ten plans without a drill lose volumes. A single node has no peer that could give it the data. Plans with
    /// `Damages::Wipes` cover the nodes without the option.
    fn with_rejoins(self, random: &mut Random) -> Plan {
        let is_possible = self.drill.is_none() && self.nodes >= 2 && !matches!(self.damages, Damages::Wipes(_));
        if random.below(10) >= 3 || !is_possible {
            return self;
        }
        let silence = [0, 0, 200 * MILLI, SECOND][random.index(4)];
        let every = silence + random.skewed(SECOND / 2, 2 * SECOND);
        Plan { rejoins: Some(RejoinPlan { every, silence }), ..self }
    }

    /// Nodes move in half of the plans in which the members and their directories stay the same.
    fn with_moves(mut self, random: &mut Random) -> Plan {
        let is_settled = self.changes.is_none() && self.damages == Damages::None;
        if is_settled && self.nodes >= 3 && !self.nemeses.is_empty() && random.below(2) == 0 {
            self.nemeses.extend([Nemesis::Move; 2]);
        }
        self
    }

    /// Half of the plans have transactions. The others cover the clusters that have not reached that feature level.
    fn with_transactions(self, random: &mut Random) -> Plan {
        let has_transactions = random.below(2) == 0;
        Plan { has_transactions, histories: (0..self.nodes).map(|_| draw_history(random)).collect(), ..self }
    }

    /// Most plans with transactions have expiry too. Most drills do not, because further entries would disturb their course.
    fn with_expiry(self, random: &mut Random) -> Plan {
        let may_expire = self.has_transactions && matches!(self.drill, None | Some(Drill::Laggard));
        Plan { has_expiry: may_expire && random.below(5) > 0, ..self }
    }

    /// When the faults end.
    pub fn faults_end(&self) -> Time {
        match self.changes {
            _ if self.has_users => SAFETY_PHASE_WITH_USERS,
            Some(_) => SAFETY_PHASE_WITH_CHANGES,
            None if self.rejoins.is_some() => SAFETY_PHASE_WITH_CHANGES,
            None => SAFETY_PHASE,
        }
    }

    /// Whether a slot may hold a node that is no member, by the operator's will.
    pub fn has_operator(&self) -> bool {
        self.changes.is_some() || self.rejoins.is_some()
    }

    /// The number of nodes that form the cluster.
    pub fn founders(&self) -> usize {
        self.changes.map_or(self.nodes, |changes| changes.founders)
    }

    /// The feature level of the newest program in this run.
    pub fn level(&self) -> u32 {
        match self.changes {
            _ if self.rejoins.is_some() => REJOIN_LEVEL,
            _ if self.has_users || self.has_expiry => MARKED_LEASES_LEVEL,
            _ if self.has_transactions => TRANSACTIONS_LEVEL,
            Some(_) => MEMBER_CHANGES_LEVEL,
            None => SNAPSHOTS_LEVEL,
        }
    }

    /// Whether any node answers reads by lease. Then no clock may show more time than has passed.
    pub fn has_leases(&self) -> bool {
        self.leases.iter().any(Option::is_some)
    }

    /// The plan of a drill has no other faults that could disturb it, and its clients ask all the time.
    fn for_drill(self, drill: Drill) -> Plan {
        let ms = Duration::from_millis;
        Plan {
            nodes: drill.nodes(),
            clients: 8,
            // In most drills, writes wait for a long time, so clients send fewer of them. The search for a linearizable
            // order has to try all orders of the requests that are open at the same time.
            pipelined_max: if drill == Drill::LateForward { 12 } else { 4 },
            think: Delay { low: 40 * MILLI, high: 160 * MILLI, tail_rate: 0, tail_high: 0 },
            client_timeout: 4 * SECOND,
            heartbeat: ms(50),
            election_timeout_min: ms(200),
            election_timeout_max: ms(300),
            persist_stall: ms(1500),
            request_timeout: ms(3000),
            requests_max: 1024,
            network: NetworkPlan {
                delay: Delay { low: 50 * MICRO, high: 500 * MICRO, tail_rate: 0, tail_high: 0 },
                ..self.network.without_faults()
            },
            delays: Delays {
                wake: Delay { low: 10 * MICRO, high: 100 * MICRO, tail_rate: 0, tail_high: 0 },
                persist: Delay { low: MILLI, high: 4 * MILLI, tail_rate: 0, tail_high: 0 },
                background: Delay { low: MILLI, high: 20 * MILLI, tail_rate: 0, tail_high: 0 },
                start: Delay { low: MILLI, high: 2 * MILLI, tail_rate: 0, tail_high: 0 },
            },
            nemeses: Vec::new(),
            dies_voting: 0,
            damages: if matches!(drill, Drill::BlindPair | Drill::Lease) { Damages::Many } else { Damages::None },
            drill: Some(drill),
            ..self
        }
        .for_leases(drill)
    }

    /// In drills about leases, the leader must not step down before its lease has run out. The other nodes must wait
    /// for nothing but their promise. Some clients always read from the node that holds, or held, the lease.
    fn for_leases(self, drill: Drill) -> Plan {
        if drill != Drill::Lease {
            return self;
        }
        let ms = Duration::from_millis;
        Plan {
            election_timeout_min: ms(150),
            election_timeout_max: ms(1000),
            think: Delay { low: 80 * MILLI, high: 320 * MILLI, tail_rate: 0, tail_high: 0 },
            reads_pipelined_max: Some(14),
            readers: 2,
            ..self
        }
    }

    fn draw_swarm(random: &mut Random, load: Load) -> Plan {
        let nodes = [1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 5, 6, 7][random.index(13)];
        let heartbeat_ms = [50, 100, 150, 200][random.index(4)];
        let election_ms = heartbeat_ms * random.within(3, 5);
        // If the timeouts are close together, votes are often split.
        let election_max_ms = if random.below(4) == 0 { election_ms * 11 / 10 } else { 2 * election_ms };
        let clients = random.within(5, 8) as usize;
        let think_mean = clients as u64 * SECOND / random.within(20, 30);
        let think_mean = if load == Load::Busy { think_mean * 2 / 5 } else { think_mean };
        let nemeses = draw_nemeses(random);
        let damages = nemeses.iter().any(|nemesis| nemesis.damages());
        Plan {
            nodes,
            changes: None,
            rejoins: None,
            clients,
            readers: 4,
            keys: random.within(2, 5) as usize,
            pipelined_max: random.skewed(1, 8) as usize,
            reads_pipelined_max: None,
            think: Delay { low: think_mean / 2, high: think_mean * 3 / 2, tail_rate: 0, tail_high: 0 },
            value_bytes_max: [40, 200, 2000][random.index(3)],
            client_timeout: random.within(500, 4000) * MILLI,
            heartbeat: Duration::from_millis(heartbeat_ms),
            election_timeout_min: Duration::from_millis(election_ms),
            election_timeout_max: Duration::from_millis(election_max_ms),
            persist_stall: Duration::from_millis(random.within(800, 2000)),
            request_timeout: Duration::from_millis(random.within(400, 3000)),
            segment_bytes: [64, 64, 128][random.index(3)] * 1024,
            snapshots: SnapshotPlan::default(),
            log_memory_bytes_max: random.skewed(16 * 1024, 512 * 1024) as usize,
            uncommitted_bytes_max: random.skewed(4 * 1024, 1024 * 1024) as usize,
            append_bytes_max: random.skewed(1024, 128 * 1024) as usize,
            window_bytes_max: random.skewed(4 * 1024, 1024 * 1024) as usize,
            window_messages_max: random.skewed(2, 64) as usize,
            requests_max: random.skewed(8, 1024) as usize,
            network: draw_network(random, !nemeses.is_empty()),
            delays: draw_delays(random),
            // In some seeds, the next fault comes before the cluster has recovered.
            nemesis_every: random.skewed(SECOND / 4, 6 * SECOND),
            lasts_max: random.skewed(SECOND / 4, 8 * SECOND),
            dies_voting: if nemeses.is_empty() { 0 } else { [0, 0, 50_000, 300_000][random.index(4)] },
            damages: if damages { draw_damages(random, nodes) } else { Damages::None },
            scrub_interval: Duration::from_millis(random.skewed(2000, 60_000)),
            leases: Vec::new(),
            levels: Vec::new(),
            has_transactions: false,
            has_expiry: false,
            has_users: false,
            histories: Vec::new(),
            read_stands: Delay { low: 0, high: 20 * MICRO, tail_rate: 20_000, tail_high: SECOND },
            net_threads: 1,
            has_priorities: false,
            work_bytes_min: None,
            drill: None,
            nemeses,
        }
    }
}

/// A third of the seeds get one of these sizes. The first fits the express allowance, and two of the second share a turn. The third
/// makes windows grow. With the last, each window takes three requests.
fn draw_work_min(random: &mut Random) -> Option<usize> {
    [7 << 10, 15 << 10, 96 << 10, 4 << 20, 4 << 20].get(random.index(15)).copied()
}

/// Mostly all nodes have the same lease settings. Sometimes a few nodes promise less, or nothing. In some seeds no node
/// uses leases.
fn draw_leases(plan: &Plan, random: &mut Random) -> Vec<Option<LeaderLeaseConfig>> {
    let lease = |promise_ms: u64| {
        let promise = Duration::from_millis(promise_ms).min(PROMISE_MAX);
        Some(LeaderLeaseConfig { promise, drift_percent: LEASE_DRIFT_PERCENT })
    };
    let longest_ms = PROMISE_MAX.as_millis() as u64;
    let election_ms = plan.election_timeout_min.as_millis() as u64;
    match plan.drill {
        // The clock jumps in this drill, so it shows more time than has passed.
        Some(Drill::LateForward) => return vec![None; plan.nodes],
        Some(Drill::Lease) => return vec![lease(longest_ms); plan.nodes],
        _ => {}
    }
    let most = match random.below(8) {
        0 => return vec![None; plan.nodes],
        1 | 2 => longest_ms, // then an election waits only for the promise
        _ => election_ms * random.within(50, 95) / 100,
    };
    let of_one = |_| match random.below(8) {
        0 => None,
        1 => lease(random.within(10, longest_ms)),
        _ => lease(most),
    };
    (0..plan.nodes).map(of_one).collect()
}

/// In half of the seeds, some nodes begin with a program of the previous feature level. Transactions and changes of the
/// members need the new program on all nodes, so fewer of those seeds begin like that.
fn draw_levels(plan: &Plan, random: &mut Random) -> Vec<u32> {
    let seeds = match plan.changes {
        _ if plan.has_users || plan.rejoins.is_some() => 8,
        _ if plan.has_transactions => 4,
        Some(_) => 8,
        None => 2,
    };
    let is_mixed = random.below(seeds) == 0 && plan.drill != Some(Drill::Laggard);
    let is_old = |at: usize, random: &mut Random| is_mixed && at < plan.founders() && random.below(2) == 0;
    let behind = |at: usize| match at + plan.nodes {
        // The old program has no users.
        _ if plan.has_users => 7,
        _ if plan.rejoins.is_some() => 1,
        // All features from expiry on share their plans, so an old program may lack any number of them.
        location if plan.has_expiry => [11, 10, 9, 8, 6, 3, 4, 1][location % 8],
        _ => 1,
    };
    (0..plan.nodes).map(|at| plan.level() - behind(at) * u32::from(is_old(at, random))).collect()
}

/// A history at its limit of bytes needs a trim for nearly every write, which slows the run. So on most nodes, the limit on
/// the age comes first.
fn draw_history(random: &mut Random) -> HistoryBudget {
    let bytes_max = if random.below(6) == 0 { random.below(8) * 1024 } else { 64 * 1024 };
    let mut budget = HistoryBudget::default();
    (budget.bytes_max, budget.age_max) = (bytes_max, Duration::from_millis(random.skewed(500, 10_000)));
    budget
}

fn draw_snapshots(plan: &Plan, random: &mut Random) -> SnapshotPlan {
    let in_drill = plan.drill == Some(Drill::Laggard);
    let is_mild = plan.nemeses.is_empty() && !in_drill;
    let dies_saving = if is_mild { 0 } else { [0, 2_000, 20_000][random.index(3)] };
    SnapshotPlan {
        log_bytes_min: if in_drill { 0 } else { [0, 0, 0, 256 * 1024][random.index(4)] },
        part_bytes: [4096, 8192, SNAPSHOT_PART_BYTES][random.index(3)],
        dies_saving,
        dies_installing: 10 * dies_saving,
    }
}

fn draw_nemeses(random: &mut Random) -> Vec<Nemesis> {
    match random.below(16) {
        0 => Vec::new(),
        1..=4 => Nemesis::ALL.to_vec(),
        // Only faults that often change the leader.
        5..=7 => {
            use Nemesis::*;
            vec![Split, OneWay, Bridge, Clog, Kill, Stop, Transfer, Transfer, Pause]
        }
        _ => Nemesis::ALL.into_iter().filter(|_| random.below(5) < 2).collect(),
    }
}

fn draw_network(random: &mut Random, faults: bool) -> NetworkPlan {
    let low = random.skewed(50 * MICRO, 5 * MILLI);
    let mut rate = |max: u64| -> PerMillion {
        match random.below(3) {
            _ if !faults => 0,
            0 => 0,
            _ => random.skewed(100, max) as PerMillion,
        }
    };
    let (lose, overtake, repeat, delay_long) = (rate(100_000), rate(100_000), rate(50_000), rate(50_000));
    let high = low * random.within(2, 4);
    let delay = Delay { low, high, tail_rate: 5_000, tail_high: high * 10 };
    NetworkPlan { delay, lose, overtake, repeat, delay_long }
}

fn draw_delays(random: &mut Random) -> Delays {
    let persist = random.skewed(200 * MICRO, 8 * MILLI);
    let tail_rate = random.skewed(10, 10_000) as PerMillion;
    Delays {
        wake: Delay { low: 10 * MICRO, high: 200 * MICRO, tail_rate, tail_high: 20 * MILLI },
        persist: Delay { low: persist, high: 4 * persist, tail_rate, tail_high: 100 * MILLI },
        background: Delay { low: persist, high: 20 * persist, tail_rate, tail_high: 500 * MILLI },
        start: Delay { low: MILLI, high: random.skewed(2 * MILLI, 200 * MILLI), tail_rate: 0, tail_high: 0 },
    }
}

fn draw_damages(random: &mut Random, nodes: usize) -> Damages {
    match random.below(10) {
        0..=6 if nodes >= 2 => Damages::Many,
        7 | 8 if nodes >= 3 => Damages::One(random.index(nodes)),
        _ if nodes >= 3 => Damages::Wipes((0..(nodes - 1) / 2).map(|_| random.index(nodes)).collect()),
        _ => Damages::None,
    }
}
