//! Keeps the history within its budget.
//!
//! Only the leader's settings count. The leader proposes the oldest revision to keep as an entry, so all members trim at the
//! same place. The history gives way to the data: it is small where the budget for the data is small, and it is dropped
//! while a member is short of memory.

use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{HISTORY_DATA_PERCENT, TICK_TRIMS_MAX};
use raftkv_base::{CommandKind, Moment, Revision, Term};

use crate::node::replica::{Effects, Replica};
use crate::node::settings::HistoryBudget;

#[derive(Debug, Default)]
pub(crate) struct Trimming {
    budget: HistoryBudget,
    /// The last trim that this node has proposed, and its term.
    proposed: (Term, Revision),
    /// The log had no room for the last trim.
    was_refused: bool,
}

impl Replica {
    /// Sets how much history the cluster keeps while this node leads.
    pub fn keeping_history(mut self, budget: HistoryBudget) -> Replica {
        self.trimming.budget = budget;
        self
    }

    /// Gives a refused trim the next room in the log. Otherwise clients could take all room between two ticks, for ever.
    pub(crate) fn retry_trim(&mut self, now: Moment, effects: &mut Effects) {
        if std::mem::take(&mut self.trimming.was_refused) {
            self.maybe_trim(now, effects);
        }
    }

    pub(crate) fn maybe_trim(&mut self, now: Moment, effects: &mut Effects) {
        if !self.has_applied_own_entry() && holds(Guard::TrimByEntry) {
            return;
        }
        let (term, _) = self.raft.term_and_leader();
        for _ in 0..TICK_TRIMS_MAX {
            let Some(oldest) = self.next_trim(term) else { return };
            if !holds(Guard::TrimByEntry) {
                self.served.write().store.apply(&CommandKind::Trim { oldest }.into());
                return;
            }
            if self.propose_own(now, CommandKind::Trim { oldest }, effects).is_err() {
                self.trimming.was_refused = true;
                return;
            }
            self.trimming.proposed = (term, oldest);
        }
    }

    pub(crate) fn history_bytes_max(&self) -> u64 {
        let bytes_max = self.trimming.budget.bytes_max;
        match self.data_bytes_max() {
            _ if !self.has_memory() => 0,
            0 => bytes_max,
            data_bytes_max => bytes_max.min(data_bytes_max / 100 * HISTORY_DATA_PERCENT),
        }
    }

    fn next_trim(&self, term: Term) -> Option<Revision> {
        let Trimming { budget: HistoryBudget { age_max, .. }, proposed: (proposed_in, proposed), .. } = self.trimming;
        let expired_ms = self.clock.now_ms().saturating_sub(age_max.as_millis().try_into().unwrap_or(u64::MAX));
        let proposed = if proposed_in == term { proposed } else { Revision::ZERO };
        self.served.store().view().history()?.trim_for(self.history_bytes_max(), expired_ms, proposed)
    }
}
