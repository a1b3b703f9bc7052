//! The *budget* is the memory for the buffers of one port. This file divides it between requests and replies, and decides
//! whether further large work may begin. Pure.
//!
//! | these take | of the assured budget, beyond their loan | consequence |
//! |---|---|---|
//! | requests | 1/4 | large requests take turns |
//! | | 6/8, 7/8 | each loop reads only one quick large request at a time, and then one of each [`UploadClass`]. During a backlog of consensus, it reads none, and large or slow ones stop 1/8 earlier |
//! | | all | the HTTP port refuses new watches. If the share for exempt bytes is full too, each connection keeps only its oldest waiting upload |
//! | | 5/4 | of the large requests, only the largest goes on. If none can, the largest clients are closed |
//! | answers | 3/8 | large replies to reads wait |
//! | | 5/8 | large pages of watches wait too, so reads can't starve watchers |
//! | | 3/4, 7/8 | moderate replies to reads wait too, and then moderate pages |
//!
//! Work that has begun may exceed its limit. So a request or a reply of the largest size completes under any budget.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use raftkv_base::limits::{CONNECTION_BUFFERED_BYTES_MAX, SMALL_CLIENT_BYTES};
use raftkv_base::lowered;
use raftkv_interthread::memory_shares::{MODERATE_BYTES, MemoryShares, SMALL_REPLY_BYTES};

use crate::MemoryPressure;

/// A client may always have this many bytes of requests in the node.
const SMALL_REQUESTS_BYTES_MIN: usize = 8 * 1024;

/// Whether a port's budget, or its limit on connections, follows the node's memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BudgetSizing {
    /// The budget is the port's share of the memory, but at most [`crate::NetLimits::buffered_bytes_max`]. Loans add to it.
    #[default]
    WithinShare,
    /// The operator has named the limit.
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

/// The two kinds of large replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyKind {
    Read,
    WatchPage,
}

/// The four kinds of uploads. Large and slow ones leave memory for the others, so a quick client never waits for a slow one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UploadClass {
    /// The upload may exceed [`MODERATE_BYTES`].
    pub is_large: bool,
    pub is_slow: bool,
}

/// The budget of a port, and its present use by all loops.
#[derive(Clone, Copy, Debug, Default)]
pub struct PortMemory {
    /// The sizes of windows and queues follow this amount, which grows with the node's spare memory.
    pub budget_bytes: usize,
    /// The part of the budget that the port has even with a full store.
    pub assured_bytes: usize,
    /// The spare memory that raises all limits of the requests, and of the replies.
    pub request_loan_bytes: usize,
    pub reply_loan_bytes: usize,
    /// Incomplete and unanswered requests, and the state of the protocols.
    pub request_bytes: usize,
    /// The share for exempt bytes is used up (`ledger.rs`), so further input in initial windows counts as requests.
    pub is_exempt_share_full: bool,
    /// The replies that no socket has taken yet.
    pub reply_bytes: usize,
    /// The requests that wait for the scheduler of this loop. The node frees their memory without the help of a client.
    pub backlog_bytes: usize,
    /// The most that one client of this loop has held with an upload, at the last sweep.
    pub largest_upload_bytes: usize,
}

impl PortMemory {
    pub fn unused(budget_bytes: usize) -> PortMemory {
        PortMemory { budget_bytes, assured_bytes: budget_bytes, ..PortMemory::default() }
    }

    #[inline]
    pub fn used_bytes(&self) -> usize {
        self.request_bytes + self.reply_bytes
    }

    /// Whether any large work may have to wait.
    #[inline]
    pub fn is_short(&self) -> bool {
        self.must_uploads_take_turns() || !self.has_memory_for(ReplyKind::Read)
    }

    // ---- requests ------------------------------------------------------------------------------------------

    #[inline]
    fn request_limit(&self, eighths: usize) -> usize {
        (self.assured_bytes / 8).saturating_mul(eighths).saturating_add(self.request_loan_bytes)
    }

    fn upload_limit(&self, class: UploadClass) -> usize {
        // More large requests would only lengthen a backlog, and the slow ones would never get a turn.
        let counts_as_slow = class.is_slow || (class.is_large && self.has_backlog());
        self.request_limit(7 - usize::from(class.is_large) - usize::from(counts_as_slow))
    }

    #[inline]
    pub fn must_uploads_take_turns(&self) -> bool {
        self.request_bytes >= self.assured_bytes / 4 + self.request_loan_bytes
    }

    /// The requests that each of so many clients may have in the node without waiting for its turn.
    pub fn small_requests_bytes(&self, clients: usize) -> usize {
        (self.budget_bytes / 8 / clients.max(1)).clamp(lowered!(SMALL_REQUESTS_BYTES_MIN), SMALL_CLIENT_BYTES)
    }

    pub fn are_requests_full(&self) -> bool {
        self.request_bytes >= self.request_limit(8)
    }

    /// Whether the port has no memory left for the input that the initial windows of HTTP/2 allow.
    pub fn are_windows_full(&self) -> bool {
        self.is_exempt_share_full && self.are_requests_full()
    }

    /// The memory for further uploads of this class, beside the first one. Slow uploads have a fixed amount, because waiting ones can
    /// hold all free memory, and would take very long one by one. They mostly finish outside of the budget (`ledger.rs`).
    pub fn further_uploads_bytes(&self, class: UploadClass) -> usize {
        if !class.is_slow {
            return self.upload_limit(class).saturating_sub(self.request_bytes);
        }
        // A port that returns a loan stays at 6/8.
        let bytes_max = self.request_limit(6).midpoint(self.request_limit(7));
        if self.has_backlog() || self.request_bytes >= bytes_max { 0 } else { self.assured_bytes / 4 * 3 }
    }

    /// Whether an upload may reserve all its `bytes` before they arrive. Slow large uploads would keep such memory for long, so
    /// they get only half of the memory at which uploads begin to take turns.
    pub fn may_reserve(&self, class: UploadClass, bytes: usize) -> bool {
        let bytes_max =
            if class.is_large && class.is_slow { self.request_limit(2) / 2 } else { self.upload_limit(class) };
        self.request_bytes + bytes <= bytes_max
    }

    /// Whether the first upload of a class may go on, of which `own_bytes` have arrived. Incomplete requests could fill the memory,
    /// and wait for each other for ever. So this upload may exceed the limit, unless the end of a backlog will free memory anyway.
    pub fn admits_first_upload(&self, class: UploadClass, own_bytes: usize) -> bool {
        self.request_bytes.saturating_sub(own_bytes) < self.upload_limit(class) || !self.has_backlog()
    }

    fn has_backlog(&self) -> bool {
        self.backlog_bytes >= self.budget_bytes / 8
    }

    /// Whether the requests, apart from `ignored_bytes`, are so far beyond their limit that not even the first uploads go on.
    pub fn are_requests_exhausted(&self, ignored_bytes: usize) -> bool {
        self.request_bytes.saturating_sub(ignored_bytes) >= self.request_limit(10)
    }

    // ---- replies -------------------------------------------------------------------------------------------

    #[inline]
    fn reply_limit(&self, eighths: usize) -> usize {
        self.assured_bytes / 8 * eighths + self.reply_loan_bytes
    }

    #[inline]
    pub fn reply_bytes_max(&self, kind: ReplyKind) -> usize {
        self.reply_limit(if kind == ReplyKind::Read { 3 } else { 5 })
    }

    /// The limit for replies of up to [`MODERATE_BYTES`].
    pub fn moderate_reply_bytes_max(&self, kind: ReplyKind) -> usize {
        self.reply_limit(if kind == ReplyKind::Read { 6 } else { 7 })
    }

    /// Whether a further large reply may begin.
    #[inline]
    pub fn has_memory_for(&self, kind: ReplyKind) -> bool {
        self.reply_bytes < self.reply_bytes_max(kind)
    }

    /// The size of the largest reply of this kind that may begin now.
    #[inline]
    pub fn admitted_bytes(&self, kind: ReplyKind) -> usize {
        if self.has_memory_for(kind) {
            usize::MAX
        } else if self.reply_bytes < self.moderate_reply_bytes_max(kind) {
            lowered!(MODERATE_BYTES)
        } else {
            lowered!(SMALL_REPLY_BYTES)
        }
    }

    /// Whether large output should be shared at once, and not only when its socket is full.
    #[inline]
    pub fn should_share_output(&self) -> bool {
        self.reply_bytes >= self.budget_bytes / 8
    }

    #[inline]
    pub fn pressure(&self) -> MemoryPressure {
        // The margin keeps the pipeline of a single client from causing refusals.
        let margin_bytes = || self.budget_bytes.min(CONNECTION_BUFFERED_BYTES_MAX).max(self.budget_bytes / 8 * 3);
        if self.has_memory_for(ReplyKind::Read) {
            MemoryPressure::Low
        } else if self.reply_bytes < self.reply_limit(4) + margin_bytes() {
            MemoryPressure::High
        } else {
            MemoryPressure::Critical
        }
    }

    /// Whether backpressure has failed. In HTTP/2, one client can open thousands of small calls, of which none waits.
    #[inline]
    pub fn is_overdrawn(&self) -> bool {
        let extra_bytes = self.reply_loan_bytes + CONNECTION_BUFFERED_BYTES_MAX;
        self.used_bytes() > self.request_limit(10).saturating_add(extra_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_replies_leave_memory_for_moderate_ones_and_reads_leave_it_for_watchers() {
        let admitted = |kind| {
            [2, 3, 6, 7].map(|eighths| {
                PortMemory { reply_bytes: eighths << 20, ..PortMemory::unused(8 << 20) }.admitted_bytes(kind)
            })
        };
        let [any, moderate, small] = [usize::MAX, MODERATE_BYTES, SMALL_REPLY_BYTES];
        assert_eq!(admitted(ReplyKind::Read), [any, moderate, small, small]);
        assert_eq!(admitted(ReplyKind::WatchPage), [any, any, moderate, small]);
    }
}
