//! Shows a time as date and time of day, in UTC.

use std::fmt;

use jiff::Timestamp;
use jiff::tz::Offset;

/// `2026-12-21 13:09:55 UTC`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Utc {
    pub year: u64,
    pub month: u64,
    pub day: u64,
    pub hour: u64,
    pub minute: u64,
    pub second: u64,
}

impl Utc {
    /// `ms` is Unix time, in milliseconds. A file may hold any number; the calendar ends with the year 9999.
    pub fn of_unix_ms(ms: u64) -> Utc {
        let time = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let time = Offset::UTC.to_datetime(time.unwrap_or(Timestamp::MAX));
        let number = |part: i8| u64::from(part.unsigned_abs());
        Utc {
            year: time.year().unsigned_abs().into(),
            month: number(time.month()),
            day: number(time.day()),
            hour: number(time.hour()),
            minute: number(time.minute()),
            second: number(time.second()),
        }
    }
}

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Utc { year, month, day, hour, minute, second } = self;
        write!(f, "{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02} UTC")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_SECONDS: u64 = 24 * 3600;

    #[test]
    fn a_time_is_shown_as_the_calendar_has_it() {
        let cases = [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_399_999, "2000-02-28 23:59:59 UTC"),
            (951_782_400_000, "2000-02-29 00:00:00 UTC"),
            (951_868_800_000, "2000-03-01 00:00:00 UTC"),
            (1_767_225_599_000, "2025-12-31 23:59:59 UTC"),
            (1_767_225_600_000, "2026-01-01 00:00:00 UTC"),
            (4_107_542_400_000, "2100-03-01 00:00:00 UTC"),
        ];
        for (ms, shown) in cases {
            assert_eq!(Utc::of_unix_ms(ms).to_string(), shown);
        }
        assert_eq!(Utc::of_unix_ms(4_107_542_399_000).to_string(), "2100-02-28 23:59:59 UTC", "no leap year");
        assert_eq!(Utc::of_unix_ms(u64::MAX).year, 9999);
        // Every day follows the day before.
        let mut before = Utc::of_unix_ms(0);
        for day in 1..200_000 {
            let next = Utc::of_unix_ms(day * DAY_SECONDS * 1000);
            let follows = match (next.month, next.day) {
                (1, 1) => (before.year + 1, 12, 31) == (next.year, before.month, before.day),
                (_, 1) => (before.year, before.month + 1) == (next.year, next.month) && before.day >= 28,
                _ => (before.year, before.month, before.day + 1) == (next.year, next.month, next.day),
            };
            assert!(follows, "{next} after {before}");
            before = next;
        }
    }
}
