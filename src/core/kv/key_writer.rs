//! Changes a key in all components that know it: the records, the history, the expiries and the use of quotas. Every write of
//! a key passes through this file, so these components can't disagree. Pure.

use raftkv_api::Record;
use raftkv_auth::{QuotaDelta, Quotas};

use super::entry_context::EntryContext;
use super::expiry::ExpiryBatch;
use super::expiry::tables::{Expiries, KeyExpiry};
use super::hidden_work::HiddenWork;
use super::history::{Lineage, Replaced};
use super::quotas::value_bytes;
use super::records::{NewValue, Records};
use super::revisions::Revisions;
use super::tree::{Path, Tree};

/// In a range delete, a key that expires takes as long as this many permanent keys, because it leaves three further tables.
const EXPIRING_KEY_WORK_KEYS: usize = 4;

/// Borrows the components for the writes of one command.
pub(crate) struct KeyWriter<'a> {
    records: &'a mut Records,
    revisions: &'a mut Revisions,
    expiries: &'a mut Expiries,
    quotas: &'a mut Quotas,
    context: &'a EntryContext,
    work: &'a mut HiddenWork,
}

/// When a written key expires.
#[derive(Clone, Copy)]
pub(crate) enum ExpiryChange {
    Permanent,
    Until(KeyExpiry),
    Kept,
}

impl<'a> KeyWriter<'a> {
    #[inline(always)]
    pub fn new(
        records: &'a mut Records,
        revisions: &'a mut Revisions,
        expiries: &'a mut Expiries,
        quotas: &'a mut Quotas,
        context: &'a EntryContext,
        work: &'a mut HiddenWork,
    ) -> KeyWriter<'a> {
        KeyWriter { records, revisions, expiries, quotas, context, work }
    }

    pub fn tree(&self) -> &Tree<Record> {
        self.records.tree()
    }

    /// Counts keys that the command has visited, but does not name.
    pub fn count_visits(&mut self, keys: usize) {
        self.work.add_keys(keys);
    }

    /// Gives `key` the value that `new_value` makes of its present record, at a new revision. With `None`, nothing changes.
    #[inline(always)]
    pub fn change_value<'v>(
        self,
        key: &[u8],
        change: ExpiryChange,
        new_value: impl FnOnce(Option<&Record>) -> Option<&'v [u8]>,
    ) {
        let KeyWriter { records, revisions, expiries, quotas, context, work } = self;
        records.put_with(key, revisions, context, work, |key, record| {
            let value = new_value(record)?;
            let old_expiry = match change {
                ExpiryChange::Permanent => expiries.detach(key),
                ExpiryChange::Until(expiry) => expiries.replace_expiry(key, expiry),
                ExpiryChange::Kept => expiries.expiry_of(key),
            };
            if !quotas.is_empty() {
                quotas.count(key, QuotaDelta::new(key, record.map(value_bytes), Some(value.len())));
            }
            Some(NewValue { value, old_expiry })
        });
    }

    /// Gives `key` a permanent record of the current revision, or deletes it. Returns whether the key existed. The calls for one
    /// revision must come in ascending order of their keys, because the history relies on that order.
    #[inline]
    pub fn set(&mut self, key: &[u8], new: Option<&Record>) -> bool {
        let old_expiry = self.expiries.detach(key);
        self.set_detached(key, new, old_expiry)
    }

    /// Like [`KeyWriter::set`], for a caller that knows the probable `path` to `key`.
    #[inline]
    pub fn set_at(&mut self, path: Path, key: &[u8], new: Option<&Record>) {
        self.records.set_next_path(path);
        self.set(key, new);
    }

    /// Lets a key expire that [`KeyWriter::set`] has just written. The lease in `expiry` must exist.
    #[inline]
    pub fn set_expiry(&mut self, key: &[u8], expiry: KeyExpiry) {
        self.expiries.set_expiry(key, expiry);
    }

    /// Deletes the existing key `first`, and some of the next keys before `end`. Returns the record of the last deleted key.
    /// The rule of [`KeyWriter::set`] on the order holds here too.
    pub fn delete_some(&mut self, first: &[u8], end: Option<&[u8]>) -> Record {
        let mut deleted = self.records.delete_from_leaf(first, end);
        for (record, hash) in &deleted {
            let expiry = self.expiries.detach(record.key());
            self.work.add_keys(if expiry.is_some() { EXPIRING_KEY_WORK_KEYS } else { 1 });
            self.count_in_quotas(record.key(), Some(record), None);
            self.keep_replaced(Replaced { record, hash: *hash, expiry }, None);
        }
        deleted.pop().expect("the first key exists").0
    }

    /// Deletes the keys of `batch` at one new revision. A batch without keys makes no revision.
    pub fn delete_expired(&mut self, batch: ExpiryBatch) {
        self.work.add_keys(batch.len());
        let keys = batch.into_sorted_keys();
        if !keys.is_empty() {
            self.revisions.advance();
        }
        for expiring in keys {
            self.set_detached(&expiring.key, None, Some(expiring.expiry));
        }
        self.finish_eviction();
    }

    /// A delete of many keys calls this before each step, and skips the step if the result is true. See `history::deletes`.
    pub fn evict_some(&mut self) -> bool {
        self.revisions.evict_for_delete(self.work)
    }

    /// Follows the last key of such a delete, because a settled history holds no part of an evicted revision.
    pub fn finish_eviction(&mut self) {
        while self.evict_some() {}
    }

    /// Like [`KeyWriter::set`], after the tables of expiries have dropped `key` with its `old_expiry`.
    fn set_detached(&mut self, key: &[u8], new: Option<&Record>, old_expiry: Option<KeyExpiry>) -> bool {
        let old = self.records.replace(key, new);
        if let Some(new) = new.filter(|new| new.create_revision() == self.revisions.current()) {
            self.revisions.note_creation(new, self.context);
        }
        self.count_in_quotas(key, old.as_ref().map(|(old, _)| old), new);
        let Some((old, hash)) = old else { return false };
        self.keep_replaced(Replaced { record: &old, hash, expiry: old_expiry }, new);
        true
    }

    #[inline(always)]
    fn count_in_quotas(&mut self, key: &[u8], old: Option<&Record>, new: Option<&Record>) {
        if !self.quotas.is_empty() {
            self.quotas.count(key, QuotaDelta::new(key, old.map(value_bytes), new.map(value_bytes)));
        }
    }

    /// Passes the `old` record of a key to the history.
    #[inline(always)]
    fn keep_replaced(&mut self, old: Replaced<'_>, new: Option<&Record>) {
        self.work.add_bytes(old.record.value().len());
        self.revisions.note_replacement(old, || new.map(Lineage::from_record), self.context);
    }
}
