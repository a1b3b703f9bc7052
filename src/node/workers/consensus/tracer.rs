//! Follows traced requests through the consensus thread. It only watches events and effects, so a traced request takes the
//! same way as any other. Without an open trace, the thread does not call it.
//!
//! A follower asks the leader to trace a forwarded request, with a note before the request. The leader sends its spans in a
//! note before the reply.

use std::sync::Arc;
use std::time::Duration;

use raftkv_api::incident::PeerNote;
use raftkv_api::{Batch, Span, SpanKind, TIMELINE_SPANS_MAX, Timeline};
use raftkv_base::{LogIndex, Moment, NodeId, PersistSeq};
use raftkv_interthread::events::{FromNet, InFlightId, ToNet};
use raftkv_metrics::Stages;
use raftkv_raft::Body;
use raftkv_replica::{Effects, Recipient, Replica, RequestLocation};

/// Most open traces. A further request gets a timeline without the details of consensus.
const TRACES_MAX: usize = 32;
/// A trace ends after this time, because the request that a peer has announced may be lost.
const TRACE_AGE_MAX: Duration = Duration::from_secs(60);
/// The net thread adds its own spans to those of consensus.
const SPANS_MAX: usize = TIMELINE_SPANS_MAX - 2;

pub struct Tracer {
    stages: Arc<Stages>,
    id: NodeId,
    open: Vec<OpenTrace>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TracedRequest {
    Client(InFlightId),
    Peer(NodeId, u64),
}

struct OpenTrace {
    request: TracedRequest,
    node: NodeId,
    /// The starts of the spans count from here.
    arrived: Moment,
    /// The turn in which the present step began.
    since: Moment,
    step: TraceStep,
    timeline: Timeline,
}

enum TraceStep {
    Taken,
    Forwarded {
        to: NodeId,
        id: u64,
        at_leader: Option<Timeline>,
    },
    /// `persist`: the persist with the entry, until it is durable.
    Appended {
        index: LogIndex,
        persist: Option<PersistSeq>,
    },
    Committed,
}

impl Tracer {
    pub fn new(stages: Arc<Stages>, id: NodeId) -> Tracer {
        Tracer { stages, id, open: Vec::new() }
    }

    #[inline]
    pub fn is_busy(&self) -> bool {
        !self.open.is_empty()
    }

    /// Consensus takes the traced request of a client.
    #[cold]
    pub fn on_request(&mut self, now: Moment, in_flight: InFlightId, delivered_at: Moment) {
        if let Some(trace) = self.begin(TracedRequest::Client(in_flight), delivered_at, now) {
            trace.add(SpanKind::InboxWait, None, delivered_at, now);
        }
    }

    fn begin(&mut self, request: TracedRequest, arrived: Moment, now: Moment) -> Option<&mut OpenTrace> {
        if self.open.len() == TRACES_MAX {
            return None;
        }
        let (node, step, timeline) = (self.id, TraceStep::Taken, Timeline::default());
        self.open.push(OpenTrace { request, node, arrived, since: now, step, timeline });
        self.open.last_mut()
    }

    #[cold]
    pub fn on_peer(&mut self, now: Moment, event: &FromNet) {
        match event {
            FromNet::Told { from, note: PeerNote::Trace { id } } => {
                self.begin(TracedRequest::Peer(*from, *id), now, now);
            }
            FromNet::Told { from, note: PeerNote::Traced { id, timeline } } => {
                self.open.iter_mut().for_each(|trace| trace.on_traced((*from, *id), timeline));
            }
            FromNet::Raft { message } => {
                if let Body::AppendAccepted { matched, .. } = message.body {
                    self.open.iter_mut().for_each(|trace| trace.on_accepted(now, message.from, matched));
                }
            }
            _ => {}
        }
    }

    /// The wal has completed the persists up to `seq` at the time `at`.
    #[cold]
    pub fn on_persisted(&mut self, at: Moment, seq: PersistSeq) {
        let (from, to) = self.stages.recorder.last_fsync();
        for trace in &mut self.open {
            if let TraceStep::Appended { persist, .. } = &mut trace.step
                && persist.take_if(|persist| *persist <= seq).is_some()
            {
                trace.add(SpanKind::AppendToDurable, None, trace.since, at);
                // The wal may have finished a later fsync already.
                if trace.since <= from && from <= to && to <= at {
                    trace.add(SpanKind::Fsync, None, from, to);
                }
            }
        }
    }

    /// The disk of `node` has committed the entries up to `committed`.
    #[cold]
    pub fn on_committed(&mut self, now: Moment, node: NodeId, committed: LogIndex) {
        for trace in &mut self.open {
            if matches!(trace.step, TraceStep::Appended { index, .. } if index <= committed) {
                trace.timeline.majority_by = Some(node);
                trace.begin_step(TraceStep::Committed, now);
            }
        }
    }

    /// `done`: the time at which the replies of this turn were ready, or zero.
    #[cold]
    pub fn end_turn(&mut self, now: Moment, done: Moment, replica: &Replica, effects: &mut Effects) {
        let done = if done == Moment::ZERO { self.stages.now() } else { done };
        for mut trace in std::mem::take(&mut self.open) {
            if effects.net.iter().any(|event| trace.request.gets(event)) {
                trace.begin_step(TraceStep::Taken, done);
                trace.timeline.took = done.since(trace.arrived);
                self.send_timeline(trace, &mut effects.net);
            } else if now.since(trace.arrived) < TRACE_AGE_MAX {
                trace.follow(now, replica, effects);
                self.open.push(trace);
            }
        }
    }

    fn send_timeline(&self, OpenTrace { request, mut timeline, .. }: OpenTrace, net: &mut Vec<ToNet>) {
        timeline.spans.sort_by_key(|span| (span.start, std::cmp::Reverse(span.took)));
        timeline.spans.truncate(SPANS_MAX);
        match request {
            TracedRequest::Client(in_flight) => {
                self.stages.recorder.put_timeline(in_flight.slot().expect("a traced flight has one"), timeline);
            }
            TracedRequest::Peer(peer, id) => {
                let note = PeerNote::Traced { id, timeline: Box::new(timeline) };
                net.insert(0, ToNet::Tell { to: Some(peer), note });
            }
        }
    }
}

impl TracedRequest {
    fn is(self, recipient: Recipient) -> bool {
        match recipient {
            Recipient::Client(origin, _) => self == TracedRequest::Client(origin.in_flight),
            Recipient::Peer { from, id, .. } => self == TracedRequest::Peer(from, id),
            Recipient::Script { .. } => false,
        }
    }

    fn gets(self, event: &ToNet) -> bool {
        match event {
            ToNet::Reply { origin, .. } => self == TracedRequest::Client(origin.in_flight),
            ToNet::ForwardReply { to, id, .. } => self == TracedRequest::Peer(*to, *id),
            _ => false,
        }
    }
}

impl OpenTrace {
    fn add(&mut self, kind: SpanKind, peer: Option<NodeId>, from: Moment, to: Moment) {
        self.timeline.spans.push(Span::new(self.node, kind, peer, from.since(self.arrived), to.since(from)));
    }

    /// Ends the span of the present step. The step after the reply is [`TraceStep::Taken`].
    fn begin_step(&mut self, next: TraceStep, now: Moment) {
        let has_reply = matches!(next, TraceStep::Taken);
        let since = std::mem::replace(&mut self.since, now);
        match std::mem::replace(&mut self.step, next) {
            TraceStep::Taken if has_reply => self.add(SpanKind::Consensus, None, since, now),
            TraceStep::Taken if since < now => self.add(SpanKind::Held, None, since, now),
            TraceStep::Taken => {}
            TraceStep::Forwarded { to, at_leader, .. } => {
                self.add(SpanKind::Forward, Some(to), since, now);
                self.add_leader(at_leader.unwrap_or_default(), since, now);
            }
            TraceStep::Appended { .. } => self.add(SpanKind::AppendToCommit, None, since, now),
            TraceStep::Committed => self.add(SpanKind::CommitToApply, None, since, now),
        }
    }

    /// The clocks of two nodes can't be compared. So this assumes that both directions of the link took the same time.
    fn add_leader(&mut self, at_leader: Timeline, sent: Moment, replied: Moment) {
        let start = sent.since(self.arrived) + replied.since(sent).saturating_sub(at_leader.took) / 2;
        for mut span in at_leader.spans {
            span.start = span.start.saturating_add(start);
            self.timeline.spans.push(span);
        }
        self.timeline.majority_by = at_leader.majority_by;
        self.timeline.batch = at_leader.batch;
    }

    fn on_traced(&mut self, forward: (NodeId, u64), timeline: &Timeline) {
        if let TraceStep::Forwarded { to, id, at_leader } = &mut self.step
            && (*to, *id) == forward
        {
            *at_leader = Some(timeline.clone());
        }
    }

    fn on_accepted(&mut self, now: Moment, peer: NodeId, matched: LogIndex) {
        let is_known =
            self.timeline.spans.iter().any(|span| (span.kind, span.peer) == (SpanKind::SendToAck, Some(peer)));
        if matches!(self.step, TraceStep::Appended { index, .. } if index <= matched) && !is_known {
            self.add(SpanKind::SendToAck, Some(peer), self.since, now);
        }
    }

    /// Detects whether this turn has appended or forwarded the request. A new leader may get it a second time.
    fn follow(&mut self, now: Moment, replica: &Replica, effects: &mut Effects) {
        let forwarded_as = match self.step {
            TraceStep::Taken => None,
            TraceStep::Forwarded { id, .. } => Some(id),
            TraceStep::Appended { .. } | TraceStep::Committed => return,
        };
        match replica.locate(|recipient| self.request.is(recipient)) {
            Some(RequestLocation::Forwarded { to, id }) if forwarded_as != Some(id) => {
                effects.net.insert(0, ToNet::Tell { to: Some(to), note: PeerNote::Trace { id } });
                self.begin_step(TraceStep::Forwarded { to, id, at_leader: None }, now);
            }
            Some(RequestLocation::InEntry { index, writes }) => {
                let found = effects.raft.persists.iter().find_map(|persist| {
                    persist
                        .entries
                        .iter()
                        .find(|entry| entry.index == index)
                        .map(|entry| (persist.seq, entry.data.len()))
                });
                self.begin_step(TraceStep::Appended { index, persist: found.map(|(seq, _)| seq) }, now);
                self.timeline.batch = found.map(|(_, bytes)| Batch::new(writes as u64, bytes as u64));
            }
            Some(RequestLocation::Forwarded { .. }) | None => {}
        }
    }
}
