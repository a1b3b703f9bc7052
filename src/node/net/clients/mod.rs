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
pub(crate) mod in_flight;
mod latency_sampler;
pub(crate) mod lingering;
mod meter;
pub(crate) mod multiplexed;
mod notifications;
pub(crate) mod ordered;
mod postponed_pages;
mod recipients;
pub(crate) mod resp_host;
mod watches;

use std::collections::VecDeque;
use std::io;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use raftkv_api::{CloseReason, ErrorCode, Reply};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::COUNTED_AT_ONCE_BYTES;
use raftkv_base::{Moment, NodeId};
use raftkv_interthread::events::{ConnectionId, Deliver, FromNet, LoopId, Origin, reply_cost_bytes};
use raftkv_interthread::fair_queue::Flow;
use raftkv_interthread::subscribers::Notice;
use raftkv_metrics::NetCounters;
use raftkv_redis::SharedRedis;
use raftkv_wire::Hello;

use crate::clients::budget::TurnBudget;
use crate::clients::cost_sampler::CostSampler;
use crate::clients::meter::RequestMeter;
use crate::clients::multiplexed::MultiplexedPort;
use crate::clients::notifications::{NotificationQueue, deliver_notification};
use crate::clients::ordered::{Interruption, OrderedPort};
use crate::clients::postponed_pages::PostponedPages;
use crate::clients::recipients::TableRecipients;
use crate::clients::watches::LoopWatches;
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::connections::{ConnectionTable, earliest};
use crate::pipeline::user::has_secret;
use crate::port::PortHandles;
use crate::tls::TlsPolicy;
use crate::warning_limit::WarningLimit;
use crate::{Admission, BudgetShare, Dispatcher, NetLimits, Outgoing};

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

    // ---- reading -------------------------------------------------------------------------------------------

    /// Reads from a client, and passes its requests on. [`Clients::write_answers`] writes the answers of this turn.
    pub fn read_requests(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, id: ConnectionId) {
        let spent_before = self.budget.spent_bytes();
        self.read(table, consensus, id);
        self.count_cost(table, id, spent_before);
    }

    #[inline]
    fn read(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, id: ConnectionId) {
        for _ in 0..self.limits.turn_reads_max {
            let Some(connection) = table.readable_client(id) else { return };
            if connection.transport.is_handshaking() && holds(Guard::TurnHandshakesBounded) {
                self.budget.spend_handshake();
            }
            let bytes_max = self.chunk.len().min(self.dispatcher.waiting().read_bytes_max());
            match connection.read(&mut self.chunk[..bytes_max]) {
                Ok(None) => return,
                Ok(Some(length)) => {
                    self.budget.spend(length);
                    connection.on_client_input(&self.chunk[..length]);
                }
                Err(error) => return self.on_read_error(table, id, &error),
            }
            self.advance(table, consensus, id);
            self.recount_memory(table, id);
            if self.budget.is_spent() {
                return; // the next turn reads the rest
            }
        }
    }

    #[cold]
    fn on_read_error(&mut self, table: &mut ConnectionTable, id: ConnectionId, error: &io::Error) {
        let Some(&OpenConnection { remote, .. }) = table.get(id) else { return };
        if error.kind() == ErrorKind::PermissionDenied {
            self.tls.report(remote, error);
            return self.close(table, id, CloseReason::Unauthenticated);
        }
        log::debug!(target: LOG_TARGET, "net: {remote} can't be read: {error}");
        self.close(table, id, CloseReason::Broken);
    }

    /// Goes on with the TLS handshake of a connection that is [`ConnectionRole::Arriving`]. Returns whether the handshake is complete.
    #[inline(never)]
    pub fn serve_arriving(&mut self, table: &mut ConnectionTable, id: ConnectionId) -> bool {
        let spent_before = self.budget.spent_bytes();
        let is_complete = self.continue_handshake(table, id);
        self.count_cost(table, id, spent_before);
        is_complete
    }

    fn continue_handshake(&mut self, table: &mut ConnectionTable, id: ConnectionId) -> bool {
        let Some(connection) = table.get_mut(id).filter(|connection| connection.readable) else { return false };
        self.budget.spend_handshake();
        match connection.transport.go_on_with_handshake(&mut self.chunk) {
            Err(error) if error.kind() == ErrorKind::Interrupted => table.make_ready(id),
            Err(error) if error.kind() != ErrorKind::WouldBlock => self.on_read_error(table, id, &error),
            _ if connection.transport.is_handshaking() => {
                connection.readable = connection.transport.may_have_input() || connection.input_ended;
                if connection.readable {
                    table.make_ready(id);
                }
            }
            _ => return true,
        }
        false
    }

    pub fn read_lingering(&mut self, table: &mut ConnectionTable, id: ConnectionId) {
        if let Some(connection) = table.get_mut(id)
            && lingering::drop_input(connection, &mut self.chunk, self.limits.turn_reads_max, &mut self.budget)
        {
            table.make_ready(id);
        }
    }

    /// Lets the protocol of a connection work. Returns whether an answer may have made room for more requests.
    fn advance(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, id: ConnectionId) -> bool {
        match &mut self.port {
            ClientPort::Ordered(port) => {
                let now = table.now();
                let Some(connection) = table.get_mut(id) else { return false };
                match port.advance(connection, &mut self.dispatcher, &mut self.budget, now) {
                    Ok(has_answered) => {
                        return (self.dispatcher.has_outgoing() && self.deliver(table, consensus)) || has_answered;
                    }
                    Err(interruption) => self.interrupt(table, id, interruption),
                }
            }
            ClientPort::Multiplexed(port) => {
                self.budget.spend(port.advance(table, id, &mut self.dispatcher));
                table.recount_memory(id);
                while table.memory().exceeds(self.limits.buffered_bytes_max, 0) {
                    self.close_largest(table);
                }
            }
        }
        false
    }

    #[cold]
    fn interrupt(&mut self, table: &mut ConnectionTable, id: ConnectionId, interruption: Interruption) {
        match interruption {
            Interruption::Close(reason) => self.close(table, id, reason),
            Interruption::Refused(output, reason) => self.linger(table, id, output, reason),
            Interruption::Hello(hello) => {
                if let Some(connection) = table.get_mut(id)
                    && let Some(client) = connection.ordered()
                {
                    connection.role = ConnectionRole::Introduced { input: client.pipeline.take_rest() };
                    self.hellos.push_back((id, hello));
                }
            }
        }
    }

    // ---- to consensus, and back ----------------------------------------------------------------------------

    /// Delivers everything that the dispatcher has, also the requests that several connections share.
    #[inline]
    pub fn end_batch(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver) {
        self.dispatcher.admit_waiting(self.clock, &mut TableRecipients { table, ready: Moment::ZERO });
        self.dispatcher.end_batch();
        if self.dispatcher.has_outgoing() {
            self.deliver(table, consensus);
        }
    }

    /// Passes the dispatcher's outgoing events on. Returns whether the meter has answered a request itself.
    #[inline(never)]
    fn deliver(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver) -> bool {
        let now = table.now();
        let mut own_replies = Vec::new();
        self.meter.begin_batch();
        for mut outgoing in self.dispatcher.take_outgoing() {
            if let Outgoing::Event {
                event: FromNet::Request { origin, request, handed_on, .. },
                client: Some(id),
                queued_at,
            } = &mut outgoing
            {
                let mut connection = table.get_mut(*id);
                if has_secret(request)
                    && let Some(connection) = &connection
                {
                    self.tls.note_secret(connection.remote, &connection.transport);
                }
                if let Some(reply) = self.meter.try_answer(origin, request, connection.as_deref_mut()) {
                    own_replies.push((*origin, reply));
                    continue;
                }
                *handed_on = self.meter.on_request(origin, request, connection, *queued_at, now);
            }
            self.watches.pass_on(now, outgoing, consensus);
        }
        if own_replies.is_empty() {
            return false;
        }
        for (origin, reply) in own_replies {
            self.budget.spend(reply_cost_bytes(&reply));
            self.pass_reply(table, &origin, reply, Moment::ZERO);
        }
        true
    }

    /// See [`ToNet::Reply`](raftkv_interthread::events::ToNet::Reply).
    pub fn on_reply(&mut self, table: &mut ConnectionTable, origin: Origin, reply: Reply, ready: Moment) {
        if self.watches.takes_reply(&origin, &reply) {
            return;
        }
        self.meter.on_reply(table, &self.dispatcher, &origin, &reply, ready);
        match origin.address.connection().map(|_| reply_cost_bytes(&reply)) {
            Some(bytes @ COUNTED_AT_ONCE_BYTES..) => self.pass_or_postpone(table, origin, reply, bytes, ready),
            _ => self.pass_reply(table, &origin, reply, ready),
        }
    }

    fn pass_reply(&mut self, table: &mut ConnectionTable, origin: &Origin, reply: Reply, ready: Moment) {
        self.dispatcher.on_reply(origin, reply, &mut TableRecipients { table, ready });
    }

    // ---- writing -------------------------------------------------------------------------------------------

    /// Encodes and writes the answers of a connection, and decides its next step.
    pub fn write_answers(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, id: ConnectionId) {
        let spent_before = self.budget.spent_bytes();
        self.encode_answers(table, consensus, id);
        let next = self.write(table, id);
        self.count_cost(table, id, spent_before);
        match next {
            NextStep::Wait => {}
            NextStep::Continue => table.make_ready(id),
            NextStep::Read => {
                // The memory that the client holds now decides. The last count may be older.
                table.recount_memory(id);
                if table.readable_client(id).is_some() {
                    table.make_ready(id);
                }
            }
            NextStep::Linger(reason) => self.linger(table, id, BytesMut::new(), reason),
            NextStep::Close(reason) => self.close(table, id, reason),
        }
        table.update_memory_and_deadline(id);
        self.update_memory_pressure(table);
    }

    #[inline]
    fn encode_answers(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, id: ConnectionId) {
        let has_work = match table.get_mut(id).map(|connection| &mut connection.role) {
            Some(ConnectionRole::Ordered(client)) => client.pipeline.requests().has_work(self.dispatcher.admission()),
            role => matches!(role, Some(ConnectionRole::Multiplexed(_))),
        };
        if has_work {
            while self.advance(table, consensus, id) && !self.budget.is_spent() {}
        }
        // The refusal tells a watcher on a line where to resume.
        if self.phase == LoopPhase::Stopping
            && let Some(origin) = table.get_mut(id).and_then(|connection| connection.ordered()?.waiting_poll())
        {
            let why = format!("node {} is stopping; ask another one", self.node);
            self.pass_reply(table, &origin, Reply::refused(ErrorCode::ShuttingDown, why, None), Moment::ZERO);
        }
    }

    #[inline]
    fn write(&mut self, table: &mut ConnectionTable, id: ConnectionId) -> NextStep {
        let port_bytes = table.memory().total_bytes();
        let bytes_max = self.limits.turn_connection_bytes_max;
        let Some(connection) = table.get_mut(id) else { return NextStep::Wait };
        if let ConnectionRole::Lingering { .. } = connection.role {
            return lingering::write_output(connection, bytes_max, &mut self.budget);
        }
        let written_bytes = match connection.flush(bytes_max) {
            Ok(bytes) => bytes,
            Err(error) => {
                log::debug!(target: LOG_TARGET, "net: {} can't be written: {error}", connection.remote);
                #[cfg(feature = "mutants")]
                crate::mutants::on_broken_write(&error);
                return NextStep::Close(CloseReason::Broken);
            }
        };
        self.budget.spend(written_bytes);
        self.meter.on_written(connection, written_bytes);
        match &self.port {
            ClientPort::Ordered(port) => port.next_step(connection, self.dispatcher.admission(), self.phase),
            ClientPort::Multiplexed(_) => MultiplexedPort::next_step(connection, written_bytes, port_bytes, self.phase),
        }
    }

    // ---- subscribers ---------------------------------------------------------------------------------------

    pub fn add_notifications(&mut self, notifications: Vec<Notice>) {
        self.notifications.add(notifications);
    }

    #[inline]
    pub fn serve_subscribers(&mut self, table: &mut ConnectionTable) {
        if self.notifications.is_empty() {
            return;
        }
        self.budget.renew();
        while !self.budget.is_spent()
            && let Some(notification) = self.notifications.take()
        {
            let lost = deliver_notification(
                table,
                self.dispatcher.loop_id(),
                self.dispatcher.shared(),
                &self.redis,
                &notification,
                &mut self.budget,
            );
            lost.into_iter().for_each(|(id, reason)| self.end_subscriber(table, id, reason));
        }
        self.update_memory_pressure(table);
    }
}
