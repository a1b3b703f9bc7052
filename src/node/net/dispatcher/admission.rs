//! Limits the number of requests that are in progress at a port.
//!
//! Each event loop has one [`Admission`], which all its connections share. At the limit, a new request gets `busy`.
//! Before the limit is reached, the loop applies backpressure to ordered connections (lines, frames and RESP).
//!
//! If several loops serve one port, they share the limit. Each loop then takes a part of the limit for itself, its
//! *claim*, and publishes this claim.
//!
//! [`Admission`] also stores the *memory pressure*, which says how full the buffer budget is. The code that checks the
//! limit needs the memory pressure too. The code does no I/O and reads no clock.

use raftkv_api::{CapacityLimit, Request};
use raftkv_interthread::counters::RefusalCounts;

use crate::dispatcher::scheduler::demand::is_keep_alive;
use crate::{BudgetShare, MemoryPressure};

/// The number of extra requests that the node admits above the limit. With this reserve, an overloaded node still
/// reports its state, keeps leases alive and takes logins.
const RESERVE: usize = 1024;
/// A connection may always have two open requests. A client needs the second request to interrupt a *poll*. A poll is a
/// request of a watch, and waits for a change.
const PIPELINE_DEPTH_MIN: usize = 2;

/// Counts the requests in progress.
///
/// A request counts from its decoding until consensus answers it, even if its connection closes earlier. Otherwise a
/// client could start any number of requests by connecting again and again.
#[derive(Debug)]
pub struct Admission {
    /// The requests in progress at this loop, including the waiting polls.
    requests: usize,
    /// The limit for all loops of the port together.
    requests_max: usize,
    /// The limit for this loop: `requests_max` minus the claims of the other loops.
    own_max: usize,
    /// Exchanges claims with the other loops. It is `None` if the port has only this loop.
    share: Option<BudgetShare>,
    memory_pressure: MemoryPressure,
    /// The expected size of all replies that one ordered connection may have open.
    pub(crate) pipelined_replies_bytes_max: usize,
    /// How many of the `requests` are polls that wait for a change. Such polls don't count against the limit, because
    /// each connection or call has at most one waiting poll.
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
            pipelined_replies_bytes_max: usize::MAX,
            waiting_polls: 0,
            refusals,
        }
    }

    /// Makes `requests_max` hold for all loops of the port together.
    pub(super) fn share_budget(&mut self, share: BudgetShare) {
        self.share = Some(share);
    }

    /// Counts a refused read. The read has got `busy`, because the buffers have no space for its reply.
    pub fn count_refused_reply(&self) {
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

    /// Exempts an admitted request from the limit, because it is a poll that may wait for a change.
    pub(super) fn begin_wait(&mut self) {
        self.waiting_polls += 1;
    }

    pub(super) fn end_wait(&mut self) {
        self.waiting_polls -= 1;
    }

    pub fn memory_pressure(&self) -> MemoryPressure {
        self.memory_pressure
    }

    /// Records how full the buffer budget is. If the port has several loops, also publishes this loop's claim on the
    /// limit, and reads the claims of the other loops.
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

    /// The limit on the open requests of one ordered connection. At this depth, the connection stops decoding requests.
    ///
    /// The allowed depth falls as the node gets busier, so deep pipelines get backpressure before any client gets
    /// `busy`. The last quarter of the port's limit stays free for the first requests of each connection.
    #[inline]
    pub fn pipeline_depth_max(&self) -> usize {
        self.own_max.saturating_sub(self.requests_max / 4 + self.limited_requests()).max(PIPELINE_DEPTH_MIN)
    }

    /// Counts one more request. Returns false if the limit is reached; the request must then get `busy`.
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

    /// Counts one more request without a check. Either the caller has checked [`Admission::has_capacity`], or the
    /// request fetches the next part of a reply, which can't be refused halfway.
    pub fn take(&mut self) {
        self.requests += 1;
    }

    /// Stops counting requests that were answered or dropped.
    pub fn release(&mut self, requests: usize) {
        self.requests = self.requests.checked_sub(requests).expect("no more is given back than was taken");
    }
}

#[cfg(any(test, feature = "mutants"))]
impl Admission {
    /// See [`BudgetShare::claims`].
    pub(crate) fn claims(&self) -> (usize, usize) {
        self.share.as_ref().map_or((0, 0), BudgetShare::claims)
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.waiting_polls <= self.requests, "more polls wait than requests are in progress: {self:?}");
        if let Some(share) = &self.share {
            share.check_invariants(self.limited_requests());
            assert!(self.own_max <= self.requests_max, "the loop's limit exceeds the port's: {self:?}");
        } else {
            assert_eq!(self.own_max, self.requests_max, "the limit of a port's only loop");
        }
    }
}
