//! Walks through a range of keys, and fills the pages of scans. Scans of the past and of transactions share this code.

use std::cmp::Ordering;
use std::ops::Bound;

use bytes::Bytes;
use raftkv_api::{KeyRange, Order, Record, Scan, ScanContent, ScanPage};

use super::stored::PlainRecord;
use super::tree::Tree;

/// Turns an ascending iterator into one with this `order`.
pub fn in_order<T>(mut items: impl DoubleEndedIterator<Item = T>, order: Order) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || match order {
        Order::Ascending => items.next(),
        Order::Descending => items.next_back(),
    })
}

/// Each key of `range` that is in `records` or in `others`, with its item from each. `others` must have the same range and
/// order.
pub fn merged<'a, T>(
    records: &'a Tree<Record>,
    range: &'a KeyRange,
    order: Order,
    others: impl Iterator<Item = (&'a [u8], T)>,
) -> impl Iterator<Item = (&'a [u8], Option<&'a Record>, Option<T>)> {
    let records: Box<dyn Iterator<Item = &Record>> = match order {
        Order::Ascending => Box::new(records.iter_from(Bound::Included(&range.start))),
        Order::Descending => Box::new(records.iter_below(range.end.as_deref())),
    };
    let mut records = records.take_while(|record| range.contains(record.key())).peekable();
    let mut others = others.peekable();
    std::iter::from_fn(move || {
        let ordering = match (records.peek(), others.peek(), order) {
            (Some(record), Some((key, _)), Order::Ascending) => record.key().cmp(key),
            (Some(record), Some((key, _)), Order::Descending) => record.key().cmp(key).reverse(),
            _ => Ordering::Equal,
        };
        let record = records.next_if(|_| ordering.is_le());
        let (key, other) = others.next_if(|_| ordering.is_ge()).unzip();
        Some((record.map(Record::key).or(key)?, record, other))
    })
}

/// A page that takes records up to the scan's limit and a number of bytes. It always takes the first record.
pub struct PageFiller {
    page: ScanPage,
    limit: u64,
    free_bytes: usize,
}

impl PageFiller {
    pub fn new(scan: &Scan, bytes_max: usize) -> PageFiller {
        let limit = if scan.limit == 0 { u64::MAX } else { scan.limit };
        PageFiller { page: ScanPage { content: scan.content, ..ScanPage::default() }, limit, free_bytes: bytes_max }
    }

    /// Whether [`PageFiller::add`] reads the value of the next record.
    pub fn needs_value(&self) -> bool {
        self.page.content == ScanContent::Pairs && self.page.count < self.limit
    }

    /// Returns false if the page has no space for `record`.
    pub fn add(&mut self, record: &PlainRecord<'_>) -> bool {
        if self.page.count == self.limit {
            return false;
        }
        if self.page.content != ScanContent::Count {
            let found = if self.page.content == ScanContent::Pairs {
                record.found()
            } else {
                record.parts().found_with("".into())
            };
            let key = record.parts().key;
            let bytes = key.len() + found.cost_bytes();
            if bytes > self.free_bytes && self.page.count > 0 {
                return false;
            }
            self.free_bytes = self.free_bytes.saturating_sub(bytes);
            self.page.pairs.push((Bytes::copy_from_slice(key), found));
        }
        self.page.count += 1;
        true
    }

    /// The next page begins with `key`.
    pub fn end_before(self, key: &[u8]) -> ScanPage {
        ScanPage { next: Some(Bytes::copy_from_slice(key)), ..self.page }
    }

    /// The range has no further key.
    pub fn end(self) -> ScanPage {
        self.page
    }
}
