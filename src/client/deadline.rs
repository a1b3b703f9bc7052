//! The limit of a wait: a point in time, and a flag that ends the wait earlier.

use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Setting the interrupt flag wakes no blocked thread. So a waiting call wakes up this often to check the flag.
const INTERRUPT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Ends a wait at the time `until`, or earlier if the `interrupt` flag is set.
#[derive(Clone, Copy, Debug)]
pub struct Deadline<'a> {
    pub until: Instant,
    /// Another thread or a signal handler can set this flag. The wait then ends within 50 ms.
    pub interrupt: Option<&'a AtomicBool>,
}

impl Deadline<'_> {
    /// A deadline without an interrupt flag.
    pub fn until(until: Instant) -> Deadline<'static> {
        Deadline { until, interrupt: None }
    }

    /// Shortens the deadline, so that it lies at most `time` from now.
    pub(super) fn at_most(self, time: Duration) -> Self {
        Deadline { until: self.until.min(raftkv_clock::instant() + time), ..self }
    }

    /// Shortens the deadline to half of the remaining time. The other half is left for an attempt at another node.
    pub(super) fn half(self) -> Self {
        self.at_most(self.time_left() / 2)
    }

    pub(super) fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(raftkv_clock::instant())
    }

    pub(super) fn has_passed(&self) -> bool {
        raftkv_clock::instant() >= self.until
    }

    pub fn is_interrupted(&self) -> bool {
        self.interrupt.is_some_and(|flag| flag.load(Ordering::Relaxed))
    }

    /// How long the next system call may block. If the wait is over, the error is `Interrupted` or `TimedOut`.
    pub fn slice(&self) -> io::Result<Duration> {
        if self.is_interrupted() {
            return Err(io::Error::new(ErrorKind::Interrupted, "interrupted"));
        }
        let left = self.time_left();
        if left.is_zero() {
            return Err(io::Error::new(ErrorKind::TimedOut, "no answer in time"));
        }
        Ok(if self.interrupt.is_some() { left.min(INTERRUPT_CHECK_INTERVAL) } else { left })
    }

    /// Sleeps for the time `pause`. Returns earlier at the deadline, or after an interrupt.
    pub fn pause(&self, pause: Duration) {
        let end_of_pause = self.at_most(pause);
        while let Ok(slice) = end_of_pause.slice() {
            super::threads::sleep(slice);
        }
    }
}
