//! The clients of one run, and the state of its node.

use std::ops::Range;

use super::client::Behavior;
use super::conversation::{Call, Protocol, ValueSize};
use crate::prelude::*;

pub const QUICK_BYTES_PER_SECOND: u64 = 100_000_000;

listed_enum! {
    pub enum Scenario {
        FreeMemory,
        Announcements,
        IncompleteRequests,
        SlowClients,
        SlowingClients,
        Circle,
        StalledConsensus,
    }
}

impl Scenario {
    /// Whether slow uploads fill the node's memory.
    pub fn has_slow_clients(self) -> bool {
        matches!(self, Scenario::SlowClients | Scenario::SlowingClients)
    }
}

/// Clients that behave alike.
#[derive(Clone, Debug)]
pub struct Group {
    pub count: usize,
    pub protocol: Protocol,
    pub behavior: Behavior,
    /// Each client makes these calls, and repeats them until it has made `calls_max`.
    pub calls: &'static [Call],
    pub calls_max: usize,
    pub bytes_per_second: u64,
}

#[derive(Debug)]
pub struct Mix {
    pub scenario: Scenario,
    /// The memory of the store. A full store leaves no spare memory.
    pub store_bytes: u64,
    pub net_threads: usize,
    pub consensus_bytes_per_second: u64,
    pub consensus_stall: Range<Time>,
    /// The run also lasts until the awaited clients have ended.
    pub duration_min: Time,
    pub groups: Vec<Group>,
}

const LARGE_PUT: &[Call] = &[Call::Put(ValueSize::Large)];
const LARGE_GET: &[Call] = &[Call::Get(ValueSize::Large)];
const MODERATE_PAIR: &[Call] = &[Call::Get(ValueSize::Moderate), Call::Put(ValueSize::Moderate)];
const GROWING_PUTS: &[Call] = &[Call::Put(ValueSize::Moderate), Call::Put(ValueSize::Large)];
const EACH_PUT: &[Call] =
    &[Call::Get(ValueSize::Moderate), Call::Put(ValueSize::Moderate), Call::Put(ValueSize::Large)];

impl Mix {
    /// Consecutive seeds cover all scenarios, and then all protocols.
    pub fn draw(seed: u64, random: &mut Random) -> Mix {
        let scenario = Scenario::ALL[seed as usize % Scenario::ALL.len()];
        let protocol = Protocol::ALL[seed as usize / Scenario::ALL.len() % Protocol::ALL.len()];
        let stall = if scenario == Scenario::StalledConsensus { random.within(2 * SECOND, 6 * SECOND) } else { 0 };
        let mut groups = draw_load(scenario, protocol, random);
        let timed_calls = match scenario {
            Scenario::FreeMemory | Scenario::Announcements => Some(EACH_PUT),
            Scenario::SlowClients | Scenario::SlowingClients => Some(EACH_PUT),
            Scenario::IncompleteRequests => Some(MODERATE_PAIR),
            Scenario::Circle | Scenario::StalledConsensus => None,
        };
        if let Some(calls) = timed_calls {
            groups.extend(Protocol::ALL.map(|protocol| Group::quick(1, protocol, Behavior::Timed, calls, usize::MAX)));
        }
        Mix {
            scenario,
            store_bytes: if scenario == Scenario::FreeMemory { 30 << 20 } else { 180 << 20 },
            net_threads: random.pick(&[1, 1, 2]),
            consensus_bytes_per_second: random.within(60_000_000, 200_000_000),
            consensus_stall: SECOND / 5..SECOND / 5 + stall,
            duration_min: if scenario.has_slow_clients() { 12 * SECOND } else { 5 * SECOND },
            groups,
        }
    }
}

impl Group {
    fn quick(count: u64, protocol: Protocol, behavior: Behavior, calls: &'static [Call], calls_max: usize) -> Group {
        Group { count: count as usize, protocol, behavior, calls, calls_max, bytes_per_second: QUICK_BYTES_PER_SECOND }
    }

    fn slow_uploads(count: u64, protocol: Protocol, bytes_per_second: u64) -> Group {
        Group { bytes_per_second, ..Group::quick(count, protocol, Behavior::Steady, LARGE_PUT, 1) }
    }

    /// HTTP has no client that sends many requests before it reads.
    fn pipelines(count: u64, protocol: Protocol) -> Group {
        let protocol = if protocol.is_of_http_port() { Protocol::Redis } else { protocol };
        Group::quick(count, protocol, Behavior::Pipelines, MODERATE_PAIR, 200)
    }

    pub fn is_slow(&self) -> bool {
        self.bytes_per_second < QUICK_BYTES_PER_SECOND
    }
}

fn draw_load(scenario: Scenario, protocol: Protocol, random: &mut Random) -> Vec<Group> {
    let mut count = |low, high| random.within(low, high);
    match scenario {
        // These clients need less than half of the spare memory.
        Scenario::FreeMemory if count(0, 2) == 0 => vec![Group::pipelines(count(4, 6), protocol)],
        Scenario::FreeMemory => vec![
            Group::slow_uploads(count(25, 40), protocol, count(100_000, 400_000)),
            Group::quick(count(0, 10), protocol, Behavior::StopsSending, LARGE_PUT, 1),
            Group::quick(count(0, 20), protocol, Behavior::StopsReading, LARGE_GET, 1),
        ],
        // The announced bytes exceed the port's memory by far. The bytes that arrive within the run fit into it.
        Scenario::Announcements => vec![Group::slow_uploads(count(25, 50), protocol, count(10_000, 20_000))],
        Scenario::IncompleteRequests => vec![
            Group::quick(count(100, 300), protocol, Behavior::Steady, LARGE_PUT, 2),
            Group::quick(count(5, 15), Protocol::Grpc, Behavior::Parallel, LARGE_PUT, 4),
        ],
        Scenario::SlowClients if count(0, 1) == 0 => {
            vec![Group::slow_uploads(count(200, 300), protocol, count(100_000, 300_000))]
        }
        Scenario::SlowClients => vec![Group::slow_uploads(count(30, 60), protocol, count(100_000, 300_000))],
        // The node knows these clients as quick, before their link slows down.
        Scenario::SlowingClients => {
            let slow = Group::slow_uploads(count(100, 200), protocol, count(100_000, 300_000));
            vec![Group { calls: GROWING_PUTS, calls_max: 2, ..slow }]
        }
        Scenario::Circle => vec![
            Group::pipelines(count(4, 10), protocol),
            Group::quick(count(1, 4), protocol, Behavior::Steady, MODERATE_PAIR, 40),
        ],
        Scenario::StalledConsensus => vec![
            Group::quick(count(30, 80), protocol, Behavior::Steady, LARGE_PUT, 2),
            Group::quick(count(10, 40), protocol, Behavior::Parallel, LARGE_GET, 3),
        ],
    }
}
