//! The date and the author of each change in the history. Pure.
//!
//! An item of *change metadata* holds from its revision up to the next item. So all writes of one author in one millisecond
//! share an item.
//!
//! ```text
//! revision   7  8  9       10          11  12
//! metadata   7: 12:00:00.004, ada      11: 12:00:03.250, expiry
//!                          10: 12:00:00.004, bob
//! ```
//!
//! Dates come from the wall clocks of the leaders, and may go back. The revisions alone decide the order. A trim keeps the item
//! of the oldest revision, because it tells from which date on the history is complete.

use std::collections::VecDeque;
use std::ops::Range;

use raftkv_api::access::UserId;
use raftkv_base::{ChunkedQueue, Revision};

use crate::auxiliary;
use crate::digest::Digest;

/// A user's id, or one of the constants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AuthorId(pub u64);

impl AuthorId {
    pub const ANONYMOUS: AuthorId = AuthorId(UserId::NOBODY.0);
    pub const EXPIRY: AuthorId = AuthorId(u64::MAX);
    pub const RESCUE: AuthorId = AuthorId(u64::MAX - 1);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChangeMetadata {
    pub from: Revision,
    /// In ms since 1970. 0: the entry had no date.
    pub date_ms: u64,
    pub author: AuthorId,
}

/// A clone shares nearly all memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct MetadataQueue {
    slots: ChunkedQueue<MetadataSlot>,
    /// The sum over all items so far, dropped or not.
    sum: Digest,
    /// The items whose date is before that of the item before them. Between two of these, a search can bisect.
    setbacks: VecDeque<Revision>,
}

#[derive(Clone, Debug)]
struct MetadataSlot {
    metadata: ChangeMetadata,
    /// The sum over all earlier items.
    before: Digest,
}

/// The position of a date among the items. Unless a clock has gone back, `last_until` comes before `first_after`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DatePosition {
    /// The first item with a later date.
    pub first_after: Option<ChangeMetadata>,
    /// The last item with this date or an earlier one.
    pub last_until: Option<ChangeMetadata>,
}

impl MetadataQueue {
    /// `metadata` must pass [`MetadataQueue::may_follow`].
    #[inline]
    pub fn push(&mut self, metadata: ChangeMetadata) {
        match self.slots.back().map(|last| last.metadata) {
            Some(last) if (last.date_ms, last.author) == (metadata.date_ms, metadata.author) => return,
            Some(last) if metadata.date_ms < last.date_ms => self.setbacks.push_back(metadata.from),
            _ => {}
        }
        self.slots.push_back(MetadataSlot { metadata, before: self.sum });
        self.sum = self.sum.plus(auxiliary::metadata_digest(metadata));
    }

    pub fn may_follow(&self, metadata: ChangeMetadata) -> bool {
        self.slots.back().is_none_or(|last| last.metadata.from < metadata.from)
    }

    /// Drops the items that end before the revision `oldest`.
    pub fn trim(&mut self, oldest: Revision) {
        self.slots.drop_front(self.count_until(oldest).saturating_sub(1));
        self.setbacks.drain(..self.setbacks.partition_point(|from| *from <= oldest));
    }

    pub fn digest(&self) -> Digest {
        self.slots.front().map_or(Digest::default(), |first| self.sum.minus(first.before))
    }

    /// The memory of the items that begin after `revision`.
    pub fn bytes_after(&self, revision: Revision) -> u64 {
        ((self.slots.len() - self.count_until(revision)) * size_of::<MetadataSlot>()) as u64
    }

    pub fn iter_from(&self, at: usize) -> impl Iterator<Item = ChangeMetadata> {
        self.slots.iter_from(at).map(|slot| slot.metadata)
    }

    /// The metadata of a revision that has changed a key.
    pub fn of_revision(&self, revision: Revision) -> Option<ChangeMetadata> {
        self.get(self.count_until(revision).checked_sub(1)?)
    }

    /// The item that follows the item of `revision`.
    pub fn after_revision(&self, revision: Revision) -> Option<ChangeMetadata> {
        self.get(self.count_until(revision))
    }

    pub fn position_of(&self, date_ms: u64) -> DatePosition {
        let mut position = DatePosition::default();
        for stretch in self.ascending_ranges() {
            let (first, end) = (self.revision_at_position(stretch.start), self.revision_at_position(stretch.end));
            let is_until = |slot: &MetadataSlot| {
                slot.metadata.from < first || (slot.metadata.from < end && slot.metadata.date_ms <= date_ms)
            };
            let after = self.slots.partition_point(is_until);
            if after > stretch.start {
                position.last_until =
                    self.get(after - 1).filter(|metadata| metadata.date_ms > 0).or(position.last_until);
            }
            if after < stretch.end {
                position.first_after = position.first_after.or(self.get(after));
            }
        }
        position
    }

    /// The first item after `item` that has an earlier date. It shows that the date of `item` may be too late.
    pub fn first_setback_behind(&self, item: ChangeMetadata) -> Option<ChangeMetadata> {
        let later = self.setbacks.iter().filter(|from| **from > item.from).filter_map(|from| self.of_revision(*from));
        later.filter(|later| later.date_ms > 0).find(|later| later.date_ms < item.date_ms)
    }

    /// The positions of the items, in stretches whose dates never go back.
    fn ascending_ranges(&self) -> impl Iterator<Item = Range<usize>> {
        let ends = self.setbacks.iter().map(|from| self.count_until(*from) - 1).chain([self.slots.len()]);
        ends.scan(0, |start, end| Some(std::mem::replace(start, end)..end))
    }

    /// The revision of the item at a position. After the last item, it is greater than any revision.
    fn revision_at_position(&self, at: usize) -> Revision {
        self.get(at).map_or(Revision(u64::MAX), |metadata| metadata.from)
    }

    fn get(&self, at: usize) -> Option<ChangeMetadata> {
        self.slots.get(at).map(|slot| slot.metadata)
    }

    fn count_until(&self, revision: Revision) -> usize {
        self.slots.partition_point(|slot| slot.metadata.from <= revision)
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::Random;

    use super::*;

    #[test]
    fn a_search_agrees_with_a_linear_scan_although_clocks_go_back() {
        for seed in 0..200 {
            let (random, mut queue, mut date_ms) = (&mut Random::new(seed), MetadataQueue::default(), 1000);
            for from in 1..random.below(60) {
                date_ms = date_ms + random.below(9) - if random.below(9) == 0 { 15 } else { 0 };
                queue.push(ChangeMetadata { from: Revision(2 * from), date_ms, author: AuthorId(random.below(2)) });
            }
            queue.trim(Revision(random.below(40)));
            let kept: Vec<ChangeMetadata> = queue.iter_from(0).collect();
            for date_ms in 900..1300 {
                let first_after = kept.iter().copied().find(|metadata| metadata.date_ms > date_ms);
                let last_until = kept.iter().copied().rfind(|metadata| metadata.date_ms <= date_ms);
                assert_eq!(queue.position_of(date_ms), DatePosition { first_after, last_until }, "seed {seed}");
            }
            let mut copy = MetadataQueue::default();
            kept.into_iter().for_each(|metadata| copy.push(metadata));
            assert_eq!(copy.digest(), queue.digest(), "seed {seed}");
        }
    }
}
