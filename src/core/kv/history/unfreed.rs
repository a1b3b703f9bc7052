//! Frees the memory of a large trim after its entry. Pure.
//!
//! A trim drops whole revisions, and one revision can have millions of versions. No other entry can be applied while the store frees
//! them. So a large trim only *detaches* its versions and creations from the queues, which moves a few pointers. The node then frees
//! them in steps between its other work. Until then the index has surplus entries, which no reader of the history takes for changes.
//!
//! The budgets count the memory as free at once, and new data may take its place. So a node detaches only as much as it could hold
//! a second time. Otherwise the trim frees everything before the next entry.

use std::collections::VecDeque;
use std::sync::Arc;

use raftkv_base::ChunkedQueue;

use super::index_page::IndexPage;
use super::lost_index::LostIndex;
use super::versions::DetachedVersions;
use super::{Creation, History};
use crate::tree::TreeDrain;

/// One tree node of a lost index takes as long to free as this many versions.
const INDEX_NODE_ITEMS: usize = 256;

/// No element of the lists is empty.
#[derive(Debug, Default)]
pub(super) struct UnfreedHistory {
    versions: VecDeque<DetachedVersions>,
    creations: VecDeque<ChunkedQueue<Creation>>,
    lost_indexes: VecDeque<TreeDrain<Arc<IndexPage>>>,
    /// The plain size of all that was detached since the lists were last empty.
    detached_bytes: u64,
}

impl UnfreedHistory {
    pub fn add_lost_index(&mut self, index: LostIndex) {
        if index.page_count() > 0 {
            self.detached_bytes += index.bytes();
            self.lost_indexes.push_back(index.into_drain());
        }
    }
}

impl History {
    /// Whether the memory allows [`History::drop_or_detach_trimmed`].
    pub(crate) fn may_free_later(&self) -> bool {
        let bytes = self.unfreed.detached_bytes + self.trimmed_bytes();
        self.delete_allowance.is_none_or(|allowance| bytes.cast_signed() <= allowance.bytes)
    }

    fn trimmed_bytes(&self) -> u64 {
        let (versions, creations) = self.count_until(self.oldest);
        self.versions.offset_of(versions) - self.versions.offset_of(0) + (creations * size_of::<Creation>()) as u64
    }

    /// Takes the trimmed versions and creations out of their queues. If they are at most `freed_max`, it frees them at once.
    /// Otherwise it only detaches them. Returns the number that it has freed.
    pub(crate) fn drop_or_detach_trimmed(&mut self, freed_max: usize) -> usize {
        let (versions, creations) = self.count_until(self.oldest);
        if versions + creations <= freed_max {
            return self.drop_trimmed(freed_max);
        }
        self.unfreed.detached_bytes += self.trimmed_bytes();
        if versions > 0 {
            self.unfreed.versions.push_back(self.versions.detach_front(versions));
            self.index.shorten_runs(&self.versions);
        }
        if creations > 0 {
            self.unfreed.creations.push_back(self.creations.split_front(creations));
        }
        0
    }

    pub(crate) fn has_unfreed(&self) -> bool {
        let UnfreedHistory { versions, creations, lost_indexes, .. } = &self.unfreed;
        !versions.is_empty() || !creations.is_empty() || !lost_indexes.is_empty()
    }

    /// Frees at most `count_max` versions or creations, or else one node of a lost index. Returns its work in versions.
    pub(crate) fn free_some(&mut self, count_max: usize) -> usize {
        let History { unfreed, index, .. } = self;
        let mut work = 0;
        if let Some(versions) = unfreed.versions.front_mut() {
            work = versions.free_some(count_max, |key, revision| index.remove_until(key, revision));
            if versions.is_empty() {
                unfreed.versions.pop_front();
            }
        } else if let Some(creations) = unfreed.creations.front_mut() {
            work = count_max.min(creations.len());
            creations.drop_front(work);
            if creations.is_empty() {
                unfreed.creations.pop_front();
            }
        } else if let Some(lost_index) = unfreed.lost_indexes.front_mut() {
            work = INDEX_NODE_ITEMS;
            if lost_index.free_some(1) {
                unfreed.lost_indexes.pop_front();
            }
        }
        if !self.has_unfreed() {
            self.unfreed.detached_bytes = 0;
        }
        work
    }
}
