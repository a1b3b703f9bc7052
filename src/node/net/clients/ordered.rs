//! Serves a client that speaks the line protocol, the frame protocol or Redis's RESP. Such a connection is *ordered*:
//! it gets its replies in the order of its requests. Other nodes (*peers*) connect to the same port.
//!
//! [`OrderedPort::drive`] is the connection's only driver: it calls the pipeline and the dispatcher, in the order that [`Dispatcher`]
//! describes. It charges the work to the budget of the
//! *turn* (one pass through the event loop). The file also refuses a client if a required certificate is missing, or if
//! the port or the memory is full. The files `reading` and `writing` do the socket's input and output around these steps.
//!
//! The loop answers short reads itself, once the connection's input is confirmed. A request normally
//! gets a *slot* in its connection's queue, which keeps the replies in order. A *simple get* reads one key, and the
//! loop can answer it straight from the input, without a slot.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use raftkv_api::{CloseReason, ErrorCode, Request};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{Moment, NodeId};
use raftkv_interthread::events::ConnectionId;
use raftkv_interthread::status::NodeCondition;
use raftkv_wire::Hello;

use crate::clients::budget::TurnBudget;
use crate::clients::in_flight::{add_timeline, lease_timeline};
use crate::clients::notifications::subscriber_number;
use crate::clients::reserve::{Affordability, LACKS_MEMORY, is_for_operators};
use crate::clients::resp_host::NetHost;
use crate::clients::{LoopPhase, NextStep};
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::limits::TURN_READ_COST_BYTES;
use crate::pipeline::user::has_secret;
use crate::port::{PortCounts, PortHandles};
use crate::tls::TlsPolicy;
use crate::{
    Admission, Dispatcher, GetsProgress, NetLimits, OrderedClient, OtherSide, PendingRequest, RequestPipeline,
    UnreadReply,
};

/// The reason why the loop must stop serving a connection as a client.
pub enum Interruption {
    /// The input is invalid, and the connection closes at once.
    Close(CloseReason),
    /// The node does not serve this client. The client gets this output before the connection closes.
    Refused(BytesMut, CloseReason),
    /// The other side is a peer, which has sent this hello as its first message.
    Hello(Box<Hello>),
}

/// The work that is left after [`OrderedPort::drive`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RemainingWork {
    /// The connection waits for its socket or for consensus.
    Nothing,
    /// The loop has answered requests itself. These replies wait in their slots, like replies from consensus.
    EncodeReplies,
}

/// Whether the port serves a connection. The loop answers reads only for an `Accepted` connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Acceptance {
    Accepted,
    /// The port requires a certificate, and the connection has shown none.
    LacksCertificate,
    /// The connection is one of a few beyond the clients' limit. This *reserve* lets peers connect to a full port.
    InReserve,
    /// The node can't afford the connection.
    LacksMemory,
}

impl Acceptance {
    #[inline]
    fn from_connection(connection: &OpenConnection) -> Acceptance {
        if connection.transport.lacks_certificate() {
            Acceptance::LacksCertificate
        } else if connection.reserve_deadline.is_some() {
            Acceptance::InReserve
        } else if connection.affordability == Affordability::InReserve {
            Acceptance::LacksMemory
        } else {
            Acceptance::Accepted
        }
    }
}

/// The state that the ordered connections of one loop share.
pub struct OrderedPort {
    node: NodeId,
    limits: Arc<NetLimits>,
    counts: Arc<PortCounts>,
    tls: TlsPolicy,
    resp_host: Arc<NetHost>,
    clock: fn() -> Moment,
    /// The current connection's requests that may start now. All connections reuse this list, so the dispatcher must
    /// empty it before the loop serves the next connection.
    pending: Vec<PendingRequest>,
}

impl OrderedPort {
    pub fn new(port: &PortHandles, resp_host: Arc<NetHost>) -> OrderedPort {
        OrderedPort {
            node: port.node,
            limits: Arc::clone(&port.limits),
            counts: Arc::clone(&port.counts),
            tls: port.tls.clone(),
            resp_host,
            clock: port.clock,
            pending: Vec::new(),
        }
    }

    pub fn for_further_loop(&self, port: &PortHandles) -> OrderedPort {
        OrderedPort::new(port, Arc::clone(&self.resp_host))
    }

    pub fn open(&self, id: ConnectionId, remote: IpAddr, dispatcher: &Dispatcher) -> OrderedClient {
        let number = subscriber_number(dispatcher.loop_id(), id);
        let mut pipeline = RequestPipeline::new(self.node, Arc::clone(&self.limits), self.resp_host.clone(), number);
        pipeline.admits_redis = !dispatcher.shared().status.conditions.has(NodeCondition::Removed);
        if !dispatcher.shared().served.has_caught_up() {
            pipeline.await_prefixes();
        }
        OrderedClient::new(dispatcher.loop_id(), id, remote, pipeline)
    }

    /// Decodes the connection's requests, answers or submits them, and encodes the ready replies. `now` is the start of
    /// this turn.
    #[inline]
    pub fn drive(
        &mut self,
        connection: &mut OpenConnection,
        dispatcher: &mut Dispatcher,
        budget: &mut TurnBudget,
        now: Instant,
    ) -> Result<RemainingWork, Interruption> {
        let acceptance = Acceptance::from_connection(connection);
        let ConnectionRole::Ordered(client) = &mut connection.role else { return Ok(RemainingWork::Nothing) };
        dispatcher.refresh_user(client, || connection.transport.certificate_name()).map_err(Interruption::Close)?;
        client.has_round_ended = false;
        if acceptance == Acceptance::Accepted
            && client.pipeline.may_have_simple_gets()
            && self.reply_to_simple_gets(client, dispatcher, budget, now) == GetsProgress::AwaitsRound
        {
            return Ok(RemainingWork::Nothing);
        }
        client.take_held_reads(&mut self.pending);
        // An error must wait until `submit` has emptied `pending`, because the next connection reuses that list.
        let mut other_side = self.run_pipeline(client, dispatcher, budget);
        if acceptance != Acceptance::Accepted {
            self.accept_or_refuse(connection, dispatcher)?;
        }

        let mut remaining = RemainingWork::Nothing;
        let ConnectionRole::Ordered(client) = &mut connection.role else { return Ok(remaining) };
        if let Some(first) = self.pending.first() {
            // Consensus may have changed the users during the decoding.
            if let Err(reason) = dispatcher.refresh_user(client, || connection.transport.certificate_name()) {
                other_side = Err(reason);
            } else if !matches!(first.request, Request::WriteGroup(_)) {
                // Most writes come in write groups, so the quick test above spares them the attempt to read.
                remaining = self.reply_to_pending_reads(client, &mut connection.unread, dispatcher, budget, now);
            }
        }
        dispatcher.submit(client, &mut self.pending, &self.clock);
        budget.spend(dispatcher.take_work_bytes());
        match other_side {
            Ok(OtherSide::Client) => Ok(remaining),
            Ok(OtherSide::Peer(hello)) => Err(Interruption::Hello(hello)),
            Err(reason) => Err(Interruption::Close(reason)),
        }
    }

    /// Answers the confirmed simple gets at the front of the input, straight into the output. After `connection_requests_max` gets,
    /// the method stops if the turn's budget is spent. Returns the progress of the last batch.
    fn reply_to_simple_gets(
        &self,
        client: &mut OrderedClient,
        dispatcher: &mut Dispatcher,
        budget: &mut TurnBudget,
        now: Instant,
    ) -> GetsProgress {
        let output_before = client.pipeline.requests.output().len();
        let mut replied = 0;
        let progress = loop {
            let progress = dispatcher.read_gets(client, &self.clock);
            let GetsProgress::Replied(gets) = progress else { break progress };
            replied += gets;
            budget.spend(gets * TURN_READ_COST_BYTES);
            self.trace_lease_read(client, now);
            let must_yield = replied >= self.limits.connection_requests_max && budget.is_spent();
            if must_yield || !client.pipeline.may_have_simple_gets() {
                break progress;
            }
        };
        budget.spend(client.pipeline.requests.output().len() - output_before);
        progress
    }

    /// Decodes requests into `pending`, encodes the ready replies, and charges that work.
    #[inline]
    fn run_pipeline(
        &mut self,
        client: &mut OrderedClient,
        dispatcher: &mut Dispatcher,
        budget: &mut TurnBudget,
    ) -> Result<OtherSide, CloseReason> {
        let output_before = client.pipeline.requests.output().len();
        let held_before = client.pipeline.requests.held_bytes();
        client.pipeline.set_feature_level(dispatcher.shared().served.level());
        let other_side = client.pipeline.decode_and_dispatch(dispatcher.admission_mut(), &mut self.pending);
        if client.pipeline.requests.has_read_behind_writes() {
            dispatcher.interleave_reads(client, &mut self.pending);
        }
        // Charge the size of the new output or the size of the consumed replies, whichever is larger. A protocol may
        // filter a large reply, and write only a small part.
        let taken_bytes = held_before.saturating_sub(client.pipeline.requests.held_bytes());
        budget.spend(client.pipeline.requests.output().len().saturating_sub(output_before).max(taken_bytes));
        other_side
    }

    /// Answers the confirmed short reads at the front of `pending`, into their slots. Such a reply may have to wait for
    /// a slow client, so `unread` remembers the first read for the log of slow requests.
    #[inline(never)]
    fn reply_to_pending_reads(
        &mut self,
        client: &mut OrderedClient,
        unread: &mut Option<UnreadReply>,
        dispatcher: &mut Dispatcher,
        budget: &mut TurnBudget,
        now: Instant,
    ) -> RemainingWork {
        let caller = client.pipeline.caller();
        let mut on_read = |request: &Request| {
            if unread.is_none() {
                *unread = UnreadReply::new(request, caller);
            }
        };
        let mut remaining = RemainingWork::Nothing;
        while let Some(work_bytes) = dispatcher.read_pending(client, &mut self.pending, &self.clock, &mut on_read) {
            remaining = RemainingWork::EncodeReplies;
            budget.spend(work_bytes);
            self.trace_lease_read(client, now);
        }
        remaining
    }

    /// A traced connection joins no read round, so only the lease can have confirmed its read.
    #[inline(always)]
    fn trace_lease_read(&self, client: &mut OrderedClient, turn_start: Instant) {
        if let Some(trace) = &mut client.trace {
            add_timeline(trace, lease_timeline(self.node, raftkv_clock::instant() - turn_start));
        }
    }

    /// Decides about a connection that is not accepted yet. Call this method before the connection's requests are
    /// answered or submitted, so that no refused request takes effect.
    #[cold]
    fn accept_or_refuse(
        &mut self,
        connection: &mut OpenConnection,
        dispatcher: &mut Dispatcher,
    ) -> Result<(), Interruption> {
        let acceptance = Acceptance::from_connection(connection);
        let ConnectionRole::Ordered(client) = &mut connection.role else { return Ok(()) };
        // During the detection, the other side may still be a peer, which must not be refused here.
        if client.pipeline.protocol.detection().is_some() {
            assert!(self.pending.is_empty(), "a connection has no requests before it has a protocol");
            return Ok(());
        }
        let (code, message, reason) = match acceptance {
            Acceptance::LacksCertificate => {
                if self.pending.iter().any(|pending| has_secret(&pending.request)) {
                    self.tls.note_secret(connection.remote, &connection.transport);
                }
                let message = self.tls.refuse_client(connection.remote, &connection.transport);
                (ErrorCode::TlsRequired, message, CloseReason::Unauthenticated)
            }
            Acceptance::InReserve if self.counts.is_overfull() => {
                let connections = self.limits.connections_max;
                let message =
                    format!("all {connections} connections for clients are taken; try again later, or elsewhere");
                (ErrorCode::Busy, message, CloseReason::TooManyConnections)
            }
            Acceptance::LacksMemory if !self.pending.iter().all(|pending| is_for_operators(&pending.request)) => {
                (ErrorCode::Busy, LACKS_MEMORY.to_string(), CloseReason::BufferBudgetFull)
            }
            Acceptance::InReserve | Acceptance::LacksMemory | Acceptance::Accepted => {
                // Another client has left meanwhile, so this client no longer needs the reserve.
                connection.reserve_deadline = None;
                return Ok(());
            }
        };
        dispatcher.close_ordered(client, &mut self.pending);
        Err(Interruption::Refused(client.pipeline.refuse(code, &message), reason))
    }

    /// Decides what the connection does next, after the loop has written to its socket.
    #[inline]
    pub fn next_step(&self, connection: &mut OpenConnection, admission: &Admission, phase: LoopPhase) -> NextStep {
        let may_write_more = connection.may_write_more();
        let ConnectionRole::Ordered(client) = &mut connection.role else { return NextStep::Wait };
        let pipeline = &mut client.pipeline;
        pipeline.shrink_buffers();
        // A stopping node will never answer the remaining requests. A Redis client repeats them only after a close. A socket with
        // unread input must linger, because a reset could destroy the last replies.
        let has_open_request = !pipeline.requests.is_drained() || pipeline.has_unconfirmed_get;
        let is_left_over = phase == LoopPhase::Stopping
            && (connection.readable || (pipeline.protocol.retries_only_after_close() && has_open_request))
            && !pipeline.requests.has_output()
            && !pipeline.requests.has_work(admission);
        if let Some(reason) = pipeline.finished().or(is_left_over.then_some(CloseReason::Stopping)) {
            // A drain ends only between two requests. The rest of the client's pipeline may have waited in the socket.
            if phase == LoopPhase::Running && connection.readable && pipeline.wants_input() {
                return NextStep::Read;
            }
            if pipeline.input.has_ended() {
                return NextStep::Close(reason);
            }
            return NextStep::Linger(reason);
        }
        // A watcher such as netcat may end its input and go on reading. Until the next write, such a watcher looks like
        // a disconnected watcher. So the node closes the watcher's connection if clients use more than half of the
        // port's connections.
        if pipeline.input.has_ended()
            && pipeline.protocol.is_watching()
            && self.counts.clients() > self.limits.connections_max / 2
        {
            return NextStep::Close(CloseReason::Finished);
        }
        if pipeline.requests.unread_bytes() > 2 * self.limits.connection_buffered_bytes_max {
            return NextStep::Close(CloseReason::TooMuchUnread);
        }
        let has_work = pipeline.requests.has_work(admission) || may_write_more;
        let has_unread_input = connection.readable && pipeline.wants_input() && !mutant(Guard::UnreadRemembered);
        if has_work {
            NextStep::Continue
        } else if let Some(reply_bytes) = pipeline.requests.awaited_reply_bytes() {
            NextStep::AwaitMemory(reply_bytes)
        } else if has_unread_input {
            NextStep::Read
        } else {
            NextStep::Wait
        }
    }
}

#[cfg(any(test, feature = "mutants"))]
impl OrderedPort {
    /// The number of Redis clients at all loops of the port.
    pub fn redis_clients(&self) -> usize {
        self.resp_host.clients()
    }

    pub fn check_invariants(&self) {
        assert!(self.pending.is_empty(), "the next connection would get the requests {:?}", self.pending);
        self.resp_host.check_invariants();
    }
}
