//! Serves a client that speaks the line protocol, the frame protocol or Redis's RESP. Such a connection is *ordered*:
//! it gets its answers in the order of its requests. Other nodes (*peers*) connect to the same port.
//!
//! This file calls the dispatcher in the order that [`Dispatcher`] describes. It charges the work to the budget of the
//! *turn* (one pass through the event loop). The file also refuses a client if a required certificate is missing, or if
//! the port is full. The files `reading` and `writing` do the socket's input and output around these steps.
//!
//! While the node holds the leader lease, the loop answers short reads itself (a *read by lease*). A request normally
//! gets a *slot* in its connection's queue, which keeps the answers in order. A *simple get* reads one key, and the
//! loop can answer it straight from the input, without a slot.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use raftkv_api::{CloseReason, ErrorCode, Request};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{Moment, NodeId};
use raftkv_interthread::events::ConnectionId;
use raftkv_interthread::status::NodeCondition;
use raftkv_redis::RespHost;
use raftkv_wire::Hello;

use crate::clients::budget::TurnBudget;
use crate::clients::in_flight::{add_timeline, lease_timeline};
use crate::clients::notifications::subscriber_number;
use crate::clients::{LoopPhase, NextStep};
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::pipeline::user::has_secret;
use crate::port::{PortCounts, PortHandles};
use crate::tls::TlsPolicy;
use crate::{
    Admission, Dispatcher, NetLimits, OrderedClient, OtherSide, PendingRequest, RequestPipeline, UnreadAnswer,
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

/// The state that the ordered connections of one loop share.
pub struct OrderedPort {
    node: NodeId,
    limits: Arc<NetLimits>,
    counts: Arc<PortCounts>,
    tls: TlsPolicy,
    resp_host: Arc<dyn RespHost>,
    clock: fn() -> Moment,
    /// The current connection's requests that may start now. All connections reuse this list, so the dispatcher must
    /// empty it before the loop serves the next connection.
    pending: Vec<PendingRequest>,
}

impl OrderedPort {
    pub fn new(port: &PortHandles, resp_host: Arc<dyn RespHost>) -> OrderedPort {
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
        let mut pipeline =
            RequestPipeline::new(self.node, Arc::clone(&self.limits), Arc::clone(&self.resp_host), number);
        pipeline.admits_redis = !dispatcher.shared().status.conditions.has(NodeCondition::Removed);
        OrderedClient::new(dispatcher.loop_id(), id, remote, pipeline)
    }

    /// Decodes the connection's requests, answers or submits them, and encodes the ready answers. `now` is the start of
    /// this turn.
    ///
    /// Returns true if a read by lease has put an answer into a slot. The caller can then call `advance` again. The
    /// second call encodes the answer, and starts the requests that have waited for the answer.
    #[inline]
    pub fn advance(
        &mut self,
        connection: &mut OpenConnection,
        dispatcher: &mut Dispatcher,
        budget: &mut TurnBudget,
        now: Instant,
    ) -> Result<bool, Interruption> {
        // Simple gets at the front of the input are answered before they get slots.
        self.read_by_lease(connection, dispatcher, budget, now);
        let Some(client) = connection.ordered() else { return Ok(false) };
        let output_before = client.pipeline.requests.output().len();
        let held_before = client.pipeline.requests.held_bytes();
        let other_side = dispatcher.advance(client, &mut self.pending);
        let requests = &mut client.pipeline.requests;
        // Charge the size of the new output or the size of the consumed answers, whichever is larger. A protocol may
        // filter a large answer, and write only a small part.
        let taken_bytes = held_before.saturating_sub(requests.held_bytes());
        budget.spend(requests.output().len().saturating_sub(output_before).max(taken_bytes));
        if may_be_refused(connection) {
            self.check_client(connection, dispatcher)?;
        }
        let has_answered = !self.pending.is_empty() && self.read_by_lease(connection, dispatcher, budget, now);
        if let Some(client) = connection.ordered() {
            dispatcher.submit(client, &mut self.pending, &self.clock);
        }
        budget.spend(dispatcher.take_work_bytes());
        match other_side {
            Ok(OtherSide::Client) => Ok(has_answered),
            Ok(OtherSide::Peer(hello)) => Err(Interruption::Hello(hello)),
            Err(reason) => Err(Interruption::Close(reason)),
        }
    }

    /// Refreshes the connection's user, and answers its oldest open reads under the lease. Returns whether a read with
    /// a slot has got its answer.
    #[inline(always)]
    fn read_by_lease(
        &mut self,
        connection: &mut OpenConnection,
        dispatcher: &mut Dispatcher,
        budget: &mut TurnBudget,
        now: Instant,
    ) -> bool {
        let may_be_refused = may_be_refused(connection);
        let ConnectionRole::Ordered(client) = &mut connection.role else { return false };
        dispatcher.refresh_user(client, || connection.transport.certificate_name());
        !may_be_refused && self.may_begin_with_read(client) && self.read_batches(connection, dispatcher, budget, now)
    }

    /// Whether the connection's next request may be a read. This quick test recognizes most writes, so that the loop
    /// does not try a read by lease for them.
    #[inline(always)]
    fn may_begin_with_read(&self, client: &OrderedClient) -> bool {
        match self.pending.first() {
            Some(first) => !matches!(first.request, Request::Run(_)),
            None => client.pipeline.may_have_simple_gets(),
        }
    }

    /// Answers batches of reads until no read is left or the lease fails. After `connection_requests_max` simple gets,
    /// the method also stops if the turn's budget is spent. Returns whether a read with a slot has got its answer.
    fn read_batches(
        &mut self,
        connection: &mut OpenConnection,
        dispatcher: &mut Dispatcher,
        budget: &mut TurnBudget,
        now: Instant,
    ) -> bool {
        let ConnectionRole::Ordered(client) = &mut connection.role else { return false };
        let output_before = client.pipeline.requests.output().len();
        let (mut gets, mut replies) = (0, 0);
        while (gets < self.limits.connection_requests_max || !budget.is_spent())
            && self.may_begin_with_read(client)
            && let Some(batch) = dispatcher.read_batch(client, &self.pending)
        {
            let caller = client.pipeline.caller();
            // A simple get has a slot only if the output was full. So the answer to any read with a slot may have to
            // wait for a slow client. Remember the first such read for the log of slow requests.
            let on_read = |request: &Request| {
                if connection.unread.is_none() {
                    connection.unread = UnreadAnswer::of(request, caller);
                }
            };
            let Some(confirmed) = dispatcher.confirm_batch(client, &mut self.pending, batch, self.clock, on_read)
            else {
                break;
            };
            budget.spend(confirmed.work_bytes);
            gets += confirmed.gets;
            replies += confirmed.replies;
            if let Some(trace) = &mut client.trace {
                add_timeline(trace, lease_timeline(self.node, now.elapsed()));
            }
        }
        budget.spend(client.pipeline.requests.output().len() - output_before);
        replies > 0
    }

    /// Refuses a client that lacks the required certificate. Also refuses a client in the *reserve*. The reserve is a
    /// few connections beyond the clients' limit. It lets peers connect to a full port.
    ///
    /// A peer must not be refused here, so the check waits until the first bytes show that the other side is a client.
    /// The check runs before the requests are submitted, so no refused request reaches consensus.
    #[cold]
    fn check_client(
        &mut self,
        connection: &mut OpenConnection,
        dispatcher: &mut Dispatcher,
    ) -> Result<(), Interruption> {
        let ConnectionRole::Ordered(client) = &mut connection.role else { return Ok(()) };
        let is_client = client.pipeline.protocol.detection().is_none();
        let (code, message, reason) = if connection.transport.lacks_certificate()
            && (is_client || !self.pending.is_empty())
        {
            if self.pending.iter().any(|pending| has_secret(&pending.request)) {
                self.tls.note_secret(connection.remote, &connection.transport);
            }
            let message = self.tls.refuse_client(connection.remote, &connection.transport);
            (ErrorCode::TlsRequired, message, CloseReason::Unauthenticated)
        } else if connection.reserve_deadline.is_none() || !is_client {
            return Ok(());
        } else if self.counts.is_overfull() {
            let connections = self.limits.connections_max;
            let message = format!("all {connections} connections for clients are taken; try again later, or elsewhere");
            (ErrorCode::Busy, message, CloseReason::TooManyConnections)
        } else {
            // Another client has left meanwhile, so this client no longer needs the reserve.
            connection.reserve_deadline = None;
            return Ok(());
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
        // A stopping node will never answer the remaining requests of a Redis client. Close the connection, because
        // such a client repeats a request only after a close.
        let is_left_over = phase == LoopPhase::Stopping
            && pipeline.protocol.retries_only_after_close()
            && (connection.readable || !pipeline.requests.is_drained())
            && !pipeline.requests.has_output()
            && !pipeline.requests.has_work(admission);
        if let Some(reason) = pipeline.finished().or(is_left_over.then_some(CloseReason::Stopping)) {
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
        let has_unread_input = connection.readable && pipeline.wants_input() && holds(Guard::UnreadRemembered);
        if has_work {
            NextStep::Continue
        } else if let Some(answer_bytes) = pipeline.requests.awaited_answer_bytes() {
            NextStep::AwaitMemory(answer_bytes)
        } else if has_unread_input {
            NextStep::Read
        } else {
            NextStep::Wait
        }
    }
}

/// Whether [`OrderedPort::check_client`] may refuse this connection. If so, the loop must not answer the connection's
/// reads before that check.
#[inline]
fn may_be_refused(connection: &OpenConnection) -> bool {
    connection.transport.lacks_certificate() || connection.reserve_deadline.is_some()
}
