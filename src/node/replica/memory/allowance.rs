//! Tells the store how much memory its deletes may take before they must evict versions. Pure.
//!
//! The allowance follows from the last sample of the resident memory, and from the growth of the state since. Memory that the state
//! has freed since then does not count, because it may consist of holes.

use raftkv_kv::History;

use crate::memory::{MemoryLimits, allocator_overhead};
use crate::state_machine::StateMachine;
use crate::time::trimming::retained_bytes_min;

/// Deletes may fill the memory up to this share, in percent. It lies above the target of a long history, so that such a history
/// leaves room for deletes. From `MEMORY_SHORT_PERCENT` on, the leader would trim the deleted values anyway.
const DELETES_PERCENT: u64 = 88;
/// Up to this share, each sample still allows 1 % of the memory. Buffers can fill the memory for a moment, and the everyday deletes of
/// that moment must not cost the history.
const SMALL_DELETES_PERCENT: u64 = 93;

#[derive(Debug, Default)]
pub(super) struct DeleteAllowances {
    /// The resident memory at the last sample.
    resident_bytes: u64,
    grown_bytes: u64,
    /// The last estimate for the state and the log.
    estimated_bytes: u64,
}

impl DeleteAllowances {
    pub fn on_sample(&mut self, state: &StateMachine, limits: MemoryLimits, resident_bytes: u64, estimated_bytes: u64) {
        *self = DeleteAllowances { resident_bytes, grown_bytes: 0, estimated_bytes };
        // A running delete keeps its allowance, or else each sample would add to it.
        if state.is_settled() || !has_allowance(state) {
            self.grant(state, limits);
        }
    }

    /// The state must be settled.
    pub fn on_estimate(&mut self, state: &StateMachine, limits: MemoryLimits, estimated_bytes: u64) {
        let before_bytes = std::mem::replace(&mut self.estimated_bytes, estimated_bytes);
        if estimated_bytes > before_bytes || !has_allowance(state) {
            self.grown_bytes += estimated_bytes.saturating_sub(before_bytes);
            self.grant(state, limits);
        }
    }

    fn grant(&self, state: &StateMachine, limits: MemoryLimits) {
        state.shared().served.write().store.allow_deletes(self.bytes(limits.usable_bytes), retained_bytes_min());
    }

    fn bytes(&self, usable_bytes: u64) -> u64 {
        let free_below = |percent: u64| (usable_bytes / 100 * percent).saturating_sub(self.resident_bytes);
        let free_bytes = free_below(DELETES_PERCENT).max(free_below(SMALL_DELETES_PERCENT).min(usable_bytes / 100));
        (free_bytes - allocator_overhead(free_bytes)).saturating_sub(self.grown_bytes)
    }
}

/// The state from another node's snapshot begins without an allowance.
fn has_allowance(state: &StateMachine) -> bool {
    state.store().view().history().is_some_and(History::has_delete_allowance)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allowance_shrinks_with_the_free_memory_and_with_the_growth_since_the_sample() {
        let bytes = |(resident_bytes, grown_bytes)| {
            DeleteAllowances { resident_bytes, grown_bytes, estimated_bytes: 0 }.bytes(16_000)
        };
        assert_eq!(
            [(12_480, 0), (12_480, 1000), (14_400, 0), (14_400, 999), (15_000, 0)].map(bytes),
            [1500, 500, 150, 0, 0]
        );
    }
}
