//! Measures the requests of one event loop as they pass between the dispatcher and consensus.
//!
//! [`RequestMeter`] feeds three measurements. Histograms record how long each *stage* of a request's path takes. The
//! module `in_flight` finds slow requests, and builds traces. The module `latency_sampler` samples the latency of whole
//! requests.
//!
//! A *timeline* lists the stages of one request with their times. A *trace* collects the timelines of one connection. A
//! *turn* is one pass through the event loop.
//!
//! These figures are no part of the replicated state. So the meter itself answers the requests for latencies and
//! traces. These requests therefore work even if consensus hangs.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftkv_api::{Outcome, Reply, Request, TraceCommand};
use raftkv_base::{Moment, NodeId};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{InFlightId, LoopId, Origin, ReplyAddress};
use raftkv_metrics::{LatencySource, NetCounters, NetMeter};

use crate::clients::in_flight::{Handoff, InFlightRequests, add_timeline};
use crate::clients::latency_sampler::LatencySampler;
use crate::connections::ConnectionTable;
use crate::connections::connection::OpenConnection;
use crate::port::PortHandles;
use crate::{Dispatcher, SharedRoster, UnreadReply};

pub struct RequestMeter {
    node: NodeId,
    roster: SharedRoster,
    shared: Arc<SharedState>,
    stages: NetMeter,
    in_flight: InFlightRequests,
    /// The timed reads that wait for read rounds, by ascending numbers of these rounds.
    in_rounds: VecDeque<Origin>,
    latency: LatencySampler,
}

impl RequestMeter {
    pub fn new(loop_id: LoopId, port: &PortHandles, counters: Arc<NetCounters>) -> RequestMeter {
        RequestMeter {
            node: port.node,
            roster: port.roster.clone(),
            shared: Arc::clone(&port.shared),
            stages: NetMeter::new(port.stages.clone()),
            in_flight: InFlightRequests::new(loop_id, port.stages.clone()),
            in_rounds: VecDeque::new(),
            latency: LatencySampler::new(loop_id.0.into(), port.stages.clone(), counters),
        }
    }

    #[inline]
    pub fn begin_turn(&mut self) {
        self.stages.begin_turn();
    }

    /// Begins a batch of requests that share one reading of the clock.
    #[inline]
    pub fn begin_batch(&mut self) {
        self.stages.begin_connection();
    }

    /// Answers a request for the latencies or for a trace. Returns `None` for any other request, or if the user lacks
    /// the permission. After `None`, the request goes on to consensus.
    #[inline]
    pub fn try_reply(
        &mut self,
        origin: &Origin,
        request: &Request,
        connection: Option<&mut OpenConnection>,
    ) -> Option<Reply> {
        let is_own = matches!(request, Request::Latency | Request::Trace(_)) && origin.address.connection().is_some();
        if !is_own || !self.shared.served.allows(origin.requester.caller, request) {
            return None;
        }
        let Request::Trace(command) = request else {
            return Some(self.stages.reply(self.node, &self.roster.get().known.members));
        };
        // Each trace command returns the timelines so far. `Begin` also starts a new trace.
        let next = (*command == TraceCommand::Begin).then(Vec::new);
        let timelines =
            connection.and_then(OpenConnection::ordered).and_then(|client| std::mem::replace(&mut client.trace, next));
        Some(Reply { result: Ok(Outcome::Trace(timelines.unwrap_or_default())), leader: None })
    }

    /// Notes that a request leaves for consensus, in the turn that began at `now`. Returns the time at which the
    /// request leaves, or zero if the node's measurements are off.
    #[inline]
    pub fn on_request(
        &mut self,
        origin: &mut Origin,
        request: &Request,
        connection: Option<&mut OpenConnection>,
        queued_at: Moment,
        now: Instant,
    ) -> Moment {
        let delivered_at = self.stages.on_delivery(now, origin.requests.into());
        if let Some(connection) = connection {
            let is_traced = connection.ordered().is_some_and(|client| client.trace.is_some());
            let is_from_page = connection.multiplexed().is_some_and(|client| client.is_from_page);
            let began = self.stages.began();
            origin.in_flight = self.in_flight.add(&Handoff {
                request,
                origin,
                client: connection.remote,
                source: if is_from_page { LatencySource::LivePage } else { LatencySource::Client },
                began,
                queued_at,
                delivered_at,
                is_traced,
            });
        }
        delivered_at
    }

    /// Begins to time a connection's wait for a read round. Its oldest `read` stands for all reads that the round covers.
    pub fn on_round_joined(
        &mut self,
        mut origin: Origin,
        read: &Request,
        connection: Option<&mut OpenConnection>,
        now: Instant,
    ) {
        self.on_request(&mut origin, read, connection, Moment::ZERO, now);
        if origin.in_flight != InFlightId::NONE {
            self.in_rounds.push_back(origin);
        }
    }

    fn on_round_ended(&mut self, round: u64, reply: &Reply, ready: Moment) {
        let start = self.in_rounds.partition_point(|read| read.sequence < round);
        let end = self.in_rounds.partition_point(|read| read.sequence <= round);
        for read in self.in_rounds.drain(start..end) {
            self.in_flight.on_reply(read.in_flight, reply, ready);
        }
    }

    /// Notes that a reply has arrived. `ready` is the time at which consensus finished the reply.
    #[inline]
    pub fn on_reply(
        &mut self,
        table: &mut ConnectionTable,
        dispatcher: &Dispatcher,
        origin: &Origin,
        reply: &Reply,
        ready: Moment,
    ) {
        if let ReplyAddress::Confirmation(_) = origin.address {
            return self.on_round_ended(origin.sequence, reply, ready);
        }
        if let Some(unread) = self.in_flight.on_reply(origin.in_flight, reply, ready)
            && let Some(connection) = dispatcher.client_of(origin.address).and_then(|id| table.get_mut(id))
        {
            connection.unread.get_or_insert(unread);
        }
        if origin.in_flight.is_traced()
            && let Some(timeline) = self.in_flight.timeline(origin.in_flight, self.node)
            && let Some(trace) = origin.address.connection().and_then(|id| table.get_mut(id)?.ordered()?.trace.as_mut())
        {
            add_timeline(trace, timeline);
        }
    }

    /// Notes that a connection's socket has taken this many `bytes`.
    #[inline]
    pub fn on_written(&mut self, connection: &mut OpenConnection, bytes: usize) {
        if connection.unread.is_some() {
            self.in_flight.follow_output(connection, bytes);
        }
        if !connection.has_output() {
            self.stages.on_written(&mut connection.unwritten);
        }
    }

    /// The command of a request that the loop is timing for this connection.
    pub fn timed_command(&self, connection: &OpenConnection) -> Option<&'static str> {
        connection.unread.as_ref().map(UnreadReply::command).or_else(|| self.in_flight.command_of(connection.remote))
    }

    pub fn on_memory_wait(&self, connection: &OpenConnection, waited: Duration) {
        self.in_flight.report_memory_wait(connection, waited);
    }

    pub fn on_close(&self, connection: &mut OpenConnection) {
        self.in_flight.end_unread(connection);
    }

    #[inline]
    pub fn end_turn(&mut self, table: &ConnectionTable) {
        self.stages.end_turn();
        if self.latency.count_turn() {
            self.latency.sample(&self.in_flight, &self.shared, table.now());
        }
        self.in_flight.end_turn(self.stages.last_reading());
    }
}

#[cfg(any(test, feature = "mutants"))]
impl RequestMeter {
    /// `origins` has the origin of each request without a reply.
    pub fn check_invariants<'a>(&'a self, origins: impl Iterator<Item = &'a Origin>) {
        self.in_flight.check_invariants(origins.chain(&self.in_rounds));
        self.latency.check_invariants();
    }
}
