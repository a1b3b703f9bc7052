//! Decides whether a resource keeps growing. Pure.
//!
//! The rule drops the warm-up, and cuts the other samples into three periods of equal length. Each period has a low level
//! and a high level. A resource keeps growing if one of these levels rises by more than a tolerance from the first period
//! to the second, and again from the second to the third.
//!
//! A single step, such as a cache that fills, raises a level only once. A saw-tooth raises no level, if a period is longer
//! than a tooth. The high level shows a leak that is visible only part of the time, for example while a node leads.
//!
//! The rule misses a leak that stays within the tolerance, or that begins in the last period.

use std::time::Duration;

const PERIODS: usize = 3;
const PERIOD_SAMPLES_MIN: usize = 10;
/// The levels are percentiles, because a single outlier would move a minimum or a maximum.
const LOW_PERCENTILE: usize = 10;
const HIGH_PERCENTILE: usize = 90;

#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// The time since the start of the load.
    pub at: Duration,
    pub value: f64,
}

/// The rise from one period to the next that counts as noise. The larger of the two amounts applies.
#[derive(Clone, Copy, Debug)]
pub struct Tolerance {
    pub absolute: f64,
    /// A share of the earlier level.
    pub share: f64,
}

/// The part of a run that the rule judges.
#[derive(Clone, Copy, Debug)]
pub struct Span {
    warm_up: Duration,
    period: Duration,
}

impl Span {
    /// The warm-up is the time that bounded stores need to fill. A shorter run than this can't tell them from a leak.
    pub fn run_min(warm_up: Duration) -> Duration {
        3 * warm_up
    }

    /// Returns `None` if the run is too short to judge.
    pub fn for_run(run: Duration, warm_up: Duration) -> Option<Span> {
        (run >= Span::run_min(warm_up)).then(|| Span { warm_up, period: (run - warm_up) / PERIODS as u32 })
    }

    /// Returns `None` if a period has too few samples.
    pub fn levels(self, samples: &[Sample]) -> Option<Levels> {
        let mut levels = Levels::default();
        for period in 0..PERIODS {
            let start = self.warm_up + self.period * period as u32;
            let inside = samples.iter().filter(|sample| (start..start + self.period).contains(&sample.at));
            let mut values: Vec<f64> = inside.map(|sample| sample.value).collect();
            if values.len() < PERIOD_SAMPLES_MIN {
                return None;
            }
            values.sort_by(f64::total_cmp);
            levels.low[period] = values[values.len() * LOW_PERCENTILE / 100];
            levels.high[period] = values[values.len() * HIGH_PERCENTILE / 100];
        }
        Some(levels)
    }
}

/// The levels of a resource in each period.
#[derive(Clone, Copy, Debug, Default)]
pub struct Levels {
    pub low: [f64; PERIODS],
    pub high: [f64; PERIODS],
}

impl Levels {
    pub fn keep_growing(&self, tolerance: Tolerance) -> bool {
        let rises = |pair: &[f64]| pair[1] - pair[0] > tolerance.absolute.max(tolerance.share * pair[0]);
        self.low.windows(2).all(rises) || self.high.windows(2).all(rises)
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::Random;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const TOLERANCE: Tolerance = Tolerance { absolute: 2.0, share: 0.02 };

    fn span() -> Span {
        Span::for_run(90 * MINUTE, 20 * MINUTE).unwrap()
    }

    /// `value` gets the time in minutes.
    fn samples(minutes: u64, mut value: impl FnMut(f64) -> f64) -> Vec<Sample> {
        let sample = |second: u64| Sample { at: Duration::from_secs(second), value: value(second as f64 / 60.0) };
        (0..minutes * 60).step_by(2).map(sample).collect()
    }

    fn keeps_growing(value: impl FnMut(f64) -> f64) -> bool {
        span().levels(&samples(90, value)).unwrap().keep_growing(TOLERANCE)
    }

    #[test]
    fn growth_during_the_warm_up_is_no_leak() {
        assert!(!keeps_growing(|minute| 10.0 * minute.min(20.0)));
    }

    #[test]
    fn a_history_that_reaches_its_limit_after_the_warm_up_is_no_leak() {
        assert!(!keeps_growing(|minute| 50.0 + 2.0 * minute.min(40.0)));
    }

    #[test]
    fn a_single_step_is_no_leak() {
        for step_minute in 0..90 {
            assert!(!keeps_growing(|minute| if minute < f64::from(step_minute) { 50.0 } else { 500.0 }));
        }
    }

    #[test]
    fn a_saw_tooth_is_no_leak() {
        for tooth_minutes in (1..=23).map(f64::from) {
            assert!(!keeps_growing(|minute| 100.0 + 30.0 * (minute / tooth_minutes).fract()), "{tooth_minutes}");
        }
    }

    #[test]
    fn noise_and_growing_outliers_are_no_leak() {
        for seed in 0..50 {
            let mut random = Random::new(seed);
            let noisy = |minute| if random.below(50) == 0 { 100.0 * minute } else { 100.0 + random.below(30) as f64 };
            assert!(!keeps_growing(noisy), "seed {seed}");
        }
    }

    #[test]
    fn one_descriptor_for_each_replaced_machine_is_a_leak() {
        assert!(keeps_growing(|minute| 30.0 + (minute / 3.0).floor()));
    }

    #[test]
    fn a_slow_leak_shows_below_a_saw_tooth_and_noise() {
        for seed in 0..50 {
            let mut random = Random::new(seed);
            let leaking = |minute: f64| 100.0 + 0.25 * minute + 30.0 * (minute / 4.0).fract() + random.below(10) as f64;
            assert!(keeps_growing(leaking), "seed {seed}");
        }
    }

    #[test]
    fn a_leak_that_is_visible_a_third_of_the_time_is_found() {
        assert!(keeps_growing(|minute| if minute % 9.0 < 3.0 { 100.0 + minute } else { 50.0 }));
    }

    #[test]
    fn a_short_run_and_missing_samples_get_no_verdict() {
        assert!(Span::for_run(59 * MINUTE, 20 * MINUTE).is_none());
        assert!(Span::for_run(60 * MINUTE, 20 * MINUTE).is_some());
        assert!(span().levels(&samples(60, |_| 1.0)).is_none());
    }
}
