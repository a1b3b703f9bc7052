//! The storage quota, as consensus and the event loops share it.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaUsage {
    /// The data, and the plain size of the history since the last compaction.
    pub used_bytes: u64,
    /// Puts get `no_space` at this size.
    pub limit_bytes: u64,
}

#[derive(Debug, Default)]
pub struct SharedQuota {
    usage: Mutex<Option<QuotaUsage>>,
    is_disarm_requested: AtomicBool,
}

impl SharedQuota {
    /// `None`: the node has no quota, and trims its history by itself.
    pub fn usage(&self) -> Option<QuotaUsage> {
        *self.usage.lock()
    }

    pub fn publish(&self, usage: QuotaUsage) {
        *self.usage.lock() = Some(usage);
    }

    /// Consensus takes the request at its next tick.
    pub fn request_disarm(&self) {
        self.is_disarm_requested.store(true, Ordering::Relaxed);
    }

    pub fn take_disarm_request(&self) -> bool {
        self.is_disarm_requested.swap(false, Ordering::Relaxed)
    }
}
