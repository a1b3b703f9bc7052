//! Keeps the history within its budget.
//!
//! Only the leader's settings count. The leader proposes the oldest revision to keep as an entry, so all members trim at the
//! same place. The history gives way to the data: it is small where the budget for the data is small, and it is dropped
//! while a member is short of memory.
//!
//! etcd's clients can ask for more (`kv::retention`). The history that they need has a larger budget, and no limit on its age.

use std::time::Duration;

use raftkv_api::CommandKind;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{DATA_REPORT_INTERVAL, DATA_WARNING_PERCENT, HISTORY_DATA_PERCENT, TICK_TRIMS_MAX};
use raftkv_base::{Moment, Revision, Term, limits as bounds, mebibytes};

use crate::{Effects, Replica};

/// Past revisions stay readable as long as both limits allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryBudget {
    /// The memory for past versions of keys on each node. [`bounds::HISTORY_DATA_PERCENT`] limits it, too.
    pub bytes_max: u64,
    /// The time for which a version stays after it was replaced or deleted.
    pub age_max: Duration,
}

impl Default for HistoryBudget {
    fn default() -> HistoryBudget {
        HistoryBudget { bytes_max: bounds::HISTORY_BYTES, age_max: bounds::HISTORY_AGE }
    }
}

/// The budget for etcd's clients while a member is short of memory. The answer to a delete may need the deleted version.
const RETAINED_BYTES_MIN: u64 = 4 * 1024 * 1024;
/// The same in a cluster whose data have no limit.
const RETAINED_BYTES_WITHOUT_LIMIT: u64 = 1024 * 1024 * 1024;

#[derive(Debug, Default)]
pub struct Trimming {
    budget: HistoryBudget,
    /// The last trim that this node has proposed, and its term.
    proposed: (Term, Revision),
    /// The log had no room for the last trim.
    was_refused: bool,
    warned_at: Option<Moment>,
}

impl Replica {
    /// Sets how much history the cluster keeps while this node leads.
    pub fn keeping_history(mut self, budget: HistoryBudget) -> Replica {
        self.trimming.budget = budget;
        self
    }

    /// Gives a refused trim the next room in the log. Otherwise clients could take all room between two ticks, for ever.
    pub fn retry_trim(&mut self, now: Moment, effects: &mut Effects) {
        if std::mem::take(&mut self.trimming.was_refused) {
            self.maybe_trim(now, effects);
        }
    }

    pub fn maybe_trim(&mut self, now: Moment, effects: &mut Effects) {
        if !self.has_applied_own_entry() && holds(Guard::TrimByEntry) {
            return;
        }
        if self.unsettled.is_some() {
            return;
        }
        self.maybe_warn_about_history(now);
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

    pub fn history_bytes_max(&self) -> u64 {
        let bytes_max = self.trimming.budget.bytes_max;
        match self.data_bytes_max() {
            _ if !self.has_memory() => 0,
            0 => bytes_max,
            data_bytes_max => bytes_max.min(data_bytes_max / 100 * HISTORY_DATA_PERCENT),
        }
    }

    /// The budget for the history that etcd's clients need.
    fn retained_bytes_max(&self) -> u64 {
        match self.data_bytes_max() {
            _ if !self.has_memory() => RETAINED_BYTES_MIN,
            0 => self.trimming.budget.bytes_max.max(RETAINED_BYTES_WITHOUT_LIMIT),
            data_bytes_max => data_bytes_max / 100 * HISTORY_DATA_PERCENT,
        }
    }

    fn next_trim(&self, term: Term) -> Option<Revision> {
        let Trimming { budget: HistoryBudget { age_max, .. }, proposed: (proposed_in, proposed), .. } = self.trimming;
        let expired_ms = self.clock.now_ms().saturating_sub(age_max.as_millis().try_into().unwrap_or(u64::MAX));
        let proposed = if proposed_in == term { proposed } else { Revision::ZERO };
        let store = self.served.store();
        let (view, history) = (store.view(), store.view().history()?);
        let usual = history.trim_for(self.history_bytes_max(), expired_ms, proposed)?;
        let held = view.held_from(self.clock.now_ms());
        let Some(kept) = view.kept_for_compaction().into_iter().chain(held).min() else { return Some(usual) };
        let if_new = |oldest: Revision| (oldest > proposed.max(history.oldest())).then_some(oldest);
        if let Some(unneeded) = if_new(usual.min(kept)) {
            return Some(unneeded);
        }
        let forced = history.trim_for(self.retained_bytes_max(), 0, proposed)?;
        // One delete can exceed any budget, and its trim would end all watches of its keys. Its memory was data a moment ago.
        let is_spared = self.has_memory()
            && held.is_some_and(|held| held < forced)
            && history.fits_after_large_delete(forced, self.retained_bytes_max());
        if is_spared { if_new(forced.prev()) } else { Some(forced) }
    }

    /// Warns while the leader must soon drop revisions that a client has not compacted yet.
    pub fn history_problem(&self) -> Option<String> {
        let store = self.served.store();
        let (compacted, bytes) = (store.view().compacted()?, store.view().history()?.bytes());
        let bytes_max = self.retained_bytes_max();
        (self.has_applied_own_entry() && bytes >= bytes_max / 100 * DATA_WARNING_PERCENT).then(|| {
            format!(
                "the history since the compaction at revision {compacted} takes {} of {}, and beyond that the oldest \
                 revisions are dropped early: compact more often, or raise --data-mib",
                mebibytes(bytes),
                mebibytes(bytes_max)
            )
        })
    }

    fn maybe_warn_about_history(&mut self, now: Moment) {
        if self.trimming.warned_at.is_none_or(|at| now.since(at) >= DATA_REPORT_INTERVAL)
            && let Some(problem) = self.history_problem()
        {
            log::warn!("{problem}");
            self.trimming.warned_at = Some(now);
        }
    }
}
