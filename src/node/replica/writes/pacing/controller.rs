//! Chooses the interval between batches from the stalls that a limit causes. Pure.
//!
//! | state | event | next state |
//! |---|---|---|
//! | off | two long stalls, or several stalls in a row, take a notable share of the time | probing; pacing if a probe or a pacing has ended lately |
//! | off | for reads: one stop by the CPU quota | pacing |
//! | probing | time passes | probing, with a much shorter interval; off at zero |
//! | probing, pacing | a stall | pacing, with a longer interval |
//! | pacing | time passes | pacing, with a shorter interval; off at zero |
//! | pacing | at the longest interval, the stalls take nearly as much time as before, so they have another cause | suspended |
//! | pacing | fewer stalls have kept the longest interval for 10 s in all; they too may have another cause by now | off |
//! | suspended | [`SUSPENSION`] has passed | off |
//!
//! Only a shorter interval can show that the limit has ended. So the interval settles where a few short stalls remain. The probe makes an
//! early start cheap.
//!
//! In a *closed loop*, all clients wait for their replies, so no further request joins a batch, and the interval lowers their rate. A stall
//! hits only those few requests. So after a calm time, the interval shrinks as fast as in a probe.

use std::time::Duration;

use raftkv_base::Moment;

/// No request waits longer for its batch.
pub(super) const INTERVAL_MAX: Duration = Duration::from_millis(8);
const FIRST_INTERVAL: Duration = Duration::from_millis(5);
/// The interval grows by each stall divided by this number.
const GROWTH_DIVISOR: u32 = 16;
/// The interval shrinks by the passing time divided by this number. Both effects cancel if stalls take 1.6 % of the time.
const DECAY_DIVISOR: u32 = 1000;
const PROBE_DECAY_DIVISOR: u32 = 100;
/// After this many batches of equal size, the load counts as a closed loop.
const EQUAL_BATCHES_MIN: u32 = 8;
/// A limit with a usual period causes a stall within this time, if the interval is near the shortest that the limit allows.
const CLOSED_LOOP_CALM: Duration = Duration::from_millis(400);
/// A limit with a long period causes no stall during a probe, but starts the next one within this time.
const PROBE_MEMORY: Duration = Duration::from_secs(10);
/// Pacing begins after this many stalls, if they take [`STALLED_MIN`] together, and [`STALLED_SHARE_MIN`] of the time.
const STALLS_MIN: u32 = 4;
const STALLED_MIN: Duration = Duration::from_millis(100);
const STALLED_SHARE_MIN: f64 = 0.1;
/// Two stalls suffice if they take this long together, and [`LONG_STALLS_SHARE_MIN`] of the time.
const LONG_STALLS_MIN: Duration = Duration::from_millis(60);
const LONG_STALLS_SHARE_MIN: f64 = 0.25;
/// The share for the stops by the CPU quota. It is lower, because their cause is certain.
const STOPPED_SHARE_MIN: f64 = 0.02;
/// The controller reviews its gain this often. Pacing is futile if it leaves [`FUTILE_RATIO`] of the stalled time.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);
const FUTILE_RATIO: f64 = 0.75;
/// An interval of this length counts as the longest. Pacing ends after [`SATURATED_REVIEWS_MAX`] reviews have found it.
/// They need not follow each other, or rare long stalls with another cause could sustain the pacing for ever.
const SATURATED_INTERVAL: Duration = Duration::from_millis(7);
const SATURATED_REVIEWS_MAX: u32 = 5;
const SUSPENSION: Duration = Duration::from_secs(20);
/// After this many requests without an overlap, the load counts as a lone client. No other request would join its batch.
pub(super) const LONE_REQUESTS_MIN: u32 = 8;

#[derive(Debug, Default)]
pub struct IntervalController {
    state: PacingState,
    stalls: StallSeries,
    last_batch_at: Moment,
    /// The number of batches in a row that had a single request, and found all earlier batches complete.
    lone_requests: u32,
    last_batch_requests: usize,
    equal_batches: u32,
    last_stall_at: Moment,
    /// Until then, new stalls need no further probe.
    skips_probe_until: Moment,
    ticked_at: Moment,
}

#[derive(Clone, Copy, Debug, Default)]
enum PacingState {
    #[default]
    Off,
    Pacing(Pacing),
    Suspended {
        until: Moment,
    },
}

#[derive(Clone, Copy, Debug)]
struct Pacing {
    /// The interval is positive, and at most [`INTERVAL_MAX`].
    interval: Duration,
    /// No stall has confirmed the limit yet.
    is_probe: bool,
    /// The share of the time that the stalls took before. `None`: their cause is certain, so no review finds the pacing futile.
    unpaced_share: Option<f64>,
    saturated_reviews: u32,
}

impl Pacing {
    const FIRST: Pacing =
        Pacing { interval: FIRST_INTERVAL, is_probe: false, unpaced_share: None, saturated_reviews: 0 };
}

impl IntervalController {
    /// The time until which the next batch collects requests, with an interval of `interval_max` at most. `None`: the batch goes out now.
    #[inline]
    pub fn collects_until(&self, now: Moment, interval_max: Duration) -> Option<Moment> {
        let PacingState::Pacing(Pacing { interval, .. }) = self.state else { return None };
        let due_at = self.last_batch_at + interval.min(interval_max);
        (now < due_at && self.lone_requests < LONE_REQUESTS_MIN).then_some(due_at)
    }

    /// A batch of this many `requests` goes out. `overlaps`: an earlier batch is not complete yet.
    #[inline]
    pub fn on_batch(&mut self, now: Moment, requests: usize, overlaps: bool) {
        let is_equal = std::mem::replace(&mut self.last_batch_requests, requests) == requests;
        self.last_batch_at = now;
        self.equal_batches = if is_equal { self.equal_batches.saturating_add(1) } else { 0 };
        self.lone_requests = if requests == 1 && !overlaps { self.lone_requests.saturating_add(1) } else { 0 };
    }

    /// A commit has taken this much longer than usual.
    pub fn on_stall(&mut self, now: Moment, stall: Duration) {
        self.add_stall(now, stall, STALLED_SHARE_MIN);
    }

    /// The CPU quota has lately stopped this process for `time`.
    pub fn on_quota_stop(&mut self, now: Moment, time: Duration) {
        self.add_stall(now, time, STOPPED_SHARE_MIN);
    }

    /// Starts the pacing without a probe, unless it is on already.
    pub fn start(&mut self, now: Moment) {
        if let PacingState::Off = self.state {
            self.last_stall_at = now;
            self.enter(now, PacingState::Pacing(Pacing::FIRST));
        }
    }

    #[cold]
    fn add_stall(&mut self, now: Moment, stall: Duration, share_min: f64) {
        if self.lone_requests >= LONE_REQUESTS_MIN {
            return;
        }
        self.stalls.add(stall);
        self.last_stall_at = now;
        match &mut self.state {
            PacingState::Off => {
                let (StallSeries { count, total, .. }, share) = (self.stalls, self.stalls.share(now));
                let are_long = total >= LONG_STALLS_MIN && share >= LONG_STALLS_SHARE_MIN;
                if count == 1 || share < share_min {
                    self.stalls = StallSeries::opened_by(now, stall);
                } else if are_long || (count >= STALLS_MIN && total >= STALLED_MIN) {
                    let is_probe = now >= self.skips_probe_until;
                    self.enter(
                        now,
                        PacingState::Pacing(Pacing { is_probe, unpaced_share: Some(share), ..Pacing::FIRST }),
                    );
                }
            }
            PacingState::Pacing(pacing) => {
                // A probe shrinks the interval too fast to stop near the limit.
                let least = if std::mem::take(&mut pacing.is_probe) { FIRST_INTERVAL } else { Duration::ZERO };
                pacing.interval = (pacing.interval + stall / GROWTH_DIVISOR).clamp(least, INTERVAL_MAX);
            }
            PacingState::Suspended { .. } => {}
        }
    }

    pub fn tick(&mut self, now: Moment) {
        let elapsed = now.since(std::mem::replace(&mut self.ticked_at, now));
        match &mut self.state {
            PacingState::Pacing(pacing) => {
                let is_calm_closed_loop =
                    self.equal_batches >= EQUAL_BATCHES_MIN && now.since(self.last_stall_at) >= CLOSED_LOOP_CALM;
                let divisor = if pacing.is_probe || is_calm_closed_loop { PROBE_DECAY_DIVISOR } else { DECAY_DIVISOR };
                pacing.interval = pacing.interval.saturating_sub(elapsed / divisor);
                let pacing = *pacing;
                if pacing.interval.is_zero() {
                    self.skips_probe_until = now + PROBE_MEMORY;
                    self.enter(now, PacingState::Off);
                } else if now.since(self.stalls.since) >= REVIEW_INTERVAL {
                    self.enter(now, self.review(now, pacing));
                }
            }
            PacingState::Suspended { until } if now >= *until => self.enter(now, PacingState::Off),
            PacingState::Off | PacingState::Suspended { .. } => {}
        }
    }

    /// The next state after a [`REVIEW_INTERVAL`].
    fn review(&self, now: Moment, pacing: Pacing) -> PacingState {
        if pacing.interval < SATURATED_INTERVAL {
            self.state
        } else if pacing.unpaced_share.is_some_and(|before| self.stalls.share(now) >= FUTILE_RATIO * before) {
            PacingState::Suspended { until: now + SUSPENSION }
        } else if pacing.saturated_reviews + 1 >= SATURATED_REVIEWS_MAX {
            PacingState::Off
        } else {
            PacingState::Pacing(Pacing { saturated_reviews: pacing.saturated_reviews + 1, ..pacing })
        }
    }

    fn enter(&mut self, now: Moment, state: PacingState) {
        log::debug!("{state:?}, after stalls for {:.1} % of the time", 100.0 * self.stalls.share(now));
        self.state = state;
        self.stalls = StallSeries::after(now);
    }

    #[cfg(test)]
    pub(super) fn suspend_for_ever(&mut self) {
        self.state = PacingState::Suspended { until: Moment(u64::MAX) };
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        if let PacingState::Pacing(pacing) = self.state {
            assert!(
                !pacing.interval.is_zero() && pacing.interval <= INTERVAL_MAX,
                "the interval is out of range: {pacing:?}"
            );
            assert!(
                pacing.saturated_reviews < SATURATED_REVIEWS_MAX,
                "the pacing has outlasted its reviews: {pacing:?}"
            );
        }
        if let PacingState::Suspended { until } = self.state {
            turn.check_deadline("the suspension of the pacing", until, SUSPENSION);
        }
        assert!(self.stalls.opening <= self.stalls.total, "the first stall exceeds the total: {:?}", self.stalls);
        turn.check_past("the last paced batch", self.last_batch_at);
    }
}

/// The stalls since a moment.
#[derive(Clone, Copy, Debug, Default)]
struct StallSeries {
    since: Moment,
    count: u32,
    total: Duration,
    /// The part of `total` that lies before `since`.
    opening: Duration,
}

impl StallSeries {
    fn after(since: Moment) -> StallSeries {
        StallSeries { since, ..StallSeries::default() }
    }

    /// A stall has just ended, and opens a series. It does not count for the share, because the calm time before it is unknown.
    fn opened_by(now: Moment, stall: Duration) -> StallSeries {
        StallSeries { since: now, count: 1, total: stall, opening: stall }
    }

    fn add(&mut self, stall: Duration) {
        self.count += 1;
        self.total += stall;
    }

    fn share(&self, now: Moment) -> f64 {
        (self.total - self.opening).div_duration_f64(now.since(self.since)).min(1.0)
    }
}
