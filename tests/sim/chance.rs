//! How the simulator draws random numbers. All of them come from one seed and are integers, so that no machine rounds
//! differently.

use crate::prelude::*;

/// A probability, in millionths.
pub type PerMillion = u32;

pub trait Chance {
    fn happens(&mut self, rate: PerMillion) -> bool;
    fn one_in(&mut self, times: u64) -> bool;
    /// Uniform in `low..=high`.
    fn within(&mut self, low: u64, high: u64) -> u64;
    /// A number in `low..=high`, mostly near `low`: the upper bound is drawn first, and each doubling of `low` is
    /// equally likely.
    fn skewed(&mut self, low: u64, high: u64) -> u64;
    fn index(&mut self, length: usize) -> usize;
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T;
    fn try_pick<T: Clone>(&mut self, choices: &[T]) -> Option<T>;
    fn shuffle<T>(&mut self, items: &mut [T]);
    /// A separate generator for a part of the world. So the draws of one part do not change those of another.
    fn split(&mut self) -> Random;
}

impl Chance for Random {
    fn happens(&mut self, rate: PerMillion) -> bool {
        rate > 0 && self.below(1_000_000) < u64::from(rate)
    }

    fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    fn within(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    fn skewed(&mut self, low: u64, high: u64) -> u64 {
        if high <= low {
            return low;
        }
        let doublings = u64::from((high / low.max(1)).max(1).ilog2());
        let ceiling = low.max(1) << self.below(doublings + 1);
        self.within(low, (ceiling * 2).min(high))
    }

    fn index(&mut self, length: usize) -> usize {
        self.below(length as u64) as usize
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())].clone()
    }

    fn try_pick<T: Clone>(&mut self, choices: &[T]) -> Option<T> {
        (!choices.is_empty()).then(|| self.pick(choices))
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        for at in (1..items.len()).rev() {
            items.swap(at, self.index(at + 1));
        }
    }

    fn split(&mut self) -> Random {
        Random::new(self.next())
    }
}

/// How long something takes: mostly between `low` and `high`, and sometimes much longer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delay {
    pub low: Time,
    pub high: Time,
    pub tail_rate: PerMillion,
    pub tail_high: Time,
}

impl Delay {
    pub fn draw(&self, random: &mut Random) -> Time {
        // One random number decides both questions, because this function is called more often than any other.
        let drawn = random.next();
        if self.tail_rate > 0 && drawn % 1_000_000 < u64::from(self.tail_rate) {
            return random.within(self.high, self.tail_high.max(self.high));
        }
        self.low + ((u128::from(drawn) * u128::from(self.high - self.low + 1)) >> 64) as u64
    }
}
