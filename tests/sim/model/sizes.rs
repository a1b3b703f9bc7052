//! The sizes that count against the limits of a store, after each revision of the model.
//!
//! `record_bytes` only defines the unit: the memory of one key with its value. The sums are the model's own.

use raftkv_base::limits::EXPIRY_OVERHEAD_BYTES;
use raftkv_kv::record_bytes;

use crate::prelude::*;

/// Upper bounds on the memory that the history needs beside keys and values: for a revision, for each of its changes, and for the
/// index. The index has the last version of each key, and one in `INDEX_STRIDE` of the others.
const REVISION_OVERHEAD_BYTES: u64 = 48;
const CHANGE_OVERHEAD_BYTES: u64 = 160;
const INDEX_OVERHEAD_BYTES: u64 = 128;
const INDEX_STRIDE: u64 = 32;
/// The manual's limit on the data of a node with little memory, in percent of that memory.
const DATA_MEMORY_PERCENT: u64 = 40;

pub fn data_limit_of(memory_bytes: u64) -> u64 {
    memory_bytes / 100 * DATA_MEMORY_PERCENT
}

/// An upper bound on the memory that the history needs for one change, beside the key and the value of the old version.
fn overhead_bytes(key: &[u8], old: Option<&Found>, new: Option<&Found>) -> u64 {
    let stretch = |found: &Found| (found.create_revision, found.version / INDEX_STRIDE);
    let is_indexed = old.is_some() && old.map(stretch) != new.map(stretch);
    CHANGE_OVERHEAD_BYTES + if is_indexed { INDEX_OVERHEAD_BYTES + key.len() as u64 } else { 0 }
}

#[derive(Clone, Copy, Default)]
struct Totals {
    record_bytes: u64,
    /// Of all changes so far.
    history_bytes: u64,
    /// An upper bound on the memory that the history allocates. The allocator rounds a size up by a quarter at most.
    allocated_bytes: u64,
}

/// The totals after each change of a key, with ascending revisions.
#[derive(Default)]
pub struct Sizes(Vec<(Revision, Totals)>);

impl Sizes {
    fn at(&self, revision: Revision) -> Totals {
        let count = self.0.partition_point(|(at, _)| *at <= revision);
        self.0[..count].last().map_or(Totals::default(), |(_, totals)| *totals)
    }

    pub(super) fn on_change(&mut self, revision: Revision, key: &[u8], old: Option<&Found>, new: Option<&Found>) {
        let bytes = |found: Option<&Found>| found.map_or(0, |found| record_bytes(key.len(), found.value.len()));
        let mut totals = self.at(revision);
        totals.record_bytes = totals.record_bytes + bytes(new) - bytes(old);
        let overhead_bytes = overhead_bytes(key, old, new);
        totals.history_bytes += bytes(old) + overhead_bytes;
        totals.allocated_bytes += (key.len() + old.map_or(0, |old| old.value.len())) as u64 * 5 / 4 + overhead_bytes;
        self.0.push((revision, totals));
    }

    /// The keys, their lifetimes and the leases.
    pub fn data_bytes(&self, State { revision, lifetimes, .. }: &State) -> u64 {
        let of_keys: usize = lifetimes.expiring_keys().map(|key| key.len() + EXPIRY_OVERHEAD_BYTES).sum();
        self.at(*revision).record_bytes + (of_keys + lifetimes.leases().count() * EXPIRY_OVERHEAD_BYTES) as u64
    }

    /// An upper bound on the memory for the changes of `first` and of all later revisions.
    pub fn history_memory_bytes(&self, state: &State, first: Revision) -> u64 {
        let before = Revision(first.0.saturating_sub(1)).min(state.revision);
        let of_changes = self.at(state.revision).allocated_bytes - self.at(before).allocated_bytes;
        of_changes + (state.revision.0 - before.0) * REVISION_OVERHEAD_BYTES
    }

    /// An upper bound on the uncompressed history after `oldest`, as etcd's quota counts it.
    pub fn history_bytes(&self, state: &State, oldest: Option<Revision>) -> u64 {
        self.at(state.revision).history_bytes - self.at(oldest.unwrap_or(state.revision)).history_bytes
    }
}
