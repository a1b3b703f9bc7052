//! Measures the requests that a sample of the turns answers, for [`raftkv_metrics::ClientLatency`].
//!
//! A request that passes consensus has its own times. A read by lease begins and ends in one turn, so it counts with the length
//! of that turn. Only the loop's counter shows these reads. Therefore a leader's read that needs consensus also counts as a read
//! by lease, and the reads of a read round are not measured.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use raftkv_interthread::SharedState;
use raftkv_metrics::{NetCounters, Stages, TurnGaps};

use crate::clients::in_flight::InFlightRequests;

/// The HTTP port enables the measurements after the first loops have started, so a loop checks again at growing distances.
const DISABLED_TURNS_MAX: u64 = 1024;

pub struct LatencySampler {
    stages: Option<Arc<Stages>>,
    counters: Arc<NetCounters>,
    gaps: TurnGaps,
    turns_until_due: u64,
    /// The counter of reads at the start of this turn, if the turn is measured.
    reads_before: Option<u64>,
}

impl LatencySampler {
    pub fn new(seed: u64, stages: Option<Arc<Stages>>, counters: Arc<NetCounters>) -> LatencySampler {
        LatencySampler { stages, counters, gaps: TurnGaps::new(seed), turns_until_due: 1, reads_before: None }
    }

    /// Counts a turn. Returns whether the turn must end with [`LatencySampler::sample`].
    #[inline]
    pub fn count_turn(&mut self) -> bool {
        self.turns_until_due -= 1;
        self.turns_until_due == 0
    }

    /// Ends a measured turn, or the turn before it.
    #[cold]
    pub fn sample(&mut self, in_flight: &InFlightRequests, shared: &SharedState, turn_began: Instant) {
        let Some(stages) = self.stages.as_ref().filter(|stages| stages.client_latency.is_enabled()) else {
            self.turns_until_due = self.counters.turns.load(Relaxed).clamp(1, DISABLED_TURNS_MAX);
            return;
        };
        let reads = self.counters.reads.load(Relaxed);
        let mut skipped = 0;
        if let Some(before) = self.reads_before {
            if reads == before && in_flight.answered().next().is_none() {
                self.gaps.on_empty_turn(stages.clock());
            } else if let Some(mut counts) = stages.client_latency.lock() {
                let now = stages.now();
                let weight = self.gaps.on_sample(now);
                if reads > before && now < shared.served.until() {
                    counts.add_reads(turn_began.elapsed(), weight * (reads - before));
                }
                for timing in in_flight.answered() {
                    let delay = now.since(timing.began);
                    let requests = weight * u64::from(timing.requests);
                    if timing.summary.is_write {
                        counts.add_writes(delay, requests);
                    } else {
                        counts.add_reads(delay, requests);
                    }
                }
            }
            skipped = self.gaps.draw_skipped();
        }
        self.reads_before = (skipped == 0).then_some(reads);
        self.turns_until_due = skipped.max(1);
    }
}
