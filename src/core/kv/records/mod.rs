//! The current record of each key. Pure.
//!
//! Keys and values are copied into memory of their exact size: a slice of a network buffer would keep the whole buffer in
//! memory for one small value.

pub(crate) mod builder;

use std::mem;
use std::ops::Bound;

use raftkv_api::{Record, RecordMaker};

use super::defragmentation::MoveBudget;
use super::digest::Digest;
use super::entry_context::EntryContext;
use super::expiry::tables::KeyExpiry;
use super::hidden_work::HiddenWork;
use super::history::{Lineage, Replaced};
use super::revisions::Revisions;
use super::size::record_bytes;
use super::tree::{Path, Tree};

/// The changes of keys since a store was made or loaded. They are no part of the state: only the metrics read them.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChangeCounts {
    pub puts: u64,
    pub deletes: u64,
}

/// `digest` and `bytes` are the sums over the records in `tree`.
#[derive(Debug, Default)]
pub(crate) struct Records {
    tree: Tree<Record>,
    digest: Digest,
    bytes: u64,
    maker: RecordMaker,
    change_counts: ChangeCounts,
    /// The probable path in `tree` to the key of the next put. It is no part of the state.
    next_path: Path,
}

/// The decision of a put that has seen the present record of its key.
pub(crate) struct NewValue<'v> {
    pub value: &'v [u8],
    /// The expiry of the present record, for the history.
    pub old_expiry: Option<KeyExpiry>,
}

impl Records {
    #[inline]
    pub fn tree(&self) -> &Tree<Record> {
        &self.tree
    }

    #[inline]
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// The sum of [`record_bytes`].
    #[inline]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    #[inline]
    pub fn change_counts(&self) -> ChangeCounts {
        self.change_counts
    }

    /// Drafts and the history share this maker and its buffer.
    #[inline]
    pub fn maker_mut(&mut self) -> &mut RecordMaker {
        &mut self.maker
    }

    /// Names the probable path to the key of the next put. A wrong path costs only a search.
    #[inline]
    pub fn set_next_path(&mut self, path: Path) {
        self.next_path = path;
    }

    /// The record of `key`, if the path for the next put leads to it.
    #[inline]
    pub fn get_at_next_path(&self, key: &[u8]) -> Option<&Record> {
        self.tree.get_at(self.next_path, key)
    }

    /// Shows `key` and its present record to `decide`, and stores the decided value at a new revision. With `None`, nothing
    /// changes. This is the path of a plain put: it descends the tree once, and changes the record in place if it can.
    #[inline(always)]
    pub fn put_with<'v>(
        &mut self,
        key: &[u8],
        revisions: &mut Revisions,
        context: &EntryContext,
        work: &mut HiddenWork,
        decide: impl FnOnce(&[u8], Option<&Record>) -> Option<NewValue<'v>>,
    ) {
        let Records { tree, digest, bytes, maker, change_counts, next_path } = self;
        tree.upsert_at(mem::take(next_path), key, |record| {
            let NewValue { value, old_expiry } = decide(key, record.as_deref())?;
            revisions.advance();
            change_counts.puts += 1;
            *bytes += record_bytes(key.len(), value.len());
            let Some(record) = record else {
                let record = maker.create(key, value, revisions.current());
                digest.add(record.parts());
                revisions.note_creation(&record, context);
                return Some(record);
            };
            let old_parts = record.parts();
            let hash = digest.remove(old_parts);
            *bytes -= record_bytes(key.len(), old_parts.value.len());
            work.add_bytes(old_parts.value.len());
            let old = Replaced { record, hash, expiry: old_expiry };
            revisions.note_replacement(old, || Some(Lineage::from_record(record).next()), context);
            maker.change(record, value, revisions.current());
            digest.add(record.parts());
            None
        });
    }

    /// Gives `key` the record `new`, or deletes it. Returns the old record, and its hash for the history.
    #[inline]
    pub fn replace(&mut self, key: &[u8], new: Option<&Record>) -> Option<(Record, u64)> {
        let old = match new {
            Some(new) => {
                self.change_counts.puts += 1;
                self.digest.add(new.parts());
                self.bytes += record_bytes(key.len(), new.value().len());
                self.tree.insert_at(mem::take(&mut self.next_path), new)
            }
            None => self.tree.remove(key),
        }?;
        self.change_counts.deletes += u64::from(new.is_none());
        let hash = self.subtract(&old);
        Some((old, hash))
    }

    /// Deletes some records from `start` on: see [`Tree::remove_from_leaf`]. Returns them with their hashes.
    pub fn delete_from_leaf(&mut self, start: &[u8], end: Option<&[u8]>) -> Vec<(Record, u64)> {
        let deleted = self.tree.remove_from_leaf(start, end);
        // Neighbouring keys may lie anywhere in the memory.
        deleted.iter().for_each(Record::prefetch);
        self.change_counts.deletes += deleted.len() as u64;
        let with_hash = |record| {
            let hash = self.subtract(&record);
            (record, hash)
        };
        deleted.into_iter().map(with_hash).collect()
    }

    /// Takes a record that has left the tree out of the sums. Returns its hash.
    #[inline]
    fn subtract(&mut self, old: &Record) -> u64 {
        self.bytes -= record_bytes(old.key().len(), old.value().len());
        self.digest.remove(old.parts())
    }

    /// Copies the records from the key `from` on to new memory, and shows each copy to `on_moved`. Returns the first key that
    /// the `budget` has left out.
    pub fn move_some(
        &mut self,
        from: &[u8],
        budget: &mut MoveBudget,
        mut on_moved: impl FnMut(&Record),
    ) -> Option<Vec<u8>> {
        // While this clone lives, each write copies the nodes on its way. So the nodes move, too.
        let old = self.tree.clone();
        for record in old.iter_from(Bound::Included(from)) {
            if !budget.take(record.value().len()) {
                return Some(record.key().to_vec());
            }
            let moved = self.maker.restore(record.parts());
            budget.count_moved(&moved);
            on_moved(&moved);
            self.tree.insert(&moved);
        }
        None
    }
}
