//! Counts the clients that a node has refused, closed or kept waiting at each limit. Any thread may count.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use raftkv_api::CapacityLimit;

/// A clone shares the counts.
#[derive(Clone, Debug, Default)]
pub struct RefusalCounts(Arc<[AtomicU64; CapacityLimit::ALL.len()]>);

impl RefusalCounts {
    #[cold]
    pub fn count(&self, limit: CapacityLimit) {
        self.0[limit as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub fn total(&self, limit: CapacityLimit) -> u64 {
        self.0[limit as usize].load(Ordering::Relaxed)
    }
}
