//! The latency of whole requests, from their arrival until their answers are written, for all protocols.
//!
//! A busy loop measures only a random sample of its turns, so a request pays nothing. Each measured request counts for the
//! skipped turns too. A loop with little work measures every turn.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use raftkv_api::{LatencyBucket, Percentiles};
use raftkv_base::{Moment, Random};

use super::histogram::{Histogram, Summed};

/// The mean gap between measured turns doubles if this many samples take less than [`WINDOW_MIN`].
const WINDOW_SAMPLES: u32 = 64;
const WINDOW_MIN: Duration = Duration::from_millis(500);
/// If the samples take longer than this, the load has fallen, and the loop measures every turn again.
const WINDOW_MAX: Duration = Duration::from_secs(3);
const MEAN_GAP_TURNS_MAX: u64 = 128;

/// All loops of a node share it. They measure nothing before [`ClientLatency::enable`].
#[derive(Debug, Default)]
pub struct ClientLatency(OnceLock<Box<Mutex<LatencyCounts>>>);

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LatencySource {
    Client,
    LivePage,
}

#[derive(Debug, Default)]
pub struct LatencyCounts {
    reads: BySource,
    writes: BySource,
}

#[derive(Debug, Default)]
struct BySource {
    clients: Histogram,
    pages: Arc<Histogram>,
}

/// Covers the clients and the live pages together.
#[derive(Clone, Copy, Debug, Default)]
pub struct LatencySummary {
    pub reads: Percentiles,
    pub writes: Percentiles,
}

impl ClientLatency {
    pub fn enable(&self) {
        self.0.get_or_init(Box::default);
    }

    pub fn is_enabled(&self) -> bool {
        self.0.get().is_some()
    }

    pub fn lock(&self) -> Option<MutexGuard<'_, LatencyCounts>> {
        self.0.get().map(|counts| counts.lock())
    }

    /// Takes the requests since the last call.
    pub fn take(&self) -> LatencyCounts {
        self.lock().map(|mut counts| std::mem::take(&mut *counts)).unwrap_or_default()
    }
}

impl LatencyCounts {
    pub fn add_reads(&mut self, source: LatencySource, took: Duration, requests: u64) {
        self.reads.record(source, took, requests);
    }

    pub fn add_writes(&mut self, source: LatencySource, took: Duration, requests: u64) {
        self.writes.record(source, took, requests);
    }

    pub fn summary(&self) -> LatencySummary {
        LatencySummary { reads: self.reads.total(), writes: self.writes.total() }
    }

    pub fn client_reads(&self) -> Vec<LatencyBucket> {
        self.reads.clients.filled_buckets()
    }

    pub fn client_writes(&self) -> Vec<LatencyBucket> {
        self.writes.clients.filled_buckets()
    }
}

impl BySource {
    fn record(&self, source: LatencySource, took: Duration, requests: u64) {
        let histogram = match source {
            LatencySource::Client => &self.clients,
            LatencySource::LivePage => &*self.pages,
        };
        histogram.record(Moment::ZERO, took, requests);
    }

    fn total(&self) -> Percentiles {
        Summed(&self.clients, std::slice::from_ref(&self.pages)).total()
    }
}

/// Chooses the gaps between the measured turns of one loop. They are random, because turns follow a fixed rhythm.
#[derive(Debug)]
pub struct TurnGaps {
    mean_turns: u64,
    window_began: Moment,
    window_samples: u32,
    random: Random,
}

impl TurnGaps {
    pub fn new(seed: u64) -> TurnGaps {
        TurnGaps { mean_turns: 1, window_began: Moment::ZERO, window_samples: 0, random: Random::new(seed) }
    }

    /// A measured turn has answered requests. Returns the number of turns for which it counts.
    pub fn on_sample(&mut self, now: Moment) -> u64 {
        let weight = self.mean_turns;
        let elapsed = now.since(self.window_began);
        self.window_samples += 1;
        if elapsed > WINDOW_MAX {
            self.mean_turns = 1;
        } else if self.window_samples < WINDOW_SAMPLES {
            return weight;
        } else if elapsed < WINDOW_MIN {
            self.mean_turns = (2 * self.mean_turns).min(MEAN_GAP_TURNS_MAX);
        }
        self.window_began = now;
        self.window_samples = 0;
        weight
    }

    /// The number of turns to skip before the next measured turn.
    pub fn draw_skipped(&mut self) -> u64 {
        if self.mean_turns == 1 { 0 } else { self.random.below(2 * self.mean_turns - 1) }
    }

    /// A measured turn has answered no request.
    pub fn on_empty_turn(&mut self, clock: impl FnOnce() -> Moment) {
        if self.mean_turns > 1 && clock().since(self.window_began) > WINDOW_MAX {
            self.mean_turns = 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_samples_count_for_all_turns_of_a_busy_loop_and_an_idle_loop_skips_none() {
        let mut gaps = TurnGaps::new(1);
        let (mut turns, mut samples, mut weights) = (0, 0, 0);
        while turns < 1_000_000 {
            turns += gaps.draw_skipped() + 1;
            samples += 1;
            weights += gaps.on_sample(Moment(turns * 10_000));
        }
        assert!(samples < turns / 100 && turns.abs_diff(weights) < turns / 20, "{samples}, {weights}");
        gaps.on_empty_turn(|| Moment::ZERO + Duration::from_secs(20));
        assert_eq!(gaps.draw_skipped(), 0);
    }

    #[test]
    fn a_summary_has_only_the_requests_since_the_last_summary() {
        let latency = ClientLatency::default();
        latency.enable();
        latency.lock().unwrap().add_writes(LatencySource::Client, Duration::from_millis(3), 7);
        let LatencySummary { reads, writes } = latency.take().summary();
        assert_eq!((reads.count, writes.count, writes.p99), (0, 7, Duration::from_millis(3)));
        assert_eq!(latency.take().summary().writes.count, 0);
    }

    #[test]
    fn the_reads_of_a_page_count_in_the_summary_but_not_in_the_buckets_of_the_clients() {
        let mut counts = LatencyCounts::default();
        for (took_us, requests) in [(990, 1), (1040, 2), (5000, 4)] {
            counts.add_reads(LatencySource::Client, Duration::from_micros(took_us), requests);
        }
        counts.add_reads(LatencySource::LivePage, Duration::from_micros(20), 10);
        assert_eq!(counts.summary().reads.count, 17);
        let buckets = Vec::from_iter(counts.client_reads().iter().map(|bucket| (bucket.end_us, bucket.requests)));
        assert_eq!(buckets, [(1049, 3), (5243, 4)]);
    }
}
