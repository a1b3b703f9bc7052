//! The time of a run and its end, which all threads of the soak share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant};

pub struct RunClock {
    begun: Instant,
    is_over: AtomicBool,
    /// Orders the end against the start of a pause, so that no pause misses the end.
    lock: Mutex<()>,
    ended: Condvar,
}

impl RunClock {
    pub fn start() -> RunClock {
        RunClock { begun: Instant::now(), is_over: AtomicBool::new(false), lock: Mutex::new(()), ended: Condvar::new() }
    }

    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    pub fn end(&self) {
        let _lock = self.lock.lock().expect("no holder panics");
        self.is_over.store(true, Ordering::Relaxed);
        self.ended.notify_all();
    }

    pub fn is_running(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    /// The flag that stops loadgen's driver.
    pub fn end_flag(&self) -> &AtomicBool {
        &self.is_over
    }

    /// Waits for `duration`, or until the run ends. Returns whether the run goes on.
    pub fn pause(&self, duration: Duration) -> bool {
        let lock = self.lock.lock().expect("no holder panics");
        drop(self.ended.wait_timeout_while(lock, duration, |()| self.is_running()));
        self.is_running()
    }

    /// Prints an event with its time.
    pub fn log(&self, event: &str) {
        eprintln!("{} s: {event}", self.elapsed().as_secs());
    }

    /// Prints a failure at once, because the report comes only at the end of the run. Returns the failure with its time.
    pub fn failure(&self, subject: &str, cause: impl std::fmt::Display) -> String {
        let failure = format!("{subject} failed after {} s: {cause}", self.elapsed().as_secs());
        eprintln!("{failure}");
        failure
    }
}
