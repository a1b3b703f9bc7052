//! The date and the author of each change in the history. Pure.
//!
//! A *label* holds from its revision up to the next label. So all writes of one author in one millisecond share a label.
//!
//! ```text
//! revision   7  8  9       10          11  12
//! label      7: 12:00:00.004, ada      11: 12:00:03.250, expiry
//!                          10: 12:00:00.004, bob
//! ```
//!
//! Dates come from the wall clocks of the leaders, and may go back. The revisions alone decide the order. A trim keeps the label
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
pub(crate) struct Label {
    pub from: Revision,
    /// In ms since 1970. 0: the entry had no date.
    pub date_ms: u64,
    pub author: AuthorId,
}

/// A clone shares nearly all memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Labels {
    slots: ChunkedQueue<LabelSlot>,
    /// The sum over all labels so far, dropped or not.
    sum: Digest,
    /// The labels whose date is before that of the label before them. Between two of these, a search can bisect.
    setbacks: VecDeque<Revision>,
}

#[derive(Clone, Debug)]
struct LabelSlot {
    label: Label,
    /// The sum over all earlier labels.
    before: Digest,
}

/// The place of a date among the labels. Unless a clock has gone back, `last_until` comes before `first_after`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DatePosition {
    /// The first label with a later date.
    pub first_after: Option<Label>,
    /// The last label with this date or an earlier one.
    pub last_until: Option<Label>,
}

impl Labels {
    /// `label` must pass [`Labels::may_follow`].
    #[inline]
    pub fn push(&mut self, label: Label) {
        match self.slots.back().map(|last| last.label) {
            Some(last) if (last.date_ms, last.author) == (label.date_ms, label.author) => return,
            Some(last) if label.date_ms < last.date_ms => self.setbacks.push_back(label.from),
            _ => {}
        }
        self.slots.push_back(LabelSlot { label, before: self.sum });
        self.sum = self.sum.plus(auxiliary::label_digest(label));
    }

    pub fn may_follow(&self, label: Label) -> bool {
        self.slots.back().is_none_or(|last| last.label.from < label.from)
    }

    /// Drops the labels that end before the revision `oldest`.
    pub fn trim(&mut self, oldest: Revision) {
        self.slots.drop_front(self.count_until(oldest).saturating_sub(1));
        self.setbacks.drain(..self.setbacks.partition_point(|from| *from <= oldest));
    }

    pub fn digest(&self) -> Digest {
        self.slots.front().map_or(Digest::default(), |first| self.sum.minus(first.before))
    }

    /// The memory of the labels that begin after `revision`.
    pub fn bytes_after(&self, revision: Revision) -> u64 {
        ((self.slots.len() - self.count_until(revision)) * size_of::<LabelSlot>()) as u64
    }

    pub fn iter_from(&self, at: usize) -> impl Iterator<Item = Label> {
        self.slots.iter_from(at).map(|slot| slot.label)
    }

    /// The label of a revision that has changed a key.
    pub fn label_of(&self, revision: Revision) -> Option<Label> {
        self.get(self.count_until(revision).checked_sub(1)?)
    }

    /// The label that follows the one of `revision`.
    pub fn label_after(&self, revision: Revision) -> Option<Label> {
        self.get(self.count_until(revision))
    }

    pub fn place_of(&self, date_ms: u64) -> DatePosition {
        let mut place = DatePosition::default();
        for stretch in self.ascending_ranges() {
            let (first, end) = (self.revision_at_position(stretch.start), self.revision_at_position(stretch.end));
            let is_until =
                |slot: &LabelSlot| slot.label.from < first || (slot.label.from < end && slot.label.date_ms <= date_ms);
            let after = self.slots.partition_point(is_until);
            if after > stretch.start {
                place.last_until = self.get(after - 1).filter(|label| label.date_ms > 0).or(place.last_until);
            }
            if after < stretch.end {
                place.first_after = place.first_after.or(self.get(after));
            }
        }
        place
    }

    /// The positions of the labels, in stretches whose dates never go back.
    fn ascending_ranges(&self) -> impl Iterator<Item = Range<usize>> {
        let ends = self.setbacks.iter().map(|from| self.count_until(*from) - 1).chain([self.slots.len()]);
        ends.scan(0, |start, end| Some(std::mem::replace(start, end)..end))
    }

    /// The revision of the label at a position. After the last label, it is greater than any revision.
    fn revision_at_position(&self, at: usize) -> Revision {
        self.get(at).map_or(Revision(u64::MAX), |label| label.from)
    }

    fn get(&self, at: usize) -> Option<Label> {
        self.slots.get(at).map(|slot| slot.label)
    }

    fn count_until(&self, revision: Revision) -> usize {
        self.slots.partition_point(|slot| slot.label.from <= revision)
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::Random;

    use super::*;

    #[test]
    fn a_search_agrees_with_a_look_at_each_label_although_clocks_go_back() {
        for seed in 0..200 {
            let (random, mut labels, mut date_ms) = (&mut Random::new(seed), Labels::default(), 1000);
            for from in 1..random.below(60) {
                date_ms = date_ms + random.below(9) - if random.below(9) == 0 { 15 } else { 0 };
                labels.push(Label { from: Revision(2 * from), date_ms, author: AuthorId(random.below(2)) });
            }
            labels.trim(Revision(random.below(40)));
            let kept: Vec<Label> = labels.iter_from(0).collect();
            for date_ms in 900..1300 {
                let first_after = kept.iter().copied().find(|label| label.date_ms > date_ms);
                let last_until = kept.iter().copied().rfind(|label| label.date_ms <= date_ms);
                assert_eq!(labels.place_of(date_ms), DatePosition { first_after, last_until }, "seed {seed}");
            }
            let mut copy = Labels::default();
            kept.into_iter().for_each(|label| copy.push(label));
            assert_eq!(copy.digest(), labels.digest(), "seed {seed}");
        }
    }
}
