//! Finds the commits that take far longer than usual, although this process runs. Pure.

use std::time::Duration;

use raftkv_base::{LogIndex, Moment};

/// A commit is stalled if it takes this much longer than twice the usual time.
const STALL_MIN: Duration = Duration::from_millis(3);

#[derive(Clone, Copy, Debug, Default)]
struct ProposedBatch {
    last: LogIndex,
    proposed_at: Moment,
}

/// Times one batch at a time, as TCP times one segment.
#[derive(Debug, Default)]
pub(super) struct CommitTimer {
    newest: ProposedBatch,
    /// This batch is not after `newest`. A new leader gets a new timer.
    timed: Option<TimedBatch>,
    /// The moving average of the time for a commit, in which a stall has little weight. 0: no batch is committed yet.
    usual_ns: u64,
    /// The last timed commit was slow.
    was_slow: bool,
}

#[derive(Debug)]
struct TimedBatch {
    batch: ProposedBatch,
    /// The start of the timing. Earlier time belongs to the previous timed batch, and must not count as a stall twice.
    since: Moment,
    last_turn: Moment,
    /// The longest time between two turns. This process may have stood still for that time.
    longest_gap_ns: u64,
}

impl CommitTimer {
    /// Whether all batches are committed.
    pub fn is_idle(&self) -> bool {
        self.timed.is_none()
    }

    #[inline]
    pub fn on_batch(&mut self, now: Moment, last: LogIndex) {
        self.newest = ProposedBatch { last, proposed_at: now };
        if self.timed.is_none() {
            self.time_newest(now);
        }
    }

    fn time_newest(&mut self, now: Moment) {
        self.timed = Some(TimedBatch { batch: self.newest, since: now, last_turn: now, longest_gap_ns: 0 });
    }

    /// Returns the length of a stall that has ended in this turn.
    #[inline]
    pub fn on_turn(&mut self, now: Moment, commit: LogIndex) -> Option<Duration> {
        let timed = self.timed.as_mut()?;
        timed.longest_gap_ns = timed.longest_gap_ns.max(now.0.saturating_sub(timed.last_turn.0));
        timed.last_turn = now;
        let TimedBatch { batch, since, longest_gap_ns, .. } = self.timed.take_if(|timed| timed.batch.last <= commit)?;
        if self.newest.last > commit {
            self.time_newest(now);
        }
        let took_ns = now.0.saturating_sub(batch.proposed_at.0);
        let usual_ns = if self.usual_ns == 0 { took_ns } else { self.usual_ns };
        self.usual_ns = (15 * usual_ns + took_ns.min(4 * usual_ns)) / 16;
        let stall_ns = now.0.saturating_sub(since.0 + longest_gap_ns + 2 * usual_ns);
        let stall = Duration::from_nanos(stall_ns);
        // Under a limit, quick commits follow each stall. Slow commits in a row show that the disk or the network has become slow.
        let follows_slow = std::mem::replace(&mut self.was_slow, stall >= STALL_MIN);
        (stall >= STALL_MIN && !follows_slow).then_some(stall)
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        if let Some(timed) = &self.timed {
            assert!(timed.batch.last <= self.newest.last, "{timed:?} is after the newest batch {:?}", self.newest);
            turn.check_past("the timing of a batch", timed.since);
        }
    }
}
