//! The history's index: for each key, the revisions that have replaced its indexed versions. Pure.
//!
//! Most entries lie in a map. But the queue of versions is sorted by key within one revision, so the versions of a large delete
//! already are an index. Such a *sorted run* gets no entries, and a look-up searches it in the queue. That saves two thirds of the
//! delete's time and memory.
//!
//! ```text
//! queue   | revision 7: a | revision 8: b, c, d, e, f, g, h | revision 9: b |
//! map       a -> 7          b -> 8, 9   c -> 8
//! runs                                     revision 8: d to h
//! ```
//!
//! The form of an entry changes no result, so the nodes of a cluster may have different runs.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use raftkv_api::{KeyRange, Order};
use raftkv_base::{Revision, lowered};

use super::PastVersions;
use crate::ranges::in_order;

/// A revision begins a run after this many consecutive entries in the map. Each look-up visits all runs, so each existing run raises
/// the threshold by the same number. Ten million versions then have at most 70 runs.
const ENTRIES_BEFORE_RUN: u64 = 4096;

/// All methods with `versions` need the queue whose versions were added.
#[derive(Debug, Default)]
pub(super) struct VersionIndex {
    /// The revisions of each key are ascending.
    by_key: BTreeMap<Box<[u8]>, VecDeque<Revision>>,
    /// In the order of the queue.
    runs: VecDeque<SortedRun>,
    /// The versions up to the last added one that could be a run.
    latest: SortedRun,
}

/// Consecutive indexed versions that one revision has replaced.
#[derive(Debug, Default)]
struct SortedRun {
    revision: Revision,
    /// See [`PastVersions::first_number`].
    numbers: Range<u64>,
}

impl VersionIndex {
    /// Adds the indexed version of `key` that has this `number` in the queue.
    pub fn add(&mut self, key: &[u8], revision: Revision, number: u64) {
        if self.runs.back_mut().is_some_and(|run| run.try_extend(revision, number)) {
            return;
        }
        if !self.latest.try_extend(revision, number) {
            self.latest = SortedRun::for_one(revision, number);
        }
        let entries_max = lowered!("applied_keys_max", ENTRIES_BEFORE_RUN) * (1 + self.runs.len() as u64);
        if number - self.latest.numbers.start < entries_max {
            self.by_key.entry(key.into()).or_default().push_back(revision);
        } else {
            self.runs.push_back(SortedRun::for_one(revision, number));
        }
    }

    /// Removes the entries of `key` up to `revision` from the map.
    pub fn remove_until(&mut self, key: &[u8], revision: Revision) {
        let Some(revisions) = self.by_key.get_mut(key) else { return };
        revisions.drain(..revisions.partition_point(|indexed| *indexed <= revision));
        if revisions.is_empty() {
            self.by_key.remove(key);
        } else if revisions.len() < revisions.capacity() / 4 {
            revisions.shrink_to_fit();
        }
    }

    /// Must follow each drop from the front of the queue.
    pub fn shorten_runs(&mut self, versions: &PastVersions) {
        while let Some(first) = self.runs.front_mut() {
            first.numbers.start = first.numbers.start.max(versions.first_number());
            if !first.numbers.is_empty() {
                return;
            }
            self.runs.pop_front();
        }
    }

    /// Whether the version with this `number` needs no memory in the index.
    pub fn is_in_run(&self, number: u64) -> bool {
        self.runs.iter().any(|run| run.numbers.contains(&number))
    }

    /// The first indexed revision of `key` after `at`.
    #[inline]
    pub fn first_after(&self, versions: &PastVersions, key: &[u8], at: Revision) -> Option<Revision> {
        let in_map = self.by_key.get(key).and_then(|all| all.get(all.partition_point(|indexed| *indexed <= at)));
        let mut candidates =
            self.runs.iter().filter(|run| run.revision > at && in_map.is_none_or(|later| run.revision < *later));
        candidates.find(|run| run.has_key(versions, key)).map(|run| run.revision).or(in_map.copied())
    }

    /// The last indexed revision of `key` up to `at`. It may belong to a trimmed version that is not freed yet.
    pub fn last_until(&self, versions: &PastVersions, key: &[u8], at: Revision) -> Option<Revision> {
        let in_map = self.by_key.get(key).and_then(|all| {
            let count = all.partition_point(|indexed| *indexed <= at);
            all.get(count.checked_sub(1)?).copied()
        });
        let mut candidates = self.runs.iter().rev().filter(|run| run.revision <= at && Some(run.revision) > in_map);
        candidates.find(|run| run.has_key(versions, key)).map(|run| run.revision).or(in_map)
    }

    /// The indexed keys in `range`, each once.
    pub fn keys<'a>(
        &'a self,
        versions: &'a PastVersions,
        range: &KeyRange,
        order: Order,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let in_map = self.by_key.range::<[u8], _>(range.bounds()).map(|(key, _)| &**key);
        let mut in_map = in_order(in_map, order).peekable();
        let keys_of = |run: &SortedRun| {
            let keys = run.numbers_in(versions, range).map(move |number| versions.key_of(number));
            in_order(keys, order).peekable()
        };
        let mut in_runs: Vec<_> = self.runs.iter().map(keys_of).collect();
        std::iter::from_fn(move || {
            let heads = in_runs.iter_mut().filter_map(|keys| keys.peek().copied()).chain(in_map.peek().copied());
            let next = match order {
                Order::Ascending => heads.min(),
                Order::Descending => heads.max(),
            }?;
            in_map.next_if_eq(&next);
            for keys in &mut in_runs {
                keys.next_if_eq(&next);
            }
            Some(next)
        })
    }

    /// The number of keys in the map, and the number of runs.
    #[cfg(test)]
    pub fn size(&self) -> (usize, usize) {
        (self.by_key.len(), self.runs.len())
    }
}

impl SortedRun {
    fn for_one(revision: Revision, number: u64) -> SortedRun {
        SortedRun { revision, numbers: number..number + 1 }
    }

    /// Returns whether the version continues this run.
    fn try_extend(&mut self, revision: Revision, number: u64) -> bool {
        let continues = self.revision == revision && self.numbers.end == number;
        self.numbers.end += u64::from(continues);
        continues
    }

    fn has_key(&self, versions: &PastVersions, key: &[u8]) -> bool {
        let number = self.first_number_from(versions, key);
        number < self.numbers.end && versions.key_of(number) == key
    }

    fn numbers_in(&self, versions: &PastVersions, range: &KeyRange) -> Range<u64> {
        let end = range.end.as_ref().map_or(self.numbers.end, |end| self.first_number_from(versions, end));
        self.first_number_from(versions, &range.start)..end
    }

    /// The number of the first version whose key is not less than `key`, or else the end of the run.
    fn first_number_from(&self, versions: &PastVersions, key: &[u8]) -> u64 {
        let Range { start: mut low, end: mut high } = self.numbers;
        // Most keys lie outside most runs.
        if key <= versions.key_of(low) {
            return low;
        }
        if key > versions.key_of(high - 1) {
            return high;
        }
        while low < high {
            let middle = low.midpoint(high);
            if versions.key_of(middle) < key {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}
