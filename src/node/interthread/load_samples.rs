//! This node's load in the last hour, for the live page. The thread `activity` adds the samples, and consensus reads them
//! for this node's page and for the pages of the other members.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use raftkv_api::{LOAD_SAMPLES_MAX, LoadSample, NodeLoad};
use raftkv_base::Moment;

/// One hour, with a sample every 5 s.
pub const KEPT_SAMPLES_MAX: usize = 720;

#[derive(Debug, Default)]
pub struct LoadSamples {
    is_sampling: AtomicBool,
    /// The oldest sample comes first.
    ring: Mutex<VecDeque<LoadSample>>,
}

/// A time as [`LoadSample::end_ms`] has it.
pub fn sample_ms(time: Moment) -> u64 {
    time.0 / 1_000_000
}

impl LoadSamples {
    pub fn begin_sampling(&self) {
        self.is_sampling.store(true, Relaxed);
    }

    pub fn add(&self, sample: LoadSample) {
        let mut ring = self.ring.lock();
        if ring.len() == KEPT_SAMPLES_MAX {
            ring.pop_front();
        }
        ring.push_back(sample);
    }

    /// If no sample ends at `after_ms`, the answer begins with the oldest one. That happens after a restart of this node.
    pub fn after(&self, after_ms: u64, now: Moment) -> NodeLoad {
        let ring = self.ring.lock();
        let first = ring.binary_search_by_key(&after_ms, |sample| sample.end_ms).map_or(0, |known| known + 1);
        NodeLoad {
            is_sampling: self.is_sampling.load(Relaxed),
            now_ms: sample_ms(now),
            samples: ring.range(first..).take(LOAD_SAMPLES_MAX).cloned().collect(),
            has_more: ring.len() - first > LOAD_SAMPLES_MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answers_after_an_unknown_sample_have_each_kept_sample_once() {
        let samples = LoadSamples::default();
        (1..=1000).for_each(|end_ms| samples.add(LoadSample { end_ms, ..LoadSample::default() }));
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
    }
}
