//! Tracks how long a node may act on a shortage of memory or of disk space.
//!
//! A node learns from its own samples that a shortage has ended. It takes none while it is down, paused or stalled. So the reaction
//! time after a shortage counts only the time in which the node's threads work.

use crate::bounds::{REACTION_TIME_MAX, SAMPLE_INTERVAL_MAX};
use crate::world::Time;

#[derive(Clone, Copy, Debug, Default)]
pub struct Shortage {
    until: Option<Time>,
    reaction_time_left: Time,
}

impl Shortage {
    pub fn extend(&mut self, until: Time) {
        *self = Shortage { until: self.until.max(Some(until)), reaction_time_left: REACTION_TIME_MAX };
    }

    pub fn lasts_at(&self, now: Time) -> bool {
        Some(now) <= self.until
    }

    pub fn may_act(&self) -> bool {
        self.reaction_time_left > 0
    }
}

#[derive(Debug, Default)]
pub struct Shortages {
    pub disk: Shortage,
    pub memory: Shortage,
    /// The memory of any node, because a leader acts on the reports of all members.
    pub any_memory: Shortage,
    /// The disk has been full, or has failed its syncs. A peer remembers the report of that until it hears from this node again.
    pub may_report_disk: bool,
    worked_at: Time,
}

impl Shortages {
    /// The background thread has done the work that was due by its clock, and consensus runs.
    pub fn on_work(&mut self, now: Time) {
        let worked = (now - self.worked_at).min(SAMPLE_INTERVAL_MAX);
        self.worked_at = now;
        for shortage in [&mut self.disk, &mut self.memory, &mut self.any_memory] {
            if !shortage.lasts_at(now) {
                shortage.reaction_time_left = shortage.reaction_time_left.saturating_sub(worked);
            }
        }
    }
}
