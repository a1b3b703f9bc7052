//! Sizes an admission window by the delay of its requests, like the delay-based congestion controls of TCP. The
//! *admission window* limits the total cost of an event loop's requests in flight to consensus. Costs are in bytes.
//!
//! The *base delay* is the delay of a request in an idle cluster: the round trips and one fsync. In a busy cluster, a
//! request also waits for the running fsync, and for the work on its own batch. So the *target* delay is a multiple of
//! the base delay. The control measures the delay of one request in each round trip. It then multiplies the window by
//! `target / measured delay`.
//!
//! A busy disk reaches its full rate only with large batches. So the target is normally high. The target for writes is
//! low only while a *light writer* is active. A light writer is a client with only a few small writes open. Such a
//! client cares about latency.
//!
//! Under a lasting load, every request waits in a queue, so the control can't observe the base delay. So a
//! *calibration* regularly shrinks the window for two round trips. The time between two calibrations is a *period*. All
//! loops of all nodes derive their periods from the cluster time, and so calibrate together. Otherwise each loop would
//! wait behind the requests of the other loops. It would count that wait as base delay, and all windows would keep
//! growing.
//!
//! The event loops run this code. The code does no I/O, and gets the time from calls of `tick`.

use std::time::Duration;

use raftkv_base::limits::UNCOMMITTED_BYTES_MAX;
use raftkv_base::{Moment, lowered};

/// The size of the smallest window, and of the window during a calibration. This size holds about 600 small writes, so
/// ordinary loads never wait.
pub const WINDOW_MIN: u64 = 256 * 1024;
/// The size of the largest window. With a larger window, requests would reach the limits of the links to peers and of
/// the log. The node would then refuse these requests.
const WINDOW_MAX: u64 = UNCOMMITTED_BYTES_MAX as u64 / 8 * 3;
/// Each resize also adds this many bytes, so that the windows of competing loops converge to equal sizes.
const WINDOW_INCREMENT: u64 = 16 * 1024;
/// One resize scales the window by a factor within these bounds, so that a single slow fsync can't empty the window.
const SCALE_PERCENT_MIN: u64 = 75;
const SCALE_PERCENT_MAX: u64 = 200;
const CALIBRATION_SAMPLES: u8 = 2;
/// A period lasts at least this multiple of the target delay, so that calibrations take only a small part of the time.
const PERIOD_TARGETS: u32 = 32;
const PERIOD_SECONDS_MAX: u64 = 16;
/// After the load has paused for this long, the next request shows the base delay, and no calibration is needed.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// The quantity that a window favours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Objective {
    Latency,
    #[default]
    Throughput,
}

impl Objective {
    fn target(self, base_delay: Duration) -> Duration {
        match self {
            Objective::Latency => base_delay * 5 / 2 + Duration::from_millis(1),
            Objective::Throughput => base_delay * 4 + Duration::from_millis(60),
        }
    }
}

/// The timer for one request. The scheduler reads no clock when it admits a request or takes a reply. So the next
/// tick supplies the time for both events.
///
/// | state | event | next state |
/// |---|---|---|
/// | `Idle` | a request is admitted under load, or in a calibration | `Started` |
/// | `Started` | a tick, in the same turn | `Running`, with the start time |
/// | not `Idle` | a later request takes over the timer (see [`SampleKind`]) | `Started` |
/// | `Running` | the request succeeds | `Stopped` |
/// | `Running` | the request fails | `Idle` |
/// | `Stopped` | a tick, which resizes the window | `Idle` |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Timer {
    Idle,
    Started,
    Running(Moment),
    Stopped(Moment),
}

/// The situation in which the timed request was admitted. The situation decides how the control uses the request's
/// delay.
///
/// | kind | the delay | a later request takes over the timer |
/// |---|---|---|
/// | `ShortQueue` | resizes the window | yes, unless the later request is `ShortQueue` too |
/// | `FullWindow` | resizes the window | no |
/// | `Calibration` | only updates the base delay | no |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SampleKind {
    /// The window was at most three quarters full.
    ShortQueue,
    FullWindow,
    Calibration,
}

#[derive(Debug)]
pub struct DelayControl {
    window: u64,
    objective: Objective,
    /// Whether a request has found the window full since the last resize. The window may grow only if it was full.
    was_full: bool,
    timer: Timer,
    sample_kind: SampleKind,
    /// How many timed requests have no reply yet. The number is 2 after a later request has taken over the timer.
    timed_requests: u8,
    last_sample_at: Moment,
    /// The shortest delay in this period, and in the period before.
    least_delays: [Option<Duration>; 2],
    /// The cluster time of the last tick.
    cluster_second: u64,
    calibration_samples_left: u8,
}

impl Default for DelayControl {
    fn default() -> DelayControl {
        DelayControl {
            window: WINDOW_MIN,
            objective: Objective::default(),
            was_full: false,
            timer: Timer::Idle,
            sample_kind: SampleKind::ShortQueue,
            timed_requests: 0,
            last_sample_at: Moment::ZERO,
            least_delays: [None; 2],
            cluster_second: 0,
            calibration_samples_left: 0,
        }
    }
}

impl DelayControl {
    pub fn window(&self) -> u64 {
        if self.is_calibrating() { WINDOW_MIN } else { self.window }
    }

    pub fn is_calibrating(&self) -> bool {
        self.calibration_samples_left > 0
    }

    pub fn is_timing(&self) -> bool {
        self.timer != Timer::Idle
    }

    pub fn on_full(&mut self) {
        self.was_full |= !self.is_calibrating();
    }

    /// Decides whether to measure the delay of a newly admitted request. `in_flight` is the total cost in the window,
    /// including this request. If the result is true, the caller must pass the request's reply to
    /// [`DelayControl::on_reply`]. Under a low load, the control measures nothing, and so needs no clock.
    #[inline]
    pub fn try_time(&mut self, in_flight: u64) -> bool {
        if in_flight <= WINDOW_MIN / 4 && !self.is_calibrating() {
            return false;
        }
        let kind = if self.is_calibrating() {
            SampleKind::Calibration
        } else if in_flight > self.window / 4 * 3 {
            SampleKind::FullWindow
        } else {
            SampleKind::ShortQueue
        };
        // The first request of a burst meets an empty queue, and its short delay would let the window grow too far. So a
        // later request that meets a queue takes over the timer.
        let takes_over = self.sample_kind == SampleKind::ShortQueue && kind != SampleKind::ShortQueue;
        if self.is_timing() && !takes_over {
            return false;
        }
        self.timer = Timer::Started;
        self.timed_requests += 1;
        self.sample_kind = kind;
        true
    }

    /// Records a reply. `timed_requests` says how many timed requests the reply completes. This count can be 2,
    /// because several writes can share one reply. The timer stops when all timed requests have their replies.
    pub fn on_reply(&mut self, timed_requests: u8, has_succeeded: bool) {
        self.timed_requests -= timed_requests;
        if self.timed_requests > 0 {
            return;
        }
        self.timer = match self.timer {
            Timer::Running(since) if has_succeeded => Timer::Stopped(since),
            _ => Timer::Idle,
        };
    }

    /// A change to [`Objective::Latency`] shrinks the window at once. So only the first write of a light writer waits
    /// in the long queue.
    pub fn set_objective(&mut self, objective: Objective) {
        let before = std::mem::replace(&mut self.objective, objective);
        if (before, objective) == (Objective::Throughput, Objective::Latency) {
            let [old_us, new_us] = [before, objective].map(|it| it.target(self.base_delay()).as_micros() as u64);
            self.window = (self.window * new_us / old_us).max(WINDOW_MIN);
        }
    }

    pub fn tick(&mut self, now: Moment, cluster_second: u64) {
        let since = match self.timer {
            Timer::Idle => return,
            Timer::Started => {
                self.timer = Timer::Running(now);
                now
            }
            Timer::Running(since) => since,
            Timer::Stopped(since) => {
                self.timer = Timer::Idle;
                self.last_sample_at = now;
                self.on_sample(now.since(since));
                now
            }
        };
        if self.enters_period(cluster_second) {
            self.least_delays = [None, self.least_delays[0].or(self.least_delays[1])];
            if since.since(self.last_sample_at) < PAUSE_MIN {
                self.calibration_samples_left = CALIBRATION_SAMPLES;
            }
        }
    }

    fn base_delay(&self) -> Duration {
        self.least_delays.into_iter().flatten().min().unwrap_or_default()
    }

    /// Whether a new period has begun since the last tick. The number of seconds in a period is a power of two. So
    /// loops with different period lengths still calibrate together at the start of the longer period.
    fn enters_period(&mut self, cluster_second: u64) -> bool {
        let before = std::mem::replace(&mut self.cluster_second, cluster_second);
        if before == cluster_second {
            return false;
        }
        let seconds = ((self.objective.target(self.base_delay()) * PERIOD_TARGETS).as_secs() + 1)
            .next_power_of_two()
            .min(PERIOD_SECONDS_MAX);
        before / seconds != cluster_second / seconds
    }

    /// Takes the delay of a timed request, and resizes the window.
    fn on_sample(&mut self, delay: Duration) {
        self.least_delays[0] = Some(self.least_delays[0].map_or(delay, |least| least.min(delay)));
        if self.sample_kind == SampleKind::Calibration {
            self.calibration_samples_left -= 1;
            return;
        }
        let target = self.objective.target(self.base_delay());
        let percent = (100 * target.as_micros() / delay.as_micros().max(1)) as u64;
        if std::mem::take(&mut self.was_full) || percent < 100 {
            let scaled = self.window * percent.clamp(SCALE_PERCENT_MIN, SCALE_PERCENT_MAX) / 100;
            self.window = (scaled + WINDOW_INCREMENT).clamp(WINDOW_MIN, lowered!(WINDOW_MAX));
        }
    }
}

#[cfg(any(test, feature = "mutants"))]
impl DelayControl {
    /// `timed_requests` is recounted from the charges in flight.
    pub fn check_invariants(&self, timed_requests: u64) {
        assert_eq!(u64::from(self.timed_requests), timed_requests, "the timed requests of {self:?}");
        let is_running = matches!(self.timer, Timer::Started | Timer::Running(_));
        assert_eq!(is_running, timed_requests > 0, "whether the timer runs: {self:?}");
        assert!(timed_requests <= 2, "the timer was taken over twice: {self:?}");
        assert!((WINDOW_MIN..=WINDOW_MAX).contains(&self.window), "the window is out of range: {self:?}");
        assert!(self.calibration_samples_left <= CALIBRATION_SAMPLES, "the calibration is too long: {self:?}");
    }
}
