//! Plans the moments at which the requests of an open loop are due. Reads no clock.

use std::time::Duration;

use raftkv_base::Random;

use crate::plan::fraction;

/// How an open loop spreads its requests over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrivals {
    /// All gaps are equal. A server that keeps up never sees two requests at once.
    Even,
    /// The gaps are independent and exponentially distributed, as with many unrelated clients. The same seed gives the
    /// same moments.
    Poisson { seed: u64 },
}

/// The moments depend on no answer, so a slow server can't slow its load down.
pub(crate) struct Schedule {
    per_second: f64,
    /// `None`: the gaps are even.
    random: Option<Random>,
    /// The moment of the next request, in mean gaps since the start.
    elapsed_gaps: f64,
}

impl Schedule {
    pub fn new(per_second: f64, arrivals: Arrivals) -> Schedule {
        let random = match arrivals {
            Arrivals::Even => None,
            // The plan draws its keys from the same seed. A key must not depend on the gap before its request.
            Arrivals::Poisson { seed } => Some(Random::new(!seed)),
        };
        let mut schedule = Schedule { per_second, random, elapsed_gaps: 0.0 };
        if schedule.random.is_some() {
            // The first moment is random too. A request at the very start would always wait for its connection.
            schedule.advance();
        }
        schedule
    }

    /// The time from the start until the next request is due.
    pub fn due(&self) -> Duration {
        Duration::from_secs_f64(self.elapsed_gaps / self.per_second)
    }

    pub fn advance(&mut self) {
        self.elapsed_gaps += match &mut self.random {
            Some(random) => -(1.0 - fraction(random)).ln(),
            None => 1.0,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first 10,000 gaps at 1,000 requests a second.
    fn gaps_ms(arrivals: Arrivals) -> Vec<f64> {
        let mut schedule = Schedule::new(1000.0, arrivals);
        let gap_ms = |_| {
            let before = schedule.due();
            schedule.advance();
            (schedule.due() - before).as_secs_f64() * 1000.0
        };
        (0..10_000).map(gap_ms).collect()
    }

    #[test]
    fn even_arrivals_have_equal_gaps() {
        assert!(gaps_ms(Arrivals::Even).iter().all(|gap| (gap - 1.0).abs() < 1e-5));
    }

    #[test]
    fn poisson_arrivals_have_exponential_gaps_at_the_mean_rate() {
        let gaps = gaps_ms(Arrivals::Poisson { seed: 1 });
        let mean = gaps.iter().sum::<f64>() / gaps.len() as f64;
        assert!((mean - 1.0).abs() < 0.03, "{mean}");
        for bound in [0.1_f64, 1.0, 3.0] {
            let longer = gaps.iter().filter(|gap| **gap > bound).count() as f64 / gaps.len() as f64;
            assert!((longer - (-bound).exp()).abs() < 0.015, "a share of {longer} exceeds {bound} ms");
        }
    }

    #[test]
    fn the_seed_decides_the_moments() {
        let gaps = |seed| gaps_ms(Arrivals::Poisson { seed });
        assert!(gaps(1) == gaps(1) && gaps(1) != gaps(2));
    }
}
