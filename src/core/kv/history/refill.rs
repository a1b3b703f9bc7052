//! Gives a history its lost versions back, from the blocks of another node. Pure.
//!
//! The queues of a history only grow at their ends. So a refill builds a second history in bounded steps: first the fetched versions,
//! then the node's own. The running totals prove that the two parts join. Once the second history has caught up, it replaces the first.
//! The store may apply commands between any two steps. Its digest does not change.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Bound;
use std::sync::Arc;

use raftkv_api::incident::HistoryCursor;
use raftkv_api::{Record, RecordMaker};
use raftkv_base::Revision;
use raftkv_base::limits::LEAN_STORAGE_LEVEL;

use super::block::{BlockVersion, HistoryBlock, pack_block};
use super::{Creation, History, PastVersions, whole_seconds};
use crate::store::view::View;
use crate::stored::StoredRecord;

/// An estimate of the memory of a version or a creation, without its key and value.
const ITEM_BYTES: usize = 96;

/// Belongs to one store, which must be settled at each call.
#[derive(Debug)]
pub struct HistoryRefill {
    rebuilt: History,
    /// The store's oldest revision.
    lost_until: Revision,
    /// No block lists the creations. They follow from the versions and the current records.
    lost_creations: BTreeMap<(Revision, Box<[u8]>), Record>,
    phase: Phase,
    copied_versions: usize,
    copied_creations: usize,
    added_bytes: u64,
    maker: RecordMaker,
    /// Set once the refill shares records with the store. See [`Store::has_copies`](crate::Store::has_copies).
    counted: Option<Arc<()>>,
}

#[derive(Debug, PartialEq, Eq)]
enum Phase {
    Fetching,
    /// Looks for lost creations among the current records, from this key on.
    Scanning(Vec<u8>),
    /// Also finds the creations that were replaced before the scan reached them.
    CopyingVersions,
    CopyingCreations,
    CaughtUp,
    Freeing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefillProgress {
    NeedsBlock(HistoryCursor),
    Working,
    /// Call [`Store::take_refilled`](crate::Store::take_refilled) before any other change. Later steps free the old history.
    Ready,
    /// All memory is freed.
    Ended,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockRefusal {
    /// The block is damaged, or does not continue the earlier ones. Another one may follow.
    Unusable,
    /// The blocks don't lead to the store's first version. The refill is cancelled.
    OtherHistory,
}

impl HistoryRefill {
    pub fn new(view: View<'_>) -> HistoryRefill {
        HistoryRefill {
            rebuilt: History::new(view.trimmed_revision()),
            lost_until: view.oldest_revision(),
            lost_creations: BTreeMap::new(),
            phase: Phase::Fetching,
            copied_versions: 0,
            copied_creations: 0,
            added_bytes: 0,
            counted: None,
            maker: RecordMaker::default(),
        }
    }

    /// An estimate of the memory that the refill does not share with the store.
    pub fn added_bytes(&self) -> u64 {
        self.added_bytes
    }

    /// Later steps only free memory.
    pub fn cancel(&mut self) {
        self.phase = Phase::Freeing;
        self.rebuilt.oldest = Revision(u64::MAX);
    }

    /// The position of the next missing version.
    fn cursor(&self) -> HistoryCursor {
        match self.rebuilt.versions.last().map(|last| last.replacement().revision) {
            Some(last) => {
                let skipped = self.rebuilt.count_until(last).0 - self.rebuilt.count_until(last.prev()).0;
                HistoryCursor { after: last.prev(), skipped: skipped as u64 }
            }
            None => HistoryCursor { after: self.rebuilt.oldest, skipped: 0 },
        }
    }

    /// Takes the block that the last step has asked for.
    pub fn add_block(&mut self, view: View<'_>, item: &[u8]) -> Result<(), BlockRefusal> {
        let Some(own) = self.unchanged_history(view).filter(|_| self.phase == Phase::Fetching) else { return Ok(()) };
        let block = HistoryBlock::unpack(item).ok_or(BlockRefusal::Unusable)?;
        if self.rebuilt.versions.is_empty() && block.after == self.rebuilt.oldest {
            self.rebuilt.versions = PastVersions::following(block.total_before);
        } else if block.total_before != self.rebuilt.versions.digest() {
            return Err(BlockRefusal::Unusable);
        }
        let lost = block.versions.partition_point(|version| version.replacement.revision <= self.lost_until);
        let mut compressed_records = block.compressed_records();
        for &BlockVersion { replacement, parts, encoding, hash, .. } in &block.versions[..lost] {
            if !self.rebuilt.may_follow(replacement.revision, parts.key) {
                return Err(BlockRefusal::Unusable);
            }
            match encoding.and_then(|_| compressed_records.next()) {
                Some(record) => self.rebuilt.push_compressed(record, replacement),
                None => self.rebuilt.push(parts, hash, replacement, || self.maker.restore(parts)),
            }
            self.count_item(parts.key.len() + parts.value.len());
            self.note_creation_of_last();
        }
        if self.rebuilt.versions.digest() == own.versions.total_before(0) {
            self.counted = Some(view.count_copy());
            self.phase = Phase::Scanning(Vec::new());
        } else if lost < block.versions.len() {
            self.cancel();
            return Err(BlockRefusal::OtherHistory);
        } else if lost == 0 {
            return Err(BlockRefusal::Unusable);
        }
        Ok(())
    }

    /// `None`: a trim has closed the gap. Until then, no trim changes a position in the store's queues.
    fn unchanged_history<'a>(&self, view: View<'a>) -> Option<&'a History> {
        view.history().filter(|own| own.oldest == self.lost_until && own.trimmed < own.oldest)
    }

    /// Handles at most `count` items of each queue.
    pub fn step(&mut self, view: View<'_>, count: usize) -> RefillProgress {
        let Some(own) = self.unchanged_history(view).filter(|_| self.phase != Phase::Freeing) else {
            return self.free_some(count);
        };
        self.rebuilt.oldest = own.trimmed;
        self.rebuilt.drop_trimmed(count);
        if self.rebuilt.has_trimmed_versions() {
            return RefillProgress::Working;
        }
        match &mut self.phase {
            Phase::Fetching => return RefillProgress::NeedsBlock(self.cursor()),
            Phase::Scanning(from) => {
                let from = mem::take(from);
                let mut records = view.records().iter_from(Bound::Included(&from[..]));
                records.by_ref().take(count).for_each(|record| self.note_if_lost_creation(record));
                self.phase = records.next().map_or(Phase::CopyingVersions, |next| Phase::Scanning(next.key().to_vec()));
            }
            Phase::CopyingVersions => {
                if self.copy_versions(own, count) {
                    self.phase = Phase::CopyingCreations;
                }
            }
            Phase::CopyingCreations | Phase::CaughtUp => {
                if self.copy_creations(own, view.time_ms(), count) && self.copy_versions(own, count) {
                    self.phase = Phase::CaughtUp;
                    return RefillProgress::Ready;
                }
            }
            Phase::Freeing => {}
        }
        RefillProgress::Working
    }

    /// Returns true if none is left.
    fn copy_versions(&mut self, own: &History, count: usize) -> bool {
        for version in own.versions.iter_from(self.copied_versions).take(count) {
            self.copied_versions += 1;
            self.rebuilt.index_next(version.record().key(), version.replacement());
            self.rebuilt.versions.push_copy(version, own.versions.total_before(self.copied_versions));
            self.count_item(match version.record() {
                StoredRecord::Copied(parts) => parts.key.len() + parts.value.len(),
                StoredRecord::Shared(_) | StoredRecord::Compressed(_) => 0,
            });
            self.note_creation_of_last();
        }
        own.versions.get(self.copied_versions).is_none()
    }

    /// Returns true if none is left.
    fn copy_creations(&mut self, own: &History, time_ms: u64, count: usize) -> bool {
        let time_s = own.creations.front().map_or(whole_seconds(time_ms), |first| first.time_s);
        for _ in 0..count {
            if let Some(((revision, _), record)) = self.lost_creations.pop_first() {
                if revision > self.rebuilt.oldest {
                    self.rebuilt.creations.push_back(Creation { revision, record, time_s });
                }
            } else if let Some(creation) = own.creations.get(self.copied_creations) {
                self.rebuilt.creations.push_back(creation.clone());
                self.copied_creations += 1;
                self.added_bytes += size_of::<Creation>() as u64;
            } else {
                return true;
            }
        }
        false
    }

    /// Notes the last rebuilt version, if it is the first one of its key.
    fn note_creation_of_last(&mut self) {
        let last = self.rebuilt.versions.last().map(|last| last.record());
        let record = match last.filter(|last| last.mod_revision() == last.without_value().create_revision) {
            Some(StoredRecord::Shared(record)) => record.clone(),
            Some(compressed) => self.maker.restore(compressed.without_value()),
            None => return,
        };
        if matches!(self.phase, Phase::Fetching | Phase::CopyingVersions) {
            self.note_if_lost_creation(&record);
        } else {
            self.rebuilt.share_creation(&record);
        }
    }

    fn note_if_lost_creation(&mut self, record: &Record) {
        let revision = record.mod_revision();
        if revision == record.create_revision() && self.rebuilt.oldest < revision && revision <= self.lost_until {
            self.lost_creations.insert((revision, record.key().into()), record.clone());
            self.count_item(record.key().len());
        }
    }

    fn count_item(&mut self, content_bytes: usize) {
        self.added_bytes += (ITEM_BYTES + content_bytes) as u64;
    }

    fn free_some(&mut self, count: usize) -> RefillProgress {
        self.cancel();
        let creations = std::iter::from_fn(|| self.lost_creations.pop_first()).take(count).count();
        if creations + self.rebuilt.drop_trimmed(count) == 0 { RefillProgress::Ended } else { RefillProgress::Working }
    }
}

impl View<'_> {
    /// The block at `cursor`, for another node's refill. It may have no version. `None`: this node lacks those revisions.
    pub fn history_block(self, cursor: HistoryCursor) -> Option<Vec<u8>> {
        let history = self.history().filter(|_| self.level() >= LEAN_STORAGE_LEVEL)?;
        let position = history.count_until(cursor.after).0.checked_add(cursor.skipped.try_into().ok()?)?;
        let is_held = (history.oldest..self.revision()).contains(&cursor.after)
            && position <= history.count_until(self.revision()).0;
        is_held.then(|| pack_block(&history.versions, cursor.after, position).0)
    }
}

impl History {
    /// Exchanges the queues for those of a `refill` that has caught up.
    pub(crate) fn take_refilled(&mut self, refill: &mut HistoryRefill) {
        let rebuilt = &mut refill.rebuilt;
        assert!(refill.phase == Phase::CaughtUp && rebuilt.versions.digest() == self.versions.digest());
        mem::swap(&mut self.versions, &mut rebuilt.versions);
        mem::swap(&mut self.creations, &mut rebuilt.creations);
        mem::swap(&mut self.index, &mut rebuilt.index);
        self.oldest = self.trimmed;
        self.oldest_keys = None;
        self.unfreed.add_lost_index(mem::take(&mut self.lost_index));
        refill.cancel();
    }
}
