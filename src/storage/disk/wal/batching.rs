//! Splits the queued entries into batches, and bounds the space that these take. Pure.
//!
//! A batch holds consecutive entries of one term, so that the next batch can describe it. The wal splits the queued
//! entries at the size limit, where the term changes, and where entries replace earlier ones. The last two are rare.

use raftkv_base::Entry;
use raftkv_raft::Persist;

use crate::wal::record::{BATCH_HEADER_BYTES, extent_of, record_bytes};

/// The space that `batch` takes if each entry needs a write of its own.
pub(super) fn extent_max_of(batch: &[Persist]) -> u64 {
    let entries = batch.iter().flat_map(|persist| &persist.entries);
    entries.map(|entry| extent_of(BATCH_HEADER_BYTES + record_bytes(entry))).sum()
}

/// Returns how many of `entries` form the next batch, at least one. A batch holds consecutive entries of one term, and
/// its payload is at most `payload_max`.
pub(super) fn count_fitting(entries: &[&Entry], payload_max: usize) -> usize {
    let mut payload = BATCH_HEADER_BYTES;
    let first = entries[0];
    let fits = |(entry, index): &(&&Entry, u64)| {
        payload += record_bytes(entry);
        payload <= payload_max && entry.index.0 == *index && entry.term == first.term
    };
    entries.iter().zip(first.index.0..).take_while(fits).count().max(1)
}
