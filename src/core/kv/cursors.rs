//! The pages of Redis's `SCAN`, whose cursor each node can turn into a key. `raftkv_api::redis::Cursor` has its form. Pure.

use std::ops::Bound;

use raftkv_api::redis::{Cursor, Resume};
use raftkv_api::{InstructionResult, KeyRange, Order, Record, Scan};
use raftkv_base::Revision;
use raftkv_base::limits::FINITE_SCANS_LEVEL;

use super::draft::Draft;
use super::result::TransactionError;
use super::store::view::View;

/// The search for the key of a cursor covers this many keys on each side of its position. A client that deletes each page moves the key
/// by 1,000 positions at most. A format constant.
const SEARCHED_KEYS: usize = 1200;
/// The same for a cursor with a horizon, whose position is less exact. A format constant.
const COARSE_SEARCHED_KEYS: usize = 1520;
/// The most new keys that the scans of one routine skip. A format constant.
const SKIPPED_KEYS_MAX: usize = 16 * 1024;
/// The same for one command of a script. The script's conditions visit the skipped keys again, within the limits of a routine.
const SCRIPT_SKIPPED_KEYS_MAX: usize = 1024;

impl<'a> View<'a> {
    /// The position of a cursor's key, and the number of keys to search on each side of it.
    fn search_area(self, cursor: Cursor) -> (usize, usize) {
        match cursor.coarse_position().filter(|_| self.level() >= FINITE_SCANS_LEVEL) {
            Some(position) => (position, COARSE_SEARCHED_KEYS),
            None => (cursor.position(), SEARCHED_KEYS),
        }
    }

    /// If another key has the same hash, the lesser key wins. So the scan skips nothing.
    fn key_of(self, cursor: Cursor, range: &KeyRange) -> Option<&'a [u8]> {
        let records = self.records();
        let (position, searched_keys) = self.search_area(cursor);
        let first = records.at(records.count_below(&range.start) + position.saturating_sub(searched_keys))?;
        let keys = records.iter_from(Bound::Included(first.key())).map(Record::key);
        keys.take(2 * searched_keys).take_while(|key| range.contains(key)).find(|key| cursor.may_stand_for(key))
    }

    /// The part of `range` that a scan has not listed yet.
    pub(super) fn rest_of(self, range: &KeyRange, from: &Resume) -> KeyRange {
        let start = match from {
            Resume::Key(key) | Resume::KeyOfCursor(key, _) => Some(&key[..]),
            Resume::Cursor(Cursor::ZERO) => None,
            Resume::Cursor(cursor) => self.key_of(*cursor, range),
        };
        range.clone().starting_at(start.unwrap_or_default(), Order::Ascending)
    }
}

impl Draft<'_> {
    /// A position counts from the start of the range, so that it tells nothing about other keys.
    pub fn scan_on(&mut self, scan: &Scan, from: &Resume) -> Result<InstructionResult, TransactionError> {
        if let Resume::Cursor(cursor) = from
            && *cursor != Cursor::ZERO
        {
            let (_, searched_keys) = self.stored.search_area(*cursor);
            self.visit(2 * searched_keys)?;
        }
        let horizon = self.horizon_of(from);
        let rest = Scan::keys(self.stored.rest_of(&scan.range, from)).limit(scan.limit);
        let skipped_keys_max = if self.is_of_script { SCRIPT_SKIPPED_KEYS_MAX } else { SKIPPED_KEYS_MAX };
        let page = match horizon {
            Some(horizon) if self.skipped_keys < skipped_keys_max => {
                let mut skips_left = skipped_keys_max - self.skipped_keys;
                let page = self.scan_created_until(&rest, horizon, &mut skips_left)?;
                self.skipped_keys = skipped_keys_max - skips_left;
                page
            }
            // A scan may also list the new keys.
            _ => self.scan(&rest)?,
        };
        let cursor = page.next.as_ref().map_or(Cursor::ZERO, |key| {
            let position = self.stored.count(&scan.range.clone().before(key, Order::Ascending));
            match horizon {
                Some(horizon) => Cursor::with_horizon(key, position, horizon),
                None => Cursor::from_key(key, position),
            }
        });
        let page = InstructionResult::Page { page: Box::new(page), leases: Vec::new() };
        Ok(InstructionResult::Branch {
            held: true,
            results: vec![page, InstructionResult::Number(cursor.0.cast_signed())],
        })
    }

    /// A scan without a horizon gets one now. The writes of scripts have no revision yet, and a horizon could hide them from the
    /// later pages. So a scan that sees such writes gets its horizon from a later page.
    fn horizon_of(&self, from: &Resume) -> Option<Revision> {
        if self.stored.level() < FINITE_SCANS_LEVEL {
            return None;
        }
        let next = self.stored.revision().next();
        let kept = match from {
            Resume::Cursor(cursor) | Resume::KeyOfCursor(_, cursor) => cursor.horizon(next),
            Resume::Key(_) => None,
        };
        let sees_writes_of_scripts = self.is_of_script && !self.changes.is_empty();
        kept.or((!sees_writes_of_scripts).then_some(next))
    }
}
