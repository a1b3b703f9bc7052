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
//! | state | event | next state |
//! |---|---|---|
//! | off | several stalls in a row take a notable share of the time | pacing |
//! | pacing | a stall | pacing, with a longer interval |
//! | pacing | time passes | pacing, with a shorter interval; off at zero |
//! | pacing | at the longest interval, the stalls take nearly as much time as before, so they have another cause | suspended |
//! | pacing | fewer stalls have kept the longest interval for 10 s in all; they too may have another cause by now | off |
//! | suspended | [`SUSPENSION`] has passed | off |
//!
//! Only a shorter interval can show that the limit has ended. So the interval settles where a few short stalls remain.

mod commit_timer;
#[cfg(test)]
mod tests;

use std::time::Duration;

use raftkv_base::{LogIndex, Moment};

use self::commit_timer::CommitTimer;

/// No write waits longer for its batch.
const INTERVAL_MAX: Duration = Duration::from_millis(8);
const FIRST_INTERVAL: Duration = Duration::from_millis(5);
/// The interval grows by each stall divided by this number.
const GROWTH_DIVISOR: u32 = 16;
/// The interval shrinks by the passing time divided by this number. Both effects cancel if stalls take 1.6 % of the time.
const DECAY_DIVISOR: u32 = 1000;
/// Pacing begins after this many stalls, if they take [`STALLED_MIN`] together, and [`STALLED_SHARE_MIN`] of the time.
const STALLS_MIN: u32 = 4;
const STALLED_MIN: Duration = Duration::from_millis(100);
const STALLED_SHARE_MIN: f64 = 0.1;
/// The share for the stops by the CPU quota. It is lower, because their cause is certain.
const STOPPED_SHARE_MIN: f64 = 0.02;
/// The pacer reviews its gain this often. Pacing is futile if it leaves [`FUTILE_RATIO`] of the stalled time.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);
const FUTILE_RATIO: f64 = 0.75;
/// An interval of this length counts as the longest. Pacing ends after [`SATURATED_REVIEWS_MAX`] reviews have found it.
/// They need not follow each other, or rare long stalls with another cause could sustain the pacing for ever.
const SATURATED_INTERVAL: Duration = Duration::from_millis(7);
const SATURATED_REVIEWS_MAX: u32 = 5;
const SUSPENSION: Duration = Duration::from_secs(20);
/// After this many writes without an overlap, the load counts as a lone writer. No other write would join its batch.
const LONE_WRITES_MIN: u32 = 8;

#[derive(Debug, Default)]
pub struct BatchPacer {
    state: PacingState,
    stalls: StallSeries,
    timer: CommitTimer,
    /// The number of batches in a row that had a single write, and found all earlier batches committed.
    lone_writes: u32,
    ticked_at: Moment,
}

#[derive(Clone, Copy, Debug, Default)]
enum PacingState {
    #[default]
    Off,
    /// `unpaced_share` is the share of the time that the stalls took before.
    Pacing {
        interval: Duration,
        unpaced_share: f64,
        saturated_reviews: u32,
    },
    Suspended {
        until: Moment,
    },
}

impl BatchPacer {
    /// The time until which the next batch collects writes. `None`: the batch goes out now.
    #[inline]
    pub fn collects_until(&self, now: Moment) -> Option<Moment> {
        let PacingState::Pacing { interval, .. } = self.state else { return None };
        let due_at = self.timer.last_proposed_at() + interval;
        (now < due_at && self.lone_writes < LONE_WRITES_MIN).then_some(due_at)
    }

    /// The leader has proposed a batch of this many `writes`, which ends with the entry `last`.
    #[inline]
    pub fn on_batch(&mut self, now: Moment, last: LogIndex, writes: usize) {
        let is_lone = writes == 1 && self.timer.is_idle();
        self.lone_writes = if is_lone { self.lone_writes.saturating_add(1) } else { 0 };
        self.timer.on_batch(now, last);
    }

    /// Call it in each turn, with the commit index.
    #[inline]
    pub fn on_turn(&mut self, now: Moment, commit: LogIndex) {
        if let Some(stall) = self.timer.on_turn(now, commit) {
            self.on_stall(now, stall, STALLED_SHARE_MIN);
        }
    }

    /// The CPU quota has lately stopped this process for `time`.
    pub fn on_quota_stop(&mut self, now: Moment, time: Duration) {
        self.on_stall(now, time, STOPPED_SHARE_MIN);
    }

    #[cold]
    fn on_stall(&mut self, now: Moment, stall: Duration, share_min: f64) {
        if self.lone_writes >= LONE_WRITES_MIN {
            return;
        }
        match &mut self.state {
            PacingState::Off => {
                self.stalls.add(stall);
                let unpaced_share = self.stalls.share(now);
                if unpaced_share < share_min {
                    self.stalls = StallSeries::after(now);
                } else if self.stalls.count >= STALLS_MIN && self.stalls.total >= STALLED_MIN {
                    self.enter(
                        now,
                        PacingState::Pacing { interval: FIRST_INTERVAL, unpaced_share, saturated_reviews: 0 },
                    );
                }
            }
            PacingState::Pacing { interval, .. } => {
                self.stalls.add(stall);
                *interval = INTERVAL_MAX.min(*interval + stall / GROWTH_DIVISOR);
            }
            PacingState::Suspended { .. } => {}
        }
    }

    pub fn tick(&mut self, now: Moment) {
        let elapsed = now.since(std::mem::replace(&mut self.ticked_at, now));
        match &mut self.state {
            PacingState::Pacing { interval, .. } => {
                *interval = interval.saturating_sub(elapsed / DECAY_DIVISOR);
                if interval.is_zero() {
                    self.enter(now, PacingState::Off);
                } else if now.since(self.stalls.since) >= REVIEW_INTERVAL {
                    self.enter(now, self.review(now));
                }
            }
            PacingState::Suspended { until } if now >= *until => self.enter(now, PacingState::Off),
            PacingState::Off | PacingState::Suspended { .. } => {}
        }
    }

    /// The next state after a [`REVIEW_INTERVAL`].
    fn review(&self, now: Moment) -> PacingState {
        let PacingState::Pacing { interval, unpaced_share, saturated_reviews } = self.state else { return self.state };
        if interval < SATURATED_INTERVAL {
            self.state
        } else if self.stalls.share(now) >= FUTILE_RATIO * unpaced_share {
            PacingState::Suspended { until: now + SUSPENSION }
        } else if saturated_reviews + 1 >= SATURATED_REVIEWS_MAX {
            PacingState::Off
        } else {
            PacingState::Pacing { interval, unpaced_share, saturated_reviews: saturated_reviews + 1 }
        }
    }

    fn enter(&mut self, now: Moment, state: PacingState) {
        log::debug!("{state:?}, after stalls for {:.1} % of the time", 100.0 * self.stalls.share(now));
        self.state = state;
        self.stalls = StallSeries::after(now);
    }
}

/// The stalls since a moment.
#[derive(Debug, Default)]
struct StallSeries {
    since: Moment,
    count: u32,
    total: Duration,
}

impl StallSeries {
    fn after(since: Moment) -> StallSeries {
        StallSeries { since, ..StallSeries::default() }
    }

    fn add(&mut self, stall: Duration) {
        self.count += 1;
        self.total += stall;
    }

    fn share(&self, now: Moment) -> f64 {
        self.total.div_duration_f64(now.since(self.since)).min(1.0)
    }
}
