//! Finds the first entry of etcd's log that the database lacks.
//!
//! etcd 3.4 records its applied index only with a change of a key or a user. So even after a clean stop, the log can go on with
//! leases, failed transactions and deletes of nothing. An entry counts as applied if it would leave the database as it is.
//! In each doubtful case, it counts as unapplied.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_api::KeyRange;
use raftkv_kv::View;

use super::requests::{
    LoggedCompare, LoggedDelete, LoggedOperation, LoggedPut, LoggedRequest, LoggedTxn, RequestEffect,
};

const TARGET_VERSION: i32 = 0;
const TARGET_CREATE: i32 = 1;
const TARGET_MOD: i32 = 2;
const TARGET_VALUE: i32 = 3;
const EQUAL: i32 = 0;
const GREATER: i32 = 1;
const LESS: i32 = 2;
const NOT_EQUAL: i32 = 3;

/// The content of the database.
pub(super) struct EtcdState<'a> {
    pub keys: View<'a>,
    pub leases: BTreeSet<u64>,
    pub has_authentication: bool,
}

/// `effects` follow the applied index. The caller has applied the changes of members up to `committed`.
pub(super) fn first_unapplied(effects: &[(u64, RequestEffect)], committed: u64, state: &EtcdState<'_>) -> Option<u64> {
    let mut replay = TrialReplay { state, revoked_at: BTreeMap::new(), granted: BTreeSet::new() };
    for (index, effect) in effects.iter().take_while(|(index, _)| *index <= committed) {
        if let RequestEffect::Database(Some(request)) = effect
            && let LoggedRequest::Revoke(revoke) = &**request
        {
            replay.revoked_at.insert(revoke.lease, *index);
        }
    }
    let found = effects.iter().find(|(index, effect)| match effect {
        RequestEffect::Database(Some(request)) => replay.may_change(*index, request),
        RequestEffect::Database(None) => true,
        RequestEffect::Members(_) => *index > committed,
        RequestEffect::V2Store(request) => *index > committed && request.is_for_keys(),
        RequestEffect::Attributes(_) => false,
    });
    found.map(|(index, _)| *index)
}

struct TrialReplay<'a> {
    state: &'a EtcdState<'a>,
    /// The last committed entry that revokes each lease.
    revoked_at: BTreeMap<u64, u64>,
    /// The leases that exist at this entry, perhaps only until a later one.
    granted: BTreeSet<u64>,
}

impl TrialReplay<'_> {
    fn may_change(&mut self, index: u64, request: &LoggedRequest) -> bool {
        match request {
            LoggedRequest::Put(put) => self.may_put(put),
            LoggedRequest::Delete(delete) => self.may_delete(delete),
            LoggedRequest::Txn(txn) => self.may_txn_write(txn),
            LoggedRequest::Grant(grant) => {
                self.granted.insert(grant.lease);
                let lasts = self.revoked_at.get(&grant.lease).is_none_or(|revoked| *revoked < index);
                lasts && !self.state.leases.contains(&grant.lease)
            }
            LoggedRequest::Revoke(revoke) => {
                self.granted.remove(&revoke.lease);
                self.state.leases.contains(&revoke.lease)
            }
            LoggedRequest::EnableAuth(()) => !self.state.has_authentication,
            LoggedRequest::DisableAuth(()) => self.state.has_authentication,
            _ => true,
        }
    }

    fn may_put(&self, put: &LoggedPut) -> bool {
        put.lease == 0 || self.state.leases.contains(&put.lease) || self.granted.contains(&put.lease)
    }

    fn may_delete(&self, delete: &LoggedDelete) -> bool {
        self.has_keys(&delete.key, &delete.range_end)
    }

    fn has_keys(&self, key: &Bytes, range_end: &Bytes) -> bool {
        let end = match range_end[..] {
            [] => return self.state.keys.get(key).is_some(),
            [0] => None,
            _ => Some(range_end.clone()),
        };
        self.state.keys.count(&KeyRange { start: key.clone(), end }) > 0
    }

    fn may_txn_write(&self, txn: &LoggedTxn) -> bool {
        let may_succeed = txn.compares.iter().all(|compare| self.holds(compare) != Some(false));
        let may_fail = txn.compares.iter().any(|compare| self.holds(compare) != Some(true));
        (may_succeed && self.may_any_write(&txn.success)) || (may_fail && self.may_any_write(&txn.failure))
    }

    fn may_any_write(&self, operations: &[LoggedOperation]) -> bool {
        operations.iter().any(|operation| match operation {
            LoggedOperation { put: Some(put), .. } => self.may_put(put),
            LoggedOperation { delete: Some(delete), .. } => self.may_delete(delete),
            LoggedOperation { txn: Some(txn), .. } => self.may_txn_write(txn),
            LoggedOperation { range, .. } => range.is_none(),
        })
    }

    /// `None`: the result is unknown, because the comparison is about a range or a lease.
    fn holds(&self, compare: &LoggedCompare) -> Option<bool> {
        if !compare.range_end.is_empty() {
            return None;
        }
        let record = self.state.keys.get(&compare.key).map(|record| record.parts());
        let order = |stored: Option<u64>, given: i64| i128::from(stored.unwrap_or(0)).cmp(&i128::from(given));
        let ordering = match (compare.target, record) {
            (TARGET_VERSION, _) => order(record.map(|record| record.version), compare.version),
            (TARGET_CREATE, _) => order(record.map(|record| record.create_revision.0), compare.create_revision),
            (TARGET_MOD, _) => order(record.map(|record| record.mod_revision.0), compare.mod_revision),
            (TARGET_VALUE, Some(record)) => record.value.cmp(&compare.value[..]),
            (TARGET_VALUE, None) => return Some(false),
            _ => return None,
        };
        match compare.relation {
            EQUAL => Some(ordering.is_eq()),
            GREATER => Some(ordering.is_gt()),
            LESS => Some(ordering.is_lt()),
            NOT_EQUAL => Some(ordering.is_ne()),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::{Command, Operation};
    use raftkv_kv::Store;

    use super::super::requests::{LoggedGrant, LoggedRevoke};
    use super::*;

    /// The database has the key `a` at revision 1, and lease 7. The requests have the indexes from 1 on.
    fn first(committed: u64, requests: Vec<LoggedRequest>) -> Option<u64> {
        let mut store = Store::new();
        let operations = vec![Operation::Put { key: "a".into(), value: "1".into() }].into();
        store.apply(&Command { operations, ..Command::default() });
        let effects = requests.into_iter().map(|request| RequestEffect::Database(Some(Box::new(request))));
        let state = EtcdState { keys: store.view(), leases: [7].into(), has_authentication: false };
        first_unapplied(&Vec::from_iter((1..).zip(effects)), committed, &state)
    }

    fn grant(lease: u64) -> LoggedRequest {
        LoggedRequest::Grant(LoggedGrant { lease })
    }

    fn revoke(lease: u64) -> LoggedRequest {
        LoggedRequest::Revoke(LoggedRevoke { lease })
    }

    #[test]
    fn a_lease_is_applied_if_the_database_shows_its_committed_result() {
        assert_eq!(first(3, vec![grant(7), grant(8), revoke(8)]), None);
        assert_eq!(first(2, vec![grant(7), grant(8), revoke(8)]), Some(2));
        assert_eq!(first(2, vec![revoke(8), grant(8)]), Some(2));
        assert_eq!(first(2, vec![revoke(7), grant(7)]), Some(1), "the lease's keys would be gone");
    }

    #[test]
    fn a_put_is_unapplied_unless_its_lease_is_missing() {
        let put = |lease| LoggedRequest::Put(LoggedPut { lease });
        assert_eq!(first(2, vec![put(8), put(0)]), Some(2));
        assert_eq!(first(1, vec![put(7)]), Some(1));
        assert_eq!(first(3, vec![grant(8), put(8), revoke(8)]), Some(2));
    }

    #[test]
    fn a_delete_is_unapplied_if_it_finds_a_key() {
        for (key, end, found) in [("b", "", None), ("0", "a", None), ("a", "", Some(1)), ("0", "\0", Some(1))] {
            let delete = LoggedDelete { key: key.into(), range_end: end.into() };
            assert_eq!(first(1, vec![LoggedRequest::Delete(delete)]), found, "{key} to {end}");
        }
    }

    #[test]
    fn a_transaction_is_unapplied_if_a_possible_branch_writes() {
        for (key, end, mod_revision, found) in
            [("a", "", 0, None), ("a", "", 1, Some(1)), ("b", "", 0, Some(1)), ("a", "z", 9, Some(1))]
        {
            let (key, range_end) = (key.into(), end.into());
            let txn = LoggedTxn {
                compares: vec![LoggedCompare {
                    target: TARGET_MOD,
                    key,
                    range_end,
                    mod_revision,
                    ..Default::default()
                }],
                success: vec![LoggedOperation { put: Some(LoggedPut::default()), ..Default::default() }],
                failure: vec![LoggedOperation { range: Some(()), ..Default::default() }],
            };
            assert_eq!(first(1, vec![LoggedRequest::Txn(txn)]), found);
        }
    }
}
