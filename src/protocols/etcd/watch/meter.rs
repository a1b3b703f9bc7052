//! Adds the watches and events of one stream of etcd's service Watch to the node's metrics. Runs on an event loop of
//! the HTTP port.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use raftkv_interthread::counters::WatchCounters;

/// Remembers how much this stream has added to each gauge. Dropping the meter subtracts these amounts again.
pub(super) struct WatchMeter {
    counters: Arc<WatchCounters>,
    watches: u64,
    slow_watches: u64,
}

impl WatchMeter {
    pub fn new(counters: Arc<WatchCounters>) -> WatchMeter {
        WatchMeter { counters, watches: 0, slow_watches: 0 }
    }

    /// `slow` is the number of watches that have unsent events.
    pub fn set_watches(&mut self, all: usize, slow: usize) {
        replace_share(&self.counters.watches, &mut self.watches, all as u64);
        replace_share(&self.counters.slow_watches, &mut self.slow_watches, slow as u64);
    }

    pub fn count_events(&self, events: u64) {
        if events > 0 {
            self.counters.sent_events.fetch_add(events, Relaxed);
        }
    }
}

impl Drop for WatchMeter {
    fn drop(&mut self) {
        self.set_watches(0, 0);
    }
}

/// `share` is the amount that this stream has added to `gauge`. Changes that amount to `new`. All event loops write to
/// the same gauge, so this function skips the write if nothing has changed. If `new` is smaller, the wrapping addition
/// subtracts the difference.
fn replace_share(gauge: &AtomicU64, share: &mut u64, new: u64) {
    if *share != new {
        gauge.fetch_add(new.wrapping_sub(*share), Relaxed);
        *share = new;
    }
}
