//! The keys that a transaction has written, in the order of its operations. All reads of the transaction share one index.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_api::KeyRange;

/// Each key and each range has the position of its write.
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
