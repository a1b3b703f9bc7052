//! The thread `activity`: keeps the rates and latencies of the last hour. Only a node with an HTTP port runs it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use std::{io, thread};

use parking_lot::Mutex;
use raftkv_api::ErrorCode;
use raftkv_base::{Moment, Revision};
use raftkv_metrics::LatencySummary;

use crate::port::Site;

pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const SAMPLES_MAX: usize = 720;

/// Describes the interval that ends `at`.
#[derive(Clone, Copy, Default)]
pub struct ActivitySample {
    pub at: Moment,
    pub reads_per_second: f64,
    pub writes_per_second: f64,
    pub errors_per_second: f64,
    pub revisions_per_second: Option<f64>,
    pub latency: LatencySummary,
}

#[derive(Default)]
pub struct ActivitySamples {
    pub(super) started: Moment,
    ring: Mutex<VecDeque<ActivitySample>>,
}

impl ActivitySamples {
    pub(crate) fn new(started: Moment) -> ActivitySamples {
        ActivitySamples { started, ring: Mutex::default() }
    }

    fn add(&self, sample: ActivitySample) {
        let mut ring = self.ring.lock();
        if ring.len() == SAMPLES_MAX {
            ring.pop_front();
        }
        ring.push_back(sample);
    }

    /// The samples after `cursor`, and the next cursor. An unknown cursor, such as one from before a restart, gets all samples.
    pub(super) fn after(&self, cursor: u64) -> (Vec<ActivitySample>, u64) {
        let cursor_of = |sample: &ActivitySample| sample.at.0 / 1_000_000;
        let ring = self.ring.lock();
        let first = ring.binary_search_by_key(&cursor, cursor_of).map_or(0, |known| known + 1);
        (ring.range(first..).copied().collect(), ring.back().map_or(0, cursor_of))
    }
}

struct RequestTotals {
    at: Moment,
    reads: u64,
    writes: u64,
    errors: u64,
    /// `None` while the node catches up, because the replayed writes are no present load.
    revision: Option<Revision>,
}

impl RequestTotals {
    fn read(site: &Site) -> RequestTotals {
        let served = &site.shared.served;
        // `not_leader` only redirects a client.
        let failures = || ErrorCode::ALL.iter().copied().filter(|code| *code != ErrorCode::NotLeader);
        RequestTotals {
            at: raftkv_clock::now(),
            reads: site.total(|counters| counters.reads.load(Relaxed)),
            writes: site.total(|counters| counters.writes.load(Relaxed)),
            errors: site.total(|counters| failures().map(|code| counters.errors(code)).sum()),
            revision: if served.has_caught_up() { served.intact_revision() } else { None },
        }
    }

    fn since(&self, earlier: &RequestTotals, latency: LatencySummary) -> ActivitySample {
        let seconds = self.at.since(earlier.at).as_secs_f64();
        let rate = |from: u64, to: u64| (10.0 * to.saturating_sub(from) as f64 / seconds).round() / 10.0;
        ActivitySample {
            at: self.at,
            reads_per_second: rate(earlier.reads, self.reads),
            writes_per_second: rate(earlier.writes, self.writes),
            errors_per_second: rate(earlier.errors, self.errors),
            revisions_per_second: earlier.revision.zip(self.revision).map(|(from, to)| rate(from.0, to.0)),
            latency,
        }
    }
}

/// The thread ends soon after `site` is dropped.
pub fn spawn_sampler(site: &Arc<Site>) -> io::Result<()> {
    if let Some(stages) = &site.stages {
        stages.client_latency.enable();
    }
    let mut earlier = RequestTotals::read(site);
    let site = Arc::downgrade(site);
    let run = move || loop {
        thread::sleep(SAMPLE_INTERVAL);
        let Some(site) = site.upgrade() else { return };
        let totals = RequestTotals::read(&site);
        let latency = site.stages.as_ref().map(|stages| stages.client_latency.take().summary());
        site.activity.add(totals.since(&earlier, latency.unwrap_or_default()));
        earlier = totals;
    };
    thread::Builder::new().name("activity".into()).spawn(run).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ring_keeps_an_hour_and_a_cursor_gets_only_newer_samples() {
        let samples = ActivitySamples::default();
        let add = |number: u32| {
            samples.add(ActivitySample { at: Moment::ZERO + SAMPLE_INTERVAL * number, ..ActivitySample::default() })
        };
        (1..1000).for_each(add);
        let (all, cursor) = samples.after(0);
        assert_eq!(SAMPLE_INTERVAL * all.len() as u32, Duration::from_secs(3600));
        assert!(samples.after(cursor).0.is_empty());
        add(1000);
        assert_eq!(samples.after(cursor).0.len(), 1);
        assert_eq!(samples.after(u64::MAX).0.len(), SAMPLES_MAX);
    }
}
