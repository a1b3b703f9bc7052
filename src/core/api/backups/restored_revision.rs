//! Chooses the first revision of a restored or recovered cluster. Pure.
//!
//! Clients remember revisions, so a new cluster must begin above all earlier clusters. A restore knows nothing of other restores,
//! so only the time of day can order them. With a fixed gap, an older backup would begin below a cluster that was restored twice.
//!
//! | case | first revision |
//! |---|---|
//! | usually | the *short scale*: [`RESTORE_REVISION_GAP`], and [`SHORT_REVISIONS_PER_MS`] for each ms since 2026 |
//! | the source is ahead of the short scale | the *long scale*: [`RESTORE_REVISIONS_PER_MS`] for each ms since 1970 |
//! | the source is ahead of both, or the clock is wrong | at least [`RESTORE_REVISION_GAP`] above the source |
//!
//! Versions up to 0.3.0 have only the long scale. Each result has the mark of [`Revision::follows_restore`].

use raftkv_base::Revision;
use raftkv_base::limits::{RESTORE_REVISION_GAP, RESTORE_REVISIONS_PER_MS};

/// Lua's JSON library rounds a number to 14 digits.
pub const SHORT_REVISION_MAX: Revision = Revision(99_999_999_999_999);
/// A cluster stays below the short scale while its average rate of writes since its restore is lower than this. A higher rate would
/// use up the 14 digits sooner: this one reaches 15 digits in November 2046. A later version must never lower it.
pub const SHORT_REVISIONS_PER_MS: u64 = 150;
/// The clock that has dated the source may be this far ahead of a right clock.
const CLOCK_SKEW_MS_MAX: u64 = 60_000;
/// The same for a source that has headroom below the short scale. A gap would put the cluster months ahead of later restores.
const SHORT_SCALE_SKEW_MS_MAX: u64 = 24 * 3_600_000;
const YEAR_2020_MS: u64 = 1_577_836_800_000;
const YEAR_2026_MS: u64 = 1_767_225_600_000;

/// The lower bounds of a first revision, apart from its source.
#[derive(Clone, Copy, Debug)]
pub struct RevisionFloor {
    /// Unix time, in milliseconds.
    pub now_ms: u64,
    /// Clients may have seen this revision, also in another cluster than the source's.
    pub above: Revision,
}

impl RevisionFloor {
    /// The source had the revision `source` at the Unix time `taken_ms`. `None`: no revision is high enough.
    pub fn first_revision(self, source: Revision, taken_ms: u64) -> Option<Revision> {
        let first = self.after_source(source.0, taken_ms)?;
        if first > self.above.0 {
            return Some(Revision(first));
        }
        // The distance grows with the time, so that two restores with the same bound stay in order.
        let (shifted, long) = (self.above.0.checked_add(short_scale(self.now_ms))?, long_scale(self.now_ms));
        Some(Revision(if shifted > SHORT_REVISION_MAX.0 && long > self.above.0 { long } else { shifted }))
    }

    fn after_source(self, source: u64, taken_ms: u64) -> Option<u64> {
        let (short, long) = (short_scale(self.now_ms), long_scale(self.now_ms));
        let by_age = long_scale(self.now_ms.saturating_sub(taken_ms));
        let is_clock_plausible = self.now_ms >= taken_ms.saturating_sub(CLOCK_SKEW_MS_MAX).max(YEAR_2020_MS);
        // The old cluster went on after its backup, so it needs headroom below the scale. It gets at least half the rate: with the
        // whole rate, a backup right after a restore and a quick import would never return to the short scale.
        let fits_short_scale = source < short.midpoint(short_scale(taken_ms.min(self.now_ms)));
        if self.now_ms >= taken_ms.saturating_sub(SHORT_SCALE_SKEW_MS_MAX).max(YEAR_2026_MS) && fits_short_scale {
            Some(short)
        } else if is_clock_plausible && !fits_short_scale && long > source.saturating_add(by_age) {
            Some(long)
        } else {
            Some(source.checked_add(RESTORE_REVISION_GAP.saturating_add(by_age))?.max(short))
        }
    }
}

fn short_scale(unix_ms: u64) -> u64 {
    unix_ms.saturating_sub(YEAR_2026_MS).saturating_mul(SHORT_REVISIONS_PER_MS).saturating_add(RESTORE_REVISION_GAP)
}

fn long_scale(unix_ms: u64) -> u64 {
    unix_ms.saturating_mul(RESTORE_REVISIONS_PER_MS)
}

/// Whether the cluster that has begun with the revision `first` may have been restored after this Unix time.
pub fn is_restored_after(first: Revision, date_ms: u64) -> bool {
    first.0 > if first.0 >= long_scale(YEAR_2020_MS) { long_scale(date_ms) } else { short_scale(date_ms) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_MINUTES: u64 = 365 * 24 * 60;

    /// Minute 0 is in January 2027.
    fn at(minute: u64) -> u64 {
        1_800_000_000_000 + minute * 60_000
    }

    fn restore_above(above: u64, source: u64, taken: u64, now: u64) -> u64 {
        let floor = RevisionFloor { now_ms: at(now), above: Revision(above) };
        floor.first_revision(Revision(source), at(taken)).unwrap().0
    }

    fn restore(source: u64, taken: u64, now: u64) -> u64 {
        restore_above(0, source, taken, now)
    }

    fn is_short(revision: u64) -> bool {
        Revision(revision).follows_restore() && Revision(revision) <= SHORT_REVISION_MAX
    }

    #[test]
    fn yearly_restores_of_a_busy_cluster_keep_14_digits_until_2046() {
        let mut revision = 7;
        for minute in (0..20).map(|year| year * YEAR_MINUTES) {
            let first = restore(revision, minute, minute);
            assert!(first > revision && is_short(first), "{first}");
            revision = first + 149_000 * 60 * YEAR_MINUTES;
        }
        assert!(restore(7, 0, 20 * YEAR_MINUTES) > revision);
    }

    #[test]
    fn an_old_backup_begins_above_a_cluster_that_was_restored_twice() {
        let once = restore(7, 0, 1);
        let twice = restore(once + 100, 2, 3);
        assert!([once + 100, twice, twice + 100, restore(7, 0, 4)].is_sorted());
    }

    #[test]
    fn a_source_ahead_of_the_short_scale_gets_the_long_scale_or_a_gap() {
        for source in [restore(7, 0, 2), SHORT_REVISION_MAX.0, at(0) * 1000] {
            assert_eq!(restore(source, 1, 2), at(2) * 1000);
        }
        assert_eq!(restore(1 << 60, 1, 1), (1 << 60) + RESTORE_REVISION_GAP);
    }

    #[test]
    fn neither_a_burst_of_writes_nor_a_wrong_clock_makes_revisions_long() {
        let first = restore(7, 0, 1);
        assert_eq!(restore(first + 1_000_000, 1, 2), restore(7, 0, 2));
        assert_eq!(restore(first, 3, 2), restore(7, 0, 2));
        assert_eq!(restore(first, 600, 2), restore(7, 0, 2));
        assert_eq!(restore(7, 100, 1), first);
        assert_eq!(restore(first, 100, 0), first + RESTORE_REVISION_GAP);
    }

    #[test]
    fn restores_begin_above_a_named_revision_and_stay_in_order() {
        for above in [9, 50_000_000_000_000, at(0) * 1000, 1 << 60] {
            let [first, second] = [1, 2].map(|now| restore_above(above, 7, 0, now));
            assert!(above < first && first + 1_000_000 < second, "{above}");
            assert_eq!(is_short(first), above < SHORT_REVISION_MAX.0);
        }
    }

    #[test]
    fn both_scales_tell_the_date_of_the_restore() {
        for first in [restore(7, 0, 1), at(1) * 1000] {
            assert_eq!([0, at(1) - 1, at(1)].map(|ms| is_restored_after(Revision(first), ms)), [true, true, false]);
        }
        assert!(!is_restored_after(Revision::ZERO, 0));
    }
}
