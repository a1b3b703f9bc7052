//! The budgets that all connections share: requests in progress, and memory for buffers. Pure; the net thread uses it.

use raftkv_api::{CapacityLimit, Request};
use raftkv_interthread::counters::RefusalCounts;

use crate::dispatcher::scheduler::demand::is_keep_alive;
use crate::{BudgetShare, MemoryPressure};

/// Further places, so that an overloaded node still reports its state, keeps leases alive and takes logins.
const RESERVE: usize = 1024;
/// A second request must be able to end the wait of a poll.
const PIPELINE_DEPTH_MIN: usize = 2;

/// A request counts from its decoding until its answer comes from consensus, even if its connection closes before.
/// Otherwise a client could start any number of requests by connecting again and again.
#[derive(Debug)]
pub struct Admission {
    requests: usize,
    requests_max: usize,
    /// The part of `requests_max` that the other loops of the port leave to this one.
    own_max: usize,
    /// `None`: this is the only loop of its port.
    share: Option<BudgetShare>,
    memory_pressure: MemoryPressure,
    /// The requests that are waiting polls. Each connection or call has one at most, so they need no place in the budget.
    waiting_polls: usize,
    refusals: RefusalCounts,
}

impl Admission {
    pub fn new(requests_max: usize, refusals: RefusalCounts) -> Admission {
        Admission {
            requests: 0,
            requests_max,
            own_max: requests_max,
            share: None,
            memory_pressure: MemoryPressure::Low,
            waiting_polls: 0,
            refusals,
        }
    }

    /// From now on, `requests_max` holds for all loops of the port together.
    pub(super) fn share_budget(&mut self, share: BudgetShare) {
        self.share = Some(share);
    }

    /// A read gets `busy`, because the memory is short.
    pub fn count_refused_answer(&self) {
        self.refusals.count(CapacityLimit::Buffers);
    }

    pub fn requests(&self) -> usize {
        self.requests
    }

    pub fn requests_max(&self) -> usize {
        self.requests_max
    }

    /// The requests that count against the limit.
    pub fn limited_requests(&self) -> usize {
        self.requests.saturating_sub(self.waiting_polls)
    }

    pub fn waiting_polls(&self) -> usize {
        self.waiting_polls
    }

    /// An admitted request turns out to be a waiting poll.
    pub(super) fn begin_wait(&mut self) {
        self.waiting_polls += 1;
    }

    pub(super) fn end_wait(&mut self) {
        self.waiting_polls -= 1;
    }

    pub fn memory_pressure(&self) -> MemoryPressure {
        self.memory_pressure
    }

    /// Records how full the memory budget is, and exchanges the claims on requests with the other loops.
    #[inline]
    pub fn set_memory_pressure(&mut self, memory_pressure: MemoryPressure) {
        self.memory_pressure = memory_pressure;
        let used = self.limited_requests();
        if let Some(share) = &mut self.share {
            self.own_max = self.requests_max.saturating_sub(share.exchange_claims(used));
        }
    }

    /// Whether the node can admit one more request.
    #[inline]
    pub fn has_capacity(&self) -> bool {
        self.requests < self.own_max.saturating_add(self.waiting_polls)
    }

    /// The number of open requests from which an ordered connection decodes no more. It falls as the budget fills, so deep
    /// pipelines get backpressure, and the last quarter of the budget stays for the first requests of each connection.
    #[inline]
    pub fn pipeline_depth_max(&self) -> usize {
        self.own_max.saturating_sub(self.requests_max / 4 + self.limited_requests()).max(PIPELINE_DEPTH_MIN)
    }

    /// Counts one more request. Returns false if the limit is reached.
    #[must_use]
    pub fn try_take(&mut self, request: &Request) -> bool {
        let is_reserved =
            || matches!(request, Request::Status | Request::Storage | Request::Login(_)) || is_keep_alive(request);
        let free = self.has_capacity()
            || (is_reserved() && self.requests < self.own_max.saturating_add(self.waiting_polls + RESERVE));
        if free {
            self.requests += 1;
        } else {
            self.refusals.count(CapacityLimit::Requests);
        }
        free
    }

    /// Counts a request after [`Admission::has_capacity`], or for the next part of an answer, which can't be refused halfway.
    pub fn take(&mut self) {
        self.requests += 1;
    }

    pub fn give_back(&mut self, requests: usize) {
        self.requests = self.requests.checked_sub(requests).expect("no more is given back than was taken");
    }
}
