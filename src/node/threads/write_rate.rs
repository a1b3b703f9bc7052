//! Tells the threads whether the node applies many writes. The monitor thread samples the rate a few times a second, and one flag of
//! the process holds the result.
//!
//! At a high rate, throughput counts more than the wait of one thread. So the threads then keep the default time slice, and poll
//! whatever `spin_policy` says. Short slices would preempt clients on the same cores after each request, and split the
//! batches. The policy would take the node's own long turns for pauses and for other programs. Together, these effects would cost
//! 64 clients a tenth of their rate.

use std::sync::atomic::{AtomicBool, Ordering};

use raftkv_base::{Moment, Revision};

const HIGH_REVISIONS_PER_SECOND: f64 = 5000.0;

static IS_HIGH: AtomicBool = AtomicBool::new(false);

#[inline]
pub(crate) fn is_high() -> bool {
    IS_HIGH.load(Ordering::Relaxed)
}

#[derive(Debug, Default)]
pub struct WriteRateSampler {
    last_sample: Option<(Moment, Revision)>,
}

impl WriteRateSampler {
    /// Takes the applied revision. A node without an intact state has no `revision`, and counts as lightly loaded.
    pub fn on_sample(&mut self, now: Moment, revision: Option<Revision>) {
        IS_HIGH.store(self.is_rate_high(now, revision), Ordering::Relaxed);
    }

    fn is_rate_high(&mut self, now: Moment, revision: Option<Revision>) -> bool {
        let earlier = std::mem::replace(&mut self.last_sample, revision.map(|revision| (now, revision)));
        let Some(((then, from), to)) = earlier.zip(revision) else { return false };
        to.0.saturating_sub(from.0) as f64 > HIGH_REVISIONS_PER_SECOND * now.since(then).as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_writes_since_the_last_sample_make_the_rate_high() {
        let mut sampler = WriteRateSampler::default();
        let mut is_high =
            |ms: u64, revision: Option<u64>| sampler.is_rate_high(Moment(ms * 1_000_000), revision.map(Revision));
        assert!(!is_high(1000, Some(70_000)));
        assert!(is_high(1250, Some(71_300)));
        assert!(!is_high(1500, Some(72_500)));
        assert!(!is_high(1750, None));
        assert!(!is_high(2000, Some(900_000)), "a loaded snapshot is no load");
    }
}
