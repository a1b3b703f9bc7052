//! The pages of Redis's `SCAN`, whose cursor each node can turn into a key. `raftkv_api::redis` has its form. Pure.

use std::ops::Bound;

use raftkv_api::redis::{Cursor, Resume};
use raftkv_api::{InstructionResult, KeyRange, Order, Record, Scan};

use super::draft::Draft;
use super::result::TransactionError;
use super::store::view::View;

/// The search for the key of a cursor covers this many keys on each side of its position. A client that deletes each page moves the key
/// by 1,000 positions at most. A format constant.
const SEARCHED_KEYS: usize = 1200;

impl<'a> View<'a> {
    /// If another key has the same hash, the lesser key wins. So the scan skips nothing.
    fn key_of(self, cursor: Cursor, range: &KeyRange) -> Option<&'a [u8]> {
        let records = self.records();
        let first = records.at(records.count_below(&range.start) + cursor.position().saturating_sub(SEARCHED_KEYS))?;
        let keys = records.iter_from(Bound::Included(first.key())).map(Record::key);
        keys.take(2 * SEARCHED_KEYS).take_while(|key| range.contains(key)).find(|key| cursor.may_stand_for(key))
    }

    /// The part of `range` that a scan has not listed yet.
    pub(super) fn rest_of(self, range: &KeyRange, from: &Resume) -> KeyRange {
        let start = match from {
            Resume::Key(key) => Some(&key[..]),
            Resume::Cursor(Cursor::ZERO) => None,
            Resume::Cursor(cursor) => self.key_of(*cursor, range),
        };
        range.clone().starting_at(start.unwrap_or_default(), Order::Ascending)
    }
}

impl Draft<'_> {
    /// A position counts from the start of the range, so that it tells nothing about other keys.
    pub fn scan_on(&self, scan: &Scan, from: &Resume) -> Result<InstructionResult, TransactionError> {
        if matches!(from, Resume::Cursor(cursor) if *cursor != Cursor::ZERO) {
            self.visit(2 * SEARCHED_KEYS)?;
        }
        let page = self.scan(&Scan::keys(self.stored.rest_of(&scan.range, from)).limit(scan.limit))?;
        let position_of = |key| self.stored.count(&scan.range.clone().before(key, Order::Ascending));
        let cursor = page.next.as_ref().map_or(Cursor::ZERO, |key| Cursor::from_key(key, position_of(key)));
        let page = InstructionResult::Page { page: Box::new(page), leases: Vec::new() };
        Ok(InstructionResult::Branch {
            held: true,
            results: vec![page, InstructionResult::Number(cursor.0.cast_signed())],
        })
    }
}
