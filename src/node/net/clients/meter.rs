//! Measures the requests between the dispatcher and consensus: their stages, the slow ones and the traced ones.
//!
//! Latencies and traces are no part of the state. So the meter answers the requests for them itself, even if consensus hangs.

use std::sync::Arc;
use std::time::Instant;

use raftkv_api::{Outcome, Reply, Request, TraceCommand};
use raftkv_base::{Moment, NodeId};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{LoopId, Origin};
use raftkv_metrics::{NetCounters, NetMeter};

use crate::clients::in_flight::{Handoff, InFlightRequests, add_timeline};
use crate::clients::latency_sampler::LatencySampler;
use crate::connections::ConnectionTable;
use crate::connections::connection::OpenConnection;
use crate::port::PortHandles;
use crate::{Dispatcher, SharedRoster};

pub struct RequestMeter {
    node: NodeId,
    roster: SharedRoster,
    shared: Arc<SharedState>,
    stages: NetMeter,
    in_flight: InFlightRequests,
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
            latency: LatencySampler::new(loop_id.0.into(), port.stages.clone(), counters),
        }
    }

    #[inline]
    pub fn begin_turn(&mut self) {
        self.stages.begin_turn();
    }

    /// The next requests share one reading of the clock.
    #[inline]
    pub fn begin_batch(&mut self) {
        self.stages.begin_connection();
    }

    /// `None`: the request is for consensus.
    #[inline]
    pub fn try_answer(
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
            return Some(self.stages.answer(self.node, &self.roster.get().known.members));
        };
        let next = (*command == TraceCommand::Begin).then(Vec::new);
        let timelines =
            connection.and_then(OpenConnection::ordered).and_then(|client| std::mem::replace(&mut client.trace, next));
        Some(Reply { result: Ok(Outcome::Trace(timelines.unwrap_or_default())), leader: None })
    }

    /// A request leaves for consensus in the turn that began at `now`. Returns the time, or zero in a node that does not measure.
    #[inline]
    pub fn on_request(
        &mut self,
        origin: &mut Origin,
        request: &Request,
        connection: Option<&mut OpenConnection>,
        queued_at: Moment,
        now: Instant,
    ) -> Moment {
        let handed_on = self.stages.hand_on(now, origin.requests);
        if let Some(connection) = connection {
            let is_traced = connection.ordered().is_some_and(|client| client.trace.is_some());
            let began = self.stages.began();
            origin.in_flight = self.in_flight.add(&Handoff {
                request,
                origin,
                client: connection.remote,
                began,
                queued_at,
                handed_on,
                is_traced,
            });
        }
        handed_on
    }

    #[inline]
    pub fn on_reply(
        &mut self,
        table: &mut ConnectionTable,
        dispatcher: &Dispatcher,
        origin: &Origin,
        reply: &Reply,
        ready: Moment,
    ) {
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

    #[inline]
    pub fn on_written(&mut self, connection: &mut OpenConnection, bytes: usize) {
        if connection.unread.is_some() {
            self.in_flight.follow_output(connection, bytes);
        }
        if !connection.has_output() {
            self.stages.on_written(&mut connection.unwritten);
        }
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
