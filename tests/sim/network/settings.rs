//! The settings of the ports and of the kernel that a seed draws. Small buffers and budgets reach the code that continues a read,
//! a write or a turn.

use raftkv_base::lowered_limits::lowered;
use raftkv_net::NetLimits;
use raftkv_tls::TlsMode;

use crate::prelude::*;

/// One seed in so many has TLS, which makes a run several times as long.
const SEEDS_PER_TLS: u64 = 16;
/// However small a socket's buffers are, they allow this rate at the longest delay.
const BUFFERED_BYTES_PER_SECOND: u64 = 1_000_000;

#[derive(Clone, Debug, Default)]
pub struct PortSettings {
    pub tls: Option<TlsMode>,
    buffer_bytes: u64,
    bytes_per_second: u64,
    segments_per_split: u64,
    /// One turn in so many is preempted.
    pub(super) turns_per_preemption: u64,
    /// Otherwise TCP delivers the messages of consensus when a partition ends.
    pub(super) partitions_lose_messages: bool,
}

impl PortSettings {
    pub fn draw(plan: &Plan, random: &mut Random) -> PortSettings {
        let tls_mode = if plan.has(Feature::Users) { TlsMode::Login } else { TlsMode::Required };
        PortSettings {
            tls: random.one_in(SEEDS_PER_TLS).then_some(tls_mode),
            // A drill depends on exact times.
            buffer_bytes: if plan.drill.is_some() || random.one_in(2) { 256 * 1024 } else { 0 },
            bytes_per_second: random.skewed(10_000_000, 1_000_000_000),
            segments_per_split: random.skewed(8, 256),
            turns_per_preemption: random.skewed(4, 64),
            partitions_lose_messages: plan.drill.is_some() || random.one_in(2),
        }
    }
}

pub(super) fn own_limits(plan: &Plan) -> NetLimits {
    lowered_limits(NetLimits {
        requests_max: plan.requests_max,
        connection_requests_max: 16,
        page_keys: 3,
        link_queue_bytes_max: 1024 * 1024,
        ..NetLimits::default()
    })
}

/// Applies the seed's lowered limits to the fields with their names.
pub(super) fn lowered_limits(mut limits: NetLimits) -> NetLimits {
    macro_rules! lower {
        ($($field:ident),*) => { $(limits.$field = lowered(stringify!($field), limits.$field);)* };
    }
    lower!(read_chunk_bytes, encoded_bytes_target, peer_credit_bytes_max);
    lower!(connections_max, connection_requests_max, connection_buffered_bytes_max);
    lower!(turn_reads_max, turn_connections_max, turn_accepts_max, turn_events_max);
    lower!(turn_client_bytes_max, turn_connection_bytes_max, turn_peer_bytes_max);
    limits
}

pub(super) fn kernel_settings(plan: &Plan) -> simulated_sockets::Settings {
    let (usual, distant, clients) = (plan.network.delay, plan.distant, plan.slots());
    let longest = usual.high + distant.map_or(0, |distant| distant.delay);
    simulated_sockets::Settings {
        delay: Box::new(move |random, from, to| {
            let distant = distant.filter(|distant| [from, to].contains(&distant.at) && ![from, to].contains(&clients));
            usual.draw(random) + distant.map_or(0, |distant| distant.delay)
        }),
        bytes_per_second: plan.ports.bytes_per_second,
        buffer_bytes: plan.ports.buffer_bytes.max(longest * BUFFERED_BYTES_PER_SECOND / SECOND) as usize,
        segments_per_split: plan.ports.segments_per_split,
    }
}
