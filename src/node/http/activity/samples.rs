//! The thread `activity`: keeps the rates and latencies of the last hour. Only a node with an HTTP port runs it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};
use std::{io, thread};

use raftkv_api::{ErrorCode, LoadSample};
use raftkv_base::{Moment, Revision, whole_ms};
use raftkv_interthread::load_samples::{ActivitySample, sample_ms};
use raftkv_metrics::{LatencyCounts, LatencySummary};

use crate::port::Site;

pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// A shorter sample would turn one request into a high rate.
const SAMPLE_DURATION_MIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default)]
struct RequestCounts {
    reads: u64,
    writes: u64,
    errors: u64,
}

impl RequestCounts {
    fn without(self, part: RequestCounts) -> RequestCounts {
        RequestCounts {
            reads: self.reads.saturating_sub(part.reads),
            writes: self.writes.saturating_sub(part.writes),
            errors: self.errors.saturating_sub(part.errors),
        }
    }
}

/// The counts since the start of the node.
#[derive(Default)]
struct RequestTotals {
    at: Moment,
    all: RequestCounts,
    of_pages: RequestCounts,
    page_http_requests: u64,
    /// `None` while the node catches up, because the replayed writes are no present load.
    revision: Option<Revision>,
}

/// `not_leader` only redirects a client.
pub fn is_failure(code: ErrorCode) -> bool {
    code != ErrorCode::NotLeader
}

impl RequestTotals {
    fn read(site: &Site) -> RequestTotals {
        let served = &site.shared.served;
        let failures = || ErrorCode::ALL.iter().copied().filter(|code| is_failure(*code));
        RequestTotals {
            at: raftkv_clock::now(),
            all: RequestCounts {
                reads: site.total(|counters| counters.reads.load(Relaxed)),
                writes: site.total(|counters| counters.writes.load(Relaxed)),
                errors: site.total(|counters| failures().map(|code| counters.errors(code)).sum()),
            },
            of_pages: RequestCounts {
                reads: site.total(|counters| counters.of_pages.reads.load(Relaxed)),
                writes: site.total(|counters| counters.of_pages.writes.load(Relaxed)),
                errors: site.total(|counters| counters.of_pages.errors.load(Relaxed)),
            },
            page_http_requests: site.total(|counters| counters.of_pages.http_requests.load(Relaxed)),
            revision: if served.has_caught_up() { served.intact_revision() } else { None },
        }
    }

    fn revisions_since(&self, earlier: &RequestTotals) -> Option<u64> {
        earlier.revision.zip(self.revision).map(|(from, to)| to.0.saturating_sub(from.0))
    }

    fn activity_since(&self, earlier: &RequestTotals, latency: &LatencyCounts) -> ActivitySample {
        let seconds = self.at.since(earlier.at).as_secs_f64();
        let rate = |count: u64| (10.0 * count as f64 / seconds).round() / 10.0;
        let all = self.all.without(earlier.all);
        let LatencySummary { reads: read_latency, writes: write_latency } = latency.summary();
        ActivitySample {
            at: self.at,
            reads_per_second: rate(all.reads),
            writes_per_second: rate(all.writes),
            errors_per_second: rate(all.errors),
            revisions_per_second: self.revisions_since(earlier).map(rate),
            read_latency,
            write_latency,
        }
    }

    fn load_since(&self, earlier: &RequestTotals, latency: &LatencyCounts) -> LoadSample {
        let of_pages = self.of_pages.without(earlier.of_pages);
        let RequestCounts { reads, writes, errors } = self.all.without(earlier.all).without(of_pages);
        LoadSample {
            end_ms: sample_ms(self.at),
            duration_ms: sample_ms(self.at) - sample_ms(earlier.at),
            reads,
            writes,
            errors,
            page_requests: self.page_http_requests.saturating_sub(earlier.page_http_requests),
            revisions: self.revisions_since(earlier),
            read_latency: latency.client_reads(),
            write_latency: latency.client_writes(),
        }
    }
}

/// Samples end at multiples of the interval on the wall clock. So the samples of all members cover the same times, and the
/// page need not wait a further interval for a complete sum.
fn until_next_sample(unix_ms: u64) -> Duration {
    let left = SAMPLE_INTERVAL - Duration::from_millis(unix_ms % whole_ms(SAMPLE_INTERVAL));
    if left < SAMPLE_DURATION_MIN { left + SAMPLE_INTERVAL } else { left }
}

/// The thread ends soon after `site` is dropped.
pub fn spawn_sampler(site: &Arc<Site>) -> io::Result<()> {
    if let Some(stages) = &site.stages {
        stages.client_latency.enable();
    }
    site.shared.load_samples.begin_sampling();
    let mut earlier = RequestTotals::read(site);
    let site = Arc::downgrade(site);
    let run = move || loop {
        thread::sleep(until_next_sample(raftkv_clock::unix_ms(SystemTime::now())));
        let Some(site) = site.upgrade() else { return };
        let totals = RequestTotals::read(&site);
        let latency = site.stages.as_ref().map(|stages| stages.client_latency.take()).unwrap_or_default();
        site.shared.load_samples.add(totals.load_since(&earlier, &latency), totals.activity_since(&earlier, &latency));
        earlier = totals;
    };
    thread::Builder::new().name("activity".into()).spawn(run).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_leaves_out_the_requests_of_pages_and_the_activity_includes_them() {
        let totals = |periods: u32| {
            let counts = |each: u32| {
                let count = u64::from(periods * each);
                RequestCounts { reads: 3 * count, writes: 2 * count, errors: count }
            };
            let at = Moment::ZERO + SAMPLE_INTERVAL * periods;
            RequestTotals { at, all: counts(50), of_pages: counts(10), ..RequestTotals::default() }
        };
        let load = totals(3).load_since(&totals(2), &LatencyCounts::default());
        assert_eq!((load.reads, load.writes, load.errors, load.duration_ms), (120, 80, 40, 5000));
        assert_eq!(totals(3).activity_since(&totals(2), &LatencyCounts::default()).reads_per_second, 30.0);
    }
}
