//! Spaces the confirmations of reads while the CPU quota stops this process. Pure.
//!
//! Without a lease, each confirmation costs messages and wakes on several nodes, however few reads share it. A leader spaces its rounds,
//! and a follower its ReadIndex requests. Only the kernel's report of a stop starts this, so no read waits on a node without a quota.

use std::time::Duration;

use raftkv_api::fitness::CORE_MILLICORES;
use raftkv_base::Moment;

use crate::writes::pacing::controller::IntervalController;

/// With a quota of one core, confirmations at this interval take about a tenth of it. A longer interval would gain little.
const INTERVAL_MAX_AT_ONE_CORE: Duration = Duration::from_micros(800);

#[derive(Debug, Default)]
pub struct RoundPacer {
    controller: IntervalController,
    interval_max: Duration,
}

impl RoundPacer {
    /// The time until which the next confirmation collects reads. `None`: it goes out now.
    #[inline]
    pub fn collects_until(&self, now: Moment) -> Option<Moment> {
        self.controller.collects_until(now, self.interval_max)
    }

    /// See [`IntervalController::on_batch`].
    #[inline]
    pub fn on_round(&mut self, now: Moment, reads: usize, overlaps: bool) {
        self.controller.on_batch(now, reads, overlaps);
    }

    pub fn tick(&mut self, now: Moment) {
        self.controller.tick(now);
    }

    /// The quota has lately stopped this process for `time`. A single stop starts the pacing, because each further one would delay
    /// more reads than the interval does. `allowed_millicores` is 0 if the process has not read its quota yet.
    #[cold]
    pub fn on_quota_stop(&mut self, now: Moment, time: Duration, allowed_millicores: u32) {
        self.interval_max = INTERVAL_MAX_AT_ONE_CORE * CORE_MILLICORES / allowed_millicores.max(1);
        // The start comes first, or the stop could begin a probe. The stop then lengthens the first interval.
        self.controller.start(now);
        self.controller.on_quota_stop(now, time);
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        self.controller.check_invariants(turn);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(100);

    /// The time for which a read waits directly after a round, in each period of a quota that stops the process for `stop`.
    fn waits(stop: Duration, allowed_millicores: u32) -> Vec<Duration> {
        let mut pacer = RoundPacer::default();
        let wait_in = |period: u32| {
            let now = Moment::ZERO + PERIOD * period;
            pacer.tick(now);
            pacer.on_quota_stop(now, stop, allowed_millicores);
            pacer.on_round(now, 2 + period as usize % 2, true);
            pacer.collects_until(now).map_or(Duration::ZERO, |until| until.since(now))
        };
        (1..300).map(wait_in).collect()
    }

    #[test]
    fn the_pacing_lasts_from_the_first_stop_on_however_long_the_stops_remain() {
        assert!(waits(PERIOD * 9 / 10, 100).iter().all(|wait| (5..=8).contains(&wait.as_millis())));
    }

    #[test]
    fn a_larger_quota_gets_a_shorter_interval() {
        assert_eq!(waits(PERIOD / 2, 1000).into_iter().max(), Some(INTERVAL_MAX_AT_ONE_CORE));
    }
}
