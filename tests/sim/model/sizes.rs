//! The sizes that count against the limits of a store, after each revision of the model.
//!
//! `record_bytes` only defines the unit: the memory of one key with its value. The sums are the model's own.

use raftkv_api::Found;
use raftkv_base::Revision;
use raftkv_base::limits::EXPIRY_OVERHEAD_BYTES;
use raftkv_kv::record_bytes;

use super::State;

/// The history's own memory for one change of a key is less than this.
const CHANGE_OVERHEAD_BYTES: u64 = 160;

#[derive(Clone, Copy, Default)]
struct Totals {
    record_bytes: u64,
    /// Of all changes so far.
    history_bytes: u64,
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
        totals.history_bytes += bytes(old) + CHANGE_OVERHEAD_BYTES;
        self.0.push((revision, totals));
    }

    /// The keys, their lifetimes and the leases.
    pub fn data_bytes(&self, State { revision, lifetimes, .. }: &State) -> u64 {
        let of_keys: usize = lifetimes.expiring_keys().map(|key| key.len() + EXPIRY_OVERHEAD_BYTES).sum();
        self.at(*revision).record_bytes + (of_keys + lifetimes.lease_count() * EXPIRY_OVERHEAD_BYTES) as u64
    }

    /// An upper bound on the uncompressed history after `oldest`.
    pub fn history_bytes(&self, state: &State, oldest: Option<Revision>) -> u64 {
        self.at(state.revision).history_bytes - self.at(oldest.unwrap_or(state.revision)).history_bytes
    }
}
