//! The counts of etcd's calls in one event loop. Only that loop writes them, so they need no atomic addition.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::bucket_histogram::{BucketHistogram, CALL_BOUNDS_US};
use super::histogram::add;

/// The number of gRPC's status codes.
pub const STATUS_CODES: usize = 17;
const METHODS_MAX: usize = 64;

#[derive(Debug)]
pub struct CallCounters {
    /// The bytes of gRPC's messages, with their prefixes.
    pub received_bytes: AtomicU64,
    pub sent_bytes: AtomicU64,
    /// By the index of the method.
    pub methods: [MethodCounters; METHODS_MAX],
}

#[derive(Debug)]
pub struct MethodCounters {
    started: AtomicU64,
    handled: [AtomicU64; STATUS_CODES],
    pub durations: BucketHistogram,
}

impl Default for CallCounters {
    fn default() -> CallCounters {
        let methods = std::array::from_fn(|_| MethodCounters {
            started: AtomicU64::new(0),
            handled: Default::default(),
            durations: BucketHistogram::new(&CALL_BOUNDS_US),
        });
        CallCounters { received_bytes: AtomicU64::new(0), sent_bytes: AtomicU64::new(0), methods }
    }
}

impl CallCounters {
    #[inline]
    pub fn count_traffic(&self, received_bytes: usize, sent_bytes: usize) {
        add(&self.received_bytes, received_bytes as u64);
        add(&self.sent_bytes, sent_bytes as u64);
    }
}

impl MethodCounters {
    #[inline]
    pub fn count_start(&self) {
        add(&self.started, 1);
    }

    #[inline]
    pub fn count_end(&self, code: usize, took_ns: u64) {
        add(&self.handled[code], 1);
        self.durations.record_ns(took_ns);
    }

    pub fn started(&self) -> u64 {
        self.started.load(Relaxed)
    }

    pub fn handled(&self, code: usize) -> u64 {
        self.handled[code].load(Relaxed)
    }
}
