//! The keys on which a role has one permission.

use bytes::Bytes;
use raftkv_base::KeyRange;

const HEAD_BYTES: usize = size_of::<u128>();

/// Sorted ranges that neither overlap nor touch.
#[derive(Debug, Default)]
pub struct KeySet {
    spans: Vec<Span>,
    /// The head of each start, for the search.
    start_heads: Vec<u128>,
}

/// A range with the heads of its bounds. Most keys differ from both within their head, and need no comparison of bytes.
#[derive(Debug)]
pub struct Span {
    start_head: u128,
    end_head: u128,
    range: KeyRange,
}

/// The first bytes of `key` as a number, padded with zeros. A lesser head means a lesser key.
#[inline(always)]
pub fn head_of(key: &[u8]) -> u128 {
    if let Some(head) = key.first_chunk() {
        return u128::from_be_bytes(*head);
    }
    // Two overlapping loads are faster than a copy of a variable length.
    if let (Some(first), Some(last)) = (key.first_chunk(), key.last_chunk()) {
        let lacking_bits = 8 * (HEAD_BYTES - key.len()) as u32;
        let low = u64::from_be_bytes(*last).checked_shl(lacking_bits).unwrap_or(0);
        return u128::from(u64::from_be_bytes(*first)) << 64 | u128::from(low);
    }
    let bytes = key.iter().fold(0, |head, byte| head << 8 | u64::from(*byte));
    u128::from(bytes.checked_shl(64 - 8 * key.len() as u32).unwrap_or(0)) << 64
}

impl Span {
    fn new(range: KeyRange) -> Span {
        Span { start_head: head_of(&range.start), end_head: range.end.as_deref().map_or(u128::MAX, head_of), range }
    }

    /// `head` is that of `key`.
    #[inline(always)]
    pub fn contains(&self, key: &[u8], head: u128) -> bool {
        if self.start_head < head && head < self.end_head {
            return true;
        }
        self.start_head <= head && head <= self.end_head && self.range.contains(key)
    }

    pub fn end(&self) -> Option<&Bytes> {
        self.range.end.as_ref()
    }
}

impl KeySet {
    /// No range may be empty.
    pub fn of(mut ranges: Vec<KeyRange>) -> KeySet {
        ranges.sort_unstable();
        let mut merged: Vec<KeyRange> = Vec::new();
        for range in ranges {
            match merged.last_mut().filter(|last| last.end.as_ref().is_none_or(|end| range.start <= end)) {
                Some(last) => last.end = last.end.take().zip(range.end).map(|(one, other)| one.max(other)),
                None => merged.push(range),
            }
        }
        let spans: Vec<Span> = merged.into_iter().map(Span::new).collect();
        KeySet { start_heads: spans.iter().map(|span| span.start_head).collect(), spans }
    }

    /// The span that contains `key`, whose head is `head`.
    #[inline]
    pub fn span_of(&self, key: &[u8], head: u128) -> Option<&Span> {
        let mut count = self.start_heads.partition_point(|start| *start < head);
        if self.start_heads.get(count) == Some(&head) {
            count += self.spans[count..].partition_point(|span| *span.range.start <= *key);
        }
        self.spans[..count].last().filter(|span| span.contains(key, head))
    }
}
