//! Chooses the pause between two steps of a snapshot. Pure; runs on the background thread.

use raftkv_base::Moment;

use super::log_activity::{JobUrgency, LogObserver};

/// While clients write, the thread pauses this many times as long as a step took. A snapshot competes with the writes
/// for the disk and the cores, so shorter pauses raise the tail latency of the writes.
pub(super) const PAUSE_FACTOR: u32 = 7;

/// Like [`PAUSE_FACTOR`], while another node waits for the end of this snapshot. One node at this pace works as much as
/// three nodes that write their snapshots at the same time.
pub(super) const AWAITED_PAUSE_FACTOR: u32 = 2;

pub(super) struct SnapshotPace {
    /// The longest pause after a step, as a multiple of the time of that step.
    pause_factor_max: u32,
    log: LogObserver,
}

impl SnapshotPace {
    pub fn new(now: Moment, log_bytes: u64) -> SnapshotPace {
        SnapshotPace { pause_factor_max: PAUSE_FACTOR, log: LogObserver::new(now, log_bytes) }
    }

    /// Shortens the pauses, because a node waits for the end of the snapshot.
    pub fn limit(&mut self, pause_factor: u32) {
        self.pause_factor_max = self.pause_factor_max.min(pause_factor);
    }

    pub fn is_at_full_speed(&self) -> bool {
        self.pause_factor_max == 0
    }

    /// The pause after the step that has just ended, as a multiple of the time of that step.
    pub fn pause_factor(&mut self, now: Moment, log_bytes: u64, urgency: JobUrgency) -> u32 {
        let urgency = if self.pause_factor_max < PAUSE_FACTOR { JobUrgency::Awaited } else { urgency };
        if self.log.lets_hurry(now, log_bytes, urgency) { self.pause_factor_max.min(1) } else { self.pause_factor_max }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The factors after a step that meets a write, and after a step in the gap before the next write.
    fn factors(limit: u32, urgency: JobUrgency) -> [u32; 2] {
        let mut pace = SnapshotPace::new(Moment::ZERO, 0);
        pace.limit(limit);
        [(); 2].map(|()| pace.pause_factor(Moment::ZERO, 1, urgency))
    }

    #[test]
    fn a_snapshot_uses_the_gaps_between_writes_only_if_a_client_or_a_node_waits_for_it() {
        assert_eq!(factors(PAUSE_FACTOR, JobUrgency::Routine), [PAUSE_FACTOR; 2]);
        assert_eq!(factors(PAUSE_FACTOR, JobUrgency::Awaited), [PAUSE_FACTOR, 1]);
        assert_eq!(factors(AWAITED_PAUSE_FACTOR, JobUrgency::Routine), [AWAITED_PAUSE_FACTOR, 1]);
        assert_eq!(factors(0, JobUrgency::Routine), [0; 2]);
    }
}
