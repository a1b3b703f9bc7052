//! The library's threads and waits. With the feature `mutants`, the simulator can take their place.
//!
//! The simulator runs all code above [`super::Dialer`]. That code must wait only through this module or a [`super::Channel`], and must
//! read the time only from `raftkv_clock`.

use std::io;
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

/// The simulator's replacement for the system's threads.
#[cfg(feature = "mutants")]
#[derive(Clone, Copy, Debug)]
pub struct Scheduler {
    pub spawn: fn(Box<dyn FnOnce()>),
    /// Blocks the calling thread for at most this time.
    pub park: fn(Duration),
    pub unpark_all: fn(),
}

#[cfg(feature = "mutants")]
thread_local! {
    static SCHEDULER: std::cell::Cell<Option<Scheduler>> = const { std::cell::Cell::new(None) };
}

#[cfg(feature = "mutants")]
impl Scheduler {
    /// From now on, all clients on the calling thread use this scheduler.
    pub fn install(self) {
        SCHEDULER.set(Some(self));
    }
}

pub(super) fn spawn(name: &str, main: impl FnOnce() + Send + 'static) -> io::Result<()> {
    #[cfg(feature = "mutants")]
    if let Some(scheduler) = SCHEDULER.get() {
        (scheduler.spawn)(Box::new(main));
        return Ok(());
    }
    std::thread::Builder::new().name(name.into()).spawn(main).map(drop)
}

/// Runs `work` for each item on a thread of its own. The simulator takes the items one after another.
pub(super) fn map_in_parallel<I: Send, T: Send>(
    items: impl Iterator<Item = I>,
    work: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    #[cfg(feature = "mutants")]
    if SCHEDULER.get().is_some() {
        return items.map(work).collect();
    }
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(items.map(|item| scope.spawn(|| work(item))));
        threads.into_iter().map(|thread| thread.join().expect("asking a node does not panic")).collect()
    })
}

/// The sleep may end early, so the caller must read the clock again.
pub(super) fn sleep(time: Duration) {
    #[cfg(feature = "mutants")]
    if let Some(scheduler) = SCHEDULER.get() {
        return (scheduler.park)(time);
    }
    std::thread::sleep(time);
}

/// A value under a mutex, with a condition variable for its changes.
#[derive(Debug, Default)]
pub(super) struct Monitored<T> {
    value: Mutex<T>,
    changed: Condvar,
}

impl<T> Monitored<T> {
    pub(super) fn new(value: T) -> Monitored<T> {
        Monitored { value: Mutex::new(value), changed: Condvar::new() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, T> {
        self.value.lock().expect("no holder of this lock panics")
    }

    /// Like [`Condvar::wait_timeout`], this wait may end without a reason.
    pub(super) fn wait<'a>(&'a self, guard: MutexGuard<'a, T>, timeout: Duration) -> MutexGuard<'a, T> {
        #[cfg(feature = "mutants")]
        if let Some(scheduler) = SCHEDULER.get() {
            drop(guard);
            (scheduler.park)(timeout);
            return self.lock();
        }
        self.changed.wait_timeout(guard, timeout).expect("no holder of this lock panics").0
    }

    pub(super) fn notify_all(&self) {
        #[cfg(feature = "mutants")]
        if let Some(scheduler) = SCHEDULER.get() {
            (scheduler.unpark_all)();
        }
        self.changed.notify_all();
    }
}
