//! Simulated threads, for production code that blocks: the event loops and the client library.
//!
//! Each one is a coroutine with a stack of its own, and runs on the real thread of its seed. So exactly one of them runs at a time,
//! and all see the seed's guards and lowered limits, which are thread-local. A panic reaches the caller of [`SimThread::resume`].
//!
//! A thread must not call [`block`] while it holds a lock that another thread needs. The seed would then hang.

use std::cell::Cell;
use std::ptr::NonNull;

use corosensei::{Coroutine, Yielder};
use raftkv_base::Moment;

thread_local! {
    /// The way out of the simulated thread that runs now.
    static RUNNING: Cell<Option<NonNull<Yielder<(), ()>>>> = const { Cell::new(None) };
}

/// Dropping an unfinished thread unwinds its stack.
pub struct SimThread(Coroutine<(), (), ()>);

impl SimThread {
    /// `main` begins at the first call of [`SimThread::resume`].
    pub fn new(main: impl FnOnce() + 'static) -> SimThread {
        SimThread(Coroutine::new(|yielder, ()| {
            RUNNING.set(Some(NonNull::from(yielder)));
            let _running = Running;
            main();
        }))
    }

    /// Runs the thread until it blocks or ends. Its clocks show `now` meanwhile.
    pub fn resume(&mut self, now: Moment) {
        assert!(!is_inside(), "only the world resumes a thread");
        raftkv_clock::simulated::set(now);
        self.0.resume(());
    }

    pub fn has_ended(&self) -> bool {
        self.0.done()
    }
}

/// Clears [`RUNNING`] when a thread ends, also by a panic.
struct Running;

impl Drop for Running {
    fn drop(&mut self) {
        RUNNING.set(None);
    }
}

/// Whether the caller may call [`block`]. A destructor can't, while its thread is dropped or panics.
pub fn is_inside() -> bool {
    RUNNING.get().is_some() && !std::thread::panicking()
}

/// Returns to the world, until it resumes this thread. First tell the world what the thread waits for.
#[allow(unsafe_code)]
pub fn block() {
    let yielder = RUNNING.take().expect("only a simulated thread blocks");
    // SAFETY: the pointer is set only while its thread runs, and the yielder lives as long as that thread.
    unsafe { yielder.as_ref() }.suspend(());
    RUNNING.set(Some(yielder));
}
