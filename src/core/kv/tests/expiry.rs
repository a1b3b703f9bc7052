//! Lifetimes and leases under a clock that the test sets.

use std::time::Duration;

use raftkv_api::{LeaseCommand, LeaseResult, Lifetime};
use raftkv_base::LeaseId;
use raftkv_base::limits::{EXPIRED_KEYS_MAX, LEASES_MAX, MANY_LEASES_LEVEL};

use super::*;
use crate::TransactionError;

pub fn run(store: &mut Store, command: LeaseCommand) -> Result<LeaseResult, TransactionError> {
    match store.apply(&CommandKind::Lease { command, after: SessionId(0) }.into()) {
        CommandResult::Lease { result, .. } => Ok(result),
        CommandResult::Refused(refusal) => Err(*refusal),
        other => panic!("{other:?}"),
    }
}

pub fn lease_with_keys(store: &mut Store, ttl_ms: u64, prefix: &str, keys: usize) -> LeaseId {
    let granted = run(store, LeaseCommand::Grant { ttl: Duration::from_millis(ttl_ms) });
    let Ok(LeaseResult::Granted(id)) = granted else { panic!("{granted:?}") };
    for at in 0..keys {
        store.apply(&doing([Action::put_expiring(format!("{prefix}{at}"), "1", Lifetime::Lease(id))]));
    }
    id
}

pub fn put_for(key: &str, ttl_ms: u64) -> Action {
    Action::put_expiring(key, "1", Lifetime::Ttl(Duration::from_millis(ttl_ms)))
}

/// Returns the number of keys that stay.
pub fn expire_at(store: &mut Store, time_ms: u64) -> usize {
    store.on_time(time_ms);
    store.apply(&CommandKind::Expire.into());
    *store = reloaded(store);
    store.view().len()
}

#[test]
fn a_put_replaces_a_lifetime_and_an_add_keeps_it() {
    let store = &mut store();
    store.apply(&doing(["added", "again", "longer", "plain"].map(|key| put_for(key, 1000))));
    store.apply(&doing([Action::add("added", 1)]));
    store.apply(&doing([Action::delete("again"), Action::add("again", 1), put_for("longer", 2000)]));
    store.apply(&put("plain", "2"));
    assert_eq!([1000, 1001, 2000, 2001].map(|time_ms| expire_at(store, time_ms)), [4, 3, 3, 2]);
    assert!(store.view().get(b"again").is_some() && store.view().get(b"plain").is_some());
    assert_eq!((store.view().revision(), store.view().expiries().bytes()), (Revision(6), 0));
}

#[test]
fn a_keep_alive_begins_the_time_again() {
    let store = &mut store();
    let id = lease_with_keys(store, 1000, "k", 3);
    store.on_time(900);
    run(store, LeaseCommand::Keep(id)).unwrap();
    assert_eq!([1900, 1901].map(|time_ms| expire_at(store, time_ms)), [3, 0]);
}

#[test]
fn expiry_takes_bounded_pieces_and_splits_no_small_lease() {
    let store = &mut store();
    lease_with_keys(store, 1000, "large", EXPIRED_KEYS_MAX + 100);
    lease_with_keys(store, 1001, "small", EXPIRED_KEYS_MAX - 10);
    assert_eq!([(); 3].map(|()| expire_at(store, 2000)), [EXPIRED_KEYS_MAX + 90, EXPIRED_KEYS_MAX - 10, 0]);
}

#[test]
fn a_lease_that_has_lost_some_keys_stays_expired() {
    let store = &mut store();
    let id = lease_with_keys(store, 1000, "k", EXPIRED_KEYS_MAX + 1);
    assert_eq!(expire_at(store, 1001), 1);
    assert_eq!(run(store, LeaseCommand::Keep(id)), Err(TransactionError::LeaseExpired(id)));
    store.apply(&doing([Action::put("plain", ""), Action::put_expiring("late", "", Lifetime::Lease(id))]));
    assert_eq!(expire_at(store, 1001), 0);
}

#[test]
fn the_number_of_leases_is_bounded_until_the_level_of_many_leases() {
    let store = &mut store();
    store.on_level(MANY_LEASES_LEVEL - 1);
    let ids: Vec<_> = (0..LEASES_MAX).map(|_| lease_with_keys(store, 1000, "", 0)).collect();
    assert_eq!(run(store, LeaseCommand::Grant { ttl: Duration::from_secs(1) }), Err(TransactionError::TooManyLeases));
    run(store, LeaseCommand::End(ids[0])).unwrap();
    assert!(lease_with_keys(store, 1000, "", 0) > ids[LEASES_MAX - 1]);
    store.on_level(MANY_LEASES_LEVEL);
    lease_with_keys(store, 1000, "", 0);
    assert_eq!(store.view().lease_count(), LEASES_MAX + 1);
}

#[test]
fn a_small_lease_after_large_values_expires_in_one_revision() {
    let store = &mut Store::new();
    store.on_level(raftkv_base::limits::EXPIRY_LEVEL);
    let (lease, ttl) = (Lifetime::Lease(lease_with_keys(store, 2000, "", 0)), Lifetime::Ttl(Duration::from_secs(1)));
    for at in 0..66 {
        store.apply(&doing([Action::put_expiring(at.to_string(), vec![0; 1 << 20], if at < 3 { lease } else { ttl })]));
    }
    store.on_time(3000);
    store.apply(&CommandKind::Expire.into());
    assert_eq!(store.view().len(), 3);
}
