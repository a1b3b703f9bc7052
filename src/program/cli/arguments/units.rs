//! Options whose name has a unit, such as `--timeout-ms`. A bare number counts in that unit, and any other unit is converted.

use std::ops::RangeInclusive;
use std::time::Duration;

use raftkv_base::{parse_duration, parse_size};

#[derive(Clone, Copy)]
pub enum Unit {
    Time(Duration),
    Size { bytes: u64 },
}

impl Unit {
    pub const US: Unit = Unit::Time(Duration::from_micros(1));
    pub const MS: Unit = Unit::Time(Duration::from_millis(1));
    pub const SECONDS: Unit = Unit::Time(Duration::from_secs(1));
    pub const HOURS: Unit = Unit::Time(Duration::from_hours(1));
    pub const DAYS: Unit = Unit::Time(Duration::from_hours(24));
    pub const BYTES: Unit = Unit::Size { bytes: 1 };
    pub const MIB: Unit = Unit::Size { bytes: 1 << 20 };

    /// Parses a quantity in `range`.
    pub fn within(self, range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, String> + Clone {
        move |text| self.count(text).filter(|count| range.contains(count)).ok_or_else(|| self.advice(&range))
    }

    /// Parses any quantity. A node checks `range` later, because a value outside is an error of the configuration, not of usage.
    pub fn advising(self, range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, String> + Clone {
        move |text| self.count(text).ok_or_else(|| self.advice(&range))
    }

    /// Rounds up, so that a small value never becomes the 0 that turns a limit off.
    fn count(self, text: &str) -> Option<u64> {
        if let Ok(number) = text.trim().parse() {
            return Some(number);
        }
        match self {
            Unit::Time(unit) => parse_duration(text)?.as_micros().div_ceil(unit.as_micros()).try_into().ok(),
            Unit::Size { bytes } => parse_size(text).filter(|size| *size < u64::MAX).map(|size| size.div_ceil(bytes)),
        }
    }

    fn advice(self, range: &RangeInclusive<u64>) -> String {
        let examples = match self {
            Unit::Time(_) => "500ms, 1.5s, 1h30m or 7d",
            Unit::Size { .. } => "100MB or 1.5GiB",
        };
        let end = if *range.end() == u64::MAX { "on".to_string() } else { format!("to {}", range.end()) };
        format!("use a whole number from {} {end}, or as much with a unit, as in {examples}", range.start())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quantity_is_rounded_up_to_the_unit_of_its_option() {
        assert_eq!(["250", "1.5s", "1us", "0s"].map(Unit::MS.within(0..=2000)), [250, 1500, 1, 0].map(Ok));
        assert_eq!(["7", "1.5GiB", "100MB", "1kB"].map(Unit::MIB.within(0..=2000)), [7, 1536, 96, 1].map(Ok));
    }

    #[test]
    fn a_refusal_names_the_range_and_the_grammar() {
        for wrong in ["", "0", "1,000", "10M", "-1", "5s", "99999999999999GiB"] {
            let why = Unit::BYTES.within(1..=u64::MAX)(wrong).unwrap_err();
            assert!(why.contains("from 1 on") && why.contains("1.5GiB"), "{wrong:?}: {why}");
        }
    }
}
