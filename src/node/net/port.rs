//! The settings and the counts that all event loops of one port share.
//!
//! A node has up to two ports: its own port, for peers and clients, and the HTTP port. The first loop of a port creates
//! one [`PortHandles`], and each further loop gets a clone. The counts are atomic, because each loop changes them on
//! its own thread.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use raftkv_api::{CapacityLimit, CloseReason};
use raftkv_base::{Moment, NodeId};
use raftkv_interthread::SharedState;
use raftkv_interthread::counters::RefusalCounts;
use raftkv_metrics::Stages;
use raftkv_redis::SharedRedis;

use crate::event_loop::group::GroupMessage;
use crate::network::Network;
use crate::tls::TlsPolicy;
use crate::tls_report::TlsReport;
use crate::{BudgetSizing, LoopMessage, Mailbox, NetConfig, NetLimits, OutputPool, SharedRoster};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortKind {
    /// The node's own port. It serves peers, and clients whose requests take effect in the order of their connection.
    Ordered,
    /// The HTTP port, where one connection may carry many independent calls.
    Multiplexed,
}

/// The shared handles of a port. Each component of a loop clones the handles that it needs.
#[derive(Clone)]
pub struct PortHandles {
    pub node: NodeId,
    pub kind: PortKind,
    pub network: Arc<dyn Network>,
    pub limits: Arc<NetLimits>,
    pub budget_sizing: BudgetSizing,
    pub connection_sizing: BudgetSizing,
    pub output_pool: OutputPool,
    pub shared: Arc<SharedState>,
    pub redis: Arc<SharedRedis>,
    pub roster: SharedRoster,
    pub tls: TlsPolicy,
    pub tls_report: TlsReport,
    pub counts: Arc<PortCounts>,
    pub clock: fn() -> Moment,
    pub stages: Option<Arc<Stages>>,
}

impl PortHandles {
    pub fn new(kind: PortKind, network: Arc<dyn Network>, config: &NetConfig, roster: SharedRoster) -> PortHandles {
        let counts = PortCounts {
            kind,
            clients: AtomicUsize::new(0),
            clients_max: config.limits.connections_max,
            long_lived: AtomicUsize::new(0),
            refusals: config.shared.refusals.clone(),
            acceptor: OnceLock::new(),
        };
        let split_tls = config.split_tls.clone().filter(|_| kind != PortKind::Multiplexed);
        PortHandles {
            node: config.me.id,
            kind,
            network,
            limits: Arc::new(config.limits.clone()),
            budget_sizing: config.budget_sizing,
            connection_sizing: config.connection_sizing,
            output_pool: OutputPool::default(),
            shared: Arc::clone(&config.shared),
            redis: Arc::clone(&config.redis),
            roster,
            tls: TlsPolicy::new(config.tls.clone()).with_split(split_tls),
            tls_report: TlsReport::new(config),
            counts: Arc::new(counts),
            clock: config.clock,
            stages: config.stages.clone(),
        }
    }
}

/// Counts the connections of all loops of a port. A count changes only when a connection begins, ends or changes its
/// kind, never for a request.
pub struct PortCounts {
    kind: PortKind,
    /// The accepted connections that have not identified themselves as peers.
    clients: AtomicUsize,
    clients_max: usize,
    /// The connections that are [`crate::ConnectionPhase::LongLived`].
    long_lived: AtomicUsize,
    refusals: RefusalCounts,
    /// The loop that accepts connections, if the port has several loops.
    acceptor: OnceLock<Mailbox>,
}

impl PortCounts {
    pub fn set_acceptor(&self, mailbox: Mailbox) {
        assert!(self.acceptor.set(mailbox).is_ok(), "a port gets its loops once");
    }

    pub fn clients(&self) -> usize {
        self.clients.load(Ordering::Relaxed)
    }

    pub fn is_overfull(&self) -> bool {
        self.clients() > self.clients_max
    }

    pub fn add_client(&self) {
        self.clients.fetch_add(1, Ordering::Relaxed);
    }

    /// Subtracts a connection that has closed, or has turned out to belong to a peer. If the port was full, wakes the
    /// loop that accepts connections.
    pub fn remove_client(&self) {
        let was_full = self.clients.fetch_sub(1, Ordering::Relaxed) >= self.clients_max;
        if was_full && let Some(acceptor) = self.acceptor.get() {
            acceptor.send(LoopMessage::FromGroup(GroupMessage::ConnectionFreed));
        }
    }

    pub fn long_lived(&self) -> usize {
        self.long_lived.load(Ordering::Relaxed)
    }

    pub fn add_long_lived(&self) {
        self.long_lived.fetch_add(1, Ordering::Relaxed);
    }

    pub fn remove_long_lived(&self) {
        self.long_lived.fetch_sub(1, Ordering::Relaxed);
    }

    /// Counts a closed connection as a refusal, if a limit of the port is the `reason` for the close.
    pub fn count_refusal(&self, reason: CloseReason) {
        self.refusals.count(match reason {
            CloseReason::TooManyConnections if self.kind == PortKind::Multiplexed => CapacityLimit::HttpConnections,
            CloseReason::TooManyConnections => CapacityLimit::Connections,
            CloseReason::BufferBudgetFull | CloseReason::TooMuchUnread => CapacityLimit::Buffers,
            _ => return,
        });
    }
}
