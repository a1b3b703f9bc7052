//! The clock of a node. It has its own rate, jumps forward at times, and never goes back.

use crate::prelude::*;

const MILLION: i64 = 1_000_000;

#[derive(Clone, Debug, Default)]
pub struct Clock {
    /// The simulated time of the last jump or change of rate.
    world: Time,
    /// The time that the clock showed at `world`.
    shown: Time,
    /// How much the clock gains on the simulated time, in parts per million. It is negative if the clock loses time.
    drift_ppm: i64,
    /// The sum of all jumps.
    jumped: Time,
}

impl Clock {
    pub fn new(shown: Time) -> Clock {
        Clock { shown, ..Clock::default() }
    }

    pub fn now(&self, world: Time) -> Moment {
        let elapsed = (world - self.world) * self.rate() / MILLION as u64;
        Moment(self.shown + elapsed)
    }

    /// The first simulated time at which the clock shows `moment` or later.
    pub fn when(&self, moment: Moment) -> Time {
        let wanted = moment.0.saturating_sub(self.shown);
        self.world + (wanted * MILLION as u64).div_ceil(self.rate())
    }

    /// How far the clock advances in a million units of simulated time. The duration of a run, multiplied by this
    /// number, fits into 64 bits.
    fn rate(&self) -> u64 {
        (MILLION + self.drift_ppm) as u64
    }

    pub fn jump(&mut self, world: Time, by: Time) {
        *self = Clock { world, shown: self.now(world).0 + by, jumped: self.jumped + by, ..*self };
    }

    pub fn drift(&mut self, world: Time, drift_ppm: i64) {
        *self = Clock { world, shown: self.now(world).0, drift_ppm, ..*self };
    }
}

/// Two imaginary clocks that bound the speed of all nodes' clocks. A jump breaks the operator's guarantee for leases, so
/// both clocks take every node's jumps.
#[derive(Default)]
pub struct ClockBounds {
    fastest: Clock,
    jumped: Time,
}

impl ClockBounds {
    /// Call this after a clock has changed.
    pub fn follow<'a>(&mut self, world: Time, clocks: impl Iterator<Item = &'a Clock> + Clone) {
        self.jumped = clocks.clone().map(|clock| clock.jumped).sum();
        self.fastest.drift(world, clocks.map(|clock| clock.drift_ppm).fold(0, i64::max));
    }

    /// Runs as fast as the fastest node's clock at each moment. Without faults of the clocks, it shows the simulated time.
    pub fn fastest(&self, world: Time) -> Time {
        self.fastest.now(world).0 + self.jumped
    }

    /// Runs as slowly as any clock may.
    pub fn slowest(&self, world: Time) -> Time {
        Clock { drift_ppm: -DRIFT_PPM, ..Clock::new(self.jumped) }.now(world).0
    }
}
