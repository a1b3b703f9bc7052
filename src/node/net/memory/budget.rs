//! The *budget* is the memory for the buffers of one port. This file divides it between requests and answers, and decides
//! whether further large work may begin. Pure.
//!
//! | these take | of the budget | consequence |
//! |---|---|---|
//! | requests | 1/4 | large requests take turns |
//! | | 3/8 | HTTP/2 resets stalled uploads |
//! | | 1/2 | only one large request arrives at a time |
//! | | 5/8 | that request waits too, while consensus has a backlog |
//! | | 3/4 | moderate requests of HTTP/2 wait too |
//! | | all | the HTTP port refuses new watches. Each connection keeps only its oldest waiting upload |
//! | | 5/4 | no large request arrives, except in HTTP/2, and the largest clients are closed |
//! | answers | 3/8 | large answers to reads wait |
//! | | 5/8 | large pages of watches and moderate answers wait too, so reads can't starve watchers |
//! | | 7/8 | moderate pages wait too |
//!
//! Work that has begun may exceed its limit. So a request or an answer of the largest size completes under any budget.
//!
//! The budget has an *assured* part, and borrows the rest from the node's spare memory.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use raftkv_base::limits::{BUFFERED_BYTES_MAX, CONNECTION_BUFFERED_BYTES_MAX, SMALL_CLIENT_BYTES};
use raftkv_base::lowered;
use raftkv_interthread::memory_shares::{MODERATE_ANSWER_BYTES, MemoryShares, SMALL_ANSWER_BYTES};

use crate::MemoryPressure;

/// A client may always have this many bytes of requests in the node.
const SMALL_REQUESTS_BYTES_MIN: usize = 8 * 1024;

/// Whether the budget of a port follows the node's memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BudgetSizing {
    /// The budget is the port's share of the memory, but at most [`crate::NetLimits::buffered_bytes_max`].
    #[default]
    WithinShare,
    /// The operator has named the budget.
    Fixed,
}

impl BudgetSizing {
    pub fn budget_bytes(self, bytes_max: usize, shares: MemoryShares) -> usize {
        match self {
            BudgetSizing::WithinShare => bytes_max.min(shares.port_buffers_bytes()),
            BudgetSizing::Fixed => bytes_max,
        }
    }
}

/// The two kinds of large answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnswerKind {
    Read,
    WatchPage,
}

/// The budget of a port, and its present use by all loops.
#[derive(Clone, Copy, Debug)]
pub struct PortMemory {
    pub budget_bytes: usize,
    /// The part of the budget that is not borrowed.
    pub assured_bytes: usize,
    /// Incomplete and unanswered requests, and the state of the protocols.
    pub request_bytes: usize,
    /// The answers that no socket has taken yet.
    pub answer_bytes: usize,
    /// The requests that wait for the scheduler of this loop. The node frees their memory without the help of a client.
    pub backlog_bytes: usize,
}

impl Default for PortMemory {
    fn default() -> PortMemory {
        PortMemory::unused(BUFFERED_BYTES_MAX)
    }
}

impl PortMemory {
    pub fn unused(budget_bytes: usize) -> PortMemory {
        PortMemory { budget_bytes, assured_bytes: budget_bytes, request_bytes: 0, answer_bytes: 0, backlog_bytes: 0 }
    }

    /// Whether any large work may have to wait.
    #[inline]
    pub fn is_short(&self) -> bool {
        self.must_uploads_take_turns() || !self.has_memory_for(AnswerKind::Read)
    }

    // ---- requests ------------------------------------------------------------------------------------------

    #[inline]
    pub fn must_uploads_take_turns(&self) -> bool {
        self.request_bytes >= self.budget_bytes / 4
    }

    /// The requests that each of so many clients may have in the node without waiting for its turn.
    pub fn small_requests_bytes(&self, clients: usize) -> usize {
        (self.budget_bytes / 8 / clients.max(1)).clamp(lowered!(SMALL_REQUESTS_BYTES_MIN), SMALL_CLIENT_BYTES)
    }

    pub fn must_stalled_uploads_end(&self) -> bool {
        self.request_bytes >= self.budget_bytes / 8 * 3
    }

    pub fn admits_moderate_uploads(&self) -> bool {
        self.request_bytes < self.budget_bytes / 4 * 3
    }

    pub fn are_requests_full(&self) -> bool {
        self.request_bytes >= self.budget_bytes
    }

    /// The memory for further large requests beside the first one.
    pub fn free_request_bytes(&self) -> usize {
        (self.budget_bytes / 2).saturating_sub(self.request_bytes)
    }

    /// Whether the requests of the other clients leave memory for one large request, of which `own_bytes` have arrived.
    pub fn has_spare_request_memory(&self, own_bytes: usize) -> bool {
        self.request_bytes.saturating_sub(own_bytes) < self.budget_bytes / 8 * 5
    }

    /// Whether the first large request in line may go on. Incomplete requests could fill the memory, and wait for each other
    /// for ever. So this request may exceed the limit, unless the end of a backlog will free memory anyway.
    pub fn admits_first_upload(&self, own_bytes: usize) -> bool {
        self.has_spare_request_memory(own_bytes) || (!self.has_backlog() && !self.are_requests_exhausted(own_bytes))
    }

    /// Like [`PortMemory::admits_first_upload`], for a request of HTTP/2 while no other one arrives. Its length is bounded, and
    /// only its completion frees the memory of the waiting streams.
    pub fn admits_only_upload(&self) -> bool {
        self.has_spare_request_memory(0) || !self.has_backlog()
    }

    fn has_backlog(&self) -> bool {
        self.backlog_bytes >= self.budget_bytes / 8
    }

    /// Whether the requests, apart from `exempt_bytes`, are so far beyond their limit that not even the first upload goes on.
    pub fn are_requests_exhausted(&self, exempt_bytes: usize) -> bool {
        self.request_bytes.saturating_sub(exempt_bytes) >= self.budget_bytes.saturating_add(self.budget_bytes / 4)
    }

    // ---- answers -------------------------------------------------------------------------------------------

    #[inline]
    pub fn answer_bytes_max(&self, kind: AnswerKind) -> usize {
        match kind {
            AnswerKind::Read => self.budget_bytes / 8 * 3,
            AnswerKind::WatchPage => self.budget_bytes / 8 * 5,
        }
    }

    /// Whether a further large answer may begin.
    #[inline]
    pub fn has_memory_for(&self, kind: AnswerKind) -> bool {
        self.answer_bytes < self.answer_bytes_max(kind)
    }

    /// The size of the largest answer of this kind that may begin now.
    #[inline]
    pub fn admitted_bytes(&self, kind: AnswerKind) -> usize {
        let moderate_end_bytes = || match kind {
            AnswerKind::Read => self.answer_bytes_max(AnswerKind::WatchPage),
            AnswerKind::WatchPage => self.budget_bytes / 8 * 7,
        };
        if self.has_memory_for(kind) {
            usize::MAX
        } else if self.answer_bytes < moderate_end_bytes() {
            lowered!(MODERATE_ANSWER_BYTES)
        } else {
            lowered!(SMALL_ANSWER_BYTES)
        }
    }

    /// Whether large output should be shared at once, and not only when its socket is full.
    #[inline]
    pub fn should_share_output(&self) -> bool {
        self.answer_bytes >= self.budget_bytes / 8
    }

    #[inline]
    pub fn pressure(&self) -> MemoryPressure {
        // The margin keeps the pipeline of a single client from causing refusals.
        let margin_bytes = || self.budget_bytes.min(CONNECTION_BUFFERED_BYTES_MAX).max(self.budget_bytes / 8 * 3);
        if self.has_memory_for(AnswerKind::Read) {
            MemoryPressure::Low
        } else if self.answer_bytes < self.budget_bytes / 2 + margin_bytes() {
            MemoryPressure::High
        } else {
            MemoryPressure::Critical
        }
    }

    /// Whether backpressure has failed. In HTTP/2, one client can open thousands of small calls, of which none waits.
    #[inline]
    pub fn is_overdrawn(&self) -> bool {
        self.request_bytes + self.answer_bytes > self.budget_bytes.saturating_add(CONNECTION_BUFFERED_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_answers_leave_memory_for_moderate_ones_and_reads_leave_it_for_watchers() {
        let admitted = |kind| {
            [2, 3, 5, 7].map(|eighths| {
                PortMemory { answer_bytes: eighths << 20, ..PortMemory::unused(8 << 20) }.admitted_bytes(kind)
            })
        };
        let [any, moderate, small] = [usize::MAX, MODERATE_ANSWER_BYTES, SMALL_ANSWER_BYTES];
        assert_eq!(admitted(AnswerKind::Read), [any, moderate, small, small]);
        assert_eq!(admitted(AnswerKind::WatchPage), [any, any, moderate, small]);
    }
}
