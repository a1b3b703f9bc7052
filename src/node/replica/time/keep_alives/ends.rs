//! The leader's table of the ends of marked leases. All times are cluster time.

use std::collections::BTreeSet;

use raftkv_base::LeaseId;
use raftkv_base::guard::{Guard, mutant};
use raftkv_interthread::lease_ends::{EndRows, LeaseEnd};
use raftkv_kv::{LeaseHead, View};

/// Most rows that one call of [`EndTable::prune`] checks for a revoked lease.
const PRUNED_AT_ONCE_MAX: usize = 8192;

#[derive(Debug, Default)]
pub struct EndTable {
    rows: EndRows,
    /// One element for each row.
    by_end: BTreeSet<(u64, LeaseId)>,
    /// The last row that [`EndTable::prune`] has checked.
    pruned_until: Option<LeaseId>,
}

impl EndTable {
    /// The end of a marked lease.
    pub fn end_ms(&self, lease: LeaseHead) -> u64 {
        LeaseEnd::after(lease, self.rows.renewed_ms(lease.id)).end_ms
    }

    pub fn contains(&self, id: LeaseId) -> bool {
        self.rows.contains(id)
    }

    pub fn rows(&self) -> &EndRows {
        &self.rows
    }

    pub fn renew(&mut self, lease: LeaseHead, now_ms: u64) {
        if !mutant(Guard::RenewalRemembered) {
            self.set(lease, now_ms);
        }
    }

    /// A keep-alive in the log has marked `lease`, or has raised its deadline.
    pub fn on_marked(&mut self, lease: LeaseHead) {
        self.set(lease, self.rows.renewed_ms(lease.id));
    }

    fn set(&mut self, lease: LeaseHead, renewed_ms: u64) {
        let row = LeaseEnd::after(lease, renewed_ms);
        if let Some(old) = self.rows.insert(lease.id, row) {
            self.by_end.remove(&(old.end_ms, lease.id));
        }
        self.by_end.insert((row.end_ms, lease.id));
    }

    pub fn remove(&mut self, id: LeaseId) {
        if let Some(row) = self.rows.remove(id) {
            self.by_end.remove(&(row.end_ms, id));
        }
    }

    #[inline]
    pub fn first_end_ms(&self) -> Option<u64> {
        self.by_end.first().map(|(end_ms, _)| *end_ms)
    }

    /// The leases that have ended by `now_ms`, the earliest first. Some of them may have been revoked.
    pub fn ended(&self, now_ms: u64) -> impl Iterator<Item = LeaseId> {
        self.by_end.iter().take_while(move |(end_ms, _)| *end_ms <= now_ms).map(|(_, id)| *id)
    }

    /// Removes some rows of revoked leases. With long TTLs, such rows would otherwise pile up. Each marked lease must have its row.
    pub fn prune(&mut self, view: View<'_>) {
        let surplus = self.len().saturating_sub(view.marked_lease_count());
        for _ in 0..surplus.min(PRUNED_AT_ONCE_MAX) {
            self.pruned_until = self.rows.id_after(self.pruned_until);
            if let Some(id) = self.pruned_until.filter(|id| !is_marked(view, *id)) {
                self.remove(id);
            }
        }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.by_end.len()
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self) {
        let rowless = self.by_end.iter().find(|(_, id)| !self.rows.contains(*id));
        assert_eq!(rowless, None, "the end of a lease has no row");
        let rows = std::iter::successors(self.rows.id_after(None), |id| self.rows.id_after(Some(*id))).count();
        assert_eq!(self.by_end.len(), rows, "the numbers of the ends and of the rows differ");
    }
}

pub fn is_marked(view: View<'_>, id: LeaseId) -> bool {
    view.live_lease(id).is_ok_and(LeaseHead::is_marked)
}
