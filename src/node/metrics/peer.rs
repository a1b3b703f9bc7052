//! The counters of the links to and from one peer. Only the net thread writes them.

use std::sync::atomic::AtomicU64;

use super::bucket_histogram::{BucketHistogram, ROUND_TRIP_BOUNDS_US};
use super::histogram::add;

#[derive(Debug)]
pub struct PeerCounters {
    pub sent_bytes: AtomicU64,
    pub received_bytes: AtomicU64,
    /// Lost links, and failed attempts to connect.
    pub failures: AtomicU64,
    /// The round trips of the fitness reports, which wait for no disk.
    pub round_trips: BucketHistogram,
}

impl Default for PeerCounters {
    fn default() -> PeerCounters {
        PeerCounters {
            sent_bytes: AtomicU64::new(0),
            received_bytes: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            round_trips: BucketHistogram::new(&ROUND_TRIP_BOUNDS_US),
        }
    }
}

impl PeerCounters {
    #[inline]
    pub fn count_sent(&self, bytes: usize) {
        add(&self.sent_bytes, bytes as u64);
    }

    #[inline]
    pub fn count_received(&self, bytes: usize) {
        add(&self.received_bytes, bytes as u64);
    }

    pub fn count_failure(&self) {
        add(&self.failures, 1);
    }
}
