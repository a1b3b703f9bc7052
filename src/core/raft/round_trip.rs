//! Measures the round trip from a leader to a node that waits for a vote.
//!
//! The distance alone keeps a node behind its leader. The leader must tell that delay from a backlog, or a distant node could never
//! get a vote while clients write. Heartbeats overtake entries, and their answers wait for no disk. So they show only the distance.

use std::time::Duration;

use raftkv_base::Moment;
use raftkv_base::guard::{Guard, mutant};

use crate::limits::ADAPTIVE_TIMEOUT_MAX;

#[derive(Debug, Default)]
pub(super) struct RoundTrip {
    /// The round of the measurement in progress, and the time at which the leader opened it.
    measured: Option<(u64, Moment)>,
    /// The last results. The shorter one counts, so a pause of the node or a lost heartbeat excuses no backlog.
    samples: [Duration; 2],
}

impl RoundTrip {
    pub fn is_measuring(&self) -> bool {
        self.measured.is_some()
    }

    /// The leader has just opened `round`, and sends its heartbeats next.
    pub fn begin(&mut self, round: u64, now: Moment) {
        self.measured = Some((round, now));
    }

    pub fn on_heartbeat_answered(&mut self, round: u64, now: Moment) {
        if let Some((_, since)) = self.measured.take_if(|(measured, _)| round >= *measured) {
            self.samples = [now.since(since), self.samples[0]];
        }
    }

    /// Zero before the second result. No cluster works with a round trip above the longest election timeout, so more does not count.
    pub fn time(&self, election_timeout_max: Duration) -> Duration {
        if mutant(Guard::DistanceAllowed) {
            return Duration::ZERO;
        }
        self.samples[0].min(self.samples[1]).min(ADAPTIVE_TIMEOUT_MAX.max(election_timeout_max))
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::limits::ELECTION_TIMEOUT_MAX;

    use super::*;

    fn time_ms(samples_ms: &[u64]) -> u128 {
        let mut round_trip = RoundTrip::default();
        for (round, sample_ms) in (1..).zip(samples_ms) {
            round_trip.begin(round, Moment::ZERO);
            round_trip.on_heartbeat_answered(round - 1, Moment::ZERO);
            round_trip.on_heartbeat_answered(round, Moment::ZERO + Duration::from_millis(*sample_ms));
        }
        round_trip.time(ELECTION_TIMEOUT_MAX).as_millis()
    }

    #[test]
    fn only_a_delay_that_repeats_counts_as_distance_and_only_up_to_a_bound() {
        assert_eq!([time_ms(&[900]), time_ms(&[1, 900]), time_ms(&[900, 1])], [0, 1, 1]);
        assert_eq!(time_ms(&[1, 900, 800]), 800);
        assert_eq!(time_ms(&[60_000, 60_000]), ADAPTIVE_TIMEOUT_MAX.as_millis());
    }
}
