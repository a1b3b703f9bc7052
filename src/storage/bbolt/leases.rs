//! Translates leases and the TTLs of keys into etcd's leases. No key expires early, and no expiring key becomes permanent.
//!
//! | in raftkv | in etcd |
//! |---|---|
//! | a live lease | the same id and TTL |
//! | a key with its own TTL | a *substitute*: a new lease for all keys with about the same remaining time |
//! | a key of an expired lease | the shortest substitute, so that no keep-alive can revive the lease |
//!
//! No lease gets a remaining time. Without checkpoints, etcd would renew the lease only by that time at each keep-alive.

use std::collections::BTreeMap;
use std::ops::Bound;

use raftkv_base::LeaseId;
use raftkv_base::limits::TTL_MAX;
use raftkv_kv::{KeyExpiry, LeaseHead};

use crate::schema::Lease;

/// The substitutes take the free ids after this one.
const SUBSTITUTES_AFTER: u64 = u64::from_be_bytes(*b"raftkv\0\0");
/// The TTL of a substitute has at most this many significant bits. So it grows by less than 0.2 %, and there are fewer than 11,000
/// substitutes. With a lease for each key, etcd would expire only 1,000 keys a second.
const TTL_BITS: u32 = 10;

pub struct EtcdLeases {
    cluster_time_ms: u64,
    /// The TTL of each lease, also of the substitutes. `None`: the lease has expired.
    ttls_s: BTreeMap<LeaseId, Option<u32>>,
    /// The substitute for each TTL.
    substitutes: BTreeMap<u32, LeaseId>,
    last_substitute: LeaseId,
}

impl EtcdLeases {
    pub fn new(cluster_time_ms: u64) -> EtcdLeases {
        let last_substitute = LeaseId(SUBSTITUTES_AFTER);
        EtcdLeases { cluster_time_ms, ttls_s: BTreeMap::new(), substitutes: BTreeMap::new(), last_substitute }
    }

    /// `None`: no state has such a lease.
    pub fn add(&mut self, lease: LeaseHead) -> Option<()> {
        let ttl_s = (self.cluster_time_ms < lease.deadline_ms).then(|| whole_seconds(lease.ttl_ms));
        let is_new = self.ttls_s.insert(lease.id, ttl_s).is_none();
        (is_new && lease.id.0 != 0).then_some(())
    }

    /// The lease for a key with this expiry. Call this only after the last [`EtcdLeases::add`].
    pub fn assign(&mut self, expiry: KeyExpiry) -> LeaseId {
        let remaining_ms = match expiry {
            KeyExpiry::Lease(id) if self.ttls_s.get(&id).is_some_and(Option::is_some) => return id,
            KeyExpiry::Lease(_) => 0,
            // A deadline lies one millisecond after the end of its TTL.
            KeyExpiry::DeadlineMs(deadline_ms) => deadline_ms.saturating_sub(self.cluster_time_ms).saturating_sub(1),
        };
        let remaining_s = whole_seconds(remaining_ms);
        let ttl_s = remaining_s.next_multiple_of(1 << (remaining_s.ilog2() + 1).saturating_sub(TTL_BITS));
        *self.substitutes.entry(ttl_s).or_insert_with(|| {
            self.last_substitute.0 += 1;
            while self.ttls_s.contains_key(&self.last_substitute) {
                self.last_substitute.0 += 1;
            }
            self.ttls_s.insert(self.last_substitute, Some(ttl_s));
            self.last_substitute
        })
    }

    pub fn has_substitutes(&self) -> bool {
        !self.substitutes.is_empty()
    }

    /// The lease with the least id after `id`.
    pub fn after(&self, id: LeaseId) -> Option<Lease> {
        let mut later = self.ttls_s.range((Bound::Excluded(id), Bound::Unbounded));
        later.find_map(|(id, ttl_s)| Some(Lease { id: id.0, ttl_s: i64::from((*ttl_s)?), remaining_s: 0 }))
    }
}

fn whole_seconds(ms: u64) -> u32 {
    ms.div_ceil(1000).clamp(1, TTL_MAX.as_secs()) as u32
}
