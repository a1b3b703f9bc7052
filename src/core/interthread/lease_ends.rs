//! The ends of the leases that the leader renews without a write. All times are cluster time.
//!
//! Consensus changes the rows: see `replica/time/keep_alives`. The script worker reads them. No thread holds the lock for more
//! than one row.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::RwLock;
use raftkv_base::LeaseId;
use raftkv_kv::{LeaseEnds, LeaseHead};

#[derive(Clone, Copy, Debug)]
pub struct LeaseEnd {
    /// The last renewal without a log entry. It may belong to an earlier lease with the same id, so the row can't just keep
    /// the later of two ends.
    pub renewed_ms: u64,
    pub end_ms: u64,
}

impl LeaseEnd {
    pub fn after(lease: LeaseHead, renewed_ms: u64) -> LeaseEnd {
        LeaseEnd { renewed_ms, end_ms: lease.deadline_ms.max(lease.deadline_from(renewed_ms)) }
    }
}

/// The rows of one term of a leader. A clone shares them.
#[derive(Clone, Debug, Default)]
pub struct EndRows(Arc<RwLock<BTreeMap<LeaseId, LeaseEnd>>>);

impl EndRows {
    /// 0 if this leader has not renewed the lease without a write.
    pub fn renewed_ms(&self, id: LeaseId) -> u64 {
        self.0.read().get(&id).map_or(0, |row| row.renewed_ms)
    }

    pub fn contains(&self, id: LeaseId) -> bool {
        self.0.read().contains_key(&id)
    }

    /// Returns the replaced row.
    pub fn insert(&mut self, id: LeaseId, row: LeaseEnd) -> Option<LeaseEnd> {
        self.0.write().insert(id, row)
    }

    pub fn remove(&mut self, id: LeaseId) -> Option<LeaseEnd> {
        self.0.write().remove(&id)
    }

    /// The least id after `previous`. Without `previous`, it is the least of all ids.
    pub fn id_after(&self, previous: Option<LeaseId>) -> Option<LeaseId> {
        let from = previous.map_or(Bound::Unbounded, Bound::Excluded);
        self.0.read().range((from, Bound::Unbounded)).next().map(|(id, _)| *id)
    }
}

/// The ends of all leases, as far as this node knows them.
#[derive(Debug)]
pub struct KnownEnds {
    pub rows: EndRows,
    /// A new leader renews each inherited lease at this time or later.
    pub renewed_ms_min: u64,
}

impl LeaseEnds for KnownEnds {
    fn end_ms(&self, lease: LeaseHead) -> u64 {
        if lease.is_marked() {
            LeaseEnd::after(lease, self.rows.renewed_ms(lease.id).max(self.renewed_ms_min)).end_ms
        } else {
            lease.deadline_ms
        }
    }
}
