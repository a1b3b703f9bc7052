//! Paces the freeing of the memory that large trims have left (`kv/history/unfreed.rs`). Each step has a turn of its own, so
//! requests go on between the steps.

use std::time::Duration;

use raftkv_base::Moment;

use crate::state_machine::StateMachine;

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

    pub fn tick(&mut self, state: &StateMachine, now: Moment) {
        if self.step_at.is_some_and(|at| now < at) {
            return;
        }
        // A long entry gets the whole turn.
        let has_work = state.is_settled() && state.store().has_unfreed_history();
        self.step_at = has_work.then(|| now + STEP_INTERVAL);
        if has_work {
            state.shared().served.write().store.free_trimmed();
        }
    }
}
