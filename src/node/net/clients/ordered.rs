//! The steps of one ordered connection on the node's own port: lines, frames or RESP. The caller reads and writes the socket.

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

/// Why a connection stops being a client's in the middle of its input.
pub enum Interruption {
    Close(CloseReason),
    /// The node does not serve this client, which gets this output.
    Refused(BytesMut, CloseReason),
    Hello(Box<Hello>),
}

pub struct OrderedPort {
    node: NodeId,
    limits: Arc<NetLimits>,
    counts: Arc<PortCounts>,
    tls: TlsPolicy,
    resp_host: Arc<dyn RespHost>,
    clock: fn() -> Moment,
    /// The requests between the present connection and the dispatcher. It is empty between two connections.
    pending: Vec<PendingRequest>,
}

impl OrderedPort {
    pub fn new(port: &PortHandles, resp_host: Arc<dyn RespHost>) -> OrderedPort {
        let clock = port.clock;
        #[cfg(feature = "mutants")]
        let clock = crate::mutants::lease_clock(clock);
        OrderedPort {
            node: port.node,
            limits: Arc::clone(&port.limits),
            counts: Arc::clone(&port.counts),
            tls: port.tls.clone(),
            resp_host,
            clock,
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
        if dispatcher.shared().status.conditions.has(NodeCondition::Removed) {
            pipeline.admit_only_operators();
        }
        OrderedClient::new(dispatcher.loop_id(), id, remote, pipeline)
    }

    /// Decodes requests for the dispatcher, and encodes answers. Copied output counts against the budget. Returns whether an answer may
    /// have made room for more requests. `now`: the start of this turn.
    #[inline]
    pub fn advance(
        &mut self,
        connection: &mut OpenConnection,
        dispatcher: &mut Dispatcher,
        budget: &mut TurnBudget,
        now: Instant,
    ) -> Result<bool, Interruption> {
        self.read_by_lease(connection, dispatcher, budget, now);
        let Some(client) = connection.ordered() else { return Ok(false) };
        let output_before = client.pipeline.requests().output().len();
        let held_before = client.pipeline.requests().held_bytes();
        let other_side = dispatcher.advance(client, &mut self.pending);
        let requests = client.pipeline.requests();
        // A protocol may filter a large answer, and write little of it.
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

    /// Lets the dispatcher answer the oldest open reads, in batches. Returns whether a slot got its reply.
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

    #[inline(always)]
    fn may_begin_with_read(&self, client: &OrderedClient) -> bool {
        match self.pending.first() {
            Some(first) => !matches!(first.request, Request::Run(_)),
            None => client.pipeline.may_have_simple_gets(),
        }
    }

    fn read_batches(
        &mut self,
        connection: &mut OpenConnection,
        dispatcher: &mut Dispatcher,
        budget: &mut TurnBudget,
        now: Instant,
    ) -> bool {
        let ConnectionRole::Ordered(client) = &mut connection.role else { return false };
        let output_before = client.pipeline.requests().output().len();
        let (mut gets, mut replies) = (0, 0);
        while (gets < self.limits.connection_requests_max || !budget.is_spent())
            && self.may_begin_with_read(client)
            && let Some(batch) = dispatcher.read_batch(client, &self.pending)
        {
            let caller = client.pipeline.caller();
            // Simple reads get a slot only after the output has filled up.
            let on_read = |request: &Request| {
                if connection.unread.is_none() {
                    connection.unread = UnreadAnswer::of(request, caller);
                }
            };
            let Some(confirmed) = dispatcher.confirm_batch(client, &mut self.pending, batch, (self.clock)(), on_read)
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
        budget.spend(client.pipeline.requests().output().len() - output_before);
        replies > 0
    }

    /// Refuses a client without the required certificate, and a client in the reserve for peers. Consensus has none of its requests.
    #[cold]
    fn check_client(
        &mut self,
        connection: &mut OpenConnection,
        dispatcher: &mut Dispatcher,
    ) -> Result<(), Interruption> {
        let ConnectionRole::Ordered(client) = &mut connection.role else { return Ok(()) };
        let is_client = client.pipeline.is_client();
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

    /// The socket has taken as much output as it can in this turn.
    #[inline]
    pub fn next_step(&self, connection: &mut OpenConnection, admission: &Admission, phase: LoopPhase) -> NextStep {
        let may_write_more = connection.may_write_more();
        let ConnectionRole::Ordered(client) = &mut connection.role else { return NextStep::Wait };
        let pipeline = &mut client.pipeline;
        pipeline.shrink_buffers();
        // Consensus has ended, so no further answer comes.
        let is_left_over = phase == LoopPhase::Stopping
            && pipeline.closes_at_stop()
            && (connection.readable || !pipeline.requests().is_drained())
            && !pipeline.has_output()
            && !pipeline.requests().has_work(admission);
        if let Some(reason) = pipeline.finished().or(is_left_over.then_some(CloseReason::Stopping)) {
            if pipeline.input_ended() {
                return NextStep::Close(reason);
            }
            return NextStep::Linger(reason);
        }
        // netcat may end its output and go on reading. Until the next write, that looks like a watcher that has left.
        if pipeline.input_ended() && pipeline.is_watching() && self.counts.clients() > self.limits.connections_max / 2 {
            return NextStep::Close(CloseReason::Finished);
        }
        if pipeline.requests().unread_bytes() > 2 * self.limits.connection_buffered_bytes_max {
            return NextStep::Close(CloseReason::TooMuchUnread);
        }
        let has_work = pipeline.requests().has_work(admission) || may_write_more;
        let has_unread_input = connection.readable && pipeline.wants_input() && holds(Guard::UnreadRemembered);
        if has_work {
            NextStep::Continue
        } else if has_unread_input {
            NextStep::Read
        } else {
            NextStep::Wait
        }
    }
}

#[inline]
fn may_be_refused(connection: &OpenConnection) -> bool {
    connection.transport.lacks_certificate() || connection.reserve_deadline.is_some()
}
