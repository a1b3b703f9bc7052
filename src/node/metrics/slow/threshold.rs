//! The duration from which a request is slow, unless the operator sets one. Pure.
//!
//! A cluster across continents must not list each write. So the threshold follows the median of recent writes. The median
//! has one sample a second, so that a burst of slow requests can't hide itself.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_base::Moment;

/// The scheduler of an idle machine causes shorter delays.
pub const THRESHOLD_MIN: Duration = Duration::from_millis(10);
const THRESHOLD_MAX: Duration = Duration::from_secs(1);
const TIMES_THE_MEDIAN: u32 = 5;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const SAMPLES_MIN: usize = 10;
const SAMPLES_MAX: usize = 120;

#[derive(Debug, Default)]
pub struct AdaptiveThreshold {
    samples: VecDeque<Duration>,
    next_sample_at: Moment,
}

impl AdaptiveThreshold {
    /// A write of a client has taken this long.
    pub fn on_write(&mut self, now: Moment, took: Duration) {
        if now < self.next_sample_at {
            return;
        }
        self.next_sample_at = now + SAMPLE_INTERVAL;
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(took);
    }

    pub fn get(&self) -> Duration {
        if self.samples.len() < SAMPLES_MIN {
            return THRESHOLD_MIN;
        }
        let mut sorted = Vec::from(self.samples.clone());
        sorted.sort_unstable();
        (sorted[sorted.len() / 2] * TIMES_THE_MEDIAN).clamp(THRESHOLD_MIN, THRESHOLD_MAX)
    }
}
