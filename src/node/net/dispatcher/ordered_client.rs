//! The state that the dispatcher keeps for one ordered connection (lines, frames or RESP).
//!
//! The state includes the connection's request pipeline, the order of its reads, and its waiting poll. A *poll* is a
//! request of a watch, and waits for a change.
//!
//! The event loop stores an [`OrderedClient`] in its connection table, and lends it to the dispatcher for each call. So
//! the dispatcher needs no look-up. The code does no I/O and reads no clock.
//!
//! A later read of a connection must never show an older state than an earlier read. *Read rounds* endanger this rule.
//! In a read round, reads wait until consensus confirms that this node's state is current. The loop then answers the
//! reads itself. [`ReadOrder`] prevents two errors:
//!
//! - A later request could overtake a read that waits in a round. So the later request joins a round too.
//! - At the end of a round, the loop may be unable to answer a read. That read goes to consensus. The loop could then
//!   answer a later read first. So the connection's requests in later rounds go to consensus too.

use std::net::IpAddr;

use raftkv_api::{ErrorCode, IfNotLeading, Reply, Subject, Timeline};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{Charge, ConnectionId, LoopId, Origin, ReplyAddress, Requester};
use raftkv_interthread::status::NodeCondition;

use crate::dispatcher::outgoing::OutgoingQueue;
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
    read_order: ReadOrder,
    /// The highest sequence number that has left for consensus.
    #[cfg(any(test, feature = "mutants"))]
    last_sent: Option<u64>,
}

/// The route of the connection's next reads. No request may overtake a read that waits in a read round. The connection
/// submits its requests in lists, called *batches*. The number in a state says how many of its batches wait in rounds.
///
/// | state | event | next state |
/// |---|---|---|
/// | `Direct` | a short read joins a round | `InRounds(1)` |
/// | `InRounds(n)`, `ViaConsensus(n)` | the connection submits any further requests, which join a round too | the same variant, with `n + 1` |
/// | `InRounds(n)` | a round ends, and the loop has answered the whole batch | `InRounds(n - 1)` |
/// | `InRounds(n)` | a round ends, and a request of the batch goes to consensus | `ViaConsensus(n - 1)` |
/// | `ViaConsensus(n)` | a round ends | `ViaConsensus(n - 1)` |
/// | `InRounds(1)`, `ViaConsensus(1)` | the last round ends | `Direct` |
#[derive(Clone, Copy, Debug)]
enum ReadOrder {
    /// No request of the connection is in a round.
    Direct,
    /// The loop may answer each batch itself when its round ends.
    InRounds(u32),
    /// Each batch goes to consensus when its round ends, because an earlier request has gone there.
    ViaConsensus(u32),
}

/// Whether this is a short read that any node may answer.
fn may_join_round(read: &PendingRequest) -> bool {
    read.if_not_leading == IfNotLeading::Read && read.request.describe().is_short_read()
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
            read_order: ReadOrder::Direct,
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

    /// Decides whether a batch must wait in a read round, and if so, counts the batch. A traced read begins no round,
    /// because its trace must show its path through consensus.
    pub(super) fn try_hold(&mut self, batch: &[PendingRequest], shared: &SharedState) -> bool {
        match &mut self.read_order {
            ReadOrder::InRounds(batches) | ReadOrder::ViaConsensus(batches) => *batches += 1,
            ReadOrder::Direct => {
                let first = &batch[0];
                // The next part of a listing may be read locally while consensus has later reads. The reads that join its
                // round would overtake those reads.
                let has_all_reads = self.pipeline.requests.reads_in_flight() == batch.len();
                let may_begin = self.trace.is_none()
                    && has_all_reads
                    && first.may_read_locally
                    && may_join_round(first)
                    && shared.served.may_read_unseen(self.pipeline.caller(), &first.request);
                if !may_begin {
                    return false;
                }
                self.read_order = ReadOrder::InRounds(1);
            }
        }
        true
    }

    /// Counts the requests at the front of a batch that the loop may answer itself. Call this method when the batch's
    /// round has ended.
    pub(super) fn replies_that_fit(&self, held: &[PendingRequest]) -> usize {
        match self.read_order {
            ReadOrder::ViaConsensus(_) => 0,
            ReadOrder::Direct | ReadOrder::InRounds(_) => held.iter().take_while(|read| may_join_round(read)).count(),
        }
    }

    /// Notes that the round of one batch has ended. `rest` contains the batch's unanswered requests, which now go to
    /// consensus.
    pub(super) fn end_hold(&mut self, rest: &[PendingRequest]) {
        self.read_order = match self.read_order {
            ReadOrder::Direct | ReadOrder::InRounds(1) | ReadOrder::ViaConsensus(1) => ReadOrder::Direct,
            ReadOrder::InRounds(batches) if rest.is_empty() => ReadOrder::InRounds(batches - 1),
            ReadOrder::InRounds(batches) | ReadOrder::ViaConsensus(batches) => ReadOrder::ViaConsensus(batches - 1),
        };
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

    pub(super) fn batches_in_rounds(&self) -> usize {
        match self.read_order {
            ReadOrder::Direct => 0,
            ReadOrder::InRounds(batches) | ReadOrder::ViaConsensus(batches) => batches as usize,
        }
    }

    /// The loop `loop_id` keeps this client under `id`.
    pub(super) fn check_invariants(&self, loop_id: LoopId, id: ConnectionId) {
        assert_eq!((self.loop_id, self.id), (loop_id, id), "the address of a client");
        self.pipeline.check_invariants();
        self.queue.check_invariants();
        self.pipeline.input.check_invariants(!self.queue.is_empty());
        let order = self.read_order;
        assert!(!matches!(order, ReadOrder::InRounds(0) | ReadOrder::ViaConsensus(0)), "{id:?} is in {order:?}");
        if let (ReadOrder::InRounds(_), Some(sent)) = (order, self.last_sent) {
            let is_at_consensus =
                self.pipeline.requests.is_dispatched(sent) && !self.pipeline.requests.may_repeat(sent);
            assert!(!is_at_consensus, "the next round of {id:?} may overtake request {sent}");
        }
        if let Some(poll) = self.waiting_poll {
            assert!(self.pipeline.requests.is_dispatched(poll), "the waiting poll {poll} of {id:?} is not in flight");
            assert!(self.has_polled, "{id:?} has the poll {poll}, but is no watcher");
            // A published message gets its slot without a call of the dispatcher.
            let is_redis = matches!(self.pipeline.protocol, ConnectionProtocol::Redis(_));
            assert!(self.pipeline.may_wait(poll) || is_redis, "the poll {poll} of {id:?} delays a reply or the close");
        }
    }
}
