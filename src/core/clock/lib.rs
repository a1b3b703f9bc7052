//! The clock of nodes and lease holders. It counts suspended time and never goes back. The loops of the threads read it, and pass the
//! time to pure code.
//!
//! The event loops and the client library read the time through this crate, so that the simulator can set it. Only the probes, the
//! metrics and the live page read the system's clock, and the simulator does not run them.

#[cfg(feature = "mutants")]
pub mod simulated;

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use raftkv_base::Moment;
use rustix::time::{ClockId, clock_gettime};

/// CLOCK_BOOTTIME on Linux; elsewhere CLOCK_MONOTONIC, which on macOS counts sleep as well.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

pub fn now() -> Moment {
    #[cfg(feature = "mutants")]
    if let Some(moment) = simulated::now() {
        return moment;
    }
    let time = clock_gettime(CLOCK);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    Moment(seconds * 1_000_000_000 + nanos)
}

/// The clock for timeouts. Use it instead of `Instant::now` and `Instant::elapsed`.
#[inline(always)]
pub fn instant() -> Instant {
    #[cfg(feature = "mutants")]
    if let Some(moment) = simulated::now() {
        return simulated::instant_of(moment);
    }
    Instant::now()
}

/// The duration of a step of work, which has begun at the [`instant`] `begun`.
#[inline(always)]
pub fn step_time(begun: Instant) -> Duration {
    #[cfg(feature = "mutants")]
    if simulated::now().is_some() {
        return simulated::step_time();
    }
    begun.elapsed()
}

/// The system's date, which may go back.
#[inline(always)]
pub fn date() -> SystemTime {
    #[cfg(feature = "mutants")]
    if let Some(moment) = simulated::now() {
        return simulated::date_of(moment);
    }
    SystemTime::now()
}

/// The processor time that the calling thread has used. Unlike [`now`], this is a system call.
pub fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// The processor time of all threads of this process.
pub fn process_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// The date of an event in ms since 1970, for people and files. The system's time may go back, so no node decides anything by
/// it. A time before 1970 counts as 0.
pub fn unix_ms(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
