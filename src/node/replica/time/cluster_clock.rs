//! The clock for the timestamps in log entries. Its callers pass in the local time.
//!
//! No lease may expire early. So between any two timestamps in the log, cluster time must not advance more than the clocks of the
//! nodes did. Three rules keep this true across changes of the leader:
//!
//! 1. A follower sets its clock to each timestamp that it applies. The timestamp is older than that moment, so the clock lags.
//! 2. A new leader writes no timestamp before it has applied all entries of earlier terms. Until then, its entries carry 0.
//! 3. A leader's clock then runs on by itself.

use std::time::Duration;

use raftkv_base::Moment;
use raftkv_base::guard::{Guard, mutant};

/// Cluster time is the last applied timestamp plus the local time since then. It never uses the wall clock.
#[derive(Debug, Default)]
pub struct ClusterClock {
    timestamp_ms: u64,
    /// The local time of `timestamp_ms`. `None` before the first use.
    at: Option<Moment>,
}

impl ClusterClock {
    /// The longest step. After a longer stall, cluster time must not jump, because many things could expire at once.
    const ADVANCE_MAX: Duration = Duration::from_secs(1);

    pub fn advance(&mut self, now: Moment) {
        let elapsed = self.at.map_or(Duration::ZERO, |at| now.since(at));
        if elapsed > Self::ADVANCE_MAX {
            self.timestamp_ms = self.timestamp_ms.saturating_add(Self::ADVANCE_MAX.as_millis() as u64);
            self.at = Some(now);
        } else {
            // The rest of a millisecond counts in the next call.
            let whole_ms = elapsed.as_millis() as u64;
            self.timestamp_ms = self.timestamp_ms.saturating_add(whole_ms);
            self.at = Some(self.at.map_or(now, |at| at + Duration::from_millis(whole_ms)));
        }
    }

    pub fn learn(&mut self, timestamp_ms: u64, now: Moment) {
        if timestamp_ms > self.timestamp_ms || !mutant(Guard::TimeFromLastTimestamp) {
            self.timestamp_ms = timestamp_ms;
            self.at = Some(now);
        }
    }

    /// The local time at which this clock reaches `timestamp_ms`, or else ends its longest step. `None` before the first use.
    pub fn local_time_of(&self, timestamp_ms: u64) -> Option<Moment> {
        let left = Duration::from_millis(timestamp_ms.saturating_sub(self.timestamp_ms));
        Some(self.at? + left.min(Self::ADVANCE_MAX))
    }

    pub fn now_ms(&self) -> u64 {
        self.timestamp_ms
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        if let Some(at) = self.at {
            turn.check_past("the last step of the cluster time", at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_time_follows_the_last_timestamp_and_never_leaps() {
        let mut clock = ClusterClock::default();
        let start = Moment(1_000_000_000_000);
        clock.advance(start);
        clock.learn(500, start);
        clock.advance(start + Duration::from_millis(20));
        assert_eq!(clock.now_ms(), 520);
        clock.learn(510, start + Duration::from_millis(20));
        assert_eq!(clock.now_ms(), 510);
        clock.advance(start + Duration::from_secs(3600));
        assert_eq!(clock.now_ms(), 1510);
    }

    #[test]
    fn parts_of_a_millisecond_add_up() {
        let mut clock = ClusterClock::default();
        let start = Moment(1_000_000);
        for step in 0..=10 {
            clock.advance(start + Duration::from_micros(100 * step));
        }
        assert_eq!(clock.now_ms(), 1);
    }
}
