//! Keeps the part that one stream has in the node's metrics of watches.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use raftkv_interthread::counters::WatchCounters;

/// A drop takes the stream's watches out of the gauges.
pub(super) struct WatchMeter {
    counters: Arc<WatchCounters>,
    watches: u64,
    slow_watches: u64,
}

impl WatchMeter {
    pub fn new(counters: Arc<WatchCounters>) -> WatchMeter {
        WatchMeter { counters, watches: 0, slow_watches: 0 }
    }

    pub fn set_watches(&mut self, all: usize, slow: usize) {
        replace_part(&self.counters.watches, &mut self.watches, all as u64);
        replace_part(&self.counters.slow_watches, &mut self.slow_watches, slow as u64);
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

/// All loops share the gauge, so an unchanged part writes nothing. The addition wraps for a part that falls.
fn replace_part(gauge: &AtomicU64, part: &mut u64, new: u64) {
    if *part != new {
        gauge.fetch_add(new.wrapping_sub(*part), Relaxed);
        *part = new;
    }
}
