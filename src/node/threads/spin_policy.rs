//! Decides whether a thread should poll before it sleeps. The caller measures the times.
//!
//! Polling pays only while requests follow each other without pauses, and no other program wants the core.
//!
//! - Between requests that arrive at random moments, most polls find nothing, and delay the threads that have work.
//! - Beside a program that only computes, one yield costs a whole time slice. A sleeping thread would preempt that program.

use std::time::Duration;

use raftkv_base::Moment;

/// A wait of this length is a pause. Within one request, a thread waits less for another thread or for a fast disk.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// The policy judges the load once in this time.
const PERIOD: Duration = Duration::from_millis(32);
/// A yield of this length has lost a time slice to another program.
const LOST_SLICE_MIN: Duration = Duration::from_millis(1);
/// After a lost time slice, polling stops for this many times the lost time, and for [`SUSPENSION_MAX`] at most.
const SUSPENSION_FACTOR: u32 = 100;
const SUSPENSION_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct SpinPolicy {
    period_began: Moment,
    /// The time of this period that the thread has spent in pauses.
    paused: Duration,
    /// Pauses took less than half of the last period.
    is_load_continuous: bool,
    suspended_until: Moment,
}

impl SpinPolicy {
    pub fn pays(&self, now: Moment) -> bool {
        self.is_load_continuous && now >= self.suspended_until
    }

    /// The thread has waited from `began` until `now`, with or without polling.
    pub fn on_wait(&mut self, began: Moment, now: Moment) {
        let waited = now.since(began);
        if waited >= PAUSE_MIN {
            self.paused += waited;
        }
        let period = now.since(self.period_began);
        if period >= PERIOD {
            self.is_load_continuous = self.paused < period / 2;
            self.period_began = now;
            self.paused = Duration::ZERO;
        }
    }

    /// A yield has ended at `now`, after another thread had the core for `took`.
    pub fn on_slow_yield(&mut self, now: Moment, took: Duration) {
        if took >= LOST_SLICE_MIN {
            self.suspended_until = now + (took * SUSPENSION_FACTOR).min(SUSPENSION_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Repeats the waits for a second, with 50 us of work after each. Returns the time after that.
    fn repeat_waits(policy: &mut SpinPolicy, mut now: Moment, waits_us: &[u64]) -> Moment {
        let end = now + Duration::from_secs(1);
        for wait in waits_us.iter().cycle().map(|us| Duration::from_micros(*us)) {
            policy.on_wait(now, now + wait);
            now = now + wait + Duration::from_micros(50);
            if now >= end {
                break;
            }
        }
        now
    }

    #[test]
    fn polling_pays_only_while_requests_follow_each_other() {
        let mut policy = SpinPolicy::default();
        let without_pauses = [100, 400, 100, 400, 100, 400, 100, 1200];
        let now = repeat_waits(&mut policy, Moment::ZERO, &without_pauses);
        assert!(policy.pays(now), "an occasional slow fsync is no reason to stop");
        let now = repeat_waits(&mut policy, now, &[1500, 400, 50]);
        assert!(!policy.pays(now), "most waits are short, but most of the time is a pause");
        let now = repeat_waits(&mut policy, now, &without_pauses);
        assert!(policy.pays(now));
    }

    #[test]
    fn a_lost_time_slice_suspends_the_polling() {
        let mut policy = SpinPolicy::default();
        let now = repeat_waits(&mut policy, Moment::ZERO, &[100]);
        policy.on_slow_yield(now, Duration::from_micros(300));
        assert!(policy.pays(now), "another thread of the node has worked");
        policy.on_slow_yield(now, Duration::from_millis(4));
        assert!(!policy.pays(now + Duration::from_millis(399)));
        assert!(policy.pays(now + Duration::from_millis(400)));
        policy.on_slow_yield(now, Duration::from_secs(60));
        assert!(policy.pays(now + SUSPENSION_MAX));
    }
}
