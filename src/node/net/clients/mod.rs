//! Serves the client connections of one event loop.
//!
//! [`Clients`] moves bytes between the sockets and the protocols, and moves events between the [`Dispatcher`] and
//! consensus. The dispatcher makes all decisions about a request, such as its admission and its route. The event loop
//! chooses which connection is served next, and calls the methods of [`Clients`] on the loop's thread. A *turn* is one
//! pass through that loop.
//!
//! | file | content |
//! |---|---|
//! | `reading` | reads from a client's socket, and runs its protocol |
//! | `delivery` | passes the requests to consensus, and the replies back |
//! | `writing` | encodes the replies, and writes them to the socket |
//! | `ordered`, `multiplexed` | the parts of these steps that differ between the node's own port and the HTTP port |
//! | `closing`, `lingering` | ends connections; the last steps of a closing connection |
//! | `eviction` | closes the stalled clients whose memory others need |
//! | `reserve`, `memory_waits` | holds the connections that the node can't afford; reports the waits for memory |
//! | `recipients` | lets the dispatcher reach the connections |
//! | `budget`, `cost_sampler` | limits the work of a turn; estimates each client's share of that work |
//! | `meter`, `in_flight` | measures the stages of requests; finds slow requests, and builds traces |
//! | `latency_sampler` | measures the latency of whole requests, in a sample of the turns |
//! | `notifications` | delivers messages to the subscribers of Redis's channels |
//! | `resp_host`, `bounded_cache` | the state that all connections in Redis's protocol share |
//! | `watches` | runs the watch engine |
//! | `invariants` | checks this state in tests |

mod bounded_cache;
mod budget;
mod closing;
mod cost_sampler;
mod delivery;
pub(crate) mod eviction;
pub(crate) mod in_flight;
#[cfg(any(test, feature = "mutants"))]
mod invariants;
mod latency_sampler;
pub(crate) mod lingering;
mod memory_waits;
mod meter;
pub(crate) mod multiplexed;
mod notifications;
pub(crate) mod ordered;
mod reading;
mod recipients;
pub(crate) mod reserve;
pub(crate) mod resp_host;
mod watches;
mod writing;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use raftkv_api::CloseReason;
use raftkv_base::{Moment, NodeId};
use raftkv_interthread::events::{ConnectionId, LoopId};
use raftkv_interthread::fair_queue::Flow;
use raftkv_interthread::memory_shares::MemoryShares;
use raftkv_metrics::NetCounters;
use raftkv_redis::SharedRedis;
use raftkv_wire::Hello;

use crate::clients::budget::TurnBudget;
use crate::clients::cost_sampler::CostSampler;
use crate::clients::eviction::EvictionState;
use crate::clients::meter::RequestMeter;
use crate::clients::multiplexed::MultiplexedPort;
use crate::clients::notifications::NotificationQueue;
use crate::clients::ordered::OrderedPort;
use crate::clients::reserve::MemoryReserve;
use crate::clients::watches::LoopWatches;
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::connections::{ConnectionTable, earliest};
use crate::port::PortHandles;
use crate::tls::TlsPolicy;
use crate::{Admission, BudgetShare, BudgetSizing, Dispatcher, NetLimits};

/// The kind of port that a loop serves, with the state that only this kind needs.
pub enum ClientPort {
    /// The node's own port, for the line protocol, the frame protocol and Redis's RESP. Each connection gets its
    /// replies in the order of its requests.
    Ordered(OrderedPort),
    /// The HTTP port, for HTTP and gRPC. A connection may get its replies in any order.
    Multiplexed(MultiplexedPort),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoopPhase {
    Running,
    /// Consensus has ended. The loop only writes the remaining replies.
    Stopping,
}

/// The loop's next action for a connection, after a write to the connection's socket.
#[derive(Clone, Copy, Debug)]
pub enum NextStep {
    /// Do nothing until the connection's next event.
    Wait,
    /// Serve the connection again in the next turn, because it has work left.
    Continue,
    /// Read from the socket again, as soon as the buffer budget allows it.
    Read,
    /// Serve the connection again when there is memory for a reply of this size.
    AwaitMemory(usize),
    /// Shut down the output, and wait until the client closes its side too.
    Linger(CloseReason),
    /// Close the socket now.
    Close(CloseReason),
}

/// The state that all client connections of one loop share. The connections themselves are in the [`ConnectionTable`].
pub struct Clients {
    node: NodeId,
    limits: Arc<NetLimits>,
    tls: TlsPolicy,
    port: ClientPort,
    phase: LoopPhase,
    clock: fn() -> Moment,
    dispatcher: Dispatcher,
    meter: RequestMeter,
    budget: TurnBudget,
    sampler: CostSampler,
    notifications: NotificationQueue,
    redis: Arc<SharedRedis>,
    watches: LoopWatches,
    /// The buffer for one read. All clients share it.
    chunk: Vec<u8>,
    /// The connections that have sent a *hello*, the first message of another node. They wait here until the loop
    /// passes them to the module `peers`.
    hellos: VecDeque<(ConnectionId, Box<Hello>)>,
    eviction: EvictionState,
    connection_sizing: BudgetSizing,
    reserve: MemoryReserve,
    #[cfg(any(test, feature = "mutants"))]
    sent: crate::dispatcher::invariants::SentRequests,
}

impl Clients {
    pub fn new(loop_id: LoopId, handles: &PortHandles, port: ClientPort, counters: Arc<NetCounters>) -> Clients {
        let PortHandles { limits, shared, .. } = handles;
        let mut dispatcher = Dispatcher::new(loop_id, Arc::clone(shared), Arc::clone(&counters), limits.requests_max);
        dispatcher.output_pool = handles.output_pool.clone();
        dispatcher.publish_gauges();
        Clients {
            node: handles.node,
            limits: Arc::clone(limits),
            tls: handles.tls.clone(),
            port,
            phase: LoopPhase::Running,
            clock: handles.clock,
            dispatcher,
            meter: RequestMeter::new(loop_id, handles, counters),
            budget: TurnBudget::new(limits.turn_client_bytes_max),
            sampler: CostSampler::new(loop_id.0.into()),
            notifications: NotificationQueue::default(),
            redis: Arc::clone(&handles.redis),
            watches: LoopWatches::new(loop_id, Arc::clone(shared), raftkv_clock::instant()),
            chunk: vec![0; limits.read_chunk_bytes],
            hellos: VecDeque::new(),
            eviction: EvictionState::default(),
            connection_sizing: handles.connection_sizing,
            reserve: MemoryReserve::default(),
            #[cfg(any(test, feature = "mutants"))]
            sent: Default::default(),
        }
    }

    /// Builds the port state for another loop of the same port.
    pub fn port_for_further_loop(&self, handles: &PortHandles) -> ClientPort {
        match &self.port {
            ClientPort::Ordered(port) => ClientPort::Ordered(port.for_further_loop(handles)),
            ClientPort::Multiplexed(port) => ClientPort::Multiplexed(port.clone()),
        }
    }

    /// See [`Dispatcher::join_group`].
    pub fn join_group(&mut self, requests: BudgetShare) {
        self.dispatcher.join_group(requests);
    }

    #[cfg(feature = "mutants")]
    pub fn dispatcher(&mut self) -> &mut Dispatcher {
        &mut self.dispatcher
    }

    pub fn admission(&self) -> &Admission {
        self.dispatcher.admission()
    }

    pub fn flow_of(&mut self, id: ConnectionId, connection: &OpenConnection) -> Flow {
        self.dispatcher.flow_of(connection.requester(), id)
    }

    pub fn budget(&mut self) -> &mut TurnBudget {
        &mut self.budget
    }

    /// Creates the protocol state for a new connection, which will get this `id`. `listener` is the index of the
    /// listener that has accepted the connection.
    pub fn open(&self, id: ConnectionId, remote: IpAddr, listener: usize) -> ConnectionRole {
        match &self.port {
            ClientPort::Ordered(port) => ConnectionRole::Ordered(Box::new(port.open(id, remote, &self.dispatcher))),
            ClientPort::Multiplexed(port) => ConnectionRole::Multiplexed(Box::new(port.open(listener))),
        }
    }

    /// Removes the next connection that has sent a peer's hello.
    #[inline]
    pub fn take_hello(&mut self) -> Option<(ConnectionId, Box<Hello>)> {
        self.hellos.pop_front()
    }

    // ---- the turn ------------------------------------------------------------------------------------------

    #[inline]
    pub fn begin_turn(&mut self, now: Instant) {
        self.meter.begin_turn();
        self.dispatcher.begin_turn();
        if let ClientPort::Multiplexed(port) = &mut self.port {
            port.begin_turn(now);
        }
    }

    #[inline]
    pub fn end_turn(&mut self, table: &mut ConnectionTable) {
        self.meter.end_turn(table);
        if let ClientPort::Multiplexed(port) = &mut self.port {
            port.maybe_end_drain(table);
        }
    }

    /// Whether the next turn has changes to send to watchers, notifications to send to subscribers, or requests to admit.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.watches.has_work() || !self.notifications.is_empty() || self.dispatcher.has_suspended_requests()
    }

    /// The next time at which the clients need a turn, even without an event.
    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        let drain = if let ClientPort::Multiplexed(port) = &self.port { port.deadline() } else { None };
        earliest(drain, self.watches.deadline())
    }

    /// Derives all limits from the node's present memory.
    #[cold]
    pub fn set_memory_shares(&mut self, table: &mut ConnectionTable, shares: MemoryShares) {
        table.backpressure.ledger.set_shares(shares, self.dispatcher.shared().memory.request_bytes.get());
        self.dispatcher.set_budget(&table.backpressure.ledger.port);
    }

    /// Tells the dispatcher how full the buffer budget is.
    #[inline]
    pub fn update_memory_pressure(&mut self, table: &ConnectionTable) {
        self.dispatcher.set_memory_pressure(table.backpressure.ledger.port.pressure());
    }

    /// Counts the present size of one connection's buffers, and tells the dispatcher the new memory pressure.
    fn recount_memory(&mut self, table: &mut ConnectionTable, id: ConnectionId) {
        table.recount_memory(id);
        self.update_memory_pressure(table);
    }
}
