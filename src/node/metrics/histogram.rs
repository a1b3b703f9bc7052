//! A histogram of durations. One thread writes it, any thread may read it, and no thread waits.
//!
//! The histogram has a counter for each range of durations. Below 128 ns, each range is 8 ns wide. From there on, 16
//! ranges cover each doubling, so that the width of a range is at most 1/16 of its durations.
//!
//! ```text
//! ns        0    8   16       120  128  136  144       248  256  272  288       496  512  544     ...    2^36 (69 s)
//! range     | 0  | 1  | 2  ...  15 | 16 | 17 |  18 ...  31 | 32 | 33 |  34 ...   47 | 48 |        ...  479 |
//! ```
//!
//! A percentile is the end of the range that contains it. So it is never too low, and at most 1/16 or 8 ns too high.
//! Durations above 69 s count in the last range. The maximum is exact.
//!
//! The histogram shows the durations since the start, and separately those of the last two periods. Two sets of
//! counters take turns. When a new period begins, its set still has the counts of an earlier period. These first move
//! to a third set, which has all older counts. So each duration is counted in one set only. This takes a load and a
//! store, since a single writer needs no atomic addition. The memory is fixed at about 12 KB. While counts move to the
//! third set, a reader may see some of them twice or not at all. The next reader sees the right counts.
//!
//! The crate `hdrhistogram`, which the tools use, does not fit here. Its histogram belongs to one thread, or collects
//! values through a channel that a reader empties under a lock. It also has no recent periods.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raftkv_api::{LatencyBucket, Percentiles};
use raftkv_base::Moment;
use raftkv_base::limits::LATENCY_PERIOD;

/// Durations are counted in units of `1 << UNIT_BITS` nanoseconds.
const UNIT_BITS: u32 = 3;
/// Each doubling has `1 << CUT_BITS` ranges.
const CUT_BITS: u32 = 4;
/// The ranges end at `1 << TOP_BITS` nanoseconds.
const TOP_BITS: u32 = 36;
const RANGES: usize = ((TOP_BITS - UNIT_BITS - CUT_BITS + 1) << CUT_BITS) as usize;

#[derive(Debug, Default)]
pub struct Histogram {
    /// The counts of all periods before the two in `periods`.
    before: Counts,
    /// The first set is for periods with even numbers, the second one for odd numbers.
    periods: [Period; 2],
    /// Coarse counts for monitoring. They never move, because Prometheus takes each decrease for a restart.
    buckets: [AtomicU64; BUCKET_BOUNDS_US.len() + 1],
    sum_ns: AtomicU64,
}

/// The upper bounds of all buckets but the last.
pub const BUCKET_BOUNDS_US: [u64; 18] = [
    10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000,
];

/// The durations since the start.
pub struct Buckets {
    pub bounds_us: &'static [u64],
    /// The number of durations up to each bound, and then the number of all.
    pub cumulative: Vec<u64>,
    pub sum: Duration,
}

impl Buckets {
    /// Adds the durations of a histogram with the same bounds.
    pub fn merge(mut self, other: Buckets) -> Buckets {
        for (count, other_count) in self.cumulative.iter_mut().zip(other.cumulative) {
            *count += other_count;
        }
        self.sum += other.sum;
        self
    }
}

#[derive(Debug, Default)]
struct Period {
    /// The number of the period, or 0 before the first one.
    number: AtomicU64,
    counts: Counts,
}

#[derive(Debug)]
struct Counts {
    ranges: [AtomicU64; RANGES],
    max_ns: AtomicU64,
}

impl Default for Counts {
    fn default() -> Counts {
        Counts { ranges: [const { AtomicU64::new(0) }; RANGES], max_ns: AtomicU64::new(0) }
    }
}

impl Histogram {
    /// Counts the duration `took`, `times` times. Only one thread may call this, and `now` must never decrease.
    pub fn record(&self, now: Moment, took: Duration, times: u64) {
        let number = period_of(now);
        let period = &self.periods[(number & 1) as usize];
        if period.number.load(Ordering::Relaxed) != number {
            self.before.take_all(&period.counts);
            period.number.store(number, Ordering::Relaxed);
        }
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        add(&period.counts.ranges[range_of(nanos)], times);
        raise(&period.counts.max_ns, nanos);
        add(&self.buckets[bucket_of(nanos)], times);
        add(&self.sum_ns, nanos.wrapping_mul(times));
    }

    /// Forgets all durations. Only the thread that records may call this.
    pub fn clear(&self) {
        let [even, odd] = &self.periods;
        let counts = [&self.before, &even.counts, &odd.counts];
        let fine = counts.into_iter().flat_map(|counts| counts.ranges.iter().chain([&counts.max_ns]));
        fine.chain(&self.buckets).chain([&self.sum_ns]).for_each(|counter| counter.store(0, Ordering::Relaxed));
    }

    /// The durations since the start, in buckets of two ranges. So a bucket ends at most 1/8 or 1 µs after its durations.
    pub fn filled_buckets(&self) -> Vec<LatencyBucket> {
        let sets = [&self.before, &self.periods[0].counts, &self.periods[1].counts];
        let mut buckets: Vec<LatencyBucket> = Vec::new();
        for range in 0..RANGES {
            let count: u64 = sets.iter().map(|counts| counts.ranges[range].load(Ordering::Relaxed)).sum();
            if count == 0 {
                continue;
            }
            let requests = u32::try_from(count).unwrap_or(u32::MAX);
            let end_us = end_of(range | 1).div_ceil(1000) as u32;
            match buckets.last_mut().filter(|last| last.end_us == end_us) {
                Some(last) => last.requests = last.requests.saturating_add(requests),
                None => buckets.push(LatencyBucket { end_us, requests }),
            }
        }
        // A node keeps the buckets for an hour.
        buckets.shrink_to_fit();
        buckets
    }

    pub fn alone(&self) -> Summed<'_> {
        Summed(self, &[])
    }
}

/// Histograms of the same stage that different threads write. A reader sees their sum.
#[derive(Clone, Copy)]
pub struct Summed<'a>(pub &'a Histogram, pub &'a [Arc<Histogram>]);

impl<'a> Summed<'a> {
    fn parts(self) -> impl Iterator<Item = &'a Histogram> {
        [self.0].into_iter().chain(self.1.iter().map(|further| &**further))
    }

    pub fn buckets(self) -> Buckets {
        let cumulative = (0..self.0.buckets.len()).scan(0, |sum, at| {
            *sum += self.parts().map(|part| part.buckets[at].load(Ordering::Relaxed)).sum::<u64>();
            Some(*sum)
        });
        let sum = self.parts().map(|part| Duration::from_nanos(part.sum_ns.load(Ordering::Relaxed))).sum();
        Buckets { bounds_us: &BUCKET_BOUNDS_US, cumulative: cumulative.collect(), sum }
    }

    /// The percentiles since the start.
    pub fn total(self) -> Percentiles {
        percentiles(self.parts().flat_map(|part| [&part.before, &part.periods[0].counts, &part.periods[1].counts]))
    }

    /// The percentiles of the present period and the one before.
    pub fn lately(self, now: Moment) -> Percentiles {
        let newest = period_of(now);
        let is_late = |period: &&Period| (newest - 1..=newest).contains(&period.number.load(Ordering::Relaxed));
        percentiles(self.parts().flat_map(|part| &part.periods).filter(is_late).map(|period| &period.counts))
    }
}

impl Counts {
    fn take_all(&self, other: &Counts) {
        for (mine, theirs) in self.ranges.iter().zip(&other.ranges) {
            add(mine, theirs.load(Ordering::Relaxed));
            theirs.store(0, Ordering::Relaxed);
        }
        raise(&self.max_ns, other.max_ns.load(Ordering::Relaxed));
        other.max_ns.store(0, Ordering::Relaxed);
    }
}

/// For counters with a single writer.
#[inline]
pub(super) fn add(counter: &AtomicU64, times: u64) {
    counter.store(counter.load(Ordering::Relaxed).wrapping_add(times), Ordering::Relaxed);
}

fn raise(max: &AtomicU64, nanos: u64) {
    if nanos > max.load(Ordering::Relaxed) {
        max.store(nanos, Ordering::Relaxed);
    }
}

/// The bucket of 2^N ns, for each N.
const BUCKET_OF_POWER: [u8; 64] = {
    let mut buckets = [0; 64];
    let mut bucket = 0;
    let mut power = 0;
    while power < buckets.len() {
        if bucket < BUCKET_BOUNDS_US.len() && BUCKET_BOUNDS_US[bucket] * 1000 < 1 << power {
            bucket += 1;
        }
        buckets[power] = bucket as u8;
        power += 1;
    }
    buckets
};

/// Each bound is at least twice the one before, so at most one bound lies between two powers of 2.
fn bucket_of(nanos: u64) -> usize {
    let lowest = usize::from(BUCKET_OF_POWER[(nanos | 1).ilog2() as usize]);
    lowest + usize::from(BUCKET_BOUNDS_US.get(lowest).is_some_and(|bound_us| bound_us * 1000 < nanos))
}

/// The number of the period at `now`. The first period has the number 1.
fn period_of(now: Moment) -> u64 {
    now.0 / LATENCY_PERIOD.as_nanos() as u64 + 1
}

fn range_of(nanos: u64) -> usize {
    let units = nanos.min((1 << TOP_BITS) - 1) >> UNIT_BITS;
    match units.checked_ilog2() {
        Some(bits) if bits >= CUT_BITS => {
            let doubling = bits - CUT_BITS;
            // The highest bit of the shifted units is always set. It adds 1 << CUT_BITS, which skips the ranges below
            // 128 ns.
            ((u64::from(doubling) << CUT_BITS) + (units >> doubling)) as usize
        }
        _ => units as usize,
    }
}

/// The first duration after `range`, in nanoseconds.
fn end_of(range: usize) -> u64 {
    let (doubling, position) = (range >> CUT_BITS, range as u64 & ((1 << CUT_BITS) - 1));
    let units = match doubling.checked_sub(1) {
        None => position + 1,
        Some(shift) => ((1 << CUT_BITS) + position + 1) << shift,
    };
    units << UNIT_BITS
}

fn percentiles<'a>(counts: impl Iterator<Item = &'a Counts>) -> Percentiles {
    let (mut sums, mut max_ns) = ([0_u64; RANGES], 0);
    for Counts { ranges, max_ns: max } in counts {
        for (sum, range) in sums.iter_mut().zip(ranges) {
            *sum = sum.wrapping_add(range.load(Ordering::Relaxed));
        }
        max_ns = max.load(Ordering::Relaxed).max(max_ns);
    }
    let count = sums.iter().sum();
    // The duration that `per_mille` of 1,000 durations don't exceed.
    let at = |per_mille: u128| {
        let rank = (u128::from(count) * per_mille).div_ceil(1000);
        let mut seen = 0;
        let range = sums.iter().position(|sum| {
            seen += u128::from(*sum);
            *sum > 0 && seen >= rank
        });
        Duration::from_nanos(range.map_or(0, |range| end_of(range).min(max_ns)))
    };
    Percentiles { count, p50: at(500), p90: at(900), p99: at(990), p999: at(999), max: Duration::from_nanos(max_ns) }
}

#[cfg(test)]
mod tests {
    use raftkv_base::Random;

    use super::*;

    const START: Moment = Moment(1_000_000_000_000);

    #[test]
    fn a_duration_is_in_the_first_bucket_whose_bound_it_does_not_exceed() {
        let edges = BUCKET_BOUNDS_US.iter().map(|bound_us| bound_us * 1000).chain((0..64).map(|power| 1 << power));
        for nanos in edges.flat_map(|edge: u64| [edge - 1, edge, edge + 1]).chain([u64::MAX]) {
            let expected = BUCKET_BOUNDS_US.partition_point(|bound_us| bound_us * 1000 < nanos);
            assert_eq!(bucket_of(nanos), expected, "{nanos} ns");
        }
    }

    #[test]
    fn a_duration_is_in_its_range_and_is_reported_at_most_a_sixteenth_too_high() {
        let mut random = Random::new(16);
        let edges = (0..TOP_BITS).flat_map(|bits| [(1_u64 << bits) - 1, 1 << bits, (1 << bits) + 1]);
        let anywhere = (0..100_000).map(|_| random.next() >> (64 - TOP_BITS + random.below(36) as u32));
        for nanos in edges.chain(anywhere.collect::<Vec<_>>()).filter(|nanos| *nanos < 1 << TOP_BITS) {
            let range = range_of(nanos);
            let (begin, end) = (range.checked_sub(1).map_or(0, end_of), end_of(range));
            assert!((begin..end).contains(&nanos), "{nanos} ns in range {range}, from {begin} to {end}");
            assert!(end - nanos <= (nanos / 16).max(8), "{nanos} ns are said to be {end}");
        }
        assert_eq!(end_of(RANGES - 1), 1 << TOP_BITS);
        assert_eq!(range_of(u64::MAX), RANGES - 1);
    }

    #[test]
    fn the_percentiles_are_those_of_the_lengths_and_the_longest_is_exact() {
        let histogram = Histogram::default();
        for micros in 1..=1000 {
            histogram.record(START, Duration::from_micros(micros), 1);
        }
        histogram.record(START, Duration::from_secs(100), 1);
        let Percentiles { count, p50, p90, p99, p999, max } = histogram.alone().total();
        assert_eq!((count, max), (1001, Duration::from_secs(100)));
        for (said, micros) in [(p50, 501), (p90, 901), (p99, 991), (p999, 1000)] {
            let exact = Duration::from_micros(micros);
            assert!((exact..=exact + exact / 16).contains(&said), "{said:?} where it was {exact:?}");
        }
    }

    #[test]
    fn no_percentile_exceeds_the_longest_duration() {
        let histogram = Histogram::default();
        assert_eq!(histogram.alone().total(), Percentiles::default());
        histogram.record(START, Duration::from_nanos(1_000_001), 5);
        let exact = Duration::from_nanos(1_000_001);
        assert_eq!(
            histogram.alone().total(),
            Percentiles { count: 5, p50: exact, p90: exact, p99: exact, p999: exact, max: exact }
        );
    }

    #[test]
    fn lately_forgets_and_the_total_does_not() {
        let histogram = Histogram::default();
        let at = |periods: u32| START + LATENCY_PERIOD * periods;
        let record = |periods, millis| histogram.record(at(periods), Duration::from_millis(millis), 1);
        record(0, 900);
        record(1, 5);
        assert_eq!(
            (histogram.alone().lately(at(1)).count, histogram.alone().lately(at(1)).max),
            (2, Duration::from_millis(900))
        );
        record(2, 6);
        assert_eq!(
            (histogram.alone().lately(at(2)).count, histogram.alone().lately(at(2)).max),
            (2, Duration::from_millis(6))
        );
        // From here on, nothing is recorded.
        assert_eq!(histogram.alone().lately(at(3)).count, 1);
        assert_eq!(histogram.alone().lately(at(4)), Percentiles::default());
        // Period 40 uses the counters of period 2. The older counts move to the total.
        record(40, 7);
        assert_eq!(
            (histogram.alone().lately(at(40)).count, histogram.alone().lately(at(40)).max),
            (1, Duration::from_millis(7))
        );
        assert_eq!((histogram.alone().total().count, histogram.alone().total().max), (4, Duration::from_millis(900)));
    }
}
