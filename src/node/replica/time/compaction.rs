//! The retention of a history that stays until a compaction, and the schedule of automatic compactions. Pure.
//!
//! A periodic compaction goes up to a revision that this process has seen at least the retention time ago. So neither a restart nor
//! a change of the leader can make it early. Followers take samples too, so only a restart makes it late.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use raftkv_api::{CommandKind, Instruction, Routine};
use raftkv_base::{Moment, Revision, lowered};

use crate::context::TurnContext;
use crate::effects::Effects;

/// The longest time between two periodic compactions, and the time between two compactions by revision. Both are etcd's.
const PERIODIC_INTERVAL_MAX: Duration = Duration::from_secs(3600);
const REVISIONS_INTERVAL: Duration = Duration::from_secs(300);
const SAMPLES_PER_INTERVAL: u32 = 10;
/// Most samples within the retention time. Reached: the samples lie further apart.
const SAMPLES_MAX: u32 = 4096;

/// Keeps the history until a compaction, whatever its age and size. It replaces the [`crate::HistoryBudget`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionPolicy {
    /// The limit on the data and the plain history together. `None`: only the memory limits them.
    pub quota_bytes: Option<u64>,
    pub auto_compaction: Option<AutoCompaction>,
}

/// The part of the history that automatic compactions leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    Periodic(Duration),
    Revisions(u64),
}

impl AutoCompaction {
    fn interval(self) -> Duration {
        match self {
            AutoCompaction::Periodic(retention) => retention.min(PERIODIC_INTERVAL_MAX),
            AutoCompaction::Revisions(_) => {
                Duration::from_secs(lowered!("compaction_interval_s", REVISIONS_INTERVAL.as_secs()))
            }
        }
    }
}

#[derive(Debug)]
pub struct AutoCompactor {
    mode: AutoCompaction,
    /// The applied revision at some times, ascending.
    samples: VecDeque<(Moment, Revision)>,
    /// The time of this node's last compaction, or of its first tick.
    waits_since: Option<Moment>,
}

impl AutoCompactor {
    pub fn new(mode: AutoCompaction) -> AutoCompactor {
        AutoCompactor { mode, samples: VecDeque::new(), waits_since: None }
    }

    pub fn mode(&self) -> AutoCompaction {
        self.mode
    }

    /// Runs with every tick, in every role. The leader proposes only the mark of the compaction. The trims follow that mark.
    pub fn tick(&mut self, turn: &mut TurnContext, effects: &mut Effects) {
        let Some(due) = self.due_revision(turn.now, turn.state.revision()) else { return };
        if !turn.state.has_applied_own_entry(&turn.cluster) {
            return;
        }
        if due <= turn.state.store().view().compacted().unwrap_or_default() {
            return;
        }
        let routine = Arc::new(Routine::new(Instruction::Compact(due)));
        if turn.propose_with_timestamp(CommandKind::Routine(routine), effects).is_ok() {
            log::info!("automatic compaction: the history before revision {due} is dropped");
            self.waits_since = Some(turn.now);
        }
    }

    fn due_revision(&mut self, now: Moment, current: Revision) -> Option<Revision> {
        let is_due = now.since(*self.waits_since.get_or_insert(now)) >= self.mode.interval();
        let unneeded = match self.mode {
            AutoCompaction::Periodic(retention) => self.sample(now, current, retention),
            AutoCompaction::Revisions(count) => current.0.checked_sub(count).map(Revision),
        };
        unneeded.filter(|_| is_due)
    }

    /// Returns the newest sample that is older than `retention`.
    fn sample(&mut self, now: Moment, current: Revision, retention: Duration) -> Option<Revision> {
        let spacing = (self.mode.interval() / SAMPLES_PER_INTERVAL).max(retention / SAMPLES_MAX);
        if self.samples.back().is_none_or(|(at, revision)| now.since(*at) >= spacing && current > *revision) {
            self.samples.push_back((now, current));
        }
        let expired = self.samples.partition_point(|(at, _)| now.since(*at) >= retention);
        self.samples.drain(..expired.checked_sub(1)?);
        self.samples.front().map(|(_, revision)| *revision)
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        let ascend =
            self.samples.iter().is_sorted_by(|(at, revision), (next_at, next)| at <= next_at && revision < next);
        assert!(ascend, "the samples of the revision do not ascend: {:?}", self.samples);
        if let Some(since) = self.waits_since {
            turn.check_past("the last compaction", since);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The minutes and revisions of the compactions of a node that starts at revision 1000, and makes one revision a minute.
    fn compactions(mode: AutoCompaction, minutes: u64) -> Vec<(u64, u64)> {
        let mut compactor = AutoCompactor::new(mode);
        let compact = |minute| {
            let now = Moment::ZERO + Duration::from_secs(60 * minute);
            let due = compactor.due_revision(now, Revision(1000 + minute))?;
            compactor.waits_since = Some(now);
            Some((minute, due.0))
        };
        (0..=minutes).filter_map(compact).collect()
    }

    #[test]
    fn a_periodic_compaction_waits_for_the_retention_time_after_a_start_and_then_runs_at_least_hourly() {
        let periodic = |minutes: u64| AutoCompaction::Periodic(Duration::from_secs(60 * minutes));
        assert_eq!(compactions(periodic(10), 30), [(10, 1000), (20, 1010), (30, 1020)]);
        assert_eq!(compactions(periodic(180), 300), [(180, 1000), (240, 1060), (300, 1120)]);
        assert_eq!(compactions(AutoCompaction::Periodic(Duration::MAX), 300), []);
    }

    #[test]
    fn a_compaction_by_revision_runs_every_five_minutes_and_leaves_the_last_revisions() {
        assert_eq!(compactions(AutoCompaction::Revisions(100), 10), [(5, 905), (10, 910)]);
        assert_eq!(compactions(AutoCompaction::Revisions(2000), 10), []);
    }
}
