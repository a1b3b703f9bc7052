//! Times the requests of one event loop's clients, for the log of slow requests and for traces. A client that turns on
//! tracing gets a *timeline* for each request: the request's stages with their times.
//!
//! A request is *in flight* from its delivery to consensus until its reply. A *write group* (a batch of consecutive writes)
//! counts as one request. While a request is in flight, a slot in a table holds its timestamps. The timestamps reuse
//! the clock readings of the module `meter`. A connection's wait for a read round counts as one request too. A read
//! that the leader lease confirms is never in flight.
//!
//! A request can also be slow because its client does not read the reply. To detect this, a connection remembers one
//! read request ([`UnreadReply`]) until its reply is written to the socket.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use raftkv_api::access::Caller;
use raftkv_api::{Reply, Request, Span, SpanKind, Subject, TRACE_TIMELINES_MAX, Timeline};
use raftkv_base::limits::COUNTED_AT_ONCE_BYTES;
use raftkv_base::{Moment, NodeId};
use raftkv_interthread::events::{InFlightId, LoopId, Origin, reply_cost_bytes};
use raftkv_metrics::slow::{RequestSummary, RequestTiming, SocketWait};
use raftkv_metrics::{LatencySource, Stages};

use crate::connections::connection::{ConnectionRole, OpenConnection};

/// The number of slots in the table of one loop. Further requests are not timed.
const REQUESTS_MAX: usize = 8192;
/// A *cost* estimates a request's work in bytes. The requests in flight count as *bulk work* when their total cost
/// reaches `BULK_COST`. The log of slow requests can name bulk work as the cause of a delay. The admission window
/// limits the total cost in flight, and `BULK_COST` is half of the smallest window.
const BULK_COST: u64 = 128 * 1024;

#[derive(Debug, Default)]
pub struct InFlightRequests {
    /// The node's measurements of requests, or `None` if they are off.
    stages: Option<Arc<Stages>>,
    /// The number of this loop's first slot. Consensus stores each timeline under its slot number, so each loop needs
    /// its own range of numbers.
    first_slot: u32,
    table: Vec<InFlightRequest>,
    /// Between two turns, each slot is free, or belongs to a request without a reply.
    free: Vec<u32>,
    /// The slots of the requests whose replies have arrived in this *turn* (one pass through the event loop).
    replied: Vec<u32>,
    /// The cost of the requests in the table.
    cost: u64,
}

#[derive(Debug)]
struct InFlightRequest {
    timing: RequestTiming,
    /// Whether the log of slow requests may report this request. It is false for a request that waits on purpose, such
    /// as a watch. Such a request is in the table only because it is traced.
    may_be_slow: bool,
    source: LatencySource,
    /// The cost that the request takes from the admission window.
    cost: u32,
}

/// Describes a request at the moment of its delivery to consensus.
pub struct Handoff<'a> {
    pub request: &'a Request,
    pub origin: &'a Origin,
    pub client: SocketAddr,
    pub source: LatencySource,
    /// The start of this turn.
    pub began: Moment,
    /// The time at which the request began to wait for admission. It is zero if the request has not waited.
    pub queued_at: Moment,
    /// The time of the delivery.
    pub delivered_at: Moment,
    pub is_traced: bool,
}

/// A read request that has a reply. The loop has not written all of the reply to the socket yet.
#[derive(Debug)]
pub struct UnreadReply {
    summary: RequestSummary,
    caller: Caller,
    /// `Some((since, bytes))` once the socket is full. `since` is the time at which the socket became full. `bytes`
    /// starts as the size of the output at that time, and shrinks with each write.
    blocked: Option<(Moment, usize)>,
}

impl UnreadReply {
    pub fn new(request: &Request, caller: Caller) -> Option<UnreadReply> {
        RequestSummary::from_request(request).map(|summary| UnreadReply { summary, caller, blocked: None })
    }

    pub(super) fn command(&self) -> &'static str {
        self.summary.command
    }
}

/// Whether this reply alone may fill a socket's buffer.
pub fn is_large(reply: &Reply) -> bool {
    reply_cost_bytes(reply) >= COUNTED_AT_ONCE_BYTES
}

impl InFlightRequests {
    pub fn new(owner: LoopId, stages: Option<Arc<Stages>>) -> InFlightRequests {
        InFlightRequests { stages, first_slot: u32::from(owner.0) * REQUESTS_MAX as u32, ..InFlightRequests::default() }
    }

    /// Begins to time a request. Returns [`InFlightId::NONE`] if the request is not timed.
    #[inline]
    pub fn add(&mut self, handoff: &Handoff<'_>) -> InFlightId {
        let &Handoff { request, origin, client, source, began, queued_at, delivered_at, is_traced } = handoff;
        let summary = RequestSummary::from_request(request);
        let Some(stages) = self.stages.as_ref().filter(|_| summary.is_some() || is_traced) else {
            return InFlightId::NONE;
        };
        if self.cost >= BULK_COST {
            stages.recorder.note_bulk_work(delivered_at);
        }
        let was_queued = queued_at != Moment::ZERO;
        // `delivered_at` is one clock reading for several connections, so it may be older than `queued_at`.
        let began = if was_queued { queued_at.min(delivered_at) } else { began };
        let arrived =
            RequestTiming::new(summary.unwrap_or(RequestSummary::NOTHING), client, origin.requester.caller, began);
        let requests = match request.describe().subject {
            Subject::WriteGroup(group) => group.len() as u32,
            Subject::Operations(operations) => operations.len() as u32,
            _ => origin.requests.into(),
        };
        let cost = origin.charge.regular;
        let entry = InFlightRequest {
            timing: RequestTiming { was_queued, delivered_at, requests, ..arrived },
            may_be_slow: summary.is_some(),
            source,
            cost,
        };
        if let Some(slot) = self.free.pop() {
            self.table[slot as usize % REQUESTS_MAX] = entry;
            self.cost += u64::from(cost);
            return InFlightId::new(slot, is_traced);
        }
        if self.table.len() == REQUESTS_MAX {
            return InFlightId::NONE;
        }
        self.table.push(entry);
        self.cost += u64::from(cost);
        InFlightId::new(self.first_slot + self.table.len() as u32 - 1, is_traced)
    }

    /// Notes that a reply has arrived. Returns an [`UnreadReply`] for a read with a large reply. The connection
    /// keeps that record until the reply is written.
    #[inline]
    pub fn on_reply(&mut self, id: InFlightId, reply: &Reply, ready: Moment) -> Option<UnreadReply> {
        let slot = id.slot()?;
        let InFlightRequest { timing, may_be_slow, .. } = &mut self.table[slot as usize % REQUESTS_MAX];
        timing.ready = ready.max(timing.delivered_at);
        timing.leader = reply.leader.as_ref().filter(|_| reply.result.is_ok()).map(|leader| leader.id);
        self.replied.push(slot);
        if timing.summary.is_write || !*may_be_slow || !is_large(reply) {
            return None;
        }
        Some(UnreadReply { summary: timing.summary, caller: timing.caller, blocked: None })
    }

    /// The reads and writes whose replies have arrived in this turn.
    pub fn replied(&self) -> impl Iterator<Item = (LatencySource, &RequestTiming)> {
        let requests = self.replied.iter().map(|slot| &self.table[*slot as usize % REQUESTS_MAX]);
        requests.filter(|request| request.may_be_slow).map(|request| (request.source, &request.timing))
    }

    /// The command of a request of `client` that is in flight, or that this turn has answered. Searches the whole table.
    pub fn command_of(&self, client: SocketAddr) -> Option<&'static str> {
        // A free slot still holds its last request, which has ended.
        let mut open = self.table.iter().filter(|request| request.timing.ended == request.timing.began);
        let found = open.find(|request| request.may_be_slow && request.timing.client == client)?;
        Some(found.timing.summary.command)
    }

    /// Reports the requests that this turn has answered, and frees their slots. `written` is the loop's last reading of
    /// the clock.
    #[inline]
    pub fn end_turn(&mut self, written: Moment) {
        while let Some(slot) = self.replied.pop() {
            let InFlightRequest { timing, may_be_slow, cost, .. } = &mut self.table[slot as usize % REQUESTS_MAX];
            self.cost -= u64::from(*cost);
            timing.ended = written.max(timing.ready);
            if *may_be_slow && let Some(stages) = &self.stages {
                stages.recorder.on_ended(timing);
            }
            self.free.push(slot);
        }
    }

    // ---- clients that read slowly --------------------------------------------------------------------------

    /// Updates a connection's unread reply after the socket has taken `written` bytes.
    #[cold]
    pub fn follow_output(&self, connection: &mut OpenConnection, written: usize) {
        let left = match &mut connection.role {
            ConnectionRole::Ordered(client) => client.pipeline.requests.output().len(),
            ConnectionRole::Multiplexed(client) => client.output.len(),
            _ => 0,
        };
        let (Some(stages), Some(unread)) = (&self.stages, &mut connection.unread) else { return };
        match &mut unread.blocked {
            // The socket was full before, and has taken only a part of the reply.
            Some((_, bytes)) if *bytes > written && left > 0 => *bytes -= written,
            // The loop writes a limited number of bytes in each turn, so output may remain without the client's fault.
            // The client's delay therefore counts only from the time at which the socket is full.
            None if left > 0 => unread.blocked = (!connection.writable).then(|| (stages.now(), left)),
            _ => self.end_unread(connection),
        }
    }

    /// Reports how long the client has let a reply wait. Call it when the socket has taken the reply, or when the
    /// connection closes.
    pub fn end_unread(&self, connection: &mut OpenConnection) {
        if let Some(UnreadReply { summary, caller, blocked: Some((since, _)) }) = connection.unread.take()
            && let Some(stages) = &self.stages
        {
            let blocked = RequestTiming::new(summary, connection.remote, caller, since);
            stages.recorder.on_ended(&RequestTiming {
                ended: stages.now(),
                socket_wait: Some(SocketWait::Unread),
                ..blocked
            });
        }
    }

    /// Reports a wait for memory that ends now. The node has not read the whole request yet, or has dropped its reply.
    pub fn report_memory_wait(&self, connection: &OpenConnection, waited: Duration) {
        let Some(stages) = &self.stages else { return };
        let (caller, now) = (connection.requester().caller, stages.now());
        let waiting = RequestTiming::new(RequestSummary::NOTHING, connection.remote, caller, now - waited);
        stages.recorder.on_ended(&RequestTiming { ended: now, socket_wait: Some(SocketWait::Memory), ..waiting });
    }

    // ---- traces --------------------------------------------------------------------------------------------

    /// Builds the timeline of a traced request whose reply has just arrived. `node` is the id of this node.
    #[cold]
    pub fn timeline(&self, id: InFlightId, node: NodeId) -> Option<Timeline> {
        let (stages, slot) = (self.stages.as_ref()?, id.slot()?);
        let timing = &self.table[slot as usize % REQUESTS_MAX].timing;
        let RequestTiming { began, delivered_at, ready, .. } = *timing;
        let span = |kind, from: Moment, to: Moment| Span::new(node, kind, None, from.since(began), to.since(from));
        let now = stages.now();
        let mut timeline = stages.recorder.take_timeline(slot).unwrap_or_default();
        // Consensus measures its spans from the delivery, but the timeline begins when the loop has read the request.
        // So shift the spans by the difference.
        timeline.spans.iter_mut().for_each(|span| span.start = span.start.saturating_add(delivered_at.since(began)));
        if timeline.spans.is_empty() {
            timeline.spans.push(span(SpanKind::Consensus, delivered_at, ready));
        }
        timeline.spans.insert(0, timing.first_span(node));
        timeline.spans.push(span(SpanKind::ApplyToReply, ready, now));
        timeline.took = now.since(began);
        Some(timeline)
    }
}

/// Builds the timeline of a read under the leader lease. The loop of `node` has answered this read without consensus.
pub fn lease_timeline(node: NodeId, took: Duration) -> Timeline {
    let mut timeline = Timeline::default();
    timeline.took = took;
    timeline.spans.push(Span::new(node, SpanKind::ReadByLease, None, Duration::ZERO, took));
    timeline
}

/// Adds a timeline to a trace, unless the trace is full. So a long listing keeps only the timelines of its first pages.
pub fn add_timeline(trace: &mut Vec<Timeline>, timeline: Timeline) {
    if trace.len() < TRACE_TIMELINES_MAX {
        trace.push(timeline);
    }
}

#[cfg(any(test, feature = "mutants"))]
impl InFlightRequests {
    /// `origins` has the origin of each request without a reply.
    pub fn check_invariants<'a>(&self, origins: impl Iterator<Item = &'a Origin>) {
        assert!(self.replied.is_empty(), "the turn has not freed the slots {:?}", self.replied);
        let (mut timed, mut cost) = (0, 0);
        for (origin, slot) in origins.filter_map(|origin| Some((origin, origin.in_flight.slot()?))) {
            let request = slot.checked_sub(self.first_slot).and_then(|index| self.table.get(index as usize));
            assert_eq!(
                request.map(|request| request.cost),
                Some(origin.charge.regular),
                "the cost in the slot of {origin:?}"
            );
            timed += 1;
            cost += u64::from(origin.charge.regular);
        }
        assert_eq!(self.table.len(), self.free.len() + timed, "the slots for {timed} timed requests");
        assert_eq!(self.cost, cost, "the cost of the timed requests");
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::{Operation, Outcome, WriteId};
    use raftkv_base::{Revision, SessionId};
    use raftkv_interthread::events::ConnectionId;

    use super::*;

    /// The requests of a turn are in flight together for a second. Each has the cost of bulk work.
    fn timings_of(turns: &[&[Request]]) -> Vec<RequestTiming> {
        let stages = Arc::new(Stages::new(|| Moment::ZERO));
        let mut in_flight = InFlightRequests::new(LoopId::FIRST, Some(Arc::clone(&stages)));
        let mut origin = Origin::single(ConnectionId { slot: 0, generation: 0 }, 0);
        origin.charge.regular = BULK_COST as u32;
        let reply = Reply { result: Ok(Outcome::Put { revision: Revision(1) }), leader: None };
        let mut now = Moment(1);
        for requests in turns {
            for request in *requests {
                let id = in_flight.add(&Handoff {
                    request,
                    origin: &origin,
                    client: ([127, 0, 0, 1], 9).into(),
                    source: LatencySource::Client,
                    began: now,
                    queued_at: Moment::ZERO,
                    delivered_at: now,
                    is_traced: false,
                });
                in_flight.on_reply(id, &reply, now);
            }
            now = now + Duration::from_secs(1);
            in_flight.end_turn(now);
        }
        stages.recorder.unsettled().iter().map(|open| open.timing).collect()
    }

    fn deletes(count: usize) -> Request {
        Request::Writes(vec![Operation::Delete { key: "k".into() }; count])
    }

    #[test]
    fn a_list_counts_as_its_writes_with_and_without_a_session() {
        let id = WriteId { session: SessionId(1), number: 1, confirmed: 0 };
        let timings = timings_of(&[&[deletes(3)], &[deletes(5).numbered(Some(id))]]);
        assert_eq!(Vec::from_iter(timings.iter().map(|timing| timing.requests)), [3, 5]);
    }

    #[test]
    fn a_request_is_beside_bulk_work_only_while_other_requests_are_in_flight() {
        let timings = timings_of(&[&[deletes(1)], &[deletes(1), deletes(1)], &[deletes(1)]]);
        assert_eq!(Vec::from_iter(timings.iter().map(|timing| timing.is_beside_bulk_work)), [false, true, true, false]);
    }
}
