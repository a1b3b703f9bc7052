//! Leaves gaps for the readers in a series of long entries. Pure.
//!
//! Nobody may read a partly applied entry. If each long entry began in the turn that ends the one before, two clients could keep the
//! state unreadable for ever. Reads, watches, snapshots and the end of abandoned leases would all wait. So the node stops applying for
//! a moment between two entries of such a series. A single long entry causes no gap, because the writes behind it have waited enough.

use std::time::Duration;

use raftkv_base::Moment;
use raftkv_base::guard::{Guard, mutant};

/// A loop retries a read within 10 ms, so a gap must last longer. The gap counts from the start of the turn that ends an entry.
pub(crate) const READ_GAP: Duration = Duration::from_millis(20);
/// The long entries between two gaps take at least this time. So the gaps slow a series down by a tenth at most.
pub(crate) const READ_GAP_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub struct ReadGaps {
    /// A long entry that begins before this time continues the series, because the readers had no whole gap.
    series_until: Moment,
    /// The beginning of the current long entry. `None`: it is the first of its series.
    entry_began_at: Option<Moment>,
    /// The time of the series' long entries since its first entry, or since its last gap.
    /// It stays below [`READ_GAP_INTERVAL`].
    unreadable_for: Duration,
    gap_end: Moment,
}

impl ReadGaps {
    /// The node begins no entry before this time.
    #[inline]
    pub fn gap_end(&self) -> Moment {
        self.gap_end
    }

    pub fn is_in_series(&self, now: Moment) -> bool {
        now < self.series_until
    }

    pub fn on_long_entry_begun(&mut self, now: Moment) {
        self.entry_began_at = self.is_in_series(now).then_some(now);
    }

    pub fn on_long_entry_complete(&mut self, now: Moment) {
        self.unreadable_for = self.entry_began_at.map_or(Duration::ZERO, |at| self.unreadable_for + now.since(at));
        if self.unreadable_for >= READ_GAP_INTERVAL && !mutant(Guard::ReadGapInSeries) {
            self.unreadable_for = Duration::ZERO;
            self.gap_end = now + READ_GAP;
        }
        self.series_until = now.max(self.gap_end) + READ_GAP;
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        turn.check_within("a gap for the readers", self.gap_end, READ_GAP);
        turn.check_within("a series of long entries", self.series_until, 2 * READ_GAP);
        assert!(self.gap_end <= self.series_until, "a gap outlasts its series: {self:?}");
        assert!(self.unreadable_for < READ_GAP_INTERVAL, "the readers have not got their gap: {self:?}");
    }
}
