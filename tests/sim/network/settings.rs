//! The settings of the ports and of the kernel that a seed draws. Small buffers and budgets reach the code that continues a read,
//! a write or a turn.

use raftkv_base::Random;
use raftkv_net::NetLimits;
use raftkv_tls::TlsMode;

use crate::chance::Chance;
use crate::features::Feature;
use crate::plan::{Plan, SECOND};

/// One seed in so many has TLS, which makes a run several times as long.
const SEEDS_PER_TLS: u64 = 16;
/// However small a socket's buffers are, they allow this rate at the longest delay.
const BUFFERED_BYTES_PER_SECOND: u64 = 1_000_000;

#[derive(Clone, Debug, Default)]
pub struct PortSettings {
    pub tls: Option<TlsMode>,
    pub own_limits: NetLimits,
    pub http_limits: NetLimits,
    buffer_bytes: u64,
    bytes_per_second: u64,
    writes_per_cut: u64,
    /// One turn in so many is preempted.
    pub(super) turns_per_preemption: u64,
    /// Otherwise TCP delivers the messages of consensus when a partition ends.
    pub(super) partitions_lose_messages: bool,
}

impl PortSettings {
    pub fn draw(plan: &Plan, random: &mut Random) -> PortSettings {
        let own_limits = NetLimits {
            requests_max: plan.requests_max,
            connection_requests_max: 16,
            page_keys: 3,
            link_queue_bytes_max: 1024 * 1024,
            ..NetLimits::default()
        };
        let http_limits = raftkv_http::port_limits(own_limits.connections_max);
        let tls_mode = if plan.has(Feature::Users) { TlsMode::Login } else { TlsMode::Required };
        let mut settings = PortSettings {
            tls: (random.below(SEEDS_PER_TLS) == 0).then_some(tls_mode),
            own_limits,
            http_limits,
            buffer_bytes: 256 * 1024,
            bytes_per_second: random.skewed(10_000_000, 1_000_000_000),
            writes_per_cut: random.skewed(8, 256),
            turns_per_preemption: random.skewed(4, 64),
            partitions_lose_messages: plan.drill.is_some() || random.below(2) == 0,
        };
        // A drill depends on exact times.
        if plan.drill.is_none() {
            settings.buffer_bytes = [0, settings.buffer_bytes][random.index(2)];
            lower_some(&mut settings.own_limits, random);
            lower_some(&mut settings.http_limits, random);
        }
        settings
    }
}

fn lower_some(limits: &mut NetLimits, random: &mut Random) {
    for (limit, low, high) in [
        (&mut limits.read_chunk_bytes, 64, 1024),
        (&mut limits.encoded_bytes_target, 16, 1024),
        (&mut limits.connection_requests_max, 2, 8),
        (&mut limits.turn_reads_max, 1, 2),
        (&mut limits.turn_connections_max, 1, 4),
        (&mut limits.turn_client_bytes_max, 256, 4096),
        (&mut limits.turn_connection_bytes_max, 128, 1024),
        (&mut limits.turn_peer_bytes_max, 256, 2048),
        (&mut limits.turn_accepts_max, 1, 2),
        (&mut limits.turn_events_max, 1, 4),
        (&mut limits.peer_credit_bytes_max, 2048, 16 * 1024),
    ] {
        if random.below(3) == 0 {
            *limit = random.skewed(low, high) as usize;
        }
    }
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
        writes_per_cut: plan.ports.writes_per_cut,
    }
}
