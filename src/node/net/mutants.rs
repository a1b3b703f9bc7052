//! Deliberate bugs for mutation tests. Only the feature `mutants` compiles them.
//!
//! A [`Guard`] is a safety rule that a test build can remove, to prove that a test notices. Each function here behaves
//! correctly while its guard holds, and introduces a bug when the guard is removed.

use std::cell::Cell;
use std::io;

use raftkv_base::Moment;
use raftkv_base::guard::{Guard, mutant};

thread_local! {
    static TURN_BEGAN: Cell<Moment> = const { Cell::new(Moment::ZERO) };
}

/// An event loop begins a turn, before it takes any request.
pub fn begin_turn(clock: impl FnOnce() -> Moment) {
    if mutant(Guard::ClockAfterRequest) {
        TURN_BEGAN.set(clock());
    }
}

/// The bug: a read checks the leader lease against the time at which the loop's turn began, instead of the current
/// time.
pub fn lease_time(clock: impl FnOnce() -> Moment) -> Moment {
    if mutant(Guard::ClockAfterRequest) { TURN_BEGAN.get() } else { clock() }
}

/// The bug: the node sends the replies to reads although its leader lease has ended.
pub fn confirmation_time(now: Moment) -> Moment {
    if mutant(Guard::UnconfirmedReadsWithdrawn) { Moment::ZERO } else { now }
}

/// The bug: a failed write to one client makes the event loop panic.
pub fn on_broken_write(error: &io::Error) {
    assert!(!mutant(Guard::BrokenWriteCloses), "{error}");
}
