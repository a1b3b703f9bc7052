//! The changes of one atomic step, before they take effect. Transactions and routines share this code. Pure.
//!
//! A *draft* lies over the store, and shows each operation the changes before it. The store takes the draft only after the
//! last operation has succeeded. So a failed step has nothing to undo.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use raftkv_api::{KeyRange, Lifetime, Order, Record, RecordMaker, Scan, ScanPage};
use raftkv_base::Revision;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{KEY_WORK_BYTES, TRANSACTION_KEYS_MAX};
use smallvec::SmallVec;

use super::backlog::PendingChanges;
use super::expiry::tables::KeyExpiry;
use super::key_writer::KeyWriter;
use super::ranges::{PageFiller, in_order, merged};
use super::result::TransactionError;
use super::store::view::View;
use super::stored::PlainRecord;
use super::tree::{PREFETCHED_MAX, Path};

/// The paths to changed keys, by the address of the key. A wrong path costs only a search.
type PathHints = SmallVec<(usize, Path), PREFETCHED_MAX>;

pub struct Draft<'a> {
    pub stored: View<'a>,
    maker: RecordMaker,
    /// The new record of each changed key. `None`: the key is deleted.
    pub changes: BTreeMap<Bytes, Option<Record>>,
    /// The stored keys in these ranges are deleted, unless `changes` has them. The ranges are disjoint, and none is empty.
    cleared: Vec<KeyRange>,
    paths: PathHints,
    /// The changed keys that will expire.
    pub expiries: BTreeMap<Bytes, KeyExpiry>,
    /// The number of all keys, with the changes.
    pub keys: usize,
    /// The share of [`TRANSACTION_KEYS_MAX`] that the command takes by its size.
    pub named_keys: usize,
    visited_keys: Cell<usize>,
    pub replaced_bytes: usize,
    /// Stored bytes that were copied or compared.
    pub worked_bytes: usize,
    pub read_bytes: usize,
    /// The new keys that Redis's `SCAN` has skipped.
    pub skipped_keys: usize,
    /// The draft runs a command of a script, so its changes don't get the store's next revision.
    pub is_of_script: bool,
}

/// The changes of a finished draft. They don't borrow the store, so the store can write them.
pub struct DraftChanges {
    changes: BTreeMap<Bytes, Option<Record>>,
    cleared: Vec<KeyRange>,
    paths: PathHints,
    expiries: BTreeMap<Bytes, KeyExpiry>,
}

impl DraftChanges {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.cleared.is_empty() && self.changes.is_empty()
    }

    /// Writes the changes at the current revision. A cleared range may have any number of keys, so with such a range, all changes
    /// are left for the backlog.
    #[inline]
    pub fn write(self, writer: &mut KeyWriter<'_>) -> Option<PendingChanges> {
        let DraftChanges { changes, cleared, mut paths, expiries } = self;
        if !cleared.is_empty() {
            return Some(PendingChanges::new(changes, expiries, cleared));
        }
        paths.sort_unstable_by_key(|(address, _)| *address);
        let path_to = |key: &Bytes| {
            let hint = paths.binary_search_by_key(&key.as_ptr().addr(), |(address, _)| *address);
            hint.map_or_else(|_| Path::default(), |at| paths[at].1)
        };
        let changes = changes.iter().map(|(key, record)| (path_to(key), &key[..], record.as_ref()));
        if changes.len() > PREFETCHED_MAX {
            write_with_prefetch(&Vec::from_iter(changes), writer);
        } else {
            changes.for_each(|(path, key, record)| writer.set_at(path, key, record));
        }
        expiries.iter().for_each(|(key, expiry)| writer.set_expiry(key, *expiry));
        None
    }
}

/// The first keys of a long list have left the processor's caches while the draft grew.
#[inline(never)]
fn write_with_prefetch(changes: &[(Path, &[u8], Option<&Record>)], writer: &mut KeyWriter<'_>) {
    for chunk in changes.chunks(PREFETCHED_MAX) {
        writer.tree().prefetch_at(chunk.iter().map(|(path, ..)| *path));
        chunk.iter().for_each(|&(path, key, record)| writer.set_at(path, key, record));
    }
}

impl<'a> Draft<'a> {
    pub fn over(stored: View<'a>) -> Draft<'a> {
        let (maker, changes, cleared, expiries, visited_keys) = Default::default();
        Draft {
            stored,
            maker,
            changes,
            cleared,
            paths: SmallVec::new(),
            expiries,
            keys: stored.len(),
            named_keys: 0,
            visited_keys,
            replaced_bytes: 0,
            worked_bytes: 0,
            read_bytes: 0,
            skipped_keys: 0,
            is_of_script: false,
        }
    }

    /// A draft that makes its records with the store's `maker`. [`Draft::finish`] gives the maker back.
    #[inline]
    pub fn with_maker(stored: View<'a>, maker: RecordMaker) -> Draft<'a> {
        Draft { maker, ..Draft::over(stored) }
    }

    /// The work that the size of the command does not show, in keys.
    #[inline]
    pub fn hidden_work(&self) -> usize {
        self.visited_keys.get() + self.skipped_keys + self.worked_bytes / KEY_WORK_BYTES
    }

    #[inline]
    pub fn finish(self) -> (DraftChanges, RecordMaker) {
        let Draft { maker, changes, cleared, paths, expiries, .. } = self;
        (DraftChanges { changes, cleared, paths, expiries }, maker)
    }

    /// Counts keys that the command does not name.
    pub fn visit(&self, keys: usize) -> Result<(), TransactionError> {
        self.visited_keys.update(|visited| visited + keys);
        match self.named_keys + self.visited_keys.get() > TRANSACTION_KEYS_MAX && !mutant(Guard::TransactionKeysBounded)
        {
            true => Err(TransactionError::TooManyKeys),
            false => Ok(()),
        }
    }

    pub fn expiry_of(&self, key: &[u8]) -> Option<KeyExpiry> {
        let is_unchanged = || !self.changes.contains_key(key) && !self.is_cleared(key);
        self.expiries.get(key).copied().or_else(|| self.stored.expiries().expiry_of(key).filter(|_| is_unchanged()))
    }

    pub fn expiry_for(&self, lifetime: Lifetime) -> Result<KeyExpiry, TransactionError> {
        self.stored.expiries().expiry_for(lifetime, self.stored.time_ms())
    }

    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        self.changes.get(key).map_or_else(|| self.stored.get(key).filter(|_| !self.is_cleared(key)), Option::as_ref)
    }

    fn is_cleared(&self, key: &[u8]) -> bool {
        self.cleared.iter().any(|range| range.contains(key))
    }

    fn is_stored(&self, key: &[u8]) -> bool {
        !self.is_cleared(key) && self.stored.get(key).is_some()
    }

    /// The parts of `range` outside the cleared ranges.
    fn uncleared(&self, range: &KeyRange) -> Vec<KeyRange> {
        let mut pieces = vec![range.clone()];
        for cleared in &self.cleared {
            pieces = pieces.iter().flat_map(|piece| without(piece, cleared)).collect();
        }
        pieces
    }

    /// Deletes all keys of `range` without visiting the stored ones. Returns their number.
    pub fn clear(&mut self, range: &KeyRange) -> usize {
        let changed: Vec<Bytes> = self.changes.range::<[u8], _>(range.bounds()).map(|(key, _)| key.clone()).collect();
        let (mut added, mut hidden) = (0, 0);
        for key in changed {
            hidden += usize::from(self.is_stored(&key));
            added += usize::from(self.changes.remove(&key).flatten().is_some());
            self.expiries.remove(&key);
        }
        let mut pieces = self.uncleared(range);
        pieces.retain(|piece| self.stored.count(piece) > 0);
        let count = pieces.iter().map(|piece| self.stored.count(piece)).sum::<usize>() + added - hidden;
        self.cleared.extend(pieces);
        self.keys -= count;
        count
    }

    /// The number of keys in `range`. It visits only the changed ones.
    pub fn count(&self, range: &KeyRange) -> Result<usize, TransactionError> {
        let mut count: usize = self.uncleared(range).iter().map(|piece| self.stored.count(piece)).sum();
        for (key, record) in self.changes.range::<[u8], _>(range.bounds()) {
            self.visit(1)?;
            count = count + usize::from(record.is_some()) - usize::from(self.is_stored(key));
        }
        Ok(count)
    }

    #[inline]
    pub fn put(&mut self, key: &Bytes, value: &[u8], expiry: Option<KeyExpiry>) {
        self.put_at(Path::default(), key, value, expiry);
    }

    /// Like [`Draft::put`], with the probable `path` to the stored key.
    pub fn put_at(&mut self, path: Path, key: &Bytes, value: &[u8], expiry: Option<KeyExpiry>) {
        let is_cleared = self.is_cleared(key);
        let change = self.changes.entry(key.clone());
        let old = match &change {
            Entry::Occupied(changed) => changed.get().as_ref(),
            Entry::Vacant(_) if is_cleared => None,
            Entry::Vacant(_) => {
                let records = self.stored.records();
                let (stored, path) =
                    records.get_at(path, key).map_or_else(|| records.locate(key), |stored| (Some(stored), path));
                // The store need not search for the key again.
                if stored.is_some() {
                    self.paths.push((key.as_ptr().addr(), path));
                }
                stored
            }
        };
        let record = match old {
            Some(old) => {
                self.replaced_bytes += old.value().len();
                self.maker.next_version(old, value, self.stored.revision().next())
            }
            None => {
                self.keys += 1;
                self.maker.create(key, value, self.stored.revision().next())
            }
        };
        change.insert_entry(Some(record));
        match expiry {
            Some(expiry) => self.expiries.insert(key.clone(), expiry),
            None => self.expiries.remove(key),
        };
    }

    /// Returns whether the key existed.
    pub fn delete(&mut self, key: &Bytes) -> bool {
        let Some(record) = self.get(key) else { return false };
        self.replaced_bytes += record.value().len();
        self.changes.insert(key.clone(), None);
        self.expiries.remove(key);
        self.keys -= 1;
        true
    }

    pub fn delete_range(&mut self, range: &KeyRange) -> Result<u64, TransactionError> {
        let page = self.scan(&Scan::keys(range.clone()))?;
        for (key, _) in &page.pairs {
            self.delete(key);
        }
        Ok(page.count)
    }

    /// Keys that the draft has deleted count as touched, because the walk visits them, too.
    pub fn scan(&self, scan: &Scan) -> Result<ScanPage, TransactionError> {
        self.scan_created_until(scan, Revision(u64::MAX), &mut 0)
    }

    /// Like [`Draft::scan`], but skips the keys that were created after `horizon`. The page ends when no skips are left.
    pub fn scan_created_until(
        &self,
        scan: &Scan,
        horizon: Revision,
        skips_left: &mut usize,
    ) -> Result<ScanPage, TransactionError> {
        let changed = in_order(self.changes.range::<[u8], _>(scan.range.bounds()), scan.order);
        let changed = changed.map(|(key, record)| (&key[..], record.as_ref()));
        let mut page = PageFiller::new(scan, usize::MAX);
        for (key, stored, changed) in merged(self.stored.records(), &scan.range, scan.order, changed) {
            let stored = stored.filter(|_| !self.is_cleared(key));
            let record = changed.unwrap_or(stored);
            if record.is_some_and(|record| record.create_revision() > horizon) {
                if *skips_left == 0 {
                    return Ok(page.end_before(key));
                }
                *skips_left -= 1;
                continue;
            }
            if record.is_some_and(|record| !page.add(&PlainRecord::Shared(record))) {
                return Ok(page.end_before(key));
            }
            self.visit(1)?;
        }
        Ok(page.end())
    }
}

/// The parts of `range` before and after `hole`, as far as they hold keys.
fn without(range: &KeyRange, hole: &KeyRange) -> impl Iterator<Item = KeyRange> + use<> {
    let before = range.clone().before(&hole.start, Order::Ascending);
    let after = hole.end.as_ref().map(|end| range.clone().starting_at(end, Order::Ascending));
    [before].into_iter().chain(after).filter(|part| part.contains(&part.start))
}
