//! The keys on which a role has one permission.

use raftkv_api::KeyRange;

use crate::key_index::KeyIndex;

#[derive(Debug, Default)]
pub struct KeySet {
    /// They are sorted, and neither overlap nor touch.
    spans: Vec<KeyRange>,
    pub index: KeyIndex,
}

impl KeySet {
    /// No range may be empty.
    pub fn from_ranges(mut ranges: Vec<KeyRange>) -> KeySet {
        ranges.sort_unstable();
        let mut spans: Vec<KeyRange> = Vec::new();
        for range in ranges {
            match spans.last_mut().filter(|last| last.end.as_ref().is_none_or(|end| range.start <= end)) {
                Some(last) => last.end = last.end.take().zip(range.end).map(|(one, other)| one.max(other)),
                None => spans.push(range),
            }
        }
        KeySet { index: KeyIndex::from_ranges(&spans), spans }
    }

    /// The span that contains `key`.
    pub fn span_of(&self, key: &[u8]) -> Option<&KeyRange> {
        let count = self.spans.partition_point(|span| *span.start <= *key);
        self.spans[..count].last().filter(|span| span.end.as_deref().is_none_or(|end| key < end))
    }
}
