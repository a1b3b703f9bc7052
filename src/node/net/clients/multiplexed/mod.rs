//! Serves an HTTP or gRPC connection on an event loop of the HTTP port. Such a connection is *multiplexed*: it may have
//! several *calls* (HTTP requests or gRPC streams) open, and get their replies in any order.
//!
//! A [`MultiplexedProtocol`] turns the bytes of the connection into requests for the dispatcher, and turns the replies
//! into bytes. The protocol works in *steps* of bounded size. This file decides when the protocol takes a step, and
//! keeps the protocol's output buffer and timer. The files `reading` and `writing` do the socket's input and output.
//!
//! A clean stop of the node has two parts. First the port *drains*: its connections tell their clients to go elsewhere,
//! and finish their open requests. Consensus stops only after the drain.

pub(crate) mod protocol;
mod retry_pacer;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use raftkv_api::access::Caller;
use raftkv_api::{CloseReason, ReplyResult};
use raftkv_base::Moment;
use raftkv_interthread::client_shares::ClientActivity;
use raftkv_interthread::events::ConnectionId;
use raftkv_metrics::NetCounters;

use self::retry_pacer::RetryPacer;
use crate::clients::reserve::Affordability;
use crate::clients::{LoopPhase, NextStep};
use crate::connections::ConnectionTable;
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::connections::pauses::pause_in;
use crate::dispatcher::write_pattern::WritePattern;
use crate::listening::{ConnectionPool, ListenerSettings, MONITORING_BUFFERED_BYTES_MAX};
use crate::network::Socket;
use crate::port::{PortCounts, PortHandles};
use crate::tls::TlsPolicy;
use crate::{
    BudgetSizing, CallTag, ConnectionPhase, Dispatcher, MultiplexedProtocol, NetLimits, OutputPool, PendingInput,
    PortMemory, PortState, Remote, RequestContext, SharedOutput,
};

/// The longest time for which a port drains.
const DRAIN_MAX: Duration = Duration::from_millis(500);
/// The estimated work of a protocol for one call, in bytes. The loop charges this cost to its work budget in addition
/// to the size of the output. Most replies are small, so their size alone would understate the work.
const CALL_COST_BYTES: usize = 3 * 1024;
/// A connection reuses its output buffer for the next replies, if the buffer is at most this large.
const KEPT_OUTPUT_BYTES: usize = 16 * 1024;

/// Creates the protocol of a new connection. The first argument is the index of the connection's listener. The second
/// argument is the *unpaused time*: the node's clock without the pauses of the process.
pub type ProtocolFactory = Arc<dyn Fn(usize, Moment) -> Box<dyn MultiplexedProtocol> + Send + Sync>;

/// The settings of the HTTP port.
pub struct MultiplexedSettings {
    pub listeners: Vec<ListenerSettings>,
    pub limits: NetLimits,
    pub connection_sizing: BudgetSizing,
    /// The counters of the port's first loop.
    pub counters: Arc<NetCounters>,
    pub open: ProtocolFactory,
}

/// The state that the multiplexed connections of one loop share.
#[derive(Clone)]
pub struct MultiplexedPort {
    open: ProtocolFactory,
    counts: Arc<PortCounts>,
    tls: TlsPolicy,
    clock: fn() -> Moment,
    /// The start of this *turn* (one pass through the event loop), on the node's clock.
    now: Moment,
    /// The start of this turn as an `Instant`, for the loop's deadlines.
    turn_began: Instant,
    /// See [`PortState::paused`].
    paused: Duration,
    drain: Drain,
    retries: RetryPacer,
    /// Each loop of the port calls this function once, when its drain is over.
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

/// The protocol and the output of one multiplexed connection.
pub struct MultiplexedClient {
    protocol: Box<dyn MultiplexedProtocol>,
    pub output: BytesMut,
    /// The number of bytes written from `output` since it was last empty. These bytes still occupy the buffer's
    /// allocation, so they count as buffered until all output is written.
    written_bytes: usize,
    /// The protocol's timer ([`MultiplexedProtocol::wakes_at`]), on two clocks. The `Moment` is an *unpaused time*: the
    /// node's clock without the pauses of the process. The `Instant` is for the loop's deadlines.
    wake: Option<(Moment, Instant)>,
    /// The login of the last request. The loop charges its work for this connection to that user.
    pub caller: Caller,
    /// A live page has sent the last HTTP request. This only labels measurements: no limit depends on it.
    pub is_from_page: bool,
    /// Whether too many calls of this connection wait for admission. If so, the loop does not read from the socket.
    is_input_paused: bool,
    /// The number of replies from consensus since the protocol's last step.
    new_replies: usize,
    write_pattern: WritePattern,
    /// The protocol must take a step, even if it reports no work.
    is_due: bool,
    /// Whether the port counts this connection as long-lived, for example because it has a watch. The port limits the
    /// number of long-lived connections.
    pub is_long_lived: bool,
    /// See [`PortState::has_awaited_turn`].
    pub has_awaited_turn: bool,
    /// The client has closed its side of the connection.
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

    pub fn reply_bytes(&self) -> usize {
        self.protocol.reply_bytes() + self.output.capacity() + self.written_bytes
    }

    pub fn pending_input(&self) -> PendingInput {
        self.protocol.pending_input()
    }

    /// See [`MultiplexedProtocol::reset_uploads`].
    pub fn reset_uploads(&mut self) -> bool {
        self.protocol.reset_uploads()
    }

    /// See [`MultiplexedProtocol::widen_window`].
    pub fn widen_window(&mut self, bytes_min: usize) {
        self.protocol.widen_window(bytes_min);
    }

    pub fn share_output(&mut self, shared: &mut SharedOutput, pool: &OutputPool) {
        shared.take_from(&mut self.output, pool);
        self.written_bytes = 0;
    }

    pub fn wakes_at(&self) -> Option<Instant> {
        self.wake.map(|(_, at)| at)
    }

    /// Schedules a step if the protocol's timer has expired. Returns true in that case.
    pub fn wake_if_due(&mut self, now: Instant) -> bool {
        let is_due = self.wake.take_if(|(_, at)| *at <= now).is_some();
        self.is_due |= is_due;
        is_due
    }

    pub fn wants_input(&self) -> bool {
        !self.is_input_paused && self.protocol.wants_input()
    }

    /// Schedules a step without an event, so that the protocol notices a change of the node's state.
    pub fn wake(&mut self) {
        self.is_due = true;
    }

    /// The time since which the connection has been idle. Returns `None` if a close could lose a request or a reply.
    pub fn idle_since(&self) -> Option<Moment> {
        match self.protocol.phase() {
            ConnectionPhase::Idle { since } if self.output.is_empty() => Some(since),
            _ => None,
        }
    }

    /// Passes the bytes of one read to the protocol. An empty slice means that the client has ended its input.
    pub fn on_input(&mut self, bytes: &[u8], socket: &mut Socket) {
        if bytes.is_empty() {
            self.input_ended = true;
            self.protocol.on_end();
        } else if let Some(successor) = self.protocol.on_bytes(bytes) {
            // The client speaks HTTP/2.
            self.protocol = successor;
            socket.prepare_multiplexing();
        }
    }

    #[inline]
    pub fn on_reply(&mut self, tag: CallTag, reply: ReplyResult) {
        self.new_replies += 1;
        self.protocol.on_reply(tag, reply);
    }

    /// See [`MultiplexedProtocol::activity`].
    pub(super) fn activity(&self, last_input: Option<&[u8]>) -> ClientActivity {
        if self.is_from_page {
            return ClientActivity { protocol: "page", request: None };
        }
        self.protocol.activity(last_input)
    }

    pub fn announce_close(&mut self) {
        self.protocol.announce_close(&mut self.output);
    }

    /// Whether the protocol should take a step now. The protocol takes no step until its earlier output is written.
    fn has_work(&self) -> bool {
        self.output.is_empty() && (self.is_due || self.protocol.has_work())
    }

    /// Counts `bytes` as written. Frees the output buffer once it is empty. The connection keeps a small buffer if that
    /// fits into the loop's `spare_bytes`. Otherwise thousands of quiet connections would take much memory.
    fn on_written(&mut self, bytes: usize, spare_bytes: usize) {
        self.written_bytes += bytes;
        if self.output.is_empty() {
            let allocated_bytes = std::mem::take(&mut self.written_bytes) + self.output.capacity();
            if allocated_bytes > KEPT_OUTPUT_BYTES.min(spare_bytes) {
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
            turn_began: raftkv_clock::instant(),
            paused: Duration::ZERO,
            drain: Drain::NotBegun,
            retries: RetryPacer::default(),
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
            is_from_page: false,
            is_input_paused: false,
            new_replies: 0,
            write_pattern: WritePattern::default(),
            is_due: true,
            is_long_lived: false,
            has_awaited_turn: false,
            input_ended: false,
        }
    }

    /// Reads the node's clock, and notes a pause of the process since the last turn.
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

    /// Lets the protocol take one step, if it has work. Returns the cost of that step, which includes the size of the
    /// new output.
    pub fn advance(&mut self, table: &mut ConnectionTable, id: ConnectionId, dispatcher: &mut Dispatcher) -> usize {
        let mut cost_bytes = 0;
        if table.get_mut(id).and_then(OpenConnection::multiplexed).is_some_and(|client| client.has_work()) {
            self.with_context(table, id, dispatcher, |client, context| {
                client.is_due = false;
                client.protocol.advance(&mut client.output, context);
                cost_bytes = client.output.len() + CALL_COST_BYTES * std::mem::take(&mut client.new_replies);
            });
        }
        if let Some(client) = table.get_mut(id).and_then(OpenConnection::multiplexed) {
            client.is_input_paused = dispatcher.waiting().is_over_share(id);
        }
        cost_bytes + dispatcher.take_work_bytes()
    }

    /// Ends the protocol of a connection that is about to close. Returns the output that is not written yet.
    pub fn end(&mut self, table: &mut ConnectionTable, id: ConnectionId, dispatcher: &mut Dispatcher) -> BytesMut {
        self.with_context(table, id, dispatcher, |client, context| client.protocol.on_close(context));
        dispatcher.close_multiplexed(id);
        let Some(client) = table.get_mut(id).and_then(OpenConnection::multiplexed) else { return BytesMut::new() };
        if std::mem::take(&mut client.is_long_lived) {
            self.counts.remove_long_lived();
        }
        std::mem::take(&mut client.output)
    }

    /// Runs `work` with a new [`RequestContext`] for the connection. The context records facts such as the login and
    /// the writes, and this method stores them afterwards. Also updates the protocol's timer.
    fn with_context(
        &mut self,
        table: &mut ConnectionTable,
        id: ConnectionId,
        dispatcher: &mut Dispatcher,
        work: impl FnOnce(&mut MultiplexedClient, &mut RequestContext<'_>),
    ) {
        let memory = PortMemory { backlog_bytes: dispatcher.waiting().bytes(), ..table.backpressure.ledger.port };
        let was_recently_short = table.was_recently_short();
        let Some(connection) = table.get_mut(id) else { return };
        let ConnectionRole::Multiplexed(client) = &mut connection.role else { return };
        let state = PortState {
            now: self.now,
            paused: self.paused,
            lacks_certificate: connection.transport.lacks_certificate(),
            lacks_memory: connection.affordability == Affordability::InReserve,
            memory,
            was_recently_short,
            has_awaited_turn: std::mem::replace(&mut client.has_awaited_turn, connection.memory.awaits_turn),
            is_quick_sender: connection.memory.progress.is_known_as_quick(),
            long_lived_connections: if client.is_long_lived { 0 } else { self.counts.long_lived() },
            is_draining: self.drain != Drain::NotBegun,
        };
        let certificate_name = || connection.transport.certificate_name();
        let remote = Remote { address: connection.remote.ip(), certificate_name: &certificate_name };
        dispatcher.serves_page = client.is_from_page;
        let mut context = RequestContext::new(dispatcher, id, state, &self.clock, remote);
        work(client, &mut context);
        client.caller = context.caller.unwrap_or(client.caller);
        if context.has_seen_secret {
            self.tls.note_secret(connection.remote, &connection.transport);
        }
        if let Some(unread) = context.unread {
            connection.unread.get_or_insert(*unread);
        }
        connection.memory.awaits_window = context.awaits_window;
        connection.memory.has_waited_in_last_step = context.has_waiting_call.get();
        connection.memory.has_waiting_call |= context.has_waiting_call.get();
        let writes = context.writes;
        client.is_from_page = std::mem::take(&mut dispatcher.serves_page);
        dispatcher.note_step_writes(id, &mut client.write_pattern, writes);
        self.update_long_lived_count(client);
        let wakes_at = client.protocol.wakes_at();
        if wakes_at != client.wake.map(|(at, _)| at) {
            let now = state.unpaused_time();
            client.wake = wakes_at.map(|at| {
                let paced = if memory.is_short() { self.retries.pace(now, at) } else { at };
                (at, self.turn_began + paced.since(now))
            });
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

    /// Decides what the connection does next, after its socket has taken `written_bytes`. `spare_bytes` is the memory
    /// that the loop has left for empty buffers.
    pub fn next_step(
        connection: &mut OpenConnection,
        written_bytes: usize,
        spare_bytes: usize,
        phase: LoopPhase,
    ) -> NextStep {
        if connection.pool == ConnectionPool::Monitoring && connection.buffered_bytes() > MONITORING_BUFFERED_BYTES_MAX
        {
            return NextStep::Close(CloseReason::BufferBudgetFull);
        }
        let may_write_more = connection.may_write_more();
        let has_unread_input = connection.has_wanted_input();
        // Shared output frees its memory as it is written.
        let written_bytes = if connection.shared_output.is_empty() { written_bytes } else { 0 };
        let Some(client) = connection.multiplexed() else { return NextStep::Wait };
        client.on_written(written_bytes, spare_bytes);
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

/// The idle connections of clients, each with the time since which it has been idle. To admit a new client, a full port
/// closes the connection that has been idle longest.
pub fn idle_connections(table: &ConnectionTable) -> impl Iterator<Item = (Moment, ConnectionId)> {
    let of_clients = table.iter().filter(|(_, connection)| connection.pool == ConnectionPool::Clients);
    of_clients.filter_map(|(id, connection)| Some((connection.idle_since()?, id)))
}

#[cfg(any(test, feature = "mutants"))]
impl MultiplexedClient {
    /// Asserts that the client has no work left. Call this only for a connection that is in no work queue.
    pub fn check_at_rest(&self, id: ConnectionId) {
        assert!(!self.has_work(), "{id:?} is on no list, but has work in {self:?}; is due: {}", self.is_due);
        let must_close = match self.protocol.phase() {
            ConnectionPhase::Broken(_) => true,
            ConnectionPhase::Finished => self.output.is_empty(),
            _ => false,
        };
        assert!(!must_close, "{id:?} stays open in {self:?}");
        assert!(
            self.written_bytes == 0 || !self.output.is_empty(),
            "the empty output of {id:?} counts {} bytes",
            self.written_bytes
        );
    }
}

#[cfg(any(test, feature = "mutants"))]
impl MultiplexedPort {
    /// The loop takes its next turn at `wakes_at`, unless an event comes earlier.
    pub fn check_invariants(&self, table: &ConnectionTable, dispatcher: &Dispatcher, wakes_at: Option<Instant>) {
        if let Drain::Until(until) = self.drain {
            assert!(until > table.now(), "the drain goes on after {until:?}");
            assert!(
                wakes_at.is_some_and(|at| at <= until),
                "the loop wakes at {wakes_at:?}, but the drain ends at {until:?}"
            );
        }
        for (id, connection) in table.entries() {
            let ConnectionRole::Multiplexed(client) = &connection.role else { continue };
            #[cfg(feature = "mutants")]
            client.protocol.check_invariants();
            if client.is_input_paused {
                // The loop reconsiders the pause after a reply to this connection, and after a write.
                let will_step = connection.is_listed() || connection.has_output() || dispatcher.owes_reply_to(id);
                assert!(will_step, "nothing will resume the input of {id:?}");
            }
        }
    }

    #[cfg(feature = "mutants")]
    pub fn check_idle(&self) {
        self.open(0).protocol.check_idle();
    }
}
