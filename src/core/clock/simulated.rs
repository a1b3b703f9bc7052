//! Lets the simulator set the time of one thread. Only the feature `mutants` compiles this file.

use std::cell::Cell;
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use raftkv_base::Moment;

/// The date at which a simulated clock shows 0.
pub const ZERO_MS_SINCE_1970: u64 = 1_700_000_000_000;

thread_local! {
    static NOW: Cell<Option<Moment>> = const { Cell::new(None) };
    static STEP_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// From now on, all clocks of this thread stand at `now`.
pub fn set(now: Moment) {
    NOW.set(Some(now));
}

/// From now on, each step of work seems to take `time`. The clocks stand still, so they can't measure it.
pub fn set_step_time(time: Duration) {
    STEP_TIME.set(time);
}

pub(crate) fn step_time() -> Duration {
    STEP_TIME.get()
}

pub(crate) fn now() -> Option<Moment> {
    NOW.get()
}

/// An `Instant` needs an origin from the real clock. Callers can only subtract and compare instants, so that origin changes no run.
pub(crate) fn instant_of(moment: Moment) -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    *ORIGIN + Duration::from_nanos(moment.0)
}

pub fn date_of(moment: Moment) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(ZERO_MS_SINCE_1970) + Duration::from_nanos(moment.0)
}
