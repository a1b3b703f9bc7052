//! Sizes a window by the delay of its requests, like the delay-based congestion controls of TCP. Pure.
//!
//! The *base delay* is the time of a request that waits for no others: round trips and an fsync. A request of a busy cluster also
//! waits for the running fsync, and for the work on its own batch. So the *target* is a multiple of the base delay. The control
//! times one request in each round trip, and scales the window by the ratio of the target to that delay.
//!
//! A busy disk reaches its full rate only with large batches. So the target is higher while no light client writes.
//!
//! A lasting load hides the base delay. So once in each *period*, a *calibration* shrinks the window for two round trips. All loops of
//! all nodes take their periods from the cluster time, and so calibrate together. Otherwise each would take the others' queue for
//! the base delay, and the windows would push each other up.
//!
//! | timer | event | next state |
//! |---|---|---|
//! | idle | a request is admitted under load, or in a calibration | started |
//! | started | a tick, in the same turn | running |
//! | any other | a request nearly fills the window, unlike the timed one | started |
//! | running | the answer | stopped; idle if the request was not served |
//! | stopped | a tick, which resizes the window | idle |

use std::time::Duration;

use raftkv_base::Moment;
use raftkv_base::limits::UNCOMMITTED_BYTES_MAX;

/// The window of a calibration, and the smallest one. It holds about 600 small writes, so ordinary loads never wait.
pub const WINDOW_MIN: u64 = 256 * 1024;
/// A larger window would meet the limits of the links and of the log, which refuse requests.
const WINDOW_MAX: u64 = UNCOMMITTED_BYTES_MAX as u64 / 8 * 3;
/// Each resize adds this much, which lets the windows of competing loops converge.
const WINDOW_INCREMENT: u64 = 16 * 1024;
/// The bounds of one resize. A single slow fsync must not empty the window.
const SCALE_PERCENT_MIN: u64 = 75;
const SCALE_PERCENT_MAX: u64 = 200;
const CALIBRATION_SAMPLES: u8 = 2;
/// A period lasts at least this many target delays, which bounds the share of the calibrations.
const PERIOD_TARGETS: u32 = 32;
const PERIOD_SECONDS_MAX: u64 = 16;
/// After such a pause in the load, the first request shows the base delay without a calibration.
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Timer {
    Idle,
    Started,
    Running(Moment),
    Stopped(Moment),
}

/// The situation in which the timed request was admitted. It decides what the request's delay is used for.
///
/// | kind | the delay | a later request takes over the timer |
/// |---|---|---|
/// | `ShortQueue` | resizes the window | yes, unless it is of this kind too |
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
    /// The window has lacked room since its last resize. Only then may it grow.
    was_full: bool,
    timer: Timer,
    sample_kind: SampleKind,
    /// The unanswered requests that have had the timer: at most two.
    timed_requests: u8,
    last_sample_at: Moment,
    /// The least delays of this period and of the one before.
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

    /// A request has raised the cost in flight to `in_flight`. Returns whether its answer must reach [`DelayControl::on_answer`].
    /// A light load is not timed, and so needs no clock.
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

    pub fn on_answer(&mut self, timed_requests: u8, is_served: bool) {
        self.timed_requests -= timed_requests;
        if self.timed_requests > 0 {
            return;
        }
        self.timer = match self.timer {
            Timer::Running(since) if is_served => Timer::Stopped(since),
            _ => Timer::Idle,
        };
    }

    /// A lower target shrinks the window at once, so that only the first write of a light client meets the long queue.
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

    /// The lengths are powers of two, so a long period begins together with the short periods of other loops.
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
            self.window = (scaled + WINDOW_INCREMENT).clamp(WINDOW_MIN, WINDOW_MAX);
        }
    }
}
