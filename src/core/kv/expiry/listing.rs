//! Makes the pages of the list of leases. Pure.

use std::collections::BTreeSet;

use raftkv_api::access::UserId;
use raftkv_api::lease_list::{LeasePage, ListedLease};
use raftkv_base::{LeaseId, whole_ms};

use super::marks::LeaseEnds;
use super::tables::StoredLease;
use super::time_until;
use crate::store::view::View;

impl View<'_> {
    /// The live leases that follow the id `after`, at the cluster time `now_ms`. With an `owner`, it visits only that
    /// user's leases.
    pub(crate) fn lease_page(
        self,
        owner: Option<UserId>,
        after: LeaseId,
        ends: &dyn LeaseEnds,
        now_ms: u64,
    ) -> LeasePage {
        let following = |id| self.expiries().next_by_id(owner, id);
        let mut rest = std::iter::successors(following(after), |lease| following(lease.head.id));
        let mut visited: Vec<&StoredLease> = rest.by_ref().take(LeasePage::VISITS_MAX).collect();
        let next_after = rest.next().and(visited.last()).map(|last| last.head.id);
        visited.retain(|lease| lease.head.is_live_at(self.time_ms()));
        let owners: BTreeSet<UserId> = visited.iter().map(|lease| lease.head.owner).collect();
        let names = self.access().names_of(&owners);
        let listed = |&StoredLease { head, keys, .. }: &StoredLease| ListedLease {
            id: head.id,
            ttl_ms: head.ttl_ms,
            left_ms: whole_ms(time_until(ends.end_ms(head), now_ms)),
            keys,
            owner: names.get(&head.owner).map(ToString::to_string),
        };
        LeasePage { leases: visited.into_iter().map(listed).collect(), next_after }
    }
}
