//! Extends the deadline for the convergence once, for a node that is far behind and still catches up.
//!
//! With small appends and a slow disk, a node catches up only a little faster than the clients write.

use crate::bounds::CATCH_UP_PAUSE_MAX;
use crate::prelude::*;

/// A node that lacks this many entries is far behind.
const LAG_ENTRIES_MIN: u64 = 50;
/// The extension lasts for this many reads of the leader's disk.
const EXTENSION_READS: u64 = 500;

#[derive(Debug, Default)]
pub struct CatchUp {
    shortest_log: LogIndex,
    grown_at: Time,
    deadline: Option<Time>,
}

impl CatchUp {
    pub fn observe(&mut self, now: Time, shortest_log: LogIndex) {
        if shortest_log > self.shortest_log {
            self.grown_at = now;
        }
        self.shortest_log = shortest_log;
    }

    /// Returns whether the extension lasts. `read_max` is the duration of a slow read.
    pub fn extends_deadline(&mut self, now: Time, committed: LogIndex, read_max: Time) -> bool {
        let is_far_behind = self.shortest_log.0 + LAG_ENTRIES_MIN <= committed.0;
        if is_far_behind && now > self.grown_at + CATCH_UP_PAUSE_MAX {
            return false;
        }
        if is_far_behind {
            self.deadline.get_or_insert(now + EXTENSION_READS * read_max);
        }
        self.deadline.is_some_and(|deadline| now < deadline)
    }
}
