//! Tells which keep-alives have waited in the log for a long entry.
//!
//! A holder sends its next keep-alive only after the reply. So the leader renews the lease when it has applied such a keep-alive.
//! The leader finds these leases by their new marks. A new mark allows no renewal in two cases:
//!
//! - A removal of the mark may follow in the log, and end the lease. The leader must then confirm no further keep-alive.
//! - A logged renewal moves the mark too. If it counted as a keep-alive, other clients' writes could keep a dead holder's lease alive.

use std::collections::BTreeMap;

use raftkv_api::routine::Renewal;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LeaseId, LogIndex};
use raftkv_kv::LeaseHead;

#[derive(Debug, Default)]
pub struct DelayedKeepAlives {
    /// The end of the log at the last tick of a long entry. The keep-alives up to there have waited for that entry.
    until: LogIndex,
    /// The entry that removes the mark of each lease.
    removals: BTreeMap<LeaseId, LogIndex>,
    /// The entry of each logged renewal, by its lease and its time.
    renewals: BTreeMap<(LeaseId, u64), LogIndex>,
}

impl DelayedKeepAlives {
    /// A long entry is partly applied, and the log ends with `last`.
    pub fn on_unfinished_entry(&mut self, last: LogIndex) {
        self.until = last;
    }

    pub fn on_removal_proposed(&mut self, index: LogIndex, leases: &[LeaseId]) {
        self.removals.extend(leases.iter().map(|id| (*id, index)));
    }

    pub fn on_renewals_proposed(&mut self, index: LogIndex, renewals: &[Renewal]) {
        self.renewals.extend(renewals.iter().map(|renewal| ((renewal.lease, renewal.at_ms), index)));
    }

    /// Whether the log may have delayed keep-alives after the entry at `index`.
    pub fn may_follow(&self, index: LogIndex) -> bool {
        index < self.until && !mutant(Guard::DelayedKeepAliveGetsTtl)
    }

    /// Whether the leader may renew `lease`, which has got a new mark from the delayed entries up to `applied`.
    pub fn may_renew(&self, lease: LeaseHead, applied: LogIndex) -> bool {
        let is_ending = self.removals.get(&lease.id).is_some_and(|index| *index > applied)
            && !mutant(Guard::DelayedKeepAliveSeesRemoval);
        let mut renewals = self.renewals.range((lease.id, 0)..=(lease.id, u64::MAX));
        let is_own_renewal = renewals.any(|((_, at_ms), _)| lease.deadline_from(*at_ms) == lease.deadline_ms);
        !is_ending && !is_own_renewal
    }

    /// The leader has seen the marks of the entries up to `noted`.
    pub fn forget_until(&mut self, noted: LogIndex) {
        self.removals.retain(|_, index| *index > noted);
        self.renewals.retain(|_, index| *index > noted);
    }

    /// The leader has seen the marks up to the entry `noted`, and must have forgotten those entries.
    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, noted: LogIndex) {
        let seen = self.removals.values().chain(self.renewals.values()).find(|index| **index <= noted);
        assert_eq!(seen, None, "a removal or a renewal stays, although the marks up to entry {noted} are noted");
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn is_empty(&self) -> bool {
        self.removals.is_empty() && self.renewals.is_empty()
    }
}
