//! Measures the latency of whole requests for the charts on the node's web page ([`raftkv_metrics::ClientLatency`]).
//!
//! To keep the cost low, each event loop measures only a random sample of its *turns* (passes through the loop). If a
//! sample stands for N turns, each request of the measured turn counts N times.
//!
//! A request that goes to consensus has timestamps (see `in_flight`). A *read by lease* has no timestamps, because the
//! leader's loop answers it at once under the leader lease. Such a read begins and ends in one turn, so the sampler
//! takes the length of that turn as its latency.
//!
//! The sampler derives the number of reads by lease from the loop's counter of all reads. So on a node with a lease, a read
//! that goes to consensus also counts as a read by lease. The reads of an ordered connection that share a read round count as one read.
//! The sampler misses the calls of the HTTP port that wait in read rounds.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use raftkv_interthread::SharedState;
use raftkv_metrics::{LatencySource, NetCounters, Stages, TurnGaps};

use crate::clients::in_flight::InFlightRequests;

/// While the measurements are off, a loop waits at most this many turns before it checks the setting again.
///
/// The HTTP port enables the measurements only after the first loops have started. So each loop repeats the check at
/// growing intervals while the measurements are off.
const DISABLED_TURNS_MAX: u64 = 1024;

pub struct LatencySampler {
    stages: Option<Arc<Stages>>,
    counters: Arc<NetCounters>,
    gaps: TurnGaps,
    /// The number of turns until the next call of [`LatencySampler::sample`].
    turns_until_due: u64,
    /// The counter of reads at the start of this turn. It is `None` if the turn is not measured.
    reads_before: Option<u64>,
    /// The part of `reads_before` that live pages have sent.
    page_reads_before: u64,
}

impl LatencySampler {
    pub fn new(seed: u64, stages: Option<Arc<Stages>>, counters: Arc<NetCounters>) -> LatencySampler {
        let gaps = TurnGaps::new(seed);
        LatencySampler { stages, counters, gaps, turns_until_due: 1, reads_before: None, page_reads_before: 0 }
    }

    /// Counts a turn. Returns whether the turn must end with [`LatencySampler::sample`].
    #[inline]
    pub fn count_turn(&mut self) -> bool {
        self.turns_until_due -= 1;
        self.turns_until_due == 0
    }

    /// Each sample needs two calls, at the ends of two consecutive turns. The first call only notes the counter of
    /// reads. The second call records the requests of its turn, and chooses a random number of turns to skip.
    #[cold]
    pub fn sample(&mut self, in_flight: &InFlightRequests, shared: &SharedState, turn_began: Instant) {
        let Some(stages) = self.stages.as_ref().filter(|stages| stages.client_latency.is_enabled()) else {
            self.turns_until_due = self.counters.turns.load(Relaxed).clamp(1, DISABLED_TURNS_MAX);
            return;
        };
        let reads = self.counters.reads.load(Relaxed);
        let page_reads = self.counters.of_pages.reads.load(Relaxed);
        let mut skipped = 0;
        if let Some(before) = self.reads_before {
            if reads == before && in_flight.replied().next().is_none() {
                self.gaps.on_empty_turn(stages.clock());
            } else if let Some(mut counts) = stages.client_latency.lock() {
                let now = stages.now();
                let weight = self.gaps.on_sample(now);
                // The counted reads were reads by lease only if the node holds a lease.
                if reads > before && now < shared.served.until() {
                    let took = raftkv_clock::instant() - turn_began;
                    let of_pages = (page_reads - self.page_reads_before).min(reads - before);
                    if of_pages > 0 {
                        counts.add_reads(LatencySource::LivePage, took, weight * of_pages);
                    }
                    if of_pages < reads - before {
                        counts.add_reads(LatencySource::Client, took, weight * (reads - before - of_pages));
                    }
                }
                for (source, timing) in in_flight.replied() {
                    let delay = now.since(timing.began);
                    let requests = weight * u64::from(timing.requests);
                    if timing.summary.is_write {
                        counts.add_writes(source, delay, requests);
                    } else {
                        counts.add_reads(source, delay, requests);
                    }
                }
            }
            skipped = self.gaps.draw_skipped();
        }
        self.reads_before = (skipped == 0).then_some(reads);
        self.page_reads_before = page_reads;
        self.turns_until_due = skipped.max(1);
    }
}

#[cfg(any(test, feature = "mutants"))]
impl LatencySampler {
    pub fn check_invariants(&self) {
        assert!(self.turns_until_due > 0, "no further turn will be sampled");
    }
}
