//! One page of the list of leases. It travels as a routine, and `kv::expiry::listing` makes it.
//!
//! ```text
//! page   | list of: id, TTL in ms, ms left, number of keys, option: owner | option: id |
//! ```

use raftkv_base::LeaseId;
use raftkv_base::limits::FOUND_OVERHEAD_BYTES;

use crate::encoding::packing::{Pack, Unpacker};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeasePage {
    /// In the order of their ids.
    pub leases: Vec<ListedLease>,
    /// The next page begins after this id. `None`: this page is the last one. An earlier page may be empty.
    pub next_after: Option<LeaseId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedLease {
    pub id: LeaseId,
    pub ttl_ms: u64,
    pub left_ms: u64,
    pub keys: u64,
    /// `None`: the lease was granted without a login, or its user was removed.
    pub owner: Option<String>,
}

impl LeasePage {
    /// Most leases that one page visits. Leases that are over count too, although the page leaves them out.
    pub const VISITS_MAX: usize = 1000;

    /// The most bytes that the page takes in an answer.
    pub fn cost_bytes(&self) -> usize {
        self.leases.iter().map(|lease| lease.owner.as_ref().map_or(0, String::len) + FOUND_OVERHEAD_BYTES).sum()
    }

    pub(crate) fn pack<'o>(&self, out: &'o mut Vec<u8>) -> &'o mut Vec<u8> {
        out.list(&self.leases, |out, ListedLease { id, ttl_ms, left_ms, keys, owner }| {
            out.number(id.0).number(*ttl_ms).number(*left_ms).number(*keys);
            out.option(owner.as_ref().map(String::as_bytes), Pack::sized)
        });
        out.option(self.next_after.map(|id| id.0), Pack::number)
    }

    pub(crate) fn unpack(from: &mut Unpacker<'_>) -> Option<LeasePage> {
        let lease = |from: &mut Unpacker<'_>| {
            Some(ListedLease {
                id: LeaseId(from.number()?),
                ttl_ms: from.number()?,
                left_ms: from.number()?,
                keys: from.number()?,
                owner: from.option(|from| String::from_utf8(from.sized()?.to_vec()).ok())?,
            })
        };
        let leases = from.list(LeasePage::VISITS_MAX, lease)?;
        Some(LeasePage { leases, next_after: from.option(Unpacker::number)?.map(LeaseId) })
    }
}
