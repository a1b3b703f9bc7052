//! The rest of a command that is too long for one turn. Pure.
//!
//! Such a command has its result at once, and leaves a *backlog*. The store is *unsettled* until [`Store::settle_some`] has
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
use super::quotas::Measurement;
use super::result::CommandResult;
use super::store::Store;

/// The work of one slice, in the unit of [`Store::hidden_work`].
const SLICE_KEYS: u64 = 4096;
/// The keys that one step takes from the tree.
const STEP_KEYS: usize = 32;

#[derive(Debug)]
pub(super) enum Backlog {
    Changes(PendingChanges),
    Comparisons(PendingRoutine),
    Deletion(ListDeletion),
    Extension(Extension),
    Measurement(Measurement),
    OrphanCleanup(OrphanCleanup),
    /// The history holds versions before its oldest revision.
    Trim,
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
}

impl Store {
    #[inline]
    pub fn is_settled(&self) -> bool {
        self.backlog.is_none()
    }

    /// Processes a bounded part of the backlog.
    pub fn settle_some(&mut self) {
        self.settle_some_of(None);
    }

    /// Like [`Store::settle_some`]. The last slice completes the `result` of the command that has left the backlog.
    pub fn settle_some_of(&mut self, result: Option<&mut CommandResult>) {
        let Some(mut backlog) = self.backlog.take() else { return };
        let work_max = self.hidden_work + SLICE_KEYS;
        while self.step(&mut backlog) {
            if self.hidden_work >= work_max {
                self.backlog = Some(backlog);
                return;
            }
        }
        match (*backlog, result) {
            (Backlog::Deletion(deletion), Some(CommandResult::Routine(Ok(result)))) => {
                result.returned = deletion.result()
            }
            (Backlog::Comparisons(PendingRoutine { result: Some(own), .. }), Some(result)) => *result = own,
            _ => {}
        }
    }

    /// Processes the whole backlog.
    #[inline]
    pub fn settle(&mut self) {
        self.settle_of(None);
    }

    /// Like [`Store::settle`], and completes `result`.
    #[inline]
    pub fn settle_of(&mut self, mut result: Option<&mut CommandResult>) {
        while !self.is_settled() {
            self.settle_some_of(result.as_deref_mut());
        }
    }

    /// Most commands are complete after the first slice, which runs at once.
    pub(super) fn begin_backlog(&mut self, backlog: Backlog) {
        self.settle();
        self.backlog = Some(Box::new(backlog));
        self.settle_some();
    }

    /// Returns whether work may be left.
    fn step(&mut self, backlog: &mut Backlog) -> bool {
        match backlog {
            Backlog::Changes(pending) => self.step_changes(pending),
            Backlog::Comparisons(pending) => self.compare_next_keys(pending),
            Backlog::Deletion(deletion) => self.delete_next_key(deletion),
            Backlog::Extension(extension) => self.extend_next_lease(extension),
            Backlog::Measurement(measurement) => self.measure_next_keys(measurement),
            Backlog::OrphanCleanup(disowning) => self.remove_next_orphan(disowning),
            Backlog::Trim => {
                let Some(history) = &mut self.history else { return false };
                // Most versions need no work of their own, so the usual trim fits into one slice.
                self.hidden_work += history.drop_trimmed(4 * SLICE_KEYS as usize) as u64;
                history.has_trimmed_versions()
            }
        }
    }

    fn step_changes(&mut self, pending: &mut PendingChanges) -> bool {
        let Some(range) = pending.cleared.pop() else {
            self.take_changes_until(pending, None);
            pending.expiries.iter().for_each(|(key, expiry)| self.expiries.set_expiry(key, *expiry));
            return false;
        };
        let in_range = self.records.iter_from(Bound::Included(&range.start));
        let doomed: Vec<Record> =
            in_range.take_while(|record| range.contains(record.key())).take(STEP_KEYS).cloned().collect();
        for record in &doomed {
            let is_replaced = pending.changes.contains_key(record.key());
            self.take_changes_until(pending, Some(record.key()));
            if !is_replaced {
                self.set(record.key(), None);
            }
        }
        self.hidden_work += doomed.len() as u64;
        pending.cleared.extend(doomed.last().map(|last| range.after(last.key(), Order::Ascending)));
        true
    }

    /// Takes the changes up to the key `last`, or all of them.
    fn take_changes_until(&mut self, pending: &mut PendingChanges, last: Option<&[u8]>) {
        while let Some(first) = pending.changes.first_entry()
            && last.is_none_or(|last| first.key()[..] <= *last)
        {
            let (key, record) = first.remove_entry();
            self.set(&key, record.as_ref());
        }
    }
}
