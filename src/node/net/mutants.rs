//! The bugs that this crate plants for a removed [`Guard`]. Only the feature `mutants` compiles them.

use std::cell::Cell;
use std::io;

use raftkv_base::Moment;
use raftkv_base::guard::{Guard, holds};

thread_local! {
    static TURN_BEGAN: Cell<Moment> = const { Cell::new(Moment::ZERO) };
}

pub fn begin_turn(clock: fn() -> Moment) {
    if !holds(Guard::ClockAfterRequest) {
        TURN_BEGAN.set(clock());
    }
}

/// The bug: a read by lease is confirmed with the time at which the turn began.
pub fn lease_clock(clock: fn() -> Moment) -> fn() -> Moment {
    if holds(Guard::ClockAfterRequest) { clock } else { || TURN_BEGAN.get() }
}

/// The bug: the answers leave although the lease has ended.
pub fn confirmation_time(now: Moment) -> Moment {
    if holds(Guard::UnconfirmedReadsWithdrawn) { now } else { Moment::ZERO }
}

/// The bug: a failed write to one client ends the loop.
pub fn on_broken_write(error: &io::Error) {
    assert!(holds(Guard::BrokenWriteCloses), "{error}");
}
