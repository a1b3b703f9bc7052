//! Decides where each request of a loop's clients goes, and finds the receivers of each answer. Each loop has one dispatcher.
//! It is pure: the caller brings the clock and the connections, so the simulator runs it too.
//!
//! ```text
//! ordered connection ------> +- a short read under a lease ------------------> answered at once
//! (lines, frames, RESP)      +- another short read, in a loop of a group ----> read round --+
//! multiplexed connection --> +- a small write -----------> run, and scheduler -------------+-> take_outgoing
//! (HTTP, gRPC)               +- any other request -------> scheduler ----------------------+
//!
//! Recipients <-- on_reply <-- consensus
//! ```
//!
//! An *ordered* connection releases a request only when its order allows that ([`RequestPipeline`](crate::RequestPipeline)). The calls of
//! *multiplexed* connections are independent, so the calls of several connections can share a request.
//!
//! | file | content |
//! |---|---|
//! | `ordered_requests` | takes the requests of ordered connections |
//! | `replies` | passes each answer to its receivers |
//! | `admission` | counts the requests in progress, and decides whether one more fits |
//! | `scheduler` | the windows for admitted work, and the fair order of the other work |
//! | `waiting` | the requests that wait for the scheduler, and the backpressure on their connections |
//! | `scheduling` | passes each request through the scheduler |
//! | `write_pattern` | tells light writers from bulk writers |
//! | `local_reads` | reads the applied state, under a lease or after a confirmation |
//! | `read_rounds` | holds reads until their confirmation |
//! | `runs` | joins writes, and splits their answer |
//! | `outgoing`, `recipients` | the way to consensus, and the way back |
//! | `ordered_client` | the open poll and the held reads of an ordered connection |
//! | `pending_calls`, `context` | the open requests of multiplexed connections; the interface for their protocols |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

pub(crate) mod admission;
pub(crate) mod context;
pub(crate) mod local_reads;
mod multiplexed_requests;
pub(crate) mod ordered_client;
mod ordered_requests;
pub(crate) mod outgoing;
mod pending_calls;
mod read_rounds;
pub(crate) mod recipients;
mod replies;
pub(crate) mod runs;
pub(crate) mod scheduler;
mod scheduling;
#[cfg(test)]
mod tests;
pub(crate) mod waiting;
pub(crate) mod write_pattern;

use std::collections::BTreeMap;
use std::sync::Arc;

use raftkv_api::access::Caller;
use raftkv_api::{Reply, Request};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{ConnectionId, LoopId};
use raftkv_metrics::NetCounters;

use crate::dispatcher::outgoing::OutgoingQueue;
use crate::dispatcher::pending_calls::PendingCalls;
use crate::dispatcher::read_rounds::ReadRounds;
use crate::dispatcher::scheduler::Scheduler;
use crate::dispatcher::waiting::{CallRequest, QueuedWork, WaitingRequests};
use crate::{Admission, BudgetShare, MemoryPressure, Outgoing, PendingRequest};

const STOPPED: &str = "this node is stopping; ask another one";

/// The part of a read round that belongs to one connection.
enum HeldReads {
    Ordered(ConnectionId, Vec<PendingRequest>),
    Multiplexed(CallRequest),
}

pub struct Dispatcher {
    shared: Arc<SharedState>,
    counters: Arc<NetCounters>,
    loop_id: LoopId,
    admission: Admission,
    scheduler: Scheduler<QueuedWork>,
    waiting: WaitingRequests,
    /// See [`Dispatcher::begin_turn`].
    awaits_input: bool,
    /// See [`Dispatcher::set_work_min`].
    work_bytes_min: usize,
    /// See [`Dispatcher::take_work_bytes`].
    work_bytes: usize,
    uses_read_rounds: bool,
    rounds: ReadRounds<HeldReads>,
    pending_calls: PendingCalls,
    /// The last user that the certificate of each multiplexed connection has logged in.
    certificate_users: BTreeMap<ConnectionId, Caller>,
    outgoing: OutgoingQueue,
    has_stopped: bool,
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
            uses_read_rounds: false,
            rounds: ReadRounds::new(loop_id),
            pending_calls: PendingCalls::new(loop_id),
            certificate_users: BTreeMap::new(),
            outgoing: OutgoingQueue::default(),
            has_stopped: false,
        }
    }

    /// The loop becomes one of several. It shares the limit on requests, and answers short reads also without a lease.
    pub fn join_group(&mut self, requests: BudgetShare) {
        self.admission.share_budget(requests);
        self.uses_read_rounds = true;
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

    /// Whether all windows and queues are empty. Tests find lost charges with it.
    pub fn is_drained(&self) -> bool {
        self.scheduler.is_drained() && self.waiting.count() == 0 && self.waiting.bytes() == 0
    }

    /// See [`Admission::set_memory_pressure`].
    #[inline]
    pub fn set_memory_pressure(&mut self, pressure: MemoryPressure) {
        self.admission.set_memory_pressure(pressure);
    }

    #[inline]
    fn count_request(&self, request: &Request) {
        self.counters.count_request(request);
        self.shared.read_samples.on_request(request);
    }

    /// `reply` ends this many `requests` of clients, for which the admission has counted `admitted`.
    #[inline]
    fn count_reply(&mut self, reply: &Reply, requests: u32, admitted: u32) {
        self.counters.count_reply(reply, requests);
        self.admission.give_back(admitted as usize);
    }

    /// Closes the requests that several connections share, so that they can leave: the get, the run and the confirmation.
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

    /// The events for consensus. Each request among them needs one call of [`Dispatcher::on_reply`].
    #[inline]
    pub fn take_outgoing(&mut self) -> std::vec::Drain<'_, Outgoing> {
        self.outgoing.drain()
    }
}
