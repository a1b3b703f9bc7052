//! How long a node may be silent before the others act. Each node learns this time from the delays that it has seen.
//!
//! Silence alone is weak evidence. On a busy machine a heartbeat is late because the leader, the network or this node's own
//! thread has to wait. So each node remembers how late the others were at worst, and waits longer by [`DELAY_FACTOR`] times as
//! much, up to [`ADAPTIVE_TIMEOUT_MAX`]. Without delays, the settings count alone.
//!
//! | node | learns from |
//! |---|---|
//! | follower | the time between two messages of its leader; how late its own ticks are |
//! | leader | the time during which it heard no majority; how late its own ticks are |
//!
//! SAFETY: promises and leases never depend on learned times. A connection that breaks ends the wait at once (see `election`).

use std::time::Duration;

use raftkv_base::Moment;

use crate::limits::ADAPTIVE_TIMEOUT_MAX;

/// A delay may repeat, and be longer.
const DELAY_FACTOR: u32 = 3;
/// A delay counts for one to two periods.
const PERIOD: Duration = Duration::from_secs(60);
/// Longer delays say nothing about the load: the machine slept, or somebody stopped the process.
const DELAY_MAX: Duration = Duration::from_secs(5);

/// A delay counts only if this many were as long: a single one may have any cause.
const DELAYS_MIN: usize = 3;

#[derive(Default)]
pub(super) struct Delays {
    /// The longest ones of this period, and of the one before, each in descending order.
    longest: [[Duration; DELAYS_MIN]; 2],
    began: Moment,
}

impl Delays {
    /// Something has happened `late`, and all is well again.
    pub fn learn(&mut self, now: Moment, late: Duration) {
        let age = now.since(self.began);
        if age >= PERIOD {
            let before = if age < 2 * PERIOD { self.longest[0] } else { Default::default() };
            (self.longest, self.began) = ([Default::default(), before], now);
        }
        let [current, _] = &mut self.longest;
        if late > current[DELAYS_MIN - 1] && late <= DELAY_MAX {
            current[DELAYS_MIN - 1] = late;
            current.sort_unstable_by(|one, other| other.cmp(one));
        }
    }

    /// How much longer than its settings say a node waits, if they say `least`.
    pub fn extra(&self, least: Duration) -> Duration {
        let mut all = self.longest.as_flattened().to_vec();
        all.sort_unstable_by(|one, other| other.cmp(one));
        (all[DELAYS_MIN - 1] * DELAY_FACTOR).min(ADAPTIVE_TIMEOUT_MAX.saturating_sub(least))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEAST: Duration = Duration::from_millis(150);

    /// The extra time in milliseconds after delays, each given as its second and its milliseconds.
    fn extra_ms(delays: &[(u64, u64)]) -> u128 {
        let mut learned = Delays::default();
        for (second, late_ms) in delays {
            learned.learn(Moment::ZERO + Duration::from_secs(*second), Duration::from_millis(*late_ms));
        }
        learned.extra(LEAST).as_millis()
    }

    #[test]
    fn a_node_waits_longer_after_several_delays_and_forgets_them_later() {
        assert_eq!(extra_ms(&[]), 0);
        assert_eq!(extra_ms(&[(1, 300), (2, 400)]), 0, "two delays may have other causes");
        let busy = [(1, 300), (30, 200), (31, 250), (32, 4)];
        assert_eq!(extra_ms(&busy), 600);
        assert_eq!(extra_ms(&[&busy[..], &[(61, 4)]].concat()), 600, "they were in the last period");
        assert_eq!(extra_ms(&[&busy[..], &[(61, 4), (122, 0)]].concat()), 0);
    }

    #[test]
    fn no_delay_makes_a_node_wait_longer_than_the_bound() {
        let most = (ADAPTIVE_TIMEOUT_MAX - LEAST).as_millis();
        assert_eq!(extra_ms(&[(1, 4000), (2, 4000), (3, 4000)]), most);
        assert_eq!(extra_ms(&[(1, 9_000_000), (2, 9_000_000), (3, 9_000_000)]), 0, "the machine slept");
    }
}
