//! Spreads the retries of the connections that wait for memory. Pure.
//!
//! A call of HTTP or gRPC that lacks memory tries again after a short pause. A thousand such connections would take all the
//! time of their loop, and the same ones would always come first. So their retries take turns at a fixed rate.

use std::time::Duration;

use raftkv_base::Moment;

/// A timer up to this length is the pause before a retry.
const PAUSE_MAX: Duration = Duration::from_millis(10);
const RETRY_SPACING: Duration = Duration::from_micros(250);
/// The connection's other calls share its timer, and must not wait longer.
const DELAY_MAX: Duration = Duration::from_millis(500);

#[derive(Clone, Default)]
pub struct RetryPacer {
    last_retry: Moment,
}

impl RetryPacer {
    /// Returns the time for a timer that is `wanted` at the given time.
    pub fn pace(&mut self, now: Moment, wanted: Moment) -> Moment {
        if wanted > now + PAUSE_MAX {
            return wanted;
        }
        self.last_retry = (self.last_retry + RETRY_SPACING).clamp(wanted, now + DELAY_MAX);
        self.last_retry
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_take_turns_and_longer_timers_stay() {
        let (mut pacer, now) = (RetryPacer::default(), Moment::ZERO);
        let delays = Vec::from_iter((0..5000).map(|_| pacer.pace(now, now + PAUSE_MAX).since(now)));
        assert_eq!([delays[0], delays[4], delays[4999]], [PAUSE_MAX, PAUSE_MAX + 4 * RETRY_SPACING, DELAY_MAX]);
        assert_eq!(pacer.pace(now, now + 2 * PAUSE_MAX), now + 2 * PAUSE_MAX);
    }
}
