//! Corrects the measurements by the results of earlier attempts, so that a wrong estimate causes no endless snapshots. Pure.
//!
//! The size of a snapshot is an estimate, which leaves out the sessions and the history's index. The free space is wrong under a quota.

use std::time::Duration;

use raftkv_base::{LogIndex, Moment};

use crate::jobs::DiskUsage;

/// The pause doubles with each failure, from `PAUSE_MIN` up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_secs(2);
pub const PAUSE_MAX: Duration = Duration::from_secs(5 * 60);

/// One attempt to replace the files by a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct ReclaimAttempt {
    /// The snapshot includes this entry.
    pub index: LogIndex,
    pub estimated_bytes: u64,
    /// The measured free space at the beginning.
    pub free_bytes: u64,
}

/// The attempts since the disk last had enough space.
#[derive(Debug, Default)]
pub struct AttemptHistory {
    last_success: Option<ReclaimAttempt>,
    /// The last attempt for which the disk had no space, and the time from which a newer state may try again.
    refusal: Option<(ReclaimAttempt, Moment)>,
    /// The pause after the last failure.
    pause: Duration,
}

impl AttemptHistory {
    pub fn on_success(&mut self, attempt: ReclaimAttempt) {
        *self = AttemptHistory { last_success: Some(attempt), ..AttemptHistory::default() };
    }

    /// Returns the time until which the node must not try again.
    pub fn on_failure(&mut self, now: Moment) -> Moment {
        self.pause = (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX);
        now + self.pause
    }

    /// The disk had no space for the snapshot.
    pub fn on_refusal(&mut self, now: Moment, attempt: ReclaimAttempt) {
        self.refusal = Some((attempt, self.on_failure(now)));
    }

    /// Whether the last snapshot has included the entry at `index` already.
    pub fn has_replaced(&self, index: LogIndex) -> bool {
        self.last_success.is_some_and(|attempt| attempt.index >= index)
    }

    /// The usage as it counts for the `next` attempt.
    pub fn correct(&mut self, now: Moment, mut usage: DiskUsage, next: ReclaimAttempt) -> DiskUsage {
        self.refusal.take_if(|(refused, retry_at)| {
            next.estimated_bytes < refused.estimated_bytes / 4 * 3 || (now >= *retry_at && next.index > refused.index)
        });
        if let Some((refused, _)) = self.refusal {
            usage.free_bytes = usage.free_bytes.saturating_sub(refused.free_bytes);
        }
        if let Some(success) = self.last_success {
            // The next snapshot would exceed its estimate by as much as the last one.
            usage.newest_bytes = usage.newest_bytes.min(2 * success.estimated_bytes);
        }
        usage
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        assert!(self.pause <= PAUSE_MAX, "the pause after a failure is {:?}", self.pause);
        if let Some((_, retry_at)) = self.refusal {
            turn.check_within("the pause after a refused snapshot", retry_at, PAUSE_MAX);
        }
    }
}
