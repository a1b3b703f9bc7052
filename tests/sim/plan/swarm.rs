//! Draws the cluster of a seed, its settings, and the kinds of its faults.

use raftkv_base::limits::{LEASE_DRIFT_PERCENT, PROMISE_MAX, SNAPSHOT_PART_BYTES};
use raftkv_raft::LeaderLeaseConfig;
use raftkv_replica::HistoryBudget;

use super::{Damages, Delays, Load, NetworkPlan, SnapshotPlan};
use crate::chance::{Delay, PerMillion};
use crate::limits;
use crate::network::PortSettings;
use crate::prelude::*;

impl Plan {
    pub(super) fn draw_swarm(random: &mut Random, load: Load) -> Plan {
        let nodes = random.pick(&[1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 5, 6, 7]);
        let heartbeat_ms = random.pick(&[50, 100, 150, 200]);
        let election_ms = heartbeat_ms * random.within(3, 5);
        // If the timeouts are close together, votes are often split.
        let election_max_ms = if random.one_in(4) { election_ms * 11 / 10 } else { 2 * election_ms };
        let clients = random.within(5, 8) as usize;
        let think_mean = clients as u64 * SECOND / random.within(20, 30);
        let think_mean = if load == Load::Busy { think_mean * 2 / 5 } else { think_mean };
        let nemeses = draw_nemeses(random);
        let damages = nemeses.iter().any(|nemesis| nemesis.damages());
        Plan {
            load,
            nodes,
            clients,
            readers: 4,
            keys: random.within(2, 5) as usize,
            pipelined_max: random.skewed(1, 8) as usize,
            think: uniform(think_mean / 2, think_mean * 3 / 2),
            value_bytes_max: random.pick(&[40, 200, 2000]),
            client_timeout: random.within(500, 4000) * MILLI,
            agent_timeout: SECOND,
            agent_idle_pause: 250 * MILLI,
            heartbeat: Duration::from_millis(heartbeat_ms),
            election_timeout_min: Duration::from_millis(election_ms),
            election_timeout_max: Duration::from_millis(election_max_ms),
            persist_stall: Duration::from_millis(random.within(800, 2000)),
            request_timeout: Duration::from_millis(random.within(400, 3000)),
            segment_bytes: random.pick(&[64, 64, 128]) * 1024,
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
            dies_voting: if nemeses.is_empty() { 0 } else { random.pick(&[0, 0, 50_000, 300_000]) },
            damages: if damages { draw_damages(random, nodes) } else { Damages::None },
            scrub_interval: Duration::from_millis(random.skewed(2000, 60_000)),
            net_threads: 1,
            nemeses,
            ..Plan::default()
        }
    }

    pub(super) fn for_old_images(self) -> Plan {
        Plan { has_old_images: true, nemeses: Vec::new(), damages: Damages::None, nodes: self.nodes.max(3), ..self }
    }

    /// The plan of a drill has no other faults that could disturb it, and its clients ask all the time.
    pub(super) fn for_drill(self, drill: Drill) -> Plan {
        let ms = Duration::from_millis;
        let plan = Plan {
            nodes: drill.nodes(),
            clients: 8,
            // In most drills, writes wait for a long time, so clients send fewer of them. The search for a linearizable
            // order has to try all orders of the requests that are open at the same time.
            pipelined_max: if drill == Drill::LateForward { 12 } else { 4 },
            think: uniform(40 * MILLI, 160 * MILLI),
            client_timeout: 4 * SECOND,
            heartbeat: ms(50),
            election_timeout_min: ms(200),
            election_timeout_max: ms(300),
            persist_stall: ms(1500),
            request_timeout: ms(3000),
            requests_max: 1024,
            network: NetworkPlan { delay: uniform(50 * MICRO, 500 * MICRO), ..NetworkPlan::default() },
            delays: Delays {
                wake: uniform(10 * MICRO, 100 * MICRO),
                persist: uniform(MILLI, 4 * MILLI),
                background: uniform(MILLI, 20 * MILLI),
                start: uniform(MILLI, 2 * MILLI),
            },
            nemeses: Vec::new(),
            dies_voting: 0,
            damages: if matches!(drill, Drill::BlindPair | Drill::Lease) { Damages::Many } else { Damages::None },
            drill: Some(drill),
            ..self
        };
        match drill {
            Drill::Lease => plan.for_leases(),
            Drill::LongEntry => plan.for_long_entries(),
            Drill::NarrowLinks => Plan { clients: 3, value_bytes_max: 40, uncommitted_bytes_max: 1024 * 1024, ..plan },
            _ => plan,
        }
    }

    /// Only the long entry may delay a keep-alive, so the log refuses no write. The agents follow the
    /// drill's steps closely, and wait for the end of that entry.
    fn for_long_entries(self) -> Plan {
        Plan {
            clients: 3,
            pipelined_max: 2,
            agent_timeout: self.client_timeout,
            agent_idle_pause: 10 * MILLI,
            uncommitted_bytes_max: 1024 * 1024,
            ..self
        }
    }

    /// In drills about leases, the leader must not step down before its lease has run out. The other nodes must wait
    /// for nothing but their promise. Some clients always read from the node that holds, or held, the lease.
    fn for_leases(self) -> Plan {
        let ms = Duration::from_millis;
        Plan {
            election_timeout_min: ms(150),
            election_timeout_max: ms(1000),
            think: uniform(80 * MILLI, 320 * MILLI),
            reads_pipelined_max: Some(14),
            readers: 2,
            ..self
        }
    }

    /// Adds bursts, storms, silent phases, and the rests of jobs. Each of them would disturb the course of a drill.
    pub(super) fn with_loads(mut self, random: &mut Random) -> Plan {
        if self.drill.is_some() {
            return self;
        }
        if self.work_bytes_min.is_some() {
            self.recurring.extend([Nemesis::Burst; 2]);
        } else if random.one_in(4) {
            self.recurring.push(Nemesis::Burst);
        }
        if !self.nemeses.is_empty() && random.one_in(2) {
            self.recurring.extend([Nemesis::Storm; 2]);
        }
        if random.one_in(3) {
            self.recurring.push(Nemesis::Silence);
        }
        if random.one_in(2) {
            // The jobs then take more and smaller steps.
            self.has_rests = true;
            self.delays.background.high /= 4;
        }
        self
    }

    /// Call this when the number of nodes is known.
    pub(super) fn with_node_settings(self, random: &mut Random) -> Plan {
        Plan {
            leases: draw_leases(&self, random),
            snapshots: draw_snapshots(&self, random),
            histories: (0..self.nodes).map(|_| draw_history(random)).collect(),
            net_threads: random.pick(&[1, 1, 2, 4]),
            ports: PortSettings::draw(&self, random),
            has_priorities: self.drill.is_none() && random.one_in(4),
            work_bytes_min: draw_work_min(random).filter(|_| self.drill.is_none()),
            limits: limits::draw(&self, &mut random.split()),
            ..self
        }
    }
}

fn uniform(low: Time, high: Time) -> Delay {
    Delay { low, high, ..Delay::default() }
}

/// A third of the seeds get one of these sizes. The first fits the express allowance, and two of the second share a turn. The third
/// makes windows grow. With the last, each window takes three requests.
fn draw_work_min(random: &mut Random) -> Option<usize> {
    [7 << 10, 15 << 10, 96 << 10, 4 << 20, 4 << 20].get(random.index(15)).copied()
}

/// In most seeds no node uses leases, as by default. In the others, a few nodes may promise less than the rest, or nothing.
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
        0..6 => return vec![None; plan.nodes],
        6 => longest_ms, // then an election waits only for the promise
        _ => election_ms * random.within(50, 95) / 100,
    };
    let of_one = |_| match random.below(8) {
        0 => None,
        1 => lease(random.within(10, longest_ms)),
        _ => lease(most),
    };
    (0..plan.nodes).map(of_one).collect()
}

/// A history at its limit of bytes needs a trim for nearly every write, which slows the run. So on most nodes, the limit on
/// the age comes first.
fn draw_history(random: &mut Random) -> HistoryBudget {
    let bytes_max = if random.one_in(6) { random.below(8) * 1024 } else { 64 * 1024 };
    let mut budget = HistoryBudget::default();
    (budget.bytes_max, budget.age_max) = (bytes_max, Duration::from_millis(random.skewed(500, 10_000)));
    budget
}

fn draw_snapshots(plan: &Plan, random: &mut Random) -> SnapshotPlan {
    let in_drill = plan.drill == Some(Drill::Laggard);
    let is_mild = plan.nemeses.is_empty() && !in_drill;
    let dies_saving = if is_mild { 0 } else { random.pick(&[0, 2_000, 20_000]) };
    // With small parts and long round trips, a snapshot would travel more slowly than the log grows.
    let needs_large_parts = plan.has(Feature::DistantNode);
    SnapshotPlan {
        log_bytes_min: if in_drill { 0 } else { random.pick(&[0, 0, 0, 256 * 1024]) },
        part_bytes: [SNAPSHOT_PART_BYTES, 4096, 8192][random.index(if needs_large_parts { 1 } else { 3 })],
        dies_saving,
        dies_installing: 10 * dies_saving,
    }
}

fn draw_nemeses(random: &mut Random) -> Vec<Nemesis> {
    match random.below(16) {
        0 => Vec::new(),
        1..=4 => Nemesis::RANDOM.to_vec(),
        // Only faults that often change the leader.
        5..=7 => {
            use Nemesis::*;
            vec![Split, OneWay, Bridge, Clog, Kill, Stop, Transfer, Transfer, Pause, DiskHang]
        }
        _ => Nemesis::RANDOM.iter().copied().filter(|_| random.below(5) < 2).collect(),
    }
}

fn draw_network(random: &mut Random, faults: bool) -> NetworkPlan {
    let low = random.skewed(50 * MICRO, 5 * MILLI);
    let mut rate = |max: u64| if random.below(3) > 0 && faults { random.skewed(100, max) as PerMillion } else { 0 };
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
        start: uniform(MILLI, random.skewed(2 * MILLI, 200 * MILLI)),
    }
}

pub(super) fn draw_damages(random: &mut Random, nodes: usize) -> Damages {
    match random.below(10) {
        0..=6 if nodes >= 2 => Damages::Many,
        7 | 8 if nodes >= 3 => Damages::One(random.index(nodes)),
        _ if nodes >= 3 => Damages::Wipes((0..(nodes - 1) / 2).map(|_| random.index(nodes)).collect()),
        _ => Damages::None,
    }
}
