//! Decides when this node defragments its memory, and paces the work. `raftkv_kv::Defragmentation` moves the records.
//!
//! The *excess* is the resident memory beyond the estimate for the data and the history. It consists of holes, and of the
//! node's other memory, such as buffers. The excess that a defragmentation has left is *explained*. Only the rest counts as
//! holes, so the node does not repeat a useless defragmentation.
//!
//! The buffers that the ports have borrowed are no holes. A pass would end the reads that wait for that memory.
//!
//! The old records that open lists keep are no holes either. But a pass does not wait for lists, because a steady series of them would
//! starve it. Its copies count against the lists' bound instead, like writes (`memory::lists`).
//!
//! | stage | event | next stage |
//! |---|---|---|
//! | watching | a snapshot or a backup holds a frozen copy of the state | settling |
//! | settling | the last copy has ended so long ago that the allocator has returned its pages | watching |
//! | watching | the holes are large | moving |
//! | moving | all records have moved | returning |
//! | returning | the allocator has had the time to return its empty pages | watching |

use std::time::Duration;

use raftkv_base::{Moment, mebibytes};
use raftkv_kv::Defragmentation;

use crate::context::TurnContext;
use crate::effects::Effects;
use crate::limits::HOLES_BYTES_MIN;
use crate::memory::lists::ListLimiter;
use crate::state_machine::StateMachine;
use crate::writes::budget::MemoryUse;
use crate::writes::budget::history::capacity::RecentPeak;

/// The time from one step to the next.
const STEP_INTERVAL: Duration = Duration::from_millis(1);

/// The same, while the memory is tight.
const HURRIED_STEP_INTERVAL: Duration = Duration::from_micros(200);

/// The same, while open lists keep many of the moved records.
const SLOWED_STEP_INTERVAL: Duration = Duration::from_millis(10);

/// The allocator (mimalloc) returns an empty page within 1 s.
pub const RETURN_DELAY: Duration = Duration::from_secs(2);

/// In tight memory, holes are large from this share of the limit on, in percent.
const TIGHT_HOLES_PERCENT: u64 = 3;

#[derive(Debug, Default)]
pub struct Defragmenter {
    /// The stage is `Watching` until `explained_bytes` is known.
    stage: DefragmenterStage,
    /// `None`: the node has not seen its memory yet.
    explained_bytes: Option<u64>,
    /// The estimate for the data and the history, and the resident memory, at the start of the defragmentation.
    estimated_before: u64,
    resident_before: u64,
    is_tight: bool,
    /// The part of the last sample that open lists and the ports' buffers may explain.
    kept_bytes: u64,
    buffers_peak: RecentPeak,
}

#[derive(Debug, Default)]
enum DefragmenterStage {
    #[default]
    Watching,
    Settling {
        until: Moment,
    },
    /// `step_at` is `None` while the pass must wait, for example for a frozen copy.
    Moving {
        pass: Defragmentation,
        step_at: Option<Moment>,
    },
    Returning {
        until: Moment,
    },
}

impl Defragmenter {
    #[inline]
    pub fn step_at(&self) -> Option<Moment> {
        if let DefragmenterStage::Moving { step_at, .. } = self.stage { step_at } else { None }
    }

    /// Whether the resident memory is about to shrink.
    pub fn expects_memory_back(&self) -> bool {
        !matches!(self.stage, DefragmenterStage::Watching)
    }

    /// Takes a periodic sample of the memory of this process.
    pub fn on_resident(&mut self, turn: &TurnContext, memory: MemoryUse, kept_bytes: u64, effects: &mut Effects) {
        if turn.cluster.raft().lacks_state() {
            return;
        }
        let published = &turn.state.shared().memory;
        let buffer_bytes = (published.request_bytes.get() + published.reply_bytes.get()) as u64;
        self.kept_bytes = kept_bytes + self.buffers_peak.update(turn.now, buffer_bytes);
        let estimated = turn.state.data_and_history_bytes();
        let store = turn.state.store();
        let is_excess_large = self.update_stage(turn.now, memory, estimated, store.has_copies());
        effects.are_copies_costly = is_excess_large && store.has_copies();
    }

    /// Returns whether the excess is large.
    fn update_stage(&mut self, now: Moment, memory: MemoryUse, estimated: u64, has_copies: bool) -> bool {
        let excess = memory.resident.saturating_sub(estimated);
        self.is_tight = memory.is_tight();
        let unexplained = excess.saturating_sub(*self.explained_bytes.get_or_insert(excess));
        let is_large = unexplained.saturating_sub(self.kept_bytes) > holes_bytes_max(memory, estimated);
        match self.stage {
            DefragmenterStage::Watching | DefragmenterStage::Settling { .. } if has_copies => {
                self.stage = DefragmenterStage::Settling { until: now + RETURN_DELAY };
            }
            DefragmenterStage::Settling { until } if now < until => {}
            DefragmenterStage::Watching | DefragmenterStage::Settling { .. } => {
                self.stage = DefragmenterStage::Watching;
                self.explained_bytes = Some(excess - unexplained);
                if is_large {
                    self.stage = DefragmenterStage::Moving { pass: Defragmentation::default(), step_at: Some(now) };
                    self.estimated_before = estimated;
                    self.resident_before = memory.resident;
                }
            }
            DefragmenterStage::Returning { until } if until <= now => {
                // Deletes during the pass have left new holes.
                let deleted = self.estimated_before.saturating_sub(estimated);
                self.explained_bytes = Some(excess.saturating_sub(deleted));
                self.stage = DefragmenterStage::Watching;
                let [before, after] = [self.resident_before, memory.resident].map(mebibytes);
                log::info!("defragmented the memory: {before} were resident before, and {after} are now");
            }
            DefragmenterStage::Moving { .. } | DefragmenterStage::Returning { .. } => {}
        }
        is_large
    }

    pub fn tick(&mut self, turn: &TurnContext, lists: &mut ListLimiter) {
        let Defragmenter { stage, is_tight, .. } = self;
        let DefragmenterStage::Moving { pass, step_at } = stage else { return };
        if step_at.is_some_and(|at| turn.now < at) {
            return;
        }
        if !turn.state.is_settled() || turn.state.store().has_copies() || turn.state.store().has_unfreed_history() {
            *step_at = None;
            return;
        }
        lists.on_moved(turn.state.shared().served.write().store.defragment(pass));
        let usual_interval = if *is_tight { HURRIED_STEP_INTERVAL } else { STEP_INTERVAL };
        *step_at = Some(turn.now + if lists.needs_time() { SLOWED_STEP_INTERVAL } else { usual_interval });
        if matches!(pass, Defragmentation::Done) {
            *stage = DefragmenterStage::Returning { until: turn.now + RETURN_DELAY };
        }
    }

    pub fn percent_done(&self, state: &StateMachine) -> Option<u32> {
        let DefragmenterStage::Moving { pass, .. } = &self.stage else { return None };
        Some(state.store().defragmented_percent(pass))
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        match self.stage {
            DefragmenterStage::Watching => return,
            DefragmenterStage::Settling { until } | DefragmenterStage::Returning { until } => {
                turn.check_within("the wait for the allocator", until, RETURN_DELAY)
            }
            DefragmenterStage::Moving { step_at: Some(at), .. } => {
                turn.check_within("the pause of a defragmentation", at, SLOWED_STEP_INTERVAL)
            }
            DefragmenterStage::Moving { step_at: None, .. } => {}
        }
        assert!(self.explained_bytes.is_some(), "{:?} has begun without a sample of the memory", self.stage);
    }
}

/// A pass copies all data, so the holes must be large beside the data, too.
fn holes_bytes_max(memory: MemoryUse, estimated: u64) -> u64 {
    let usual = HOLES_BYTES_MIN.max(estimated / 2);
    if memory.is_tight() { usual.min(memory.limit / 100 * TIGHT_HOLES_PERCENT) } else { usual }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    /// Shows the sizes in MiB to a node with 2,000 MiB. If a pass begins, it is done at once, and the result is true.
    fn begins(defragmenter: &mut Defragmenter, resident: u64, estimated: u64, has_copies: bool) -> bool {
        let memory = MemoryUse { resident: resident * MIB, limit: 2000 * MIB };
        defragmenter.update_stage(Moment::ZERO, memory, estimated * MIB, has_copies);
        let has_begun = defragmenter.step_at().is_some();
        if has_begun {
            defragmenter.stage = DefragmenterStage::Returning { until: Moment::ZERO };
        }
        has_begun
    }

    fn started() -> Defragmenter {
        let mut defragmenter = Defragmenter::default();
        assert!(!begins(&mut defragmenter, 1100, 1000, false));
        defragmenter
    }

    #[test]
    fn a_pass_begins_for_holes_that_are_large_beside_the_data_or_beside_tight_memory() {
        for (resident, estimated, is_worth) in [
            (1100, 700, false),
            (1100, 600, true),
            (170, 10, false),
            (180, 10, true),
            (1590, 1400, false),
            (1600, 1400, true),
            (1600, 1450, false),
        ] {
            assert_eq!(begins(&mut started(), resident, estimated, false), is_worth, "{estimated} of {resident} MiB");
            assert!(!begins(&mut started(), resident, estimated, true), "a frozen copy explains any excess");
        }
    }

    #[test]
    fn open_lists_explain_only_the_records_that_they_keep() {
        for (kept_mib, is_worth) in [(500, false), (10, true)] {
            let mut defragmenter = Defragmenter { kept_bytes: kept_mib * MIB, ..started() };
            assert_eq!(begins(&mut defragmenter, 1600, 1000, false), is_worth);
        }
    }

    #[test]
    fn a_useless_pass_is_not_repeated_before_there_are_new_holes() {
        let mut defragmenter = started();
        assert!(begins(&mut defragmenter, 1100, 500, false));
        assert!(defragmenter.expects_memory_back());
        (0..3).for_each(|_| assert!(!begins(&mut defragmenter, 1100, 500, false)));
        assert!(!defragmenter.expects_memory_back());
        assert!(begins(&mut defragmenter, 1100, 100, false));
    }

    #[test]
    fn the_memory_of_a_freed_copy_gets_time_to_return() {
        let mut defragmenter = started();
        assert!(!begins(&mut defragmenter, 1800, 1000, true));
        assert!(!begins(&mut defragmenter, 1800, 1000, false) && defragmenter.expects_memory_back());
        let memory = MemoryUse { resident: 1800 * MIB, limit: 2000 * MIB };
        defragmenter.update_stage(Moment::ZERO + RETURN_DELAY, memory, 1000 * MIB, false);
        assert!(defragmenter.step_at().is_some(), "the excess has stayed");
    }

    #[test]
    fn the_excess_can_become_large_under_a_copy_that_is_older_than_the_first_look() {
        let mut defragmenter = Defragmenter::default();
        let is_large = |resident_mib: u64| {
            let memory = MemoryUse { resident: resident_mib * MIB, limit: 2000 * MIB };
            defragmenter.update_stage(Moment::ZERO, memory, 100 * MIB, true)
        };
        assert_eq!([150, 400].map(is_large), [false, true]);
    }

    #[test]
    fn deletes_during_a_pass_cause_another_one() {
        let mut defragmenter = started();
        assert!(begins(&mut defragmenter, 1100, 500, false));
        assert!(!begins(&mut defragmenter, 600, 100, false), "the first pass ends");
        assert!(begins(&mut defragmenter, 600, 100, false));
    }
}
