//! Bounds the old records that open lists keep alive (`interthread/open_lists`), and frees the records of ended lists in steps. Pure.
//!
//! The lists may keep as much memory as the node has left before its memory is short. Kept records use up that headroom themselves,
//! so a list ends at about half of it. The lists thus end before the leader must refuse writes. The estimate follows the writes, so
//! the bound also holds between two samples of the memory.

use std::time::Duration;

use raftkv_base::limits::MEMORY_SHORT_PERCENT;
use raftkv_base::{Moment, lowered};
use raftkv_interthread::open_lists::StoreTotals;

use crate::context::TurnContext;
use crate::writes::budget::MemoryUse;
use crate::writes::budget::history::capacity::RecentPeak;

/// Without any headroom, the lists may still keep the memory divided by this number. So short lists succeed on a full node.
const ASSURED_DIVISOR: u64 = 64;
/// The least time between two reviews. Each review visits all lists.
const REVIEW_INTERVAL: Duration = Duration::from_millis(5);
/// One step drops this many references of ended lists.
const FREED_REFERENCES_MAX: usize = 64 * 1024;

#[derive(Debug, Default)]
pub struct ListLimiter {
    /// `None`: the node knows no limit on its memory.
    memory: Option<MemoryUse>,
    /// The running total of the records that defragmentations have copied.
    moved_bytes: u64,
    /// An upper estimate of the old records that the lists keep.
    kept_bytes: u64,
    kept_peak: RecentPeak,
    review_at: Moment,
    has_unfreed: bool,
}

impl ListLimiter {
    #[inline]
    pub fn step_at(&self) -> Option<Moment> {
        self.has_unfreed.then_some(self.review_at)
    }

    /// Takes a sample of the memory. Returns how much of it the lists may explain, including the lists that have just ended.
    pub fn on_resident(&mut self, turn: &TurnContext, memory: MemoryUse) -> u64 {
        self.memory = Some(memory);
        turn.state.shared().open_lists.set_memory_limit(memory.limit);
        self.kept_peak.update(turn.now, self.kept_bytes)
    }

    pub fn on_moved(&mut self, bytes: u64) {
        self.moved_bytes += bytes;
    }

    /// Whether a defragmentation should slow down, so that the lists can finish before its copies end them.
    pub fn needs_time(&self) -> bool {
        self.kept_bytes > self.allowed_bytes() / 2 && !self.memory.is_some_and(MemoryUse::is_short)
    }

    fn allowed_bytes(&self) -> u64 {
        let Some(MemoryUse { resident, limit }) = self.memory else { return u64::MAX };
        (limit / 100 * MEMORY_SHORT_PERCENT).saturating_sub(resident).max(limit / ASSURED_DIVISOR)
    }

    #[inline]
    pub fn tick(&mut self, turn: &TurnContext) {
        if !turn.state.shared().open_lists.is_in_use() {
            self.kept_bytes = 0;
        } else if turn.now >= self.review_at {
            self.review(turn);
        }
    }

    fn review(&mut self, turn: &TurnContext) {
        let lists = &turn.state.shared().open_lists;
        let allocated_bytes = turn.state.store().written_bytes() + self.moved_bytes;
        let totals = StoreTotals { allocated_bytes, stored_bytes: turn.state.data_and_history_bytes() };
        self.kept_bytes = lists.review(turn.now, totals, self.allowed_bytes());
        self.kept_peak.update(turn.now, self.kept_bytes);
        self.has_unfreed = !lists.free_ended(lowered!(FREED_REFERENCES_MAX));
        self.review_at = turn.now + REVIEW_INTERVAL;
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        turn.check_within("the pause between two reviews of the lists", self.review_at, REVIEW_INTERVAL);
    }
}
