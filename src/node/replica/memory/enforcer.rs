//! Keeps the state within this node's memory while the node applies the log. Pure.
//!
//! Committed entries can't be refused, and the leader's trims come too late for a node that is behind.
//!
//! | the node | its memory | result |
//! |---|---|---|
//! | replays the log after its start | is beyond the target, with more history than a running node accepts | it evicts its oldest history |
//! | has caught up once, and writes no snapshot | is full | the same |
//! | deletes many keys | would get short before the delete ends | the delete evicts history: see `allowance` |
//! | replays the log, or has no vote | is used up by growing data | it stops with a message |
//!
//! A voter that has caught up never stops, because the leader keeps the data from growing, and the node can still serve deletes.
//!
//! The log can add hundreds of MiB between two samples of the memory. So each tick predicts the resident memory from the estimated
//! size of the state.

use raftkv_base::limits::LEAN_STORAGE_LEVEL;
use raftkv_base::{Revision, lowered};
use raftkv_kv::History;

use crate::context::TurnContext;
use crate::effects::Effects;
use crate::limits::MEMORY_FULL_PERCENT;
use crate::memory::AMPLE_HEADROOM_BYTES;
use crate::memory::allowance::DeleteAllowances;
use crate::memory::{MemoryLimits, allocator_overhead};
use crate::state_machine::StateMachine;
use crate::writes::budget::history::capacity::{MEMORY_TARGET_PERCENT, RecentPeak};

/// The versions that one tick evicts. One turn applies fewer.
const EVICTED_VERSIONS_MAX: usize = 128 * 1024;
/// A smaller rise of the usable memory is worth no refill, in percent.
const CLEAR_RISE_PERCENT: u64 = 5;
/// Unlike a snapshot, the log does not tell the final size of the data.
const UNKNOWN_REST: &str =
    "the rest of the log may hold far more data, and raftkv status shows their size at any running member";

#[derive(Debug, Default)]
pub struct MemoryEnforcer {
    limits: Option<MemoryLimits>,
    /// The least usable memory since its last clear rise.
    /// It exists together with `limits`, and does not exceed their usable memory.
    usable_bytes_min: Option<u64>,
    peak: RecentPeak,
    sample: Option<Sample>,
    /// The size of the data at the last tick.
    data_bytes: Option<u64>,
    allowances: DeleteAllowances,
    /// The oldest revision at the last tick, if a delete had evicted the earlier ones.
    oldest_after_delete: Option<Revision>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    estimated_bytes: u64,
    /// The resident memory beyond the estimate.
    overhead_bytes: u64,
}

/// The estimated memory of the replica.
#[derive(Clone, Copy)]
struct Estimate {
    /// The part of the state that no eviction frees.
    data_bytes: u64,
    evictable_bytes: u64,
    log_bytes: u64,
}

impl Estimate {
    fn from_turn(turn: &TurnContext) -> Estimate {
        let all_bytes = turn.state.data_and_history_bytes();
        let store = turn.state.store();
        let evictable = store.view().history().filter(|_| turn.cluster.level() >= LEAN_STORAGE_LEVEL);
        let evictable_bytes = evictable.map_or(0, |history| history.evictable_bytes());
        let log_bytes = turn.cluster.raft().log_bytes().0 as u64;
        Estimate { data_bytes: all_bytes - evictable_bytes, evictable_bytes, log_bytes }
    }

    fn total_bytes(self) -> u64 {
        self.data_bytes + self.evictable_bytes + self.log_bytes
    }
}

impl Sample {
    fn predict_resident(self, estimated_bytes: u64) -> u64 {
        self.overhead_bytes + estimated_bytes + allocator_overhead(estimated_bytes.saturating_sub(self.estimated_bytes))
    }
}

impl MemoryEnforcer {
    /// Returns whether the node has got more memory.
    pub fn on_limits(&mut self, limits: MemoryLimits) -> bool {
        let least_bytes = self.usable_bytes_min.unwrap_or(u64::MAX).min(limits.usable_bytes);
        let has_risen = self.limits.replace(limits).is_some_and(|before| before.memory_bytes < limits.memory_bytes)
            || limits.usable_bytes - least_bytes > least_bytes / 100 * CLEAR_RISE_PERCENT;
        self.usable_bytes_min = Some(if has_risen { limits.usable_bytes } else { least_bytes });
        has_risen
    }

    pub fn on_resident(&mut self, turn: &TurnContext, resident_bytes: u64) {
        // A state that is still being loaded would count as overhead.
        if let Some(limits) = self.limits.filter(|_| !turn.cluster.raft().lacks_state()) {
            let present_bytes = Estimate::from_turn(turn).total_bytes();
            self.allowances.on_sample(&turn.state, limits, resident_bytes, present_bytes);
            let estimated_bytes = self.peak.update(turn.now, present_bytes);
            self.sample =
                Some(Sample { estimated_bytes, overhead_bytes: resident_bytes.saturating_sub(estimated_bytes) });
        }
    }

    /// Returns whether this tick, or a delete since the last one, has evicted versions.
    pub fn tick(&mut self, turn: &TurnContext, effects: &mut Effects) -> bool {
        let has_evicted = self.enforce(turn, effects);
        self.notice_eviction_by_delete(&turn.state) || has_evicted
    }

    fn notice_eviction_by_delete(&mut self, state: &StateMachine) -> bool {
        if self.limits.is_none() || !state.is_settled() {
            return false;
        }
        let store = state.store();
        let oldest = store.view().history().filter(|history| history.has_evicted_for_delete()).map(History::oldest);
        std::mem::replace(&mut self.oldest_after_delete, oldest) != oldest && oldest.is_some()
    }

    /// Returns whether it has evicted versions.
    fn enforce(&mut self, turn: &TurnContext, effects: &mut Effects) -> bool {
        let Some((limits, sample)) = self.limits.zip(self.sample) else { return false };
        if turn.cluster.raft().lacks_state() || !turn.state.is_settled() {
            return false;
        }
        let sampled_bytes = sample.estimated_bytes + sample.overhead_bytes;
        if !turn.state.is_replaying() && sampled_bytes + AMPLE_HEADROOM_BYTES < limits.usable_bytes {
            return false;
        }
        let estimate = Estimate::from_turn(turn);
        self.allowances.on_estimate(&turn.state, limits, estimate.total_bytes());
        self.peak.update(turn.now, estimate.total_bytes());
        let has_grown = self.data_bytes.replace(estimate.data_bytes).is_some_and(|before| before < estimate.data_bytes);
        let resident_bytes = sample.predict_resident(estimate.total_bytes());
        // A long replay stays below the share at which the node reports a shortage. That report would cost all members their history.
        let percent_max = if turn.state.is_replaying() { MEMORY_TARGET_PERCENT } else { MEMORY_FULL_PERCENT };
        if resident_bytes < limits.usable_bytes / 100 * percent_max {
            return false;
        }
        let without_history = sample.predict_resident(estimate.total_bytes() - estimate.evictable_bytes);
        let may_stop = turn.state.is_replaying() || !turn.cluster.raft().members().is_voter(turn.cluster.id());
        if may_stop && has_grown && limits.is_exhausted_by(estimate.data_bytes, without_history) {
            let why = limits.describe_exhaustion(estimate.data_bytes, turn.state.shared().option_names);
            effects.out_of_memory = Some(format!("{why}; {UNKNOWN_REST}"));
            return false;
        }
        evict(&turn.state, estimate, limits, without_history)
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self) {
        let (least, usable) = (self.usable_bytes_min, self.limits.map(|limits| limits.usable_bytes));
        assert!(
            least.is_some() == usable.is_some() && least <= usable,
            "the least usable memory is {least:?} of {usable:?}"
        );
        assert!(self.limits.is_some() || self.sample.is_none(), "{:?} was taken without limits", self.sample);
    }
}

/// The process has `resident_bytes` without its history.
fn evict(state: &StateMachine, estimate: Estimate, limits: MemoryLimits, resident_bytes: u64) -> bool {
    // A history that was too long once stays at the target.
    let has_evicted = state.store().view().history().is_some_and(History::has_evicted);
    let history_bytes = if has_evicted { u64::MAX } else { estimate.evictable_bytes };
    let mut bytes_max = limits.history_bytes_max(estimate.data_bytes, history_bytes, resident_bytes);
    if !state.is_replaying() {
        // A frozen copy explains the shortage, and would keep the evicted versions.
        if state.store().has_copies() {
            return false;
        }
        // Buffers and holes can fill the memory for a moment. They must not cost the history that clients count on.
        bytes_max = bytes_max.max(limits.assured_history_bytes(estimate.data_bytes));
    }
    estimate.evictable_bytes > bytes_max
        && state.shared().served.write().store.evict_history(bytes_max, lowered!(EVICTED_VERSIONS_MAX))
}
