//! The rules of leases and expiry. Pure. The only clock is the cluster time in the applied entries.
//!
//! | lease | command | next state |
//! |---|---|---|
//! | unknown | grant | live |
//! | live | keep-alive | live, with a later deadline |
//! | live | the first extension after a grant or keep-alive | live, for at least the lesser of its TTL and 5 s |
//! | live | any with a timestamp at or after the deadline | over |
//! | live | revoke | over; loses a piece of its keys |
//! | live, without keys | the removal of its owner | unknown |
//! | over | expire | loses a piece of its keys; unknown after the last key |
//! | over, unknown | keep-alive, revoke, put | the command is refused |
//!
//! A *piece* is a bounded number of keys that one revision deletes. A lease that fits into one piece is never split.
//!
//! `marks` has the further rules for leases that are being kept alive. `listing` makes the list of leases.

mod by_expiry;
mod listing;
pub(crate) mod marks;
pub(crate) mod tables;

use std::sync::Arc;
use std::time::Duration;

use raftkv_api::access::UserId;
use raftkv_api::views::LifetimeView;
use raftkv_api::{KeyRange, Lifetime, Record, TimeLeft};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{
    EXPIRED_KEYS_MAX, MANY_LEASES_LEVEL, MARKED_LEASES_LEVEL, SCAN_VISITS_MAX, TRANSACTION_REPLACED_BYTES_MAX,
};
use raftkv_base::{LeaseId, Revision, whole_ms};

use self::tables::{Expiries, ExpiringKey, KeyExpiry, LeaseHead, LeaseState, StoredLease};
use super::access::CurrentCaller;
use super::entry_context::EntryContext;
use super::hidden_work::HiddenWork;
use super::result::TransactionError;
use super::store::view::View;
use super::tree::Tree;

/// After an outage, a lease has at least this time, or its TTL if that is less. A format constant.
const EXTENSION_MS: u64 = 5000;

/// An extension of all live leases without a mark, in the order of their deadlines.
#[derive(Debug)]
pub(super) struct Extension {
    now_ms: u64,
    /// The deadline and the id of the last lease that is done.
    after: (u64, LeaseId),
}

/// Removes the leases without keys of a removed user, in the order of their ids. Its other leases keep their keys until they expire.
#[derive(Debug)]
pub(super) struct OrphanCleanup {
    owner: UserId,
    after: LeaseId,
}

/// One piece. The tables have dropped its keys and leases, and the records must lose the keys next.
#[derive(Default)]
pub(super) struct ExpiryBatch {
    keys: Vec<Arc<ExpiringKey>>,
    leases: usize,
    values_bytes: usize,
}

impl ExpiryBatch {
    /// The number of keys and leases.
    pub fn len(&self) -> usize {
        self.keys.len() + self.leases
    }

    /// The history needs the keys of a revision in ascending order.
    pub fn into_sorted_keys(mut self) -> Vec<Arc<ExpiringKey>> {
        self.keys.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        self.keys
    }

    fn has_capacity_for(&self, keys: usize) -> bool {
        let fits = self.len() + keys <= EXPIRED_KEYS_MAX;
        (fits && self.values_bytes < TRANSACTION_REPLACED_BYTES_MAX) || mutant(Guard::ExpiredKeysBounded)
    }
}

impl Expiries {
    fn live_lease(&self, id: LeaseId, time_ms: u64) -> Result<&StoredLease, TransactionError> {
        let is_live = |lease: &&StoredLease| lease.head.is_live_at(time_ms) || mutant(Guard::ExpiredLeaseStaysExpired);
        self.lease(id).filter(is_live).ok_or(TransactionError::LeaseExpired(id))
    }

    /// The expiry of a key that gets `lifetime` at the cluster time `time_ms`.
    pub(super) fn expiry_for(&self, lifetime: Lifetime, time_ms: u64) -> Result<KeyExpiry, TransactionError> {
        match lifetime.view() {
            LifetimeView::Ttl(ttl) => Ok(KeyExpiry::DeadlineMs(deadline_ms(time_ms, whole_ms(ttl)))),
            LifetimeView::Lease(id) => self.live_lease(id, time_ms).map(|_| KeyExpiry::Lease(id)),
        }
    }

    /// From [`MANY_LEASES_LEVEL`] on, the leader refuses grants before the log. The limit follows from the memory, which differs
    /// between the nodes.
    pub(super) fn may_grant(&self, pending: usize, confined: Option<UserId>, level: u32) -> bool {
        level >= MANY_LEASES_LEVEL || self.has_capacity_for_lease(pending, confined)
    }

    /// Begins a lease with the first free id that `next_id` gives.
    pub(super) fn grant(
        &mut self,
        ttl_ms: u64,
        next_id: impl FnMut() -> LeaseId,
        caller: CurrentCaller,
        context: &EntryContext,
    ) -> Result<LeaseId, TransactionError> {
        if !self.may_grant(0, caller.listed_owner, context.level()) {
            return Err(TransactionError::TooManyLeases);
        }
        // The leases of a restored backup have ids of another series.
        let id = std::iter::repeat_with(next_id).find(|id| self.lease(*id).is_none()).expect("the series has no end");
        self.begin_lease(id, ttl_ms, caller.owner, context.time_ms());
        Ok(id)
    }

    pub(super) fn begin_lease(&mut self, id: LeaseId, ttl_ms: u64, owner: UserId, time_ms: u64) {
        self.set_lease(LeaseHead {
            id,
            ttl_ms,
            deadline_ms: deadline_ms(time_ms, ttl_ms),
            state: LeaseState::Plain,
            owner,
        });
    }

    /// Returns the TTL of the lease.
    pub(super) fn keep_alive(&mut self, id: LeaseId, context: &EntryContext) -> Result<Duration, TransactionError> {
        let head = self.live_lease(id, context.time_ms())?.head;
        let state = if context.level() >= MARKED_LEASES_LEVEL { LeaseState::Marked } else { LeaseState::Plain };
        self.set_lease(LeaseHead { deadline_ms: head.deadline_from(context.time_ms()), state, ..head });
        Ok(Duration::from_millis(head.ttl_ms))
    }

    /// Returns the number of all keys of the lease, and their first piece.
    pub(super) fn revoke(
        &mut self,
        id: LeaseId,
        time_ms: u64,
        records: &Tree<Record>,
    ) -> Result<(u64, ExpiryBatch), TransactionError> {
        let StoredLease { head, keys, .. } = *self.live_lease(id, time_ms)?;
        let state = if head.is_marked() { LeaseState::Plain } else { head.state };
        self.set_lease(LeaseHead { deadline_ms: 0, state, ..head });
        let mut batch = ExpiryBatch::default();
        self.fill(&mut batch, KeyExpiry::Lease(id), records);
        Ok((keys, batch))
    }

    /// Takes one piece of the keys and leases whose time is over, the earliest first.
    pub(super) fn take_expired(&mut self, time_ms: u64, records: &Tree<Record>) -> ExpiryBatch {
        let mut batch = ExpiryBatch::default();
        while let Some((_, expiry)) = self.next_expiry().filter(|(deadline_ms, _)| *deadline_ms <= time_ms) {
            let keys = self.time_left(expiry, 0).map_or(0, |left| left.keys as usize);
            let is_first = batch.len() == 0;
            if !(is_first || batch.has_capacity_for(keys.max(1)) && self.values_fit(&batch, expiry, records)) {
                break;
            }
            self.fill(&mut batch, expiry, records);
        }
        batch
    }

    fn values_fit(&self, batch: &ExpiryBatch, expiry: KeyExpiry, records: &Tree<Record>) -> bool {
        let values = self.keys_with(expiry).map(|expiring| value_bytes(records, &expiring.key));
        matches!(expiry, KeyExpiry::DeadlineMs(_))
            || batch.values_bytes + values.sum::<usize>() < TRANSACTION_REPLACED_BYTES_MAX
    }

    /// Moves the keys with this `expiry` into `batch`, while it has capacity. Forgets a lease after its last key.
    fn fill(&mut self, batch: &mut ExpiryBatch, expiry: KeyExpiry, records: &Tree<Record>) {
        while let Some(expiring) = self.first_key(expiry) {
            if !batch.has_capacity_for(1) {
                return;
            }
            self.detach(&expiring.key);
            batch.values_bytes += value_bytes(records, &expiring.key);
            batch.keys.push(expiring);
        }
        if let KeyExpiry::Lease(id) = expiry {
            self.remove_lease(id);
            batch.leases += 1;
        }
    }

    pub(super) fn time_left(&self, expiry: KeyExpiry, now_ms: u64) -> Option<TimeLeft> {
        let (expires_at_ms, lease, keys) = match expiry {
            KeyExpiry::DeadlineMs(deadline_ms) => (deadline_ms, None, 1),
            KeyExpiry::Lease(id) => self.lease(id).map(|lease| (lease.head.deadline_ms, Some(id), lease.keys))?,
        };
        Some(TimeLeft::new(time_until(expires_at_ms, now_ms), lease, keys))
    }
}

/// Timestamps are rounded down. Without the further millisecond, a key or a lease could expire that much too early.
pub(super) fn deadline_ms(time_ms: u64, ttl_ms: u64) -> u64 {
    time_ms.saturating_add(ttl_ms).saturating_add(1)
}

fn time_until(end_ms: u64, now_ms: u64) -> Duration {
    Duration::from_millis(end_ms.saturating_sub(deadline_ms(now_ms, 0)))
}

fn value_bytes(records: &Tree<Record>, key: &[u8]) -> usize {
    records.get(key).map_or(0, |record| record.value().len())
}

impl Extension {
    /// The entry must have no timestamp, and `now_ms` is the time at which the outage has ended. A timestamp would expire the
    /// leases first.
    pub fn new(now_ms: u64, context: &EntryContext) -> Extension {
        Extension { now_ms, after: (context.time_ms(), LeaseId(u64::MAX)) }
    }

    /// Extends the next lease. Returns whether further leases may need an extension.
    pub fn step(&mut self, expiries: &mut Expiries, work: &mut HiddenWork) -> bool {
        let Some(head) = expiries.lease_after(self.after) else { return false };
        self.after = (head.deadline_ms, head.id);
        work.add_keys(1);
        let extended_ms = deadline_ms(self.now_ms, head.ttl_ms.min(EXTENSION_MS));
        if head.state == LeaseState::Plain && head.deadline_ms < extended_ms {
            expiries.set_lease(LeaseHead { deadline_ms: extended_ms, state: LeaseState::Extended, ..head });
        }
        head.deadline_ms < deadline_ms(self.now_ms, EXTENSION_MS)
    }
}

impl OrphanCleanup {
    pub fn new(owner: UserId) -> OrphanCleanup {
        OrphanCleanup { owner, after: LeaseId(0) }
    }

    /// Visits the next lease. Returns whether further leases may be left.
    pub fn step(&mut self, expiries: &mut Expiries, work: &mut HiddenWork) -> bool {
        let Some(&StoredLease { head, keys, .. }) = expiries.next_by_id(Some(self.owner), self.after) else {
            return false;
        };
        self.after = head.id;
        work.add_keys(1);
        if keys == 0 {
            expiries.remove_lease(head.id);
        }
        true
    }
}

impl View<'_> {
    /// The cluster time from which a key or a lease without a mark is due to expire.
    pub fn next_deadline_ms(self) -> Option<u64> {
        self.expiries().next_expiry().map(|(deadline_ms, _)| deadline_ms)
    }

    /// The number of keys in `range` that will expire.
    pub fn count_expiring(self, range: &KeyRange) -> usize {
        self.expiries().count(range)
    }

    /// Whether the lease is over, and later pieces still have to delete some of its keys.
    pub fn is_lease_expiring(self, id: LeaseId) -> bool {
        let expiries = self.expiries();
        expiries.live_lease(id, self.time_ms()).is_err() && expiries.lease(id).is_some_and(|lease| lease.keys > 0)
    }

    pub fn has_leases(self) -> bool {
        self.lease_count() > 0
    }

    /// With the leases that are over, and wait for their expiry.
    pub fn lease_count(self) -> usize {
        self.expiries().lease_count()
    }

    pub fn owned_lease_count(self, owner: UserId) -> usize {
        self.expiries().owned_count(owner)
    }

    /// Appends the next live leases to `listed`, in the order of their ids, until `visits` reaches [`SCAN_VISITS_MAX`]. With an
    /// `owner`, it lists only that user's leases. Returns the `after` for the next call, or `None` at the end.
    pub fn list_leases(
        self,
        owner: Option<UserId>,
        mut after: LeaseId,
        listed: &mut Vec<LeaseId>,
        visits: &mut usize,
    ) -> Option<LeaseId> {
        while *visits < SCAN_VISITS_MAX {
            *visits += 1;
            let head = self.expiries().next_by_id(owner, after)?.head;
            if head.is_live_at(self.time_ms()) {
                listed.push(head.id);
            }
            after = head.id;
        }
        Some(after)
    }

    /// The remaining TTL of `key` at the cluster time `now_ms`. `None`: the key is absent or permanent.
    pub fn key_time_left(self, key: &[u8], now_ms: u64) -> Option<TimeLeft> {
        self.expiries().time_left(self.expiries().expiry_of(key)?, now_ms)
    }

    /// Fails if no keep-alive can succeed any more.
    pub fn live_lease(self, id: LeaseId) -> Result<LeaseHead, TransactionError> {
        self.expiries().live_lease(id, self.time_ms()).map(|lease| lease.head)
    }

    /// The remaining time of a lease. `None`: no keep-alive can succeed any more.
    pub fn lease_time_left(self, id: LeaseId, now_ms: u64) -> Option<TimeLeft> {
        self.live_lease(id).ok()?;
        self.expiries().time_left(KeyExpiry::Lease(id), now_ms)
    }

    /// The lease of `key`, if `revision` has written its current value.
    pub(super) fn lease_of(self, key: &[u8], revision: Revision) -> Option<LeaseId> {
        self.expiries()
            .expiry_of(key)?
            .lease()
            .filter(|_| self.get(key).is_some_and(|record| record.mod_revision() == revision))
    }
}
