//! The expiring keys in the order of their expiries, and then of their bytes. Pure.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::tables::{ExpiringKey, KeyExpiry};

#[derive(Debug, Default)]
pub struct KeysByExpiry {
    with_deadline: BTreeSet<ListedKey>,
    with_lease: BTreeSet<ListedKey>,
}

/// Repeats the first bytes of its order, so that a search rarely follows the pointer.
#[derive(Debug, PartialEq, Eq)]
struct ListedKey {
    /// The deadline or the lease, then the first 16 bytes of the key, big-endian and padded with zeros.
    head: [u64; 3],
    expiring: Arc<ExpiringKey>,
}

impl KeysByExpiry {
    pub fn is_empty(&self) -> bool {
        self.with_deadline.is_empty() && self.with_lease.is_empty()
    }

    pub fn first_deadline_ms(&self) -> Option<u64> {
        self.with_deadline.first().map(|first| first.head[0])
    }

    /// The keys with this `expiry`, from `start` on.
    pub fn with(&self, expiry: KeyExpiry, start: &[u8]) -> impl Iterator<Item = &Arc<ExpiringKey>> + use<'_> {
        let start = ListedKey::from_key(Arc::new(ExpiringKey { expiry, key: start.into() }));
        let keys = if expiry.lease().is_some() { &self.with_lease } else { &self.with_deadline };
        keys.range(start..).map(|listed| &listed.expiring).take_while(move |expiring| expiring.expiry == expiry)
    }

    pub fn insert(&mut self, expiring: Arc<ExpiringKey>) {
        self.set_for(expiring.expiry).insert(ListedKey::from_key(expiring));
    }

    pub fn remove(&mut self, expiring: Arc<ExpiringKey>) {
        self.set_for(expiring.expiry).remove(&ListedKey::from_key(expiring));
    }

    fn set_for(&mut self, expiry: KeyExpiry) -> &mut BTreeSet<ListedKey> {
        if expiry.lease().is_some() { &mut self.with_lease } else { &mut self.with_deadline }
    }
}

impl ListedKey {
    fn from_key(expiring: Arc<ExpiringKey>) -> ListedKey {
        let mut start = [0; size_of::<u128>()];
        let length = expiring.key.len().min(start.len());
        start[..length].copy_from_slice(&expiring.key[..length]);
        let start = u128::from_be_bytes(start);
        let expiry = match expiring.expiry {
            KeyExpiry::DeadlineMs(deadline_ms) => deadline_ms,
            KeyExpiry::Lease(id) => id.0,
        };
        ListedKey { head: [expiry, (start >> u64::BITS) as u64, start as u64], expiring }
    }
}

impl Ord for ListedKey {
    #[inline(always)]
    fn cmp(&self, other: &ListedKey) -> Ordering {
        // Two plain branches take fewer instructions than a comparison with three results.
        for (own, others) in self.head.iter().zip(&other.head) {
            if own > others {
                return Ordering::Greater;
            }
            if own != others {
                return Ordering::Less;
            }
        }
        self.expiring.key.cmp(&other.expiring.key)
    }
}

impl PartialOrd for ListedKey {
    fn partial_cmp(&self, other: &ListedKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::LeaseId;

    use super::*;

    /// All nodes must expire the keys of one deadline or lease in the same order as earlier versions.
    #[test]
    fn the_keys_with_the_same_expiry_come_in_the_order_of_their_bytes() {
        let sorted: [&[u8]; 7] =
            [b"\0", b"a", b"a\0", b"a\0\0b", b"aaaaaaaab", b"aaaaaaaabaaaaaaa\0", b"aaaaaaaabaaaaaaa\xff"];
        let (mut keys, expiries) = (
            KeysByExpiry::default(),
            [KeyExpiry::DeadlineMs(7), KeyExpiry::Lease(LeaseId(7)), KeyExpiry::DeadlineMs(8)],
        );
        for (expiry, key) in
            expiries.into_iter().flat_map(|expiry| sorted.into_iter().rev().map(move |key| (expiry, key)))
        {
            keys.insert(Arc::new(ExpiringKey { expiry, key: key.into() }));
        }
        assert!(expiries.into_iter().all(|expiry| keys.with(expiry, &[]).map(|expiring| &*expiring.key).eq(sorted)));
        assert_eq!(keys.first_deadline_ms(), Some(7));
    }
}
