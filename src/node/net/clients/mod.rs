//! The clients of one loop. This file moves bytes between sockets and protocols, and events between the [`Dispatcher`] and consensus.
//! It decides nothing about a request.
//!
//! | file | content |
//! |---|---|
//! | `ordered`, `multiplexed` | the steps of one connection on the node's own port, and on the HTTP port |
//! | `closing`, `lingering` | the reasons to end a connection; its last steps |
//! | `recipients` | the dispatcher's way to the connections |
//! | `budget`, `cost_sampler` | the bound on the work of a turn; samples of that work, which show each client's share |
//! | `meter`, `in_flight` | the stages of requests; slow requests and traces |
//! | `latency_sampler` | the latency of whole requests, in a sample of the turns |
//! | `notifications` | messages for the subscribers of Redis's channels |
//! | `resp_host`, `bounded_cache` | the state that all connections in Redis's protocol share |
//! | `watches`, `postponed_pages` | the pages of the watch engine; large pages that wait for memory |

mod bounded_cache;
mod budget;
mod closing;
mod cost_sampler;
mod delivery;
pub(crate) mod in_flight;
mod latency_sampler;
pub(crate) mod lingering;
mod meter;
pub(crate) mod multiplexed;
mod notifications;
pub(crate) mod ordered;
mod postponed_pages;
mod reading;
mod recipients;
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
use raftkv_metrics::NetCounters;
use raftkv_redis::SharedRedis;
use raftkv_wire::Hello;

use crate::clients::budget::TurnBudget;
use crate::clients::cost_sampler::CostSampler;
use crate::clients::meter::RequestMeter;
use crate::clients::multiplexed::MultiplexedPort;
use crate::clients::notifications::NotificationQueue;
use crate::clients::ordered::OrderedPort;
use crate::clients::postponed_pages::PostponedPages;
use crate::clients::watches::LoopWatches;
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::connections::{ConnectionTable, earliest};
use crate::port::PortHandles;
use crate::tls::TlsPolicy;
use crate::warning_limit::WarningLimit;
use crate::{Admission, BudgetShare, Dispatcher, NetLimits};

/// Users' log filters rely on this name.
const LOG_TARGET: &str = "raftkv_server::net::clients";

pub enum ClientPort {
    Ordered(OrderedPort),
    Multiplexed(MultiplexedPort),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoopPhase {
    Running,
    /// Consensus has ended. The loop only writes the answers that it has.
    Stopping,
}

/// The next step for a connection after the write of a turn.
#[derive(Clone, Copy, Debug)]
pub enum NextStep {
    /// Nothing before its next event.
    Wait,
    /// Another turn.
    Continue,
    /// Another read, as soon as the memory budget allows it.
    Read,
    Linger(CloseReason),
    Close(CloseReason),
}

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
    postponed: PostponedPages,
    /// The buffer for one read. All clients share it.
    chunk: Vec<u8>,
    /// The connections that have just become [`ConnectionRole::Introduced`].
    hellos: VecDeque<(ConnectionId, Box<Hello>)>,
    eviction_warnings: WarningLimit,
}

impl Clients {
    pub fn new(loop_id: LoopId, handles: &PortHandles, port: ClientPort, counters: Arc<NetCounters>) -> Clients {
        let PortHandles { limits, shared, .. } = handles;
        let dispatcher = Dispatcher::new(loop_id, Arc::clone(shared), Arc::clone(&counters), limits.requests_max);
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
            watches: LoopWatches::new(loop_id, Arc::clone(shared), Instant::now()),
            postponed: PostponedPages::default(),
            chunk: vec![0; limits.read_chunk_bytes],
            hellos: VecDeque::new(),
            eviction_warnings: WarningLimit::default(),
        }
    }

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

    pub fn admission(&self) -> &Admission {
        self.dispatcher.admission()
    }

    pub fn flow_of(&mut self, id: ConnectionId, connection: &OpenConnection) -> Flow {
        self.dispatcher.flow_of(connection.requester(), id)
    }

    pub fn budget(&mut self) -> &mut TurnBudget {
        &mut self.budget
    }

    /// The role of a new connection that will get this id.
    pub fn open(&self, id: ConnectionId, remote: IpAddr, listener: usize) -> ConnectionRole {
        match &self.port {
            ClientPort::Ordered(port) => ConnectionRole::Ordered(Box::new(port.open(id, remote, &self.dispatcher))),
            ClientPort::Multiplexed(port) => ConnectionRole::Multiplexed(Box::new(port.open(listener))),
        }
    }

    /// The next connection that claims to be a peer's.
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
        self.resume_pages(table);
        if let ClientPort::Multiplexed(port) = &mut self.port {
            port.maybe_end_drain(table);
        }
    }

    /// Whether pages for watchers or notices for subscribers wait for the next turn.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.watches.has_work() || !self.notifications.is_empty()
    }

    #[inline]
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        let drain = if let ClientPort::Multiplexed(port) = &self.port { port.deadline() } else { None };
        earliest(drain, earliest(self.postponed.deadline(now), self.watches.deadline()))
    }

    /// Tells the admission how full the memory budget is.
    #[inline]
    pub fn update_memory_pressure(&mut self, table: &ConnectionTable) {
        self.dispatcher.set_memory_pressure(table.memory_pressure());
    }

    fn recount_memory(&mut self, table: &mut ConnectionTable, id: ConnectionId) {
        table.recount_memory(id);
        self.update_memory_pressure(table);
    }
}
