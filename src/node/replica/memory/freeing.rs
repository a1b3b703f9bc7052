//! Paces the freeing of the memory that large trims have left (`kv/history/unfreed.rs`). Each step has a turn of its own, so
//! requests go on between the steps.

use std::time::Duration;

use raftkv_base::Moment;

use crate::context::TurnContext;

/// The time from one step to the next. The steps free about four million versions a second.
const STEP_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub struct HistoryFreer {
    /// `None`: the last tick has found nothing to free.
    step_at: Option<Moment>,
}

impl HistoryFreer {
    #[inline]
    pub fn step_at(&self) -> Option<Moment> {
        self.step_at
    }

    pub fn tick(&mut self, turn: &TurnContext) {
        if self.step_at.is_some_and(|at| turn.now < at) {
            return;
        }
        // A long entry gets the whole turn.
        let has_work = turn.state.is_settled() && turn.state.store().has_unfreed_history();
        self.step_at = has_work.then(|| turn.now + STEP_INTERVAL);
        if has_work {
            turn.state.shared().served.write().store.free_trimmed();
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        if let Some(at) = self.step_at {
            turn.check_deadline("the pause between two steps of freeing", at, STEP_INTERVAL);
        }
    }
}
