//! Ranges of keys, and the scans that read them.

use std::ops::Bound;

use bytes::Bytes;

use crate::Found;

/// The keys from `start` up to, but without, `end`, in the order of their bytes. The default holds all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    pub start: Bytes,
    /// `None`: the range has no end.
    pub end: Option<Bytes>,
}

impl KeyRange {
    /// Only this key.
    pub fn key(key: impl AsRef<[u8]>) -> KeyRange {
        KeyRange { start: Bytes::copy_from_slice(key.as_ref()), end: Some(successor(key.as_ref())) }
    }

    /// The keys that start with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> KeyRange {
        let prefix = prefix.as_ref();
        let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
        let end = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat().into());
        KeyRange { start: Bytes::copy_from_slice(prefix), end }
    }

    /// The keys from `start` up to, but without, `end`.
    pub fn between(start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> KeyRange {
        KeyRange { start: Bytes::copy_from_slice(start.as_ref()), end: Some(Bytes::copy_from_slice(end.as_ref())) }
    }

    /// Keeps `key` and the keys that follow it in `order`.
    pub fn starting_at(self, key: &[u8], order: Order) -> KeyRange {
        match order {
            Order::Ascending => self.at_least(Bytes::copy_from_slice(key)),
            Order::Descending => self.below(successor(key)),
        }
    }

    /// Keeps the keys that follow `key` in `order`.
    pub fn after(self, key: &[u8], order: Order) -> KeyRange {
        match order {
            Order::Ascending => self.at_least(successor(key)),
            Order::Descending => self.below(Bytes::copy_from_slice(key)),
        }
    }

    /// Keeps the keys that precede `key` in `order`.
    pub fn before(self, key: &[u8], order: Order) -> KeyRange {
        match order {
            Order::Ascending => self.after(key, Order::Descending),
            Order::Descending => self.after(key, Order::Ascending),
        }
    }

    fn at_least(self, start: Bytes) -> KeyRange {
        KeyRange { start: self.start.max(start), ..self }
    }

    fn below(self, end: Bytes) -> KeyRange {
        KeyRange { end: self.end.into_iter().chain([end]).min(), ..self }
    }

    /// The key of a range from [`KeyRange::key`].
    #[doc(hidden)]
    pub fn only_key(&self) -> Option<&Bytes> {
        (self.end.as_ref()?.strip_suffix(&[0])? == self.start).then_some(&self.start)
    }

    /// Whether the range equals [`KeyRange::prefix`] of its start. This allocates nothing.
    #[doc(hidden)]
    pub fn is_prefix(&self) -> bool {
        match (self.start.iter().rposition(|byte| *byte < u8::MAX), &self.end) {
            (Some(last), Some(end)) => end.split_last() == Some((&(self.start[last] + 1), &self.start[..last])),
            (last, end) => last.is_none() && end.is_none(),
        }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        *self.start <= *key && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// The end is never before the start, because the standard maps panic at such bounds.
    #[doc(hidden)]
    pub fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        let start = &self.start[..];
        (Bound::Included(start), self.end.as_deref().map_or(Bound::Unbounded, |end| Bound::Excluded(end.max(start))))
    }

    #[doc(hidden)]
    pub fn bytes(&self) -> usize {
        self.start.len() + self.end.as_ref().map_or(0, Bytes::len)
    }
}

/// The least byte string that is greater than `key`.
fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// The order of the keys in a scan. The numbers are part of the disk format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    #[default]
    Ascending = 0,
    Descending = 1,
}

/// The kind of a scan's result. The numbers are part of the disk and wire formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ScanContent {
    /// Keys with their values and revisions.
    #[default]
    Pairs = 0,
    /// Keys with their revisions. The values are empty.
    Keys = 1,
    /// Only the number of keys.
    Count = 2,
}

impl ScanContent {
    #[doc(hidden)]
    pub fn from_number(number: u64) -> Option<ScanContent> {
        [ScanContent::Pairs, ScanContent::Keys, ScanContent::Count].into_iter().find(|known| *known as u64 == number)
    }
}

/// A read of a range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scan {
    pub range: KeyRange,
    pub order: Order,
    pub content: ScanContent,
    /// The most keys to return or count. 0: all.
    pub limit: u64,
}

impl Scan {
    #[doc(hidden)]
    pub fn new(range: KeyRange, order: Order, content: ScanContent, limit: u64) -> Scan {
        Scan { range, order, content, limit }
    }

    /// Reads the keys and their values.
    pub fn pairs(range: KeyRange) -> Scan {
        Scan { range, ..Scan::default() }
    }

    /// Reads the keys without their values.
    pub fn keys(range: KeyRange) -> Scan {
        Scan { content: ScanContent::Keys, ..Scan::pairs(range) }
    }

    /// Counts the keys.
    pub fn count(range: KeyRange) -> Scan {
        Scan { content: ScanContent::Count, ..Scan::pairs(range) }
    }

    /// Begins with the greatest key.
    pub fn descending(self) -> Scan {
        Scan { order: Order::Descending, ..self }
    }

    /// Ends after `limit` keys. 0 sets no limit.
    pub fn limit(self, limit: u64) -> Scan {
        Scan { limit, ..self }
    }

    /// The scan for the page that follows `page`. `None`: the range or the limit is exhausted.
    pub fn rest(&self, page: &ScanPage) -> Option<Scan> {
        let next = page.next.as_ref().filter(|_| self.limit == 0 || page.count < self.limit)?;
        let range = self.range.clone().starting_at(next, self.order);
        Some(Scan { range, limit: self.limit.saturating_sub(page.count), ..*self })
    }
}

/// One page of a scan. A page of a past revision can be empty although more keys follow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanPage {
    pub content: ScanContent,
    /// Empty for [`ScanContent::Count`].
    pub pairs: Vec<(Bytes, Found)>,
    /// The number of keys in this page.
    pub count: u64,
    /// The key at which the range goes on. `None`: this page ends the range. See [`Scan::rest`].
    pub next: Option<Bytes>,
}

impl ScanPage {
    /// The most bytes that the page takes in an answer.
    #[doc(hidden)]
    pub fn cost_bytes(&self) -> usize {
        let pairs: usize = self.pairs.iter().map(|(key, found)| key.len() + found.cost_bytes()).sum();
        pairs + self.next.as_ref().map_or(0, Bytes::len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_make_a_range_holds_exactly_the_keys_that_it_names() {
        let bytes = [0, 1, 0xfe, 0xff];
        let mut keys = vec![Vec::new()];
        keys.extend(bytes.map(|first| vec![first]));
        keys.extend(bytes.iter().flat_map(|first| bytes.map(|second| vec![*first, second])));
        let all = KeyRange::default;
        for (named, key) in keys.iter().flat_map(|named| keys.iter().map(move |key| (named, key))) {
            assert_eq!(KeyRange::prefix(named).contains(key), key.starts_with(named));
            for (order, ordering) in [(Order::Ascending, key.cmp(named)), (Order::Descending, named.cmp(key))] {
                assert_eq!(all().starting_at(named, order).contains(key), ordering.is_ge());
                assert_eq!(all().after(named, order).contains(key), ordering.is_gt());
                assert_eq!(all().before(named, order).contains(key), ordering.is_lt());
            }
        }
    }
}
