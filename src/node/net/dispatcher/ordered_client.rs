//! The state that the dispatcher keeps for one ordered connection (lines, frames or RESP).
//!
//! The state includes the connection's request pipeline, the confirmation of its reads, and its waiting poll. A *poll* is a
//! request of a watch, and waits for a change.
//!
//! The event loop stores an [`OrderedClient`] in its connection table, and lends it to the dispatcher for each call. So
//! the dispatcher needs no look-up. The code does no I/O and reads no clock.

use std::net::IpAddr;

use raftkv_api::{ErrorCode, Reply, Subject, Timeline};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{Charge, ConnectionId, LoopId, Origin, ReplyAddress, Requester};
use raftkv_interthread::status::NodeCondition;

use crate::dispatcher::input_confirmation::{CoveredInput, InputConfirmation};
use crate::dispatcher::outgoing::OutgoingQueue;
use crate::dispatcher::read_rounds::Confirmation;
use crate::dispatcher::waiting::OrderedQueue;
use crate::{Admission, ConnectionProtocol, PendingRequest, RequestPipeline};

#[derive(Debug)]
pub struct OrderedClient {
    pub pipeline: RequestPipeline,
    /// The timelines of the requests so far. It is `Some` while the client traces its requests.
    pub(crate) trace: Option<Vec<Timeline>>,
    /// The requests that wait for admission by the scheduler.
    pub(super) queue: OrderedQueue,
    loop_id: LoopId,
    id: ConnectionId,
    remote: IpAddr,
    /// The sequence number of the poll that may be waiting for a change.
    waiting_poll: Option<u64>,
    /// The client has used a set of watches, so the watch engine must be told when the connection ends.
    has_watch_set: bool,
    /// The client has watched keys, so it gets more time to read its replies.
    pub(crate) has_polled: bool,
    pub(super) confirmation: InputConfirmation,
    /// The released reads that wait for a read round, or for the encoding of earlier replies. Consensus has no earlier read of the connection.
    pub(super) held_reads: Vec<PendingRequest>,
    /// A read round has ended since the loop last served the connection.
    pub(crate) has_round_ended: bool,
    /// The highest sequence number that has left for consensus.
    #[cfg(any(test, feature = "mutants"))]
    last_sent: Option<u64>,
}

impl OrderedClient {
    pub fn new(loop_id: LoopId, id: ConnectionId, remote: IpAddr, pipeline: RequestPipeline) -> OrderedClient {
        OrderedClient {
            pipeline,
            trace: None,
            queue: OrderedQueue::default(),
            loop_id,
            id,
            remote,
            waiting_poll: None,
            has_watch_set: false,
            has_polled: false,
            confirmation: InputConfirmation::default(),
            held_reads: Vec::new(),
            has_round_ended: false,
            #[cfg(any(test, feature = "mutants"))]
            last_sent: None,
        }
    }

    pub(super) fn id(&self) -> ConnectionId {
        self.id
    }

    fn address(&self) -> ReplyAddress {
        ReplyAddress::Connection(self.loop_id, self.id)
    }

    pub(super) fn requester(&self) -> Requester {
        Requester::new(self.pipeline.caller(), self.remote)
    }

    /// The origin of the poll that may be waiting for a change.
    pub(crate) fn waiting_poll(&self) -> Option<Origin> {
        self.waiting_poll.map(|sequence| Origin::new(self.address(), sequence))
    }

    #[inline]
    pub(super) fn origin_of(&self, pending: &PendingRequest) -> Origin {
        let &PendingRequest { sequence, requests, admitted, is_interleaved, .. } = pending;
        Origin {
            requests: requests.try_into().expect("a write group and a pipeline of scripts are short"),
            admitted,
            is_interleaved,
            redis_mark: self.pipeline.redis_mark(),
            requester: self.requester(),
            ..Origin::new(self.address(), sequence)
        }
    }

    /// Adds an admitted request to the outgoing events. `charge` is the request's part of its admission window.
    #[inline]
    pub(super) fn send(
        &mut self,
        pending: PendingRequest,
        charge: Charge,
        admission: &mut Admission,
        outgoing: &mut OutgoingQueue,
    ) {
        #[cfg(any(test, feature = "mutants"))]
        self.check_send(pending.sequence);
        let origin = Origin { charge, ..self.origin_of(&pending) };
        let PendingRequest { sequence, request, if_not_leading, .. } = pending;
        let description = request.describe();
        self.has_watch_set |= matches!(description.subject, Subject::WatchSet(_));
        let is_first_poll = matches!(description.subject, Subject::Changes(_)) && self.waiting_poll.is_none();
        // `Admission` counts at most one waiting poll for each connection. So a second poll only replaces the stored
        // sequence number.
        if (is_first_poll || description.wait().is_some()) && self.waiting_poll.replace(sequence).is_none() {
            self.has_polled = true;
            admission.begin_wait();
        }
        outgoing.push_request(self.id, origin, request, if_not_leading);
    }

    /// Puts a reply into its slot in the pipeline.
    #[inline]
    pub(super) fn on_reply(&mut self, sequence: u64, reply: Reply, admission: &mut Admission) {
        if self.waiting_poll.take_if(|waiting| *waiting == sequence).is_some() {
            admission.end_wait();
        }
        self.pipeline.on_reply(sequence, reply, admission);
    }

    /// Reacts to a request that has failed with `code`. If this node can't serve, it *drains* the connection: the node
    /// sends the outstanding replies, and then closes the connection. The client then tries another node.
    #[cold]
    pub(super) fn on_error(&mut self, code: ErrorCode, shared: &SharedState) {
        if shared.status.is_stopping()
            && let ConnectionProtocol::Redis(resp) = &mut self.pipeline.protocol
        {
            resp.on_node_stopping();
        }
        let must_leave = shared.status.conditions.has(NodeCondition::Removed)
            || (shared.status.conditions.has(NodeCondition::Isolated)
                && self.pipeline.protocol.retries_only_after_close());
        if must_leave && code == ErrorCode::NoLeader {
            self.pipeline.phase.begin_drain();
        }
    }

    /// Makes the watch engine answer the connection's poll now, if the poll would delay a later request or the
    /// connection's close. Replies leave in order, so a waiting poll delays all later replies.
    #[inline]
    pub(super) fn maybe_end_wait(&mut self, admission: &mut Admission, outgoing: &mut OutgoingQueue) {
        if self.waiting_poll.is_some_and(|sequence| !self.pipeline.may_wait(sequence)) {
            self.end_wait(admission, outgoing);
        }
    }

    fn end_wait(&mut self, admission: &mut Admission, outgoing: &mut OutgoingQueue) {
        if self.waiting_poll.take().is_some() {
            admission.end_wait();
            outgoing.end_wait(self.address());
        }
    }

    /// Tells the watch engine that the connection has ended.
    pub(super) fn end_watches(&mut self, admission: &mut Admission, outgoing: &mut OutgoingQueue) {
        self.end_wait(admission, outgoing);
        if std::mem::take(&mut self.has_watch_set) {
            outgoing.end_watch_set(self.address());
        }
    }

    /// Moves the reads that the connection has held to the end of `pending`.
    #[inline]
    pub fn take_held_reads(&mut self, pending: &mut Vec<PendingRequest>) {
        if !self.held_reads.is_empty() {
            pending.extend(std::mem::take(&mut self.held_reads));
        }
    }

    /// The reads in `input` have their answer. The loop executes them when it serves the connection.
    pub(super) fn on_round_ended(&mut self, input: CoveredInput, confirmation: &Confirmation, shared: &SharedState) {
        if let Confirmation::Failed(refusal) = confirmation
            && let Err(error) = &refusal.result
        {
            self.on_error(error.code, shared);
        }
        self.confirmation.on_round_ended(input, confirmation);
        self.has_round_ended = true;
    }

    /// Whether the loop must serve the connection, even without new input.
    #[inline]
    pub(crate) fn has_work(&self, admission: &Admission) -> bool {
        self.has_round_ended || self.pipeline.requests.has_work(admission)
    }
}

#[cfg(any(test, feature = "mutants"))]
impl OrderedClient {
    /// Asserts that the connection sends each request to consensus once, and in order.
    fn check_send(&mut self, sequence: u64) {
        let is_in_order = Some(sequence) > self.last_sent || self.pipeline.requests.may_repeat(sequence);
        raftkv_base::assert_rule!(is_in_order, "request {sequence} leaves after request {:?}", self.last_sent);
        self.last_sent = self.last_sent.max(Some(sequence));
    }

    /// Asserts that the loop may answer this read itself.
    pub(super) fn check_local_read(&self, read: &PendingRequest) {
        let overtakes = self.pipeline.requests.has_open_request_before(read.sequence);
        raftkv_base::assert_rule!(!overtakes, "a local read overtakes an earlier request: {read:?}");
        debug_assert!(
            read.request.describe().is_short_read() && !read.is_interleaved,
            "only consensus may answer {read:?}"
        );
    }

    /// `in_rounds` has the connection's entries in the read rounds.
    pub(super) fn check_confirmation(&self, in_rounds: &[CoveredInput]) {
        self.confirmation.check_invariants(self.pipeline.input.received_bytes(), in_rounds);
        let has_space = |read: &PendingRequest| self.pipeline.requests.has_space_for_local_read(read.sequence);
        let has_waiting_read = self.held_reads.first().is_some_and(has_space) || self.pipeline.has_unconfirmed_get;
        assert!(!has_waiting_read || self.has_round_ended || !in_rounds.is_empty(), "no round will resume {self:?}");
    }

    /// The loop `loop_id` keeps this client under `id`.
    pub(super) fn check_invariants(&self, loop_id: LoopId, id: ConnectionId) {
        assert_eq!((self.loop_id, self.id), (loop_id, id), "the address of a client");
        self.pipeline.check_invariants();
        self.queue.check_invariants();
        self.pipeline.input.check_invariants(!self.queue.is_empty());
        if let Some(poll) = self.waiting_poll {
            assert!(self.pipeline.requests.is_dispatched(poll), "the waiting poll {poll} of {id:?} is not in flight");
            assert!(self.has_polled, "{id:?} has the poll {poll}, but is no watcher");
            // A published message gets its slot without a call of the dispatcher.
            let is_redis = matches!(self.pipeline.protocol, ConnectionProtocol::Redis(_));
            assert!(self.pipeline.may_wait(poll) || is_redis, "the poll {poll} of {id:?} delays a reply or the close");
        }
    }
}
