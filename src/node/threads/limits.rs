//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate `base`.

use std::time::Duration;

/// Where it is slow to wake a thread, threads poll for the next event before they sleep. They poll for this many times
/// the cost of a wake, and for [`SPIN_MAX`] at most. Polling gives 1.08 to 1.14 times the rate. A maximum of 80 us or
/// less gives one client only 0.85 times the rate, and 400 us or more gives 64 clients 0.9 to 0.97 times.
pub const SPIN_WAKES: u32 = 5;
pub const SPIN_MAX: Duration = Duration::from_micros(200);
