//! Asserts the invariants that hold between two turns of an event loop. Only the unit tests and the simulator compile this file.
//!
//! The comment of each field states its invariant, and the `check_invariants` of its component asserts it. A check must change nothing,
//! draw no random number, read no clock and log nothing, so that each seed keeps its trace. It runs after each turn, so it should take
//! linear time in the connections and their open requests.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use super::Net;
use super::group::LoopRole;
use crate::ConnectionProtocol;
use crate::clients::LoopPhase;
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::listening::{ConnectionPool, MONITORING_CONNECTIONS_MAX};
use crate::port::PortKind;

/// The counts that all loops of a port share, or one loop's part of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct PortUsage {
    clients: usize,
    unauthenticated: usize,
    long_lived: usize,
    redis_clients: usize,
    claimed_requests: usize,
    request_bytes: usize,
    exempt_bytes: usize,
    reply_bytes: usize,
    socket_bytes: usize,
}

impl PortUsage {
    fn max_of_each(self, other: PortUsage) -> PortUsage {
        PortUsage {
            clients: self.clients.max(other.clients),
            unauthenticated: self.unauthenticated.max(other.unauthenticated),
            long_lived: self.long_lived.max(other.long_lived),
            redis_clients: self.redis_clients.max(other.redis_clients),
            claimed_requests: self.claimed_requests.max(other.claimed_requests),
            request_bytes: self.request_bytes.max(other.request_bytes),
            exempt_bytes: self.exempt_bytes.max(other.exempt_bytes),
            reply_bytes: self.reply_bytes.max(other.reply_bytes),
            socket_bytes: self.socket_bytes.max(other.socket_bytes),
        }
    }
}

impl Net {
    /// Panics if an invariant is violated. Call it after [`Net::turn`].
    pub fn check_invariants(&self) {
        let wakes_at = self.next_deadline();
        self.table.check_invariants(wakes_at);
        self.clients.check_invariants(&self.table, wakes_at);
        self.peers.check_invariants(&self.table);
        if self.stopping.is_none() {
            self.peers.check_input_is_scheduled(&self.table);
        }
        self.listeners.check_invariants(wakes_at);
        for (_, connection) in self.table.entries() {
            self.check_role(connection);
        }
        self.check_monitoring_pool();
        self.check_shared_counts();
        self.check_own_deadlines(wakes_at);
    }

    /// Panics if a client has left any state behind in this loop. Call it after a turn, when all clients of the port have closed and all
    /// timeouts have passed. The sweeps of the memory go on for about three seconds after a shortage.
    ///
    /// An idle loop may differ from a fresh loop in the capacities of tables, the generations of slots, the metrics and the times of
    /// warnings. The heap of deadlines and the monitoring pool may still list closed connections. Each component names further exceptions.
    pub fn check_idle(&self) {
        self.check_invariants();
        for (id, connection) in self.table.entries() {
            // A peer may connect at any time. It looks like a client until its hello, and lingers after a refusal.
            let may_be_peer = match &connection.role {
                ConnectionRole::Ordered(client) => client.pipeline.protocol.detection().is_some(),
                _ => self.port.kind == PortKind::Ordered,
            };
            assert!(may_be_peer, "an idle loop keeps {id:?}: {connection:?}");
        }
        self.clients.check_idle();
        self.table.backpressure.check_idle();
        let PortUsage { long_lived, redis_clients, .. } = self.port_usage();
        assert_eq!((long_lived, redis_clients), (0, 0), "the long-lived clients of an idle port, and those of Redis");
    }

    /// Recounts this loop's part of the counts that the loops of its port share.
    fn own_usage(&self) -> PortUsage {
        let (claimed_requests, _) = self.clients.admission().claims();
        let mut usage = PortUsage { claimed_requests, ..PortUsage::default() };
        for (_, connection) in self.table.entries() {
            if connection.pool == ConnectionPool::Clients {
                usage.clients += usize::from(!connection.is_peer());
                usage.unauthenticated += usize::from(connection.transport.lacks_certificate());
            }
            match &connection.role {
                ConnectionRole::Multiplexed(client) => usage.long_lived += usize::from(client.is_long_lived),
                ConnectionRole::Ordered(client) => {
                    usage.redis_clients += usize::from(matches!(client.pipeline.protocol, ConnectionProtocol::Redis(_)))
                }
                _ => {}
            }
            let counted = connection.memory.counted;
            usage.request_bytes += counted.request_bytes;
            usage.exempt_bytes += counted.exempt_bytes;
            usage.reply_bytes += counted.reply_bytes;
            usage.socket_bytes += counted.socket_bytes;
        }
        usage
    }

    /// Reads the counts that the loops of this port share.
    fn port_usage(&self) -> PortUsage {
        let (_, claimed_requests) = self.clients.admission().claims();
        let sums = self.table.backpressure.ledger.sums();
        PortUsage {
            clients: self.port.counts.clients(),
            unauthenticated: self.port.tls.unauthenticated_count(),
            long_lived: self.port.counts.long_lived(),
            redis_clients: self.clients.redis_clients(),
            claimed_requests,
            request_bytes: sums.request_bytes,
            exempt_bytes: sums.exempt_bytes,
            reply_bytes: sums.reply_bytes,
            socket_bytes: sums.socket_bytes,
        }
    }

    /// Asserts that the connection has reached the loop that serves it.
    fn check_role(&self, connection: &OpenConnection) {
        let (kind, role) = (self.port.kind, self.role());
        let is_first = matches!(role, None | Some(LoopRole::First));
        let is_at_its_loop = match connection.role {
            ConnectionRole::Arriving { .. } => role == Some(LoopRole::Handshakes),
            ConnectionRole::Ordered(_) => kind == PortKind::Ordered && self.serves_clients(),
            ConnectionRole::Multiplexed(_) if connection.pool == ConnectionPool::Monitoring => is_first,
            ConnectionRole::Multiplexed(_) => kind == PortKind::Multiplexed && self.serves_clients(),
            ConnectionRole::Introduced { .. } | ConnectionRole::Peer(_) | ConnectionRole::Dialed { .. } => {
                kind == PortKind::Ordered && is_first
            }
            ConnectionRole::Lingering { .. } => true,
        };
        assert!(is_at_its_loop, "the loop {role:?} of the {kind:?} port has {connection:?}");
    }

    fn check_monitoring_pool(&self) {
        let is_monitoring = |connection: &OpenConnection| connection.pool == ConnectionPool::Monitoring;
        self.table.check_list("monitoring pool", self.monitoring.iter(), is_monitoring);
        let count = self.monitoring.iter().filter(|id| self.table.get(**id).is_some()).count();
        assert!(count <= MONITORING_CONNECTIONS_MAX, "the monitoring pool has {count} connections");
    }

    fn check_shared_counts(&self) {
        let (own, port) = (self.own_usage(), self.port_usage());
        let (open, counted_open) = (self.table.entries().count(), self.counters.open.load(Relaxed));
        if self.group.is_some() {
            // The other loops may be within their turns, and count a connection before it arrives here.
            assert_eq!(own.max_of_each(port), port, "the port counts less than this loop's {own:?}");
            assert!(open <= counted_open, "the loop has {open} connections, but counts {counted_open}");
            return;
        }
        assert_eq!(port, own, "the counts of a port with one loop");
        assert_eq!(counted_open, open, "the open connections");
        let is_overfull = self.port.kind == PortKind::Multiplexed && own.clients > self.port.limits.connections_max;
        assert!(!is_overfull, "the HTTP port has {} clients, which exceeds its limit", own.clients);
    }

    fn check_own_deadlines(&self, wakes_at: Option<Instant>) {
        let phase = self.clients.phase();
        assert_eq!(
            self.stopping.is_some(),
            phase == LoopPhase::Stopping,
            "whether the loop stops, with clients in {phase:?}"
        );
        let recheck = self.port.tls.settings().map(|_| self.certificate_checks.deadline(self.table.now()));
        for (name, due) in [("stop", self.stopping), ("check of certificates", recheck)] {
            assert!(
                due.is_none() || wakes_at.is_some_and(|at| Some(at) <= due),
                "the loop wakes at {wakes_at:?}, but its {name} is due at {due:?}"
            );
        }
    }
}
