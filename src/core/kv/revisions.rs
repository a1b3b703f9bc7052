//! The revisions of the store: the current one, and the past ones that the history keeps. Pure.
//!
//! The feature level decides what the history notes. Nodes of different versions must note the same, because the digest covers it.

use std::ops::Bound;

use raftkv_api::{Operation, Record};
use raftkv_base::Revision;
use raftkv_base::limits::{CHANGE_METADATA_LEVEL, ETCD_LEVEL, TRANSACTIONS_LEVEL};

use super::entry_context::EntryContext;
use super::expiry::tables::KeyExpiry;
use super::hidden_work::HiddenWork;
use super::history::metadata::{AuthorId, ChangeMetadata};
use super::history::write_order::Span;
use super::history::{History, Lineage, Replaced};
use super::tree::Tree;

/// The history gets each change at the current revision, and begins at a readable revision.
#[derive(Debug, Default)]
pub(crate) struct Revisions {
    current: Revision,
    readable_from: Revision,
    /// `None` below [`TRANSACTIONS_LEVEL`], where the digest must equal that of older versions.
    history: Option<History>,
    /// See [`Store::apply_until`](crate::Store::apply_until). It is no part of the state.
    last_wanted: Option<Revision>,
}

impl Revisions {
    #[inline]
    pub fn current(&self) -> Revision {
        self.current
    }

    /// See [`View::readable_from`](crate::View::readable_from).
    #[inline]
    pub fn readable_from(&self) -> Revision {
        self.readable_from
    }

    #[inline]
    pub fn history(&self) -> Option<&History> {
        self.history.as_ref()
    }

    /// For trims, and for work that leaves the state as it is. The changes of keys come through the `note_` methods.
    #[inline]
    pub fn history_mut(&mut self) -> Option<&mut History> {
        self.history.as_mut()
    }

    /// Begins the history at the current revision, unless the store has a history.
    pub fn begin_history(&mut self) {
        let is_new = self.current == self.readable_from;
        let begin = if is_new { History::from_start } else { History::new };
        self.history.get_or_insert_with(|| begin(self.current));
    }

    /// Begins the next revision.
    #[inline]
    pub fn advance(&mut self) {
        self.current = self.current.next();
    }

    /// Makes `revision` the current one, unless the store has reached it.
    pub fn advance_to(&mut self, revision: Revision) {
        self.current = self.current.max(revision);
    }

    /// Takes back the revision that the running command has begun after `began`. Either that revision has changed no key, or
    /// the command begins it again with its next write.
    #[inline]
    pub fn rewind_to(&mut self, began: Revision) {
        self.current = began;
    }

    /// The current revision has created the key of `record`.
    #[inline]
    pub fn note_creation(&mut self, record: &Record, context: &EntryContext) {
        if let Some(history) = &mut self.history {
            history.add_creation(record, context.time_ms());
        }
    }

    /// The current revision replaces the record `old` by its `successor`, or deletes it.
    #[inline(always)]
    pub fn note_replacement(
        &mut self,
        old: Replaced<'_>,
        successor: impl FnOnce() -> Option<Lineage>,
        context: &EntryContext,
    ) {
        if let Some(history) = &mut self.history {
            let old = Replaced { expiry: noted_expiry(old.expiry, context.level()), ..old };
            history.add(old, successor(), self.current, context.time_ms());
        }
    }

    /// Notes the date and the author of the revisions after `began`.
    #[inline]
    pub fn note_metadata(&mut self, began: Revision, author: AuthorId, context: &EntryContext) {
        if let Some(history) = self.history.as_mut().filter(|_| context.level() >= CHANGE_METADATA_LEVEL) {
            history.note_metadata(ChangeMetadata { from: began.next(), date_ms: context.date_ms(), author });
        }
    }

    /// Notes the order of the writes of a routine that began at the revision `began`.
    pub fn note_write_order(&mut self, began: Revision, spans: Vec<Span>) {
        if let Some(history) = self.history.as_mut().filter(|_| self.current > began) {
            spans.into_iter().for_each(|span| history.write_orders_mut().push(self.current, span));
        }
    }

    /// Drops and frees at most `count_max` of the versions that trims have left. Returns whether versions are left.
    pub fn drop_trimmed(&mut self, count_max: usize, work: &mut HiddenWork) -> bool {
        let Some(history) = &mut self.history else { return false };
        let dropped =
            if history.has_trimmed_versions() { history.drop_trimmed(count_max) } else { history.free_some(count_max) };
        work.add_keys(dropped);
        history.has_trimmed_versions() || history.has_unfreed()
    }

    /// Does one step of the eviction that a delete at the current revision owes. Returns whether it has evicted anything.
    pub fn evict_for_delete(&mut self, work: &mut HiddenWork) -> bool {
        let evicted = self.history.as_mut().map_or(0, |history| history.evict_for_delete(self.current));
        work.add_keys(evicted);
        evicted > 0
    }

    /// Makes a list of writes stop at the revision `last`. `None` lifts that limit.
    pub fn stop_at(&mut self, last: Option<Revision>) {
        self.last_wanted = last;
    }

    /// The operations of a list that take effect. Each of them makes one revision.
    #[inline]
    pub fn wanted_part<'a>(&self, list: &'a [Operation]) -> &'a [Operation] {
        let Some(last) = self.last_wanted else { return list };
        &list[..(last.0 - self.current.0).min(list.len() as u64) as usize]
    }

    // ---- loading a snapshot ------------------------------------------------------------------------------------

    pub fn restore_readable_from(&mut self, readable_from: Revision) {
        self.readable_from = readable_from;
    }

    /// Begins an empty history at the first readable revision, if a state of this `level` has a history.
    pub fn begin_loaded_history(&mut self, level: u32) {
        let first = self.readable_from;
        // At higher levels, an item names the keys of the first revision if they are known. Revision 1 can have deleted no key.
        let is_assumed_empty = level < ETCD_LEVEL || first <= Revision(1);
        let history = if is_assumed_empty { History::from_start(first) } else { History::new(first) };
        self.history = (level >= TRANSACTIONS_LEVEL).then_some(history);
    }

    /// Derives the parts of the history that no snapshot holds from the current `records`.
    pub fn finish_loaded_history(&mut self, records: &Tree<Record>, context: &EntryContext) {
        if let Some(history) = &mut self.history {
            history.find_creations(records.iter_from(Bound::Unbounded), context.time_ms());
            history.check_first_revision(self.readable_from, records.iter_from(Bound::Unbounded));
        }
    }
}

/// The expiry that the history notes for a version that had this `expiry`.
#[inline]
fn noted_expiry(expiry: Option<KeyExpiry>, level: u32) -> Option<KeyExpiry> {
    expiry.filter(|expiry| level >= if expiry.lease().is_some() { ETCD_LEVEL } else { CHANGE_METADATA_LEVEL })
}
