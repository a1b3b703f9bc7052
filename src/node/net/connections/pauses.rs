//! Detects the time for which the process was stopped, for example with its virtual machine. Pure.
//!
//! Neither a client nor the node could do its part during such a pause, so the pause must not count against their deadlines. While
//! a connection has a deadline, the loop takes a turn at least every [`SLEEP_MAX`]. A much longer gap between two turns is a pause.

use std::time::Duration;

pub const SLEEP_MAX: Duration = Duration::from_millis(500);
const TURN_GAP_MAX: Duration = Duration::from_secs(1);

/// The part of the time between two turns that counts against no deadline.
#[inline]
pub fn pause_in(gap: Duration) -> Option<Duration> {
    (gap > TURN_GAP_MAX).then(|| gap - TURN_GAP_MAX)
}
