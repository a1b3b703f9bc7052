//! The dispatcher decides where each client request goes, and passes each reply back to the connections that wait for
//! it.
//!
//! Each event loop owns one [`Dispatcher`], which serves all protocols. The dispatcher is pure: it touches no socket
//! and reads no clock. Its caller supplies the time and the connections, so the fuzzer runs the same code. The
//! comment on [`Dispatcher`] says in which order to call its methods.
//!
//! ```text
//! ordered connection ------> +- a short read that is confirmed --------------> answered at once
//! (lines, frames, RESP)      +- another short read ------> read round ---------------------+
//! multiplexed connection --> +- a small write -----------> write group, and scheduler -----+-> take_outgoing
//! (HTTP, gRPC)               +- any other request -------> scheduler ----------------------+
//!
//! Recipients <-- on_reply <-- consensus
//! ```
//!
//! The requests of an *ordered* connection must take effect in the order of their arrival. So the connection's
//! [`RequestPipeline`](crate::RequestPipeline) releases a request only when that request can't overtake an earlier
//! request. The *calls* of a *multiplexed* connection are independent of each other, so the calls of several
//! connections can share one request to consensus.
//!
//! A *short read* takes little time, so the event loop may execute the read itself. A *read round* collects short reads
//! until consensus has confirmed that this node's state is current. A *write group* joins small writes into one request. A
//! *group* consists of the event loops that serve one port together.
//!
//! | file | content |
//! |---|---|
//! | `ordered_requests`, `ordered_client` | takes the requests of ordered connections; the state for one such connection |
//! | `context`, `multiplexed_requests` | the interface for the protocols of multiplexed connections; takes their requests |
//! | `pending_calls` | the multiplexed calls that wait for consensus |
//! | `admission` | counts the requests in progress, and decides whether one more fits |
//! | `scheduling`, `scheduler` | passes each request through the scheduler; the admission windows and the fair queues |
//! | `waiting` | the memory of the requests in the fair queues, and the backpressure on their connections |
//! | `write_pattern` | classifies a connection: few small writes, or a flood of writes |
//! | `local_reads` | reads the applied state, under a lease or after a confirmation |
//! | `read_rounds` | holds reads until consensus has confirmed the state |
//! | `ordered_reads`, `input_confirmation` | answers the reads of an ordered connection; how much of its input is confirmed |
//! | `write_groups` | joins small writes into one request, and splits its reply |
//! | `outgoing` | the queue of events for consensus and the watch engine |
//! | `replies`, `recipients` | passes each reply to its connections; the interface to those connections |
//! | `invariants` | checks in tests that the counts agree with the connections |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

pub(crate) mod admission;
pub(crate) mod context;
pub(crate) mod input_confirmation;
#[cfg(any(test, feature = "mutants"))]
pub(crate) mod invariants;
pub(crate) mod local_reads;
mod multiplexed_requests;
pub(crate) mod ordered_client;
pub(crate) mod ordered_reads;
mod ordered_requests;
pub(crate) mod outgoing;
mod pending_calls;
pub(crate) mod read_rounds;
pub(crate) mod recipients;
mod replies;
pub(crate) mod scheduler;
mod scheduling;
#[cfg(test)]
mod tests;
pub(crate) mod waiting;
pub(crate) mod write_groups;
pub(crate) mod write_pattern;

use std::collections::BTreeMap;
use std::sync::Arc;

use raftkv_api::access::Caller;
use raftkv_api::{Reply, Request};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{ConnectionId, LoopId};
use raftkv_metrics::NetCounters;

use crate::dispatcher::input_confirmation::CoveredInput;
use crate::dispatcher::outgoing::OutgoingQueue;
use crate::dispatcher::pending_calls::PendingCalls;
use crate::dispatcher::read_rounds::ReadRounds;
use crate::dispatcher::scheduler::Scheduler;
use crate::dispatcher::waiting::{CallRequest, QueuedWork, WaitingRequests};
use crate::{Admission, BudgetShare, MemoryPressure, Outgoing, OutputPool, PortMemory};

const STOPPED: &str = "this node is stopping; ask another one";

/// The reads of one connection that wait in a read round.
enum HeldReads {
    Ordered(ConnectionId, CoveredInput),
    Multiplexed(CallRequest),
}

/// Routes the requests of one event loop's clients.
///
/// # The order of the calls
///
/// 1. Before the first request, call [`Self::join_group`] if the port has several loops.
/// 2. Begin each turn with [`Self::begin_turn`]. A turn is one pass of the event loop. Steps 3 to 6 may then come in
///    any order, and any number of times.
/// 3. Serve an **ordered connection** after it has got input or replies. The following methods all use the same list,
///    `pending`. The list must contain no request of another connection.
///    1. Call [`Self::refresh_user`], so that the requests run as the right user.
///    2. Call [`Self::read_gets`], as often as you like. If a get awaits its confirmation, skip the next steps.
///    3. Call [`OrderedClient::take_held_reads`](crate::OrderedClient::take_held_reads), and then
///       [`RequestPipeline::decode_and_dispatch`](crate::RequestPipeline::decode_and_dispatch). Both add requests to `pending`. To
///       answer the reads among them, refresh the user again, and call [`Self::read_pending`] until it returns `None`.
///    4. Call [`Self::submit`], even if `pending` is empty. A watch may be waiting for a change, and would delay the
///       replies to later requests. `submit` also ends that wait.
/// 4. Serve a **multiplexed connection** through a new [`RequestContext`](crate::RequestContext). Create the context
///    after the protocol has got its input, because the reads of one context share one check of the lease.
/// 5. Pass each reply to [`Self::on_reply`], exactly once, and even if its connection has closed. Only the reply
///    frees the request's part of the limits. Offer each reply to the watch engine first. The engine keeps the replies
///    to its own requests.
/// 6. When a connection ends, call [`Self::close_ordered`] before you drop its [`OrderedClient`](crate::OrderedClient).
///    For a multiplexed connection, let its protocol withdraw its calls, and then call [`Self::close_multiplexed`].
/// 7. After steps 3 to 6, and before the loop sleeps, call [`Self::admit_waiting`], then [`Self::end_batch`], then
///    [`Self::take_outgoing`]. Pass the events on in their order. You may also call `take_outgoing` alone at any time.
///    Several connections can share a request. Such a request stays in the dispatcher until `end_batch`.
/// 8. If the loop has multiplexed connections, call [`Self::stop`] when consensus has ended.
///
/// Two more calls connect the dispatcher to the budgets of the loop. Call [`Self::set_memory_pressure`] whenever the
/// size of the buffers has changed. If the port has several loops, also call it in each turn. Call
/// [`Self::take_work_bytes`] after steps 3 and 4, to charge the work to that connection.
///
/// The fuzzer has no turns and no budgets, so it leaves out `begin_turn` and `take_work_bytes`.
pub struct Dispatcher {
    shared: Arc<SharedState>,
    counters: Arc<NetCounters>,
    loop_id: LoopId,
    admission: Admission,
    scheduler: Scheduler<QueuedWork>,
    waiting: WaitingRequests,
    /// Whether admission from the fair queues is suspended for this turn, because the loop must first read a socket
    /// again.
    ///
    /// For an ordered connection, the fair queue contains only the requests from one socket read. Once these requests
    /// are admitted, the connection is absent from the queue. It returns only after the next turn has read its socket.
    /// If admission continued meanwhile, a client with many connections would take all the free capacity.
    awaits_input: bool,
    /// See [`Dispatcher::set_work_min`].
    work_bytes_min: usize,
    /// See [`Dispatcher::take_work_bytes`].
    work_bytes: usize,
    /// Whether the short reads of multiplexed connections join read rounds. Otherwise consensus answers those reads.
    holds_calls_in_rounds: bool,
    rounds: ReadRounds<HeldReads>,
    pending_calls: PendingCalls,
    /// For each multiplexed connection, the user of the latest login by certificate.
    /// Only open connections have an entry.
    certificate_users: BTreeMap<ConnectionId, Caller>,
    outgoing: OutgoingQueue,
    /// Consensus has ended, so all further calls of multiplexed connections are refused.
    has_stopped: bool,
    /// The multiplexed connection of the present step belongs to a live page.
    pub(crate) serves_page: bool,
    pub(crate) output_pool: OutputPool,
}

impl Dispatcher {
    pub fn new(
        loop_id: LoopId,
        shared: Arc<SharedState>,
        counters: Arc<NetCounters>,
        requests_max: usize,
    ) -> Dispatcher {
        Dispatcher {
            admission: Admission::new(requests_max, shared.refusals.clone()),
            shared,
            counters,
            loop_id,
            scheduler: Scheduler::default(),
            waiting: WaitingRequests::default(),
            awaits_input: false,
            work_bytes_min: 0,
            work_bytes: 0,
            holds_calls_in_rounds: false,
            rounds: ReadRounds::new(loop_id),
            pending_calls: PendingCalls::new(loop_id),
            certificate_users: BTreeMap::new(),
            outgoing: OutgoingQueue::default(),
            has_stopped: false,
            serves_page: false,
            output_pool: OutputPool::default(),
        }
    }

    /// Tells the dispatcher that several event loops serve this port. The dispatcher then shares the limit on requests
    /// with the other loops, and lets multiplexed calls join read rounds.
    pub fn join_group(&mut self, requests: BudgetShare) {
        self.admission.share_budget(requests);
        self.holds_calls_in_rounds = true;
    }

    pub fn loop_id(&self) -> LoopId {
        self.loop_id
    }

    #[inline]
    pub fn shared(&self) -> &SharedState {
        &self.shared
    }

    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Whether all admission windows and fair queues are empty. Tests use this method to find leaked capacity.
    pub fn is_drained(&self) -> bool {
        self.scheduler.is_drained() && self.waiting.count() == 0 && self.waiting.bytes() == 0
    }

    /// Sets the port's budget for buffers, from which the limits on requests and on pipelined replies follow.
    pub fn set_budget(&mut self, memory: &PortMemory) {
        self.waiting.set_budget(memory.budget_bytes);
        // The node copies each admitted write several times, outside the budget. So the windows borrow no memory.
        self.scheduler.limit_windows(memory.assured_bytes as u64 / 4);
        self.admission.pipelined_replies_bytes_max = memory.budget_bytes / 4;
    }

    pub fn set_borrowed_memory(&mut self, memory: &PortMemory) {
        self.waiting.borrowed_bytes = memory.request_loan_bytes.min(memory.request_bytes);
    }

    /// See [`Admission::set_memory_pressure`].
    #[inline]
    pub fn set_memory_pressure(&mut self, pressure: MemoryPressure) {
        self.admission.set_memory_pressure(pressure);
    }

    /// Counts a request in the metrics, and passes it to the sampler of reads.
    #[inline]
    fn count_request(&self, request: &Request) {
        self.counters.count_request(request);
        // A page that lists a folder would otherwise show that folder as the busiest.
        if self.shared.read_samples.are_wanted() && !self.serves_page {
            self.shared.read_samples.on_request(request);
        }
    }

    /// Counts a reply in the metrics, and frees its part of the limit on requests. The reply completes `requests`
    /// client requests; a write group contains several requests. [`Admission`] has counted them as `admitted` requests.
    #[inline]
    fn count_reply(&mut self, reply: &Reply, requests: u32, admitted: u32) {
        self.counters.count_reply(reply, requests);
        self.admission.release(admitted as usize);
    }

    /// Moves the shared requests to the outgoing events, so that no further call can join them. Several connections can
    /// share a get, a write group, or the confirmation request of the open read round.
    #[inline(always)]
    pub fn end_batch(&mut self) {
        self.pending_calls.end_batch(&mut self.outgoing);
        if let Some(confirmation) = self.rounds.close_round() {
            self.outgoing.push(confirmation);
        }
    }

    #[inline]
    pub fn has_outgoing(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Takes the events for consensus and the watch engine, oldest first.
    #[inline]
    pub fn take_outgoing(&mut self) -> std::vec::Drain<'_, Outgoing> {
        self.outgoing.drain()
    }
}
