//! The rest of a command that is too long for one turn. Pure.
//!
//! Such a command has its result at once, and leaves a *backlog*. The store is *unsettled* until `Store::settle_some` has
//! worked the backlog off. An unsettled store shows a part of a revision, so nobody may read, digest or freeze it. The size of
//! the slices has no effect on the settled state. The delete of a list, and a routine that compares in slices, learn their
//! results only with the last slice.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use raftkv_api::{KeyRange, Order, Record};

use super::comparisons::PendingRoutine;
use super::expiry::tables::KeyExpiry;
use super::expiry::{Extension, OrphanCleanup};
use super::key_lists::ListDeletion;
use super::key_writer::KeyWriter;
use super::quotas::Measurement;
use super::result::CommandResult;

#[derive(Debug)]
pub(super) enum Backlog {
    Changes(PendingChanges),
    Comparisons(PendingRoutine),
    Deletion(ListDeletion),
    Extension(Extension),
    /// A new leader removes the marks of all leases.
    MarkRemoval,
    Measurement(Measurement),
    OrphanCleanup(OrphanCleanup),
    /// The history holds versions before its oldest revision, and can't free them later.
    Trim,
}

impl Backlog {
    /// Follows the last step. Completes the `result` of the command that has left this backlog.
    pub fn complete(self, result: &mut CommandResult) {
        match (self, result) {
            (Backlog::Deletion(deletion), CommandResult::Routine(Ok(result))) => result.returned = deletion.result(),
            (Backlog::Comparisons(pending), result) => pending.complete(result),
            _ => {}
        }
    }
}

/// The changes of the current revision that the store still lacks. The history needs them in the order of their keys.
#[derive(Debug)]
pub(super) struct PendingChanges {
    changes: BTreeMap<Bytes, Option<Record>>,
    expiries: BTreeMap<Bytes, KeyExpiry>,
    /// The ranges whose keys are deleted, the first one last.
    cleared: Vec<KeyRange>,
}

impl PendingChanges {
    pub fn new(
        changes: BTreeMap<Bytes, Option<Record>>,
        expiries: BTreeMap<Bytes, KeyExpiry>,
        mut cleared: Vec<KeyRange>,
    ) -> PendingChanges {
        cleared.sort_unstable_by(|one, other| other.start.cmp(&one.start));
        PendingChanges { changes, expiries, cleared }
    }

    /// Deletes the next keys of the cleared ranges, and writes the changes between them. Returns whether work may be left.
    pub fn step(&mut self, writer: &mut KeyWriter<'_>) -> bool {
        if writer.evict_some() {
            return true;
        }
        let Some(range) = self.cleared.pop() else {
            self.write_changes_until(None, writer);
            self.expiries.iter().for_each(|(key, expiry)| writer.set_expiry(key, *expiry));
            writer.finish_eviction();
            return false;
        };
        let first = writer.tree().iter_from(Bound::Included(&range.start)).next();
        let Some(first) = first.filter(|record| range.contains(record.key())).cloned() else { return true };
        let is_replaced = self.changes.contains_key(first.key());
        self.write_changes_until(Some(first.key()), writer);
        let last = if is_replaced {
            writer.count_visits(1);
            first
        } else {
            let next_change = self.changes.keys().next();
            let end = range.end.iter().chain(next_change).min();
            writer.delete_some(first.key(), end.map(|end| &end[..]))
        };
        self.cleared.push(range.after(last.key(), Order::Ascending));
        true
    }

    /// Writes the changes up to the key `last`, or all of them.
    fn write_changes_until(&mut self, last: Option<&[u8]>, writer: &mut KeyWriter<'_>) {
        while let Some(first) = self.changes.first_entry()
            && last.is_none_or(|last| first.key()[..] <= *last)
        {
            let (key, record) = first.remove_entry();
            writer.set(&key, record.as_ref());
        }
    }
}
