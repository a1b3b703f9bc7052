//! *Evicts* the oldest versions from the history of one node, because its memory can't hold them. Pure.
//!
//! Unlike a trim, an eviction is no part of the log, and changes neither the digest nor the result of `apply`. The node then lacks
//! these versions as if its disk had lost them. Only a state from `LEAN_STORAGE_LEVEL` on can do without them.

use raftkv_api::Record;
use raftkv_base::Revision;

use super::index_page::IndexEntry;
use super::{Creation, History};

/// A load collects and sorts the creations, so it holds each of them twice for a moment.
const LOADED_CREATION_BYTES: u64 = 2 * size_of::<Creation>() as u64;
/// An eviction frees so many versions before it packs the index of the next ones.
const BATCH_VERSIONS: usize = 4096;
/// A load counts the creations in so many equal ranges of revisions.
const CREATION_RANGES: usize = 1024;

impl History {
    /// Whether an eviction is the reason why this node lacks revisions that the cluster keeps.
    pub fn has_evicted(&self) -> bool {
        self.trimmed < self.oldest && self.evicted_until == self.oldest
    }

    /// The memory that an eviction of the whole history would free.
    pub fn evictable_bytes(&self) -> u64 {
        self.evictable_bytes_after(self.oldest)
    }

    fn evictable_bytes_after(&self, revision: Revision) -> u64 {
        self.stored_bytes_after(revision) - self.lasting_bytes_after(revision)
    }

    /// The first revision whose eviction leaves at most `bytes_max`. `None`: the history fits.
    fn eviction_for(&self, bytes_max: u64) -> Option<Revision> {
        if self.evictable_bytes() <= bytes_max {
            return None;
        }
        let (mut low, mut high) = (self.oldest, self.last_change());
        while low < high {
            let middle = Revision(low.0.midpoint(high.0));
            if self.evictable_bytes_after(middle) > bytes_max {
                low = middle.next();
            } else {
                high = middle;
            }
        }
        Some(low)
    }

    /// Evicts whole revisions towards `bytes_max`, but only about `count_max` versions. Returns whether it has evicted any.
    pub(crate) fn evict(&mut self, bytes_max: u64, count_max: usize) -> bool {
        let Some(needed) = self.eviction_for(bytes_max) else { return false };
        self.oldest = self.trim_bound(count_max).map_or(needed, |bound| bound.min(needed));
        self.oldest_keys = None;
        self.evicted_until = self.oldest;
        while self.drop_evicted(BATCH_VERSIONS) > 0 {}
        true
    }

    /// Like [`History::drop_trimmed`], but keeps the index of the versions, because `apply` asks it when a key was deleted.
    pub(super) fn drop_evicted(&mut self, count_max: usize) -> usize {
        let evicted = self.versions.iter_from(0).take(self.count_until(self.oldest).0.min(count_max));
        self.lost_index.extend(evicted.filter_map(IndexEntry::from_version).collect(), self.trimmed);
        self.drop_trimmed(count_max)
    }

    /// Like [`History::evict`], during a load. The loader has the index of all versions.
    pub(crate) fn evict_loaded(&mut self, bytes_max: u64) {
        if let Some(oldest) = self.eviction_for(bytes_max) {
            self.drop_until(oldest);
            self.evicted_until = oldest;
        }
    }

    /// Evicts until the creations fit too, which a load derives from the versions and from the `count` current `records` of the
    /// state at `revision`. They can take a third as much memory as the records.
    pub(crate) fn evict_for_creations<'a>(
        &mut self,
        bytes_max: u64,
        revision: Revision,
        count: usize,
        records: impl Iterator<Item = &'a Record>,
    ) {
        let fits = |history: &History, creations: u64| {
            history.evictable_bytes().saturating_add(creations * LOADED_CREATION_BYTES) <= bytes_max
        };
        if fits(self, (count + self.count_until(revision).0) as u64) {
            return;
        }
        let first = self.oldest;
        let range_length = (revision.0 - first.0).div_ceil(CREATION_RANGES as u64).max(1);
        let mut counts = vec![0; CREATION_RANGES];
        let past = self.versions.iter_from(0).map(|version| version.record().without_value());
        let past = past.map(|parts| (parts.create_revision, parts.mod_revision));
        let current = records.map(|record| (record.create_revision(), record.mod_revision()));
        for (created, _) in current.chain(past).filter(|(created, changed)| created == changed && *created > first) {
            counts[((created.0 - first.0 - 1) / range_length) as usize] += 1;
        }
        let mut creations = counts.iter().sum();
        for in_range in counts {
            if fits(self, creations) {
                return;
            }
            self.drop_until(revision.min(Revision(self.oldest.0.saturating_add(range_length))));
            self.evicted_until = self.oldest;
            creations -= in_range;
        }
    }

    /// Makes `oldest` the first readable revision of this node. The caller keeps the index of the dropped versions.
    pub(crate) fn drop_until(&mut self, oldest: Revision) {
        if oldest > self.oldest {
            self.oldest = oldest;
            self.oldest_keys = None;
            self.drop_trimmed(usize::MAX);
        }
    }
}
