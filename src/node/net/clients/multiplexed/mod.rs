//! The steps of one multiplexed connection on the HTTP port, which has loops of its own. The caller reads and writes the socket.
//!
//! A [`MultiplexedProtocol`] turns the bytes of a connection into requests for the dispatcher, and their answers into bytes.
//!
//! A clean stop has two steps. While the port *drains*, its connections send their clients elsewhere, and finish the requests that
//! they have. Consensus stops after that.

pub(crate) mod protocol;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use raftkv_api::access::Caller;
use raftkv_api::{Answer, CloseReason};
use raftkv_base::Moment;
use raftkv_interthread::events::ConnectionId;
use raftkv_metrics::NetCounters;

use crate::clients::{LoopPhase, NextStep};
use crate::connections::ConnectionTable;
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::connections::pauses::pause_in;
use crate::connections::socket::Socket;
use crate::dispatcher::write_pattern::WritePattern;
use crate::listening::{ConnectionPool, ListenerSettings, MONITORING_BUFFERED_BYTES_MAX};
use crate::port::{PortCounts, PortHandles};
use crate::tls::TlsPolicy;
use crate::{CallTag, ConnectionPhase, Dispatcher, MultiplexedProtocol, NetLimits, PortState, Remote, RequestContext};

/// The longest time for which a port drains.
const DRAIN_MAX: Duration = Duration::from_millis(500);
/// The work of a protocol for one call, which the few bytes of its answer do not show.
const CALL_COST_BYTES: usize = 3 * 1024;
/// A connection keeps a written buffer up to this size for its next answers.
const KEPT_OUTPUT_BYTES: usize = 16 * 1024;
/// It keeps none while the buffers of the port hold more. Otherwise thousands of quiet connections would fill the budget.
const KEEPING_BYTES_MAX: usize = 1024 * KEPT_OUTPUT_BYTES;

/// Makes the protocol of a connection that the listener with this index has accepted at this running time.
pub type ProtocolFactory = Arc<dyn Fn(usize, Moment) -> Box<dyn MultiplexedProtocol> + Send + Sync>;

pub struct MultiplexedSettings {
    pub listeners: Vec<ListenerSettings>,
    pub limits: NetLimits,
    /// The first loop of the port writes them.
    pub counters: Arc<NetCounters>,
    pub open: ProtocolFactory,
}

#[derive(Clone)]
pub struct MultiplexedPort {
    open: ProtocolFactory,
    counts: Arc<PortCounts>,
    tls: TlsPolicy,
    clock: fn() -> Moment,
    /// The start of this turn, on the node's clock and on the loop's.
    now: Moment,
    turn_began: Instant,
    /// See [`PortState::paused`].
    paused: Duration,
    drain: Drain,
    /// Each loop of the port calls it once.
    after_drain: Arc<dyn Fn() + Send + Sync>,
}

/// How far one loop of the HTTP port is in a clean stop.
///
/// | state | event | next state |
/// |---|---|---|
/// | `NotBegun` | the node is about to stop, or consensus has ended | `Until`; each protocol gets a step to tell its client |
/// | `Until` | no protocol delays the drain any more, or the time is over | `Over`; the loop calls `after_drain` |
#[derive(Clone, Copy, PartialEq, Eq)]
enum Drain {
    NotBegun,
    Until(Instant),
    Over,
}

pub struct MultiplexedClient {
    protocol: Box<dyn MultiplexedProtocol>,
    pub output: BytesMut,
    /// The written part of the output. Its memory stays until the rest is written.
    written_bytes: usize,
    /// [`MultiplexedProtocol::wakes_at`], on both clocks.
    wake: Option<(Moment, Instant)>,
    /// The caller of its last request. The loop's work for the connection counts against that user's share.
    pub caller: Caller,
    /// Too many of its calls wait for the scheduler.
    is_input_paused: bool,
    /// The answers from consensus since the last step.
    new_answers: usize,
    write_pattern: WritePattern,
    is_due: bool,
    is_long_lived: bool,
    input_ended: bool,
}

impl std::fmt::Debug for MultiplexedClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.protocol.phase().fmt(f)
    }
}

impl MultiplexedClient {
    pub fn buffered_bytes(&self) -> usize {
        self.protocol.held_bytes() + self.output.capacity() + self.written_bytes
    }

    pub fn wakes_at(&self) -> Option<Instant> {
        self.wake.map(|(_, at)| at)
    }

    /// Returns whether the protocol's timer is due.
    pub fn wake_if_due(&mut self, now: Instant) -> bool {
        let is_due = self.wake.take_if(|(_, at)| *at <= now).is_some();
        self.is_due |= is_due;
        is_due
    }

    pub fn wants_input(&self) -> bool {
        !self.is_input_paused && self.protocol.wants_input()
    }

    /// The protocol takes a step even without an event, so that it notices a change of the node.
    pub fn wake(&mut self) {
        self.is_due = true;
    }

    /// `None`: a close could lose a request or an answer.
    pub fn idle_since(&self) -> Option<Moment> {
        match self.protocol.phase() {
            ConnectionPhase::Idle { since } if self.output.is_empty() => Some(since),
            _ => None,
        }
    }

    /// Without bytes, the client has ended its output.
    pub fn on_input(&mut self, bytes: &[u8], socket: &Socket) {
        if bytes.is_empty() {
            self.input_ended = true;
            self.protocol.on_end();
        } else if let Some(successor) = self.protocol.on_bytes(bytes) {
            self.protocol = successor;
            socket.prepare_multiplexing();
        }
    }

    #[inline]
    pub fn on_answer(&mut self, tag: CallTag, answer: Answer) {
        self.new_answers += 1;
        self.protocol.on_answer(tag, answer);
    }

    pub fn announce_close(&mut self) {
        self.protocol.announce_close(&mut self.output);
    }

    fn has_work(&self) -> bool {
        self.output.is_empty() && (self.is_due || self.protocol.has_work())
    }

    fn on_written(&mut self, bytes: usize, port_bytes: usize) {
        self.written_bytes += bytes;
        if self.output.is_empty() {
            let allocated_bytes = std::mem::take(&mut self.written_bytes) + self.output.capacity();
            if allocated_bytes > KEPT_OUTPUT_BYTES || port_bytes > KEEPING_BYTES_MAX {
                self.output = BytesMut::new();
            }
        }
    }
}

impl MultiplexedPort {
    pub fn new(port: &PortHandles, open: ProtocolFactory, after_drain: Arc<dyn Fn() + Send + Sync>) -> MultiplexedPort {
        MultiplexedPort {
            open,
            counts: Arc::clone(&port.counts),
            tls: port.tls.clone(),
            clock: port.clock,
            now: (port.clock)(),
            turn_began: Instant::now(),
            paused: Duration::ZERO,
            drain: Drain::NotBegun,
            after_drain,
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        if let Drain::Until(until) = self.drain { Some(until) } else { None }
    }

    pub fn open(&self, listener: usize) -> MultiplexedClient {
        MultiplexedClient {
            protocol: (self.open)(listener, self.now - self.paused),
            output: BytesMut::new(),
            written_bytes: 0,
            wake: None,
            caller: Caller::ANONYMOUS,
            is_input_paused: false,
            new_answers: 0,
            write_pattern: WritePattern::default(),
            is_due: true,
            is_long_lived: false,
            input_ended: false,
        }
    }

    pub fn begin_turn(&mut self, now: Instant) {
        let previous = std::mem::replace(&mut self.now, (self.clock)());
        if let Some(pause) = pause_in(self.now.since(previous)) {
            self.paused += pause;
        }
        self.turn_began = now;
    }

    pub fn begin_drain(&mut self, table: &mut ConnectionTable) {
        if self.drain != Drain::NotBegun {
            return;
        }
        self.drain = Drain::Until(table.now() + DRAIN_MAX);
        for id in table.ids() {
            if let Some(client) = table.get_mut(id).and_then(OpenConnection::multiplexed) {
                client.wake();
                table.schedule_write(id);
            }
        }
    }

    pub fn maybe_end_drain(&mut self, table: &ConnectionTable) {
        let Drain::Until(until) = self.drain else { return };
        let delays = |(_, connection): (_, &OpenConnection)| match &connection.role {
            ConnectionRole::Multiplexed(client) => client.protocol.delays_drain(),
            _ => false,
        };
        if until <= table.now() || !table.iter().any(delays) {
            self.drain = Drain::Over;
            (self.after_drain)();
        }
    }

    /// Lets the protocol work, if it has work. Returns the cost of that work, with the size of the new output.
    pub fn advance(&self, table: &mut ConnectionTable, id: ConnectionId, dispatcher: &mut Dispatcher) -> usize {
        let mut cost_bytes = 0;
        if table.get_mut(id).and_then(OpenConnection::multiplexed).is_some_and(|client| client.has_work()) {
            self.with_context(table, id, dispatcher, |client, context| {
                client.is_due = false;
                client.protocol.advance(&mut client.output, context);
                cost_bytes = client.output.len() + CALL_COST_BYTES * std::mem::take(&mut client.new_answers);
            });
        }
        if let Some(client) = table.get_mut(id).and_then(OpenConnection::multiplexed) {
            client.is_input_paused = dispatcher.waiting().is_over_share(id);
        }
        cost_bytes + dispatcher.take_work_bytes()
    }

    /// The connection is about to close, or to linger. Returns its unwritten output.
    pub fn end(&self, table: &mut ConnectionTable, id: ConnectionId, dispatcher: &mut Dispatcher) -> BytesMut {
        self.with_context(table, id, dispatcher, |client, context| client.protocol.on_close(context));
        dispatcher.close_multiplexed(id);
        let Some(client) = table.get_mut(id).and_then(OpenConnection::multiplexed) else { return BytesMut::new() };
        if std::mem::take(&mut client.is_long_lived) {
            self.counts.remove_long_lived();
        }
        std::mem::take(&mut client.output)
    }

    fn with_context(
        &self,
        table: &mut ConnectionTable,
        id: ConnectionId,
        dispatcher: &mut Dispatcher,
        work: impl FnOnce(&mut MultiplexedClient, &mut RequestContext<'_>),
    ) {
        let buffered_bytes = table.memory().total_bytes();
        let Some(connection) = table.get_mut(id) else { return };
        let ConnectionRole::Multiplexed(client) = &mut connection.role else { return };
        let state = PortState {
            now: self.now,
            paused: self.paused,
            lacks_certificate: connection.transport.lacks_certificate(),
            buffered_bytes,
            long_lived_connections: if client.is_long_lived { 0 } else { self.counts.long_lived() },
            is_draining: self.drain != Drain::NotBegun,
        };
        let certificate_name = || connection.transport.certificate_name();
        let remote = Remote { address: connection.remote.ip(), certificate_name: &certificate_name };
        let mut context = RequestContext::new(dispatcher, id, state, &self.clock, remote);
        work(client, &mut context);
        client.caller = context.caller.unwrap_or(client.caller);
        if context.has_seen_secret {
            self.tls.note_secret(connection.remote, &connection.transport);
        }
        if let Some(unread) = context.unread {
            connection.unread.get_or_insert(*unread);
        }
        let writes = context.writes;
        dispatcher.note_step_writes(id, &mut client.write_pattern, writes);
        self.update_long_lived_count(client);
        let wakes_at = client.protocol.wakes_at();
        if wakes_at != client.wake.map(|(at, _)| at) {
            client.wake = wakes_at.map(|at| (at, self.turn_began + at.since(state.running_time())));
        }
    }

    #[inline(always)]
    fn update_long_lived_count(&self, client: &mut MultiplexedClient) {
        let is_long_lived = client.protocol.phase() == ConnectionPhase::LongLived;
        let was_long_lived = std::mem::replace(&mut client.is_long_lived, is_long_lived);
        if is_long_lived && !was_long_lived {
            self.counts.add_long_lived();
        } else if was_long_lived && !is_long_lived {
            self.counts.remove_long_lived();
        }
    }

    /// The socket has taken `written_bytes`, and takes no more in this turn. `port_bytes`: the buffers of the whole port.
    pub fn next_step(
        connection: &mut OpenConnection,
        written_bytes: usize,
        port_bytes: usize,
        phase: LoopPhase,
    ) -> NextStep {
        if connection.pool == ConnectionPool::Monitoring && connection.buffered_bytes() > MONITORING_BUFFERED_BYTES_MAX
        {
            return NextStep::Close(CloseReason::BufferBudgetFull);
        }
        let may_write_more = connection.may_write_more();
        let has_unread_input = connection.has_wanted_input();
        let Some(client) = connection.multiplexed() else { return NextStep::Wait };
        client.on_written(written_bytes, port_bytes);
        match client.protocol.phase() {
            ConnectionPhase::Broken(reason) => NextStep::Close(reason),
            ConnectionPhase::Finished if client.output.is_empty() && client.input_ended => {
                NextStep::Close(CloseReason::Finished)
            }
            ConnectionPhase::Finished if client.output.is_empty() => NextStep::Linger(CloseReason::Finished),
            _ if may_write_more || client.has_work() => NextStep::Continue,
            _ if has_unread_input && phase == LoopPhase::Running => NextStep::Read,
            _ => NextStep::Wait,
        }
    }
}

/// The clients' connections that may give way to a new one, each with the time since which it is idle.
pub fn idle_connections(table: &ConnectionTable) -> impl Iterator<Item = (Moment, ConnectionId)> {
    let of_clients = table.iter().filter(|(_, connection)| connection.pool == ConnectionPool::Clients);
    of_clients.filter_map(|(id, connection)| Some((connection.idle_since()?, id)))
}
