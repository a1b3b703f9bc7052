//! Whether a light client writes to the cluster. The loops then keep its queues short, even at the expense of a flood's rate.
//!
//! A write is *light* if it is small, and its connection has few other writes open. All times are seconds of cluster time.

use std::sync::atomic::{AtomicU64, Ordering};

/// A light write counts for the rest of its second, and for the next one.
const REMEMBERED_SECONDS: u64 = 2;

#[derive(Debug, Default)]
pub struct LightWriters {
    own: RecentEvent,
    of_peers: RecentEvent,
}

#[derive(Debug, Default)]
struct RecentEvent {
    until: AtomicU64,
}

impl RecentEvent {
    /// Most calls write no memory that the threads share.
    #[inline]
    fn note(&self, now: u64) {
        if self.until.load(Ordering::Relaxed) != now + REMEMBERED_SECONDS {
            self.until.store(now + REMEMBERED_SECONDS, Ordering::Relaxed);
        }
    }

    fn is_recent(&self, now: u64) -> bool {
        now < self.until.load(Ordering::Relaxed)
    }
}

impl LightWriters {
    #[inline]
    pub fn note_own(&self, now: u64) {
        self.own.note(now);
    }

    pub fn note_of_peer(&self, now: u64) {
        self.of_peers.note(now);
    }

    /// A node tells its peers only of its own clients. Otherwise two nodes would remind each other for ever.
    pub fn has_own(&self, now: u64) -> bool {
        self.own.is_recent(now)
    }

    pub fn has_any(&self, now: u64) -> bool {
        self.has_own(now) || self.of_peers.is_recent(now)
    }
}
