//! An index of the keys that a transaction of etcd's API has written. Runs on an event loop of the HTTP port.
//!
//! A read within a transaction must show the earlier writes of that transaction, but not the later writes. The read
//! runs after the whole transaction is applied. So for each key, the read asks this index whether an earlier write has
//! covered that key. All reads of the transaction share one index.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_api::KeyRange;

/// Stores each key and each range with the position of its write among the transaction's writes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct WrittenKeys {
    keys: BTreeMap<Bytes, usize>,
    ranges: Vec<(KeyRange, usize)>,
}

impl WrittenKeys {
    pub fn new(writes: Vec<KeyRange>) -> WrittenKeys {
        let mut written = WrittenKeys::default();
        for (position, range) in writes.into_iter().enumerate() {
            if range.only_key().is_some() {
                written.keys.entry(range.start).or_insert(position);
            } else {
                written.ranges.push((range, position));
            }
        }
        written
    }

    /// Whether one of the first `count` writes covers `key`.
    pub fn is_among_first(&self, count: usize, key: &[u8]) -> bool {
        self.keys.get(key).is_some_and(|position| *position < count)
            || self.ranges.iter().any(|(range, position)| *position < count && range.contains(key))
    }
}
