//! Keeps the deletes of many keys within the memory of this node. Pure.
//!
//! A delete frees nothing at first: the history keeps the record, and adds a slot and an entry of its index. For small keys, these
//! take three times as much memory as the data took. No node can refuse a committed delete, and no trim can interrupt one. So the
//! node grants the deletes an *allowance*, and a delete pays for the rest with evictions:
//!
//! | the allowance | the delete |
//! |---|---|
//! | has bytes left | goes on |
//! | is used up | evicts the oldest revisions |
//! | is used up, and no older revision is left | evicts its own revision, and from then on each version that it adds |
//!
//! Evicted records earn no allowance. They may leave only holes, which the allocator can't use for other sizes.

use raftkv_base::Revision;

use super::versions::{INDEX_BYTES, PastVersion, SLOT_BYTES};
use super::{Creation, History};
use crate::stored::StoredRecord;

/// The versions and the creations that one step evicts.
const STEP_ITEMS: usize = 2048;

#[derive(Clone, Copy, Debug)]
pub(crate) struct DeleteAllowance {
    /// Below 0, deletes have taken more than they were granted.
    pub bytes: i64,
    /// A delete evicts nothing from a history of this size.
    pub history_bytes_min: u64,
    /// A frozen copy shares the queue of versions, so an eviction frees only their index.
    pub has_copies: bool,
}

impl DeleteAllowance {
    pub(super) fn on_deleted(&mut self, key_bytes: usize) {
        self.bytes -= (SLOT_BYTES + INDEX_BYTES + key_bytes as u64).cast_signed();
    }

    /// The memory that the queue frees with `version`.
    fn earned_in_queue(self, version: PastVersion<'_>) -> u64 {
        match version.record() {
            _ if self.has_copies => 0,
            StoredRecord::Copied(parts) => SLOT_BYTES + (parts.key.len() + parts.value.len()) as u64,
            StoredRecord::Shared(_) | StoredRecord::Compressed(_) => SLOT_BYTES,
        }
    }
}

impl History {
    pub(crate) fn allow_deletes(&mut self, allowance: DeleteAllowance) {
        self.delete_allowance = Some(allowance);
    }

    pub fn has_delete_allowance(&self) -> bool {
        self.delete_allowance.is_some()
    }

    /// Whether a delete is the reason why this node lacks revisions that the cluster keeps.
    pub fn has_evicted_for_delete(&self) -> bool {
        self.trimmed < self.evicted_for_delete_until
    }

    /// Does one step of the eviction that the delete of the `current` revision owes. Returns the number of evicted items.
    pub(crate) fn evict_for_delete(&mut self, current: Revision) -> usize {
        let Some(allowance) = self.delete_allowance else { return 0 };
        // The first slice of a delete decides whether its revision gets change metadata. Until that slice has changed a key, its
        // work must be the same on all nodes.
        if self.last_change() < current {
            return 0;
        }
        if !self.has_trimmed_versions() {
            if allowance.bytes >= 0 || self.evictable_bytes() <= allowance.history_bytes_min {
                return 0;
            }
            self.oldest = self.next_eviction(current);
            self.oldest_keys = None;
            self.evicted_until = self.oldest;
            self.evicted_for_delete_until = self.oldest;
        }
        let (versions, creations) = self.count_until(self.oldest);
        let mut earned_bytes = (creations.min(STEP_ITEMS) * size_of::<Creation>()) as u64;
        let evicted = self.versions.iter_from(0).take(versions.min(STEP_ITEMS));
        for (version, number) in evicted.zip(self.versions.first_number()..) {
            earned_bytes += allowance.earned_in_queue(version);
            // The key of the entry earns nothing, because the lost index may copy it.
            if version.replacement().is_indexed && !self.index.is_in_run(number) {
                earned_bytes += INDEX_BYTES;
            }
        }
        let bytes = allowance.bytes.saturating_add_unsigned(earned_bytes);
        self.delete_allowance = Some(DeleteAllowance { bytes, ..allowance });
        self.drop_evicted(STEP_ITEMS)
    }

    /// The `current` revision goes last, because watchers and the answer to the delete need it.
    fn next_eviction(&self, current: Revision) -> Revision {
        if self.first_change().is_none_or(|first| first == current) {
            return current;
        }
        self.trim_bound(STEP_ITEMS).unwrap_or(current).min(current.prev())
    }
}
