//! Spaces the leader's batches of writes while a limit throttles the quorum. Pure.
//!
//! A rented volume allows a number of operations in each period, and a CPU quota allows an amount of time. A node that spends this
//! allowance on tiny batches stands still until the next period. With an interval between the batches, the allowance lasts.
//!
//! The pacer knows neither the limit nor its period. It sees only *stalls*:
//!
//! - A commit takes far longer than usual, although this process runs. That shows a limit at whichever member the quorum needs.
//!   A slow disk or a smooth limit only raises the usual time. A pause of this process, or of its machine, does not count.
//! - The kernel reports that this process's CPU quota has stopped it.
//!
//! | file | content |
//! |---|---|
//! | `commit_timer` | finds the stalled commits |
//! | `controller` | turns the stalls into an interval, also for `reads::pacing` |

mod commit_timer;
pub(crate) mod controller;
#[cfg(test)]
mod tests;

use std::time::Duration;

use raftkv_base::{LogIndex, Moment};

use self::commit_timer::CommitTimer;
use self::controller::{INTERVAL_MAX, IntervalController};

#[derive(Debug, Default)]
pub struct BatchPacer {
    controller: IntervalController,
    timer: CommitTimer,
}

impl BatchPacer {
    /// The time until which the next batch collects writes. `None`: the batch goes out now.
    #[inline]
    pub fn collects_until(&self, now: Moment) -> Option<Moment> {
        self.controller.collects_until(now, INTERVAL_MAX)
    }

    /// The leader has proposed a batch of this many `writes`, which ends with the entry `last`.
    #[inline]
    pub fn on_batch(&mut self, now: Moment, last: LogIndex, writes: usize) {
        self.controller.on_batch(now, writes, !self.timer.is_idle());
        self.timer.on_batch(now, last);
    }

    /// Call it in each turn, with the commit index.
    #[inline]
    pub fn on_turn(&mut self, now: Moment, commit: LogIndex) {
        if let Some(stall) = self.timer.on_turn(now, commit) {
            self.controller.on_stall(now, stall);
        }
    }

    /// The CPU quota has stopped this process for `throttled` since the last tick.
    pub fn tick(&mut self, now: Moment, throttled: Duration) {
        self.controller.tick(now);
        if !throttled.is_zero() {
            self.controller.on_quota_stop(now, throttled);
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        self.controller.check_invariants(turn);
        self.timer.check_invariants(turn);
    }

    /// Call this only while another node leads.
    #[cfg(any(test, feature = "mutants"))]
    pub fn check_following(&self) {
        assert!(self.timer.is_idle(), "a follower times the commit of a batch: {:?}", self.timer);
    }
}
