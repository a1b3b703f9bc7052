//! Detects the time for which the process was stopped, for example together with its virtual machine.
//!
//! During such a pause, the node can neither read requests nor write replies. So the pause must not count against a
//! client's deadline.
//!
//! While any connection has a deadline, its event loop takes a *turn* (one pass through the loop) at least every
//! [`SLEEP_MAX`]. A much longer gap between two turns therefore shows a pause. The code reads no clock itself.

use std::time::Duration;

/// The longest sleep of a loop while a connection has a deadline.
pub const SLEEP_MAX: Duration = Duration::from_millis(500);
/// A gap between two turns up to this length is normal.
const TURN_GAP_MAX: Duration = Duration::from_secs(1);

/// The part of a `gap` between two turns that counts as a pause, if any.
#[inline]
pub fn pause_in(gap: Duration) -> Option<Duration> {
    (gap > TURN_GAP_MAX).then(|| gap - TURN_GAP_MAX)
}
