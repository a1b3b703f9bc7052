//! A histogram with a few fixed buckets, for Prometheus. One thread writes it, and any thread may read it.
//!
//! The bounds are etcd's. Prometheus interpolates within a bucket, so other bounds would move the thresholds of etcd's alerts.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::histogram::{Buckets, add};

pub(super) const FSYNC_BOUNDS_US: [u64; 14] = doublings(1000);
pub(super) const ROUND_TRIP_BOUNDS_US: [u64; 16] = doublings(100);
pub(super) const CALL_BOUNDS_US: [u64; 11] =
    [5000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 5_000_000, 10_000_000];

const BOUNDS_MAX: usize = 16;

const fn doublings<const COUNT: usize>(first: u64) -> [u64; COUNT] {
    let mut bounds = [0; COUNT];
    let mut at = 0;
    while at < COUNT {
        bounds[at] = first << at;
        at += 1;
    }
    bounds
}

#[derive(Debug)]
pub struct BucketHistogram {
    bounds_us: &'static [u64],
    sum_us: AtomicU64,
    counts: [AtomicU64; BOUNDS_MAX + 1],
}

impl BucketHistogram {
    pub(super) fn new(bounds_us: &'static [u64]) -> BucketHistogram {
        assert!(bounds_us.len() <= BOUNDS_MAX);
        BucketHistogram { bounds_us, sum_us: AtomicU64::new(0), counts: Default::default() }
    }

    /// Most durations lie in the first bucket, so a linear search is fastest.
    #[inline]
    pub fn record_ns(&self, took_ns: u64) {
        let took_us = took_ns / 1000;
        let bucket = self.bounds_us.iter().take_while(|bound_us| **bound_us < took_us).count();
        add(&self.counts[bucket], 1);
        add(&self.sum_us, took_us);
    }

    pub fn record(&self, took: Duration) {
        self.record_ns(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
    }

    pub fn buckets(&self) -> Buckets {
        let cumulative = self.counts[..=self.bounds_us.len()].iter().scan(0, |sum, count| {
            *sum += count.load(Relaxed);
            Some(*sum)
        });
        let sum = Duration::from_micros(self.sum_us.load(Relaxed));
        Buckets { bounds_us: self.bounds_us, cumulative: cumulative.collect(), sum }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_includes_its_bound_and_the_last_bucket_has_no_bound() {
        let histogram = BucketHistogram::new(&[10, 20]);
        for took_us in [0, 10, 11, 20, 21] {
            histogram.record(Duration::from_micros(took_us));
        }
        assert_eq!(histogram.buckets().cumulative, [2, 4, 5]);
        let twice = histogram.buckets().merge(histogram.buckets());
        assert_eq!(twice.cumulative, [4, 8, 10]);
        assert_eq!(twice.sum, Duration::from_micros(124));
    }
}
