//! How long a call may wait: a deadline, and a flag that ends the call earlier.

use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How often a waiting call checks the flag.
const INTERRUPT_SLICE: Duration = Duration::from_millis(50);

/// The conditions that end a wait without an answer.
#[derive(Clone, Copy, Debug)]
pub struct Deadline<'a> {
    pub until: Instant,
    /// Another thread or a signal handler can set this flag. The wait then ends within 50 ms.
    pub interrupt: Option<&'a AtomicBool>,
}

impl Deadline<'_> {
    pub fn until(until: Instant) -> Deadline<'static> {
        Deadline { until, interrupt: None }
    }

    /// The same deadline, but it ends after `time` at the latest.
    pub(super) fn at_most(self, time: Duration) -> Self {
        Deadline { until: self.until.min(Instant::now() + time), ..self }
    }

    /// Half of the remaining time. One node gets this much if there are others to try.
    pub(super) fn half(self) -> Self {
        self.at_most(self.until.saturating_duration_since(Instant::now()) / 2)
    }

    pub fn is_interrupted(&self) -> bool {
        self.interrupt.is_some_and(|flag| flag.load(Ordering::Relaxed))
    }

    /// How long the next system call may block. If the wait is over, the error is `Interrupted` or `TimedOut`.
    pub fn slice(&self) -> io::Result<Duration> {
        if self.is_interrupted() {
            return Err(io::Error::new(ErrorKind::Interrupted, "interrupted"));
        }
        let left = self.until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(io::Error::new(ErrorKind::TimedOut, "no answer in time"));
        }
        Ok(if self.interrupt.is_some() { left.min(INTERRUPT_SLICE) } else { left })
    }

    /// Sleeps for `pause` or until the wait ends.
    pub fn pause(&self, pause: Duration) {
        let end = self.until.min(Instant::now() + pause);
        let within = Deadline { until: end, interrupt: self.interrupt };
        while let Ok(slice) = within.slice() {
            std::thread::sleep(slice);
        }
    }
}
