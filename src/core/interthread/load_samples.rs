//! This node's load in the last hour, for the live page. The thread `activity` adds the samples, and consensus reads them
//! for this node's page and for the pages of the other members.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use raftkv_api::{LOAD_SAMPLES_MAX, LoadSample, NodeLoad, Percentiles};
use raftkv_base::Moment;

/// One hour, with a sample every 5 s.
const KEPT_SAMPLES_MAX: usize = 720;

/// Describes the interval that ends `at`, for `/v1/activity`. Unlike a [`LoadSample`], it includes the requests of live pages.
#[derive(Clone, Copy, Debug, Default)]
pub struct ActivitySample {
    pub at: Moment,
    pub reads_per_second: f64,
    pub writes_per_second: f64,
    pub errors_per_second: f64,
    pub revisions_per_second: Option<f64>,
    pub read_latency: Percentiles,
    pub write_latency: Percentiles,
}

#[derive(Debug, Default)]
pub struct LoadSamples {
    is_sampling: AtomicBool,
    /// The oldest sample comes first.
    ring: Mutex<VecDeque<(LoadSample, ActivitySample)>>,
}

/// A time as [`LoadSample::end_ms`] has it.
pub fn sample_ms(time: Moment) -> u64 {
    time.0 / 1_000_000
}

impl LoadSamples {
    pub fn begin_sampling(&self) {
        self.is_sampling.store(true, Relaxed);
    }

    pub fn add(&self, load: LoadSample, activity: ActivitySample) {
        let mut ring = self.ring.lock();
        if ring.len() == KEPT_SAMPLES_MAX {
            ring.pop_front();
        }
        ring.push_back((load, activity));
    }

    /// If no sample ends at `after_ms`, the reply begins with the oldest one. That happens after a restart of this node.
    pub fn after(&self, after_ms: u64, now: Moment) -> NodeLoad {
        let ring = self.ring.lock();
        let first = first_after(&ring, after_ms);
        NodeLoad {
            is_sampling: self.is_sampling.load(Relaxed),
            now_ms: sample_ms(now),
            samples: ring.range(first..).take(LOAD_SAMPLES_MAX).map(|(load, _)| load.clone()).collect(),
            has_more: ring.len() - first > LOAD_SAMPLES_MAX,
        }
    }

    /// Like [`LoadSamples::after`], without a limit. Also returns the end of the last sample, for the next call.
    pub fn activity_after(&self, after_ms: u64) -> (Vec<ActivitySample>, u64) {
        let ring = self.ring.lock();
        let samples = ring.range(first_after(&ring, after_ms)..).map(|(_, activity)| *activity).collect();
        (samples, ring.back().map_or(0, |(load, _)| load.end_ms))
    }
}

fn first_after(ring: &VecDeque<(LoadSample, ActivitySample)>, after_ms: u64) -> usize {
    ring.binary_search_by_key(&after_ms, |(load, _)| load.end_ms).map_or(0, |known| known + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replies_after_an_unknown_sample_have_each_kept_sample_once() {
        let samples = LoadSamples::default();
        (1..=1000)
            .for_each(|end_ms| samples.add(LoadSample { end_ms, ..LoadSample::default() }, ActivitySample::default()));
        let mut ends = Vec::new();
        loop {
            let load = samples.after(ends.last().copied().unwrap_or(u64::MAX), Moment::ZERO);
            assert!((1..=LOAD_SAMPLES_MAX).contains(&load.samples.len()));
            ends.extend(load.samples.iter().map(|sample| sample.end_ms));
            if !load.has_more {
                break;
            }
        }
        assert_eq!(ends, (281..=1000).collect::<Vec<u64>>());
        assert_eq!(samples.after(1000, Moment::ZERO).samples, []);
        let counts = [0, 999, 1000, u64::MAX]
            .map(|after_ms| samples.activity_after(after_ms))
            .map(|(new, end)| (new.len(), end));
        assert_eq!(counts, [KEPT_SAMPLES_MAX, 1, 0, KEPT_SAMPLES_MAX].map(|count| (count, 1000)));
    }
}
