//! Clients and peers can trigger some warnings at will. This file limits how often the log repeats such a warning. The
//! event loops use this limit.

use std::ops::Add;
use std::time::{Duration, Instant};

use raftkv_base::limits::WARNING_PAUSE;

/// The time at which one kind of warning was logged last.
#[derive(Debug)]
pub struct WarningLimit<Time = Instant>(Option<Time>);

impl<Time> Default for WarningLimit<Time> {
    fn default() -> Self {
        WarningLimit(None)
    }
}

impl<Time: Copy + Ord + Add<Duration, Output = Time>> WarningLimit<Time> {
    /// Returns true if the warning may be logged now. The caller must then log the warning, because this call starts
    /// the next pause.
    pub fn allows(&mut self, now: Time) -> bool {
        let may = self.0.is_none_or(|last| now >= last + WARNING_PAUSE);
        if may {
            self.0 = Some(now);
        }
        may
    }
}
