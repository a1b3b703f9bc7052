//! The counters that several threads of a node share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raftkv_api::CapacityLimit;

/// Counts the clients that a node has refused, closed or kept waiting at each limit. Any thread may count. A clone shares the counts.
#[derive(Clone, Debug, Default)]
pub struct RefusalCounts {
    totals: Arc<[AtomicU64; CapacityLimit::ALL.len()]>,
    memory_wait_ms: Arc<AtomicU64>,
}

impl RefusalCounts {
    #[cold]
    pub fn count(&self, limit: CapacityLimit) {
        self.totals[limit as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub fn total(&self, limit: CapacityLimit) -> u64 {
        self.totals[limit as usize].load(Ordering::Relaxed)
    }

    pub fn add_memory_wait(&self, waited: Duration) {
        self.memory_wait_ms.fetch_add(waited.as_millis() as u64, Ordering::Relaxed);
    }

    /// The sum of the times for which connections have waited for memory.
    pub fn memory_wait(&self) -> Duration {
        Duration::from_millis(self.memory_wait_ms.load(Ordering::Relaxed))
    }
}

/// Only consensus writes them.
#[derive(Debug, Default)]
pub struct AccessCounters {
    pub logins: AtomicU64,
    /// The requests that a trial has let pass, although they lack a right.
    pub trial_refusals: AtomicU64,
}

impl AccessCounters {
    pub fn count_login(&self) {
        self.logins.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the new count.
    pub fn count_trial_refusal(&self) -> u64 {
        self.trial_refusals.fetch_add(1, Ordering::Relaxed) + 1
    }
}

/// The results of `/health`. Any thread may count.
#[derive(Debug, Default)]
pub struct HealthCounters {
    pub passed: AtomicU64,
    pub failed: AtomicU64,
}

impl HealthCounters {
    pub fn count_pass(&self) {
        self.passed.fetch_add(1, Ordering::Relaxed);
    }

    pub fn count_failure(&self) {
        self.failed.fetch_add(1, Ordering::Relaxed);
    }
}

/// The watches in the streams of etcd's clients. Any loop may count.
#[derive(Debug, Default)]
pub struct WatchCounters {
    pub watches: AtomicU64,
    /// The watches whose next events are found, but wait for the client or for a further turn.
    pub slow_watches: AtomicU64,
    pub sent_events: AtomicU64,
}
