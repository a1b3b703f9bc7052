//! Spaces the confirmations of reads while the CPU quota stops this process. Pure.
//!
//! Without a lease, each confirmation costs messages and wakes on several nodes, however few reads share it. A leader spaces its rounds,
//! and a follower its ReadIndex requests. Only the kernel's report of a stop starts this, so no read waits on a node without a quota.

use std::time::Duration;

use raftkv_base::Moment;

use super::controller::IntervalController;

/// With a quota of one core, confirmations at this interval take about a tenth of it. A longer interval would gain little.
const INTERVAL_MAX_AT_ONE_CORE: Duration = Duration::from_micros(800);
const CORE_MILLICORES: u32 = 1000;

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
    pub fn on_round(&mut self, now: Moment, is_lone: bool) {
        self.controller.on_batch(now, is_lone);
    }

    pub fn tick(&mut self, now: Moment) {
        self.controller.tick(now);
    }

    /// The quota has lately stopped this process for `time`. A single stop starts the pacing, because each further one would delay
    /// more reads than the interval does. `allowed_millicores` is 0 if the process has not read its quota yet.
    #[cold]
    pub fn on_quota_stop(&mut self, now: Moment, time: Duration, allowed_millicores: u32) {
        self.interval_max = INTERVAL_MAX_AT_ONE_CORE * CORE_MILLICORES / allowed_millicores.max(1);
        self.controller.on_quota_stop_at_once(now, time);
    }
}
