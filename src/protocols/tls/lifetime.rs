//! The dates of a certificate, and the time to warn about its expiry. Pure.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use raftkv_base::counted;

use crate::limits::CERTIFICATE_WARNING;

/// The warning covers at most this fraction of a lifetime. A regular renewal must come before the warning: Vault's agent renews
/// when 15 % are left, and cert-manager when a third is left.
const WARNING_SHARES: u32 = 10;

#[derive(Clone, Copy, Debug)]
pub(super) struct Lifetime {
    pub start: SystemTime,
    pub expires: SystemTime,
}

impl Lifetime {
    pub fn between(start_s: i64, expires_s: i64) -> Lifetime {
        let time = |seconds: i64| UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or(0));
        Lifetime { start: time(start_s), expires: time(expires_s) }
    }

    /// The time during which both certificates are valid.
    pub fn overlap(self, other: Lifetime) -> Lifetime {
        Lifetime { start: self.start.max(other.start), expires: self.expires.min(other.expires) }
    }

    /// The predicate of a warning, if the expiry is near or past.
    pub fn warning(&self, now: SystemTime) -> Option<String> {
        let Ok(left) = self.expires.duration_since(now) else { return Some("has expired".to_string()) };
        let share = self.expires.duration_since(self.start).unwrap_or_default() / WARNING_SHARES;
        (left <= share.min(CERTIFICATE_WARNING))
            .then(|| format!("expires within {}", counted(left.as_secs() / 86_400 + 1, "day", "days")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_starts_in_the_last_tenth_and_at_most_30_days_before_the_expiry() {
        for (hours, warning_hours) in [(10, 1), (20 * 24, 48), (90 * 24, 9 * 24), (730 * 24, 30 * 24)] {
            let lifetime = Lifetime::between(0, hours * 3600);
            let first = lifetime.expires - Duration::from_secs(warning_hours * 3600);
            assert_eq!(lifetime.warning(first - Duration::from_secs(1)), None);
            assert!(lifetime.warning(first).unwrap().starts_with("expires within"));
            assert_eq!(lifetime.warning(lifetime.expires + Duration::from_secs(1)).unwrap(), "has expired");
        }
    }

    #[test]
    fn a_renewal_at_85_percent_of_any_lifetime_comes_before_the_warning() {
        for hours in [1, 24, 7 * 24, 90 * 24, 150 * 24, 730 * 24] {
            let lifetime = Lifetime::between(0, hours * 3600);
            assert_eq!(lifetime.warning(lifetime.start + Duration::from_hours(hours.cast_unsigned()) * 85 / 100), None);
        }
    }
}
