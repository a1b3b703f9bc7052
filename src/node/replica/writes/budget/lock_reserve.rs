//! Lets a full store take the keys of locks and elections, because a client may need a lock before it can clean up. Pure.
//!
//! The store knows no locks. But raftkv's clients and etcd's both queue with a key that ends in the id of its own lease: `NAME/LEASE`.
//! A request that adds nothing except such keys passes in two cases:
//!
//! - The data stay within a reserve above their limit.
//! - It is among the first few keys beyond that reserve. The data can be far above a limit that was lowered.

use bytes::Bytes;
use raftkv_api::{Action, Command, Expiry, Instruction, Lifetime, Routine};
use raftkv_base::{LeaseId, LogIndex};
use raftkv_kv::View;

use crate::limits::{LOCK_KEYS_ASSURED, LOCK_VALUE_BYTES_MAX, LOCKS_RESERVE_BYTES_MAX, LOCKS_RESERVE_PERCENT};
use crate::writes::budget::growth::version_bytes;

/// The keys that this node has admitted beyond the reserve.
#[derive(Debug, Default)]
pub struct AssuredLockKeys {
    /// At most [`LOCK_KEYS_ASSURED`] keys, because each of them exceeds the limit on the data.
    keys: Vec<AssuredKey>,
}

#[derive(Debug)]
struct AssuredKey {
    key: Bytes,
    /// This entry or an earlier one puts the key. `None`: the put has not entered the log.
    /// The entry is not after the end of the log.
    entry: Option<LogIndex>,
}

impl AssuredLockKeys {
    /// Forgets the keys that neither the `stored` state has, nor an entry after `applied`. Call it before the requests of a turn.
    pub fn release(&mut self, stored: View, applied: LogIndex) {
        self.keys.retain(|assured| assured.entry > Some(applied) || stored.get(&assured.key).is_some());
    }

    pub fn try_take(&mut self, keys: &[&Bytes]) -> bool {
        let others = self.keys.iter().filter(|assured| !keys.contains(&&assured.key)).count();
        if others + keys.len() > LOCK_KEYS_ASSURED {
            return false;
        }
        self.keys.retain(|assured| !keys.contains(&&assured.key));
        // A clone would keep the buffer of the whole request.
        self.keys.extend(keys.iter().map(|key| AssuredKey { key: Bytes::copy_from_slice(key), entry: None }));
        true
    }

    /// The requests of this turn are in the log, up to the entry `last`.
    #[inline]
    pub fn on_proposed(&mut self, last: LogIndex) {
        for assured in &mut self.keys {
            assured.entry.get_or_insert(last);
        }
    }

    /// The log has lost its entries from `from` on.
    pub fn on_truncated(&mut self, from: LogIndex) {
        for assured in &mut self.keys {
            assured.entry = assured.entry.min(Some(from.prev()));
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        let count = self.keys.len();
        assert!(count <= LOCK_KEYS_ASSURED, "{count} keys of locks are admitted beyond the reserve, above the limit");
        if let Some(entry) = self.keys.iter().filter_map(|assured| assured.entry).max() {
            let last = turn.cluster.raft().view().last;
            assert!(entry <= last, "the key of a lock waits for entry {entry}, but the log ends with entry {last}");
        }
    }
}

/// The most by which the keys of locks may exceed a limit.
pub fn reserve_bytes(limit_bytes: u64) -> u64 {
    (limit_bytes / 100 * LOCKS_RESERVE_PERCENT).min(LOCKS_RESERVE_BYTES_MAX)
}

/// The keys of locks that `commands` may put. `None`: they put no such key, or may also add other data.
pub fn lock_keys<'a>(commands: &'a [Command], stored: View) -> Option<Vec<&'a Bytes>> {
    let mut keys = Vec::new();
    for transaction in commands.iter().filter_map(Command::transaction) {
        for action in transaction.then.iter().chain(&transaction.otherwise) {
            if let Action::PutExpiring { key, value, lifetime: Lifetime::Lease(lease) } = action
                && is_lock_key(key, value, *lease)
            {
                keys.push(key);
            }
        }
    }
    if commands.iter().flat_map(Command::puts).count() > keys.len() {
        return None;
    }
    for instruction in commands.iter().filter_map(Command::routine).flat_map(Routine::instructions) {
        match instruction {
            Instruction::Put { key, value, expiry: Expiry::Lease(lease) } if is_lock_key(key, value, *lease) => {
                keys.push(key);
            }
            other if version_bytes(other, stored).is_some() => return None,
            _ => {}
        }
    }
    (!keys.is_empty()).then_some(keys)
}

/// raftkv writes the id in decimal. etcd writes it in hexadecimal, and as a signed number.
fn is_lock_key(key: &[u8], value: &[u8], lease: LeaseId) -> bool {
    let signed = lease.0.cast_signed();
    let sign = if signed < 0 { "-" } else { "" };
    let endings = [format!("/{lease}"), format!("/{sign}{:x}", signed.unsigned_abs())];
    value.len() <= LOCK_VALUE_BYTES_MAX && endings.iter().any(|ending| key.ends_with(ending.as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftkv_api::{CommandKind, Transaction};
    use raftkv_kv::Store;

    use super::*;

    fn own(key: &'static str, value_bytes: usize, lifetime: Lifetime) -> Command {
        let put = Action::put_expiring(key, vec![0; value_bytes], lifetime);
        CommandKind::Transaction(Transaction::new().then(put).into()).into()
    }

    fn of_etcd(keys: &[&'static str], lease: u64) -> Command {
        let expiry = Expiry::Lease(LeaseId(lease));
        let put = |key: &&'static str| Instruction::Put { key: (*key).into(), value: Bytes::new(), expiry };
        CommandKind::Routine(Routine::new(Instruction::all(keys.iter().map(put).collect())).into()).into()
    }

    #[test]
    fn the_keys_of_replaced_entries_leave_their_places_to_other_locks() {
        let keys = Vec::from_iter((0..LOCK_KEYS_ASSURED).map(|number| Bytes::from(number.to_string())));
        let (store, other) = (Store::new(), Bytes::from("other"));
        let mut assured = AssuredLockKeys::default();
        assert!(assured.try_take(&Vec::from_iter(&keys)));
        assured.on_proposed(LogIndex(9));
        assured.on_truncated(LogIndex(6));
        assured.release(store.view(), LogIndex(4));
        assert!(!assured.try_take(&[&other]), "entry 5 may put the keys");
        assured.release(store.view(), LogIndex(5));
        assert!(assured.try_take(&[&other]));
    }

    #[test]
    fn only_a_request_that_adds_nothing_but_small_keys_named_after_their_lease_is_a_lock() {
        let is_lock = |commands: &[Command]| lock_keys(commands, Store::new().view()).is_some();
        let lease = Lifetime::Lease(LeaseId(255));
        assert!(is_lock(&[own("election/a/255", LOCK_VALUE_BYTES_MAX, lease)]));
        assert!(is_lock(&[of_etcd(&["job/ff"], 255)]) && is_lock(&[of_etcd(&["job/-1"], u64::MAX)]));
        assert!(!is_lock(&[own("lock/a/255", LOCK_VALUE_BYTES_MAX + 1, lease)]));
        assert!(!is_lock(&[own("lock/a/255", 0, Lifetime::Ttl(Duration::from_secs(1)))]));
        assert!(!is_lock(&[own("lock/a/255", 0, lease), own("lock/a/1255", 0, lease)]));
        assert!(!is_lock(&[of_etcd(&["job/ff", "data"], 255)]) && !is_lock(&[of_etcd(&[], 255)]));
    }
}
