//! Finds the watchers whose range holds a changed key. Pure.
//!
//! Each range is filed under its *stem*: a prefix of all its keys. A look-up visits only the stems that are prefixes of the
//! changed key. So watchers of other keys cost a write next to nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;

use crate::KeyRange;

/// [`RangeIndex::take_matching`] compares this many ranges, and returns the others unseen. Comparing each with every changed key could stall
/// consensus, and the later search of the history is bounded for each turn.
const COMPARED_RANGES_MAX: usize = 256;

#[derive(Debug)]
pub struct RangeIndex<Id> {
    stems: BTreeMap<Bytes, BTreeMap<KeyRange, BTreeSet<Id>>>,
}

fn common_length(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

fn stem(KeyRange { start, end }: &KeyRange) -> Bytes {
    let Some(end) = end else { return Bytes::new() };
    let common = common_length(start, end);
    // The range of the prefix "ab" ends before "ac".
    let is_prefix = start.get(common).and_then(|byte| byte.checked_add(1)).is_some_and(|next| end[common..] == [next]);
    start.slice(..common + usize::from(is_prefix))
}

impl<Id> Default for RangeIndex<Id> {
    fn default() -> RangeIndex<Id> {
        RangeIndex { stems: BTreeMap::new() }
    }
}

impl<Id: Copy + Ord> RangeIndex<Id> {
    pub fn is_empty(&self) -> bool {
        self.stems.is_empty()
    }

    pub fn add(&mut self, range: &KeyRange, id: Id) {
        self.stems.entry(stem(range)).or_default().entry(range.clone()).or_default().insert(id);
    }

    pub fn remove(&mut self, range: &KeyRange, id: Id) {
        let stem = stem(range);
        let Some(ranges) = self.stems.get_mut(&stem) else { return };
        let Some(ids) = ranges.get_mut(range) else { return };
        ids.remove(&id);
        if ids.is_empty() {
            ranges.remove(range);
        }
        if ranges.is_empty() {
            self.stems.remove(&stem);
        }
    }

    /// The stems that are prefixes of `key`, the longest first.
    fn stems_of<'a>(&self, key: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let mut below = Bound::Included(key);
        std::iter::from_fn(move || {
            loop {
                let (stem, _) = self.stems.range::<[u8], _>((Bound::Unbounded, below)).next_back()?;
                let common = &key[..common_length(stem, key)];
                if common.len() == stem.len() {
                    below = Bound::Excluded(common);
                    return Some(common);
                }
                below = Bound::Included(common);
            }
        })
    }

    /// Whether [`RangeIndex::take_matching`] would find a watcher.
    pub fn has_matching(&self, key: &[u8]) -> bool {
        let mut filed = self.stems_of(key).map(|stem| &self.stems[stem]);
        let mut compared = 0;
        filed.any(|ranges| {
            compared += ranges.len();
            compared > COMPARED_RANGES_MAX || ranges.keys().any(|range| range.contains(key))
        })
    }

    /// Calls `found` for exactly the watchers whose range holds `key`. Returns the number of ranges that it has compared.
    pub fn for_each_matching(&self, key: &[u8], mut found: impl FnMut(Id)) -> usize {
        let mut compared = 0;
        for (range, ids) in self.stems_of(key).flat_map(|stem| &self.stems[stem]) {
            compared += 1;
            if range.contains(key) {
                ids.iter().copied().for_each(&mut found);
            }
        }
        compared
    }

    /// Moves all watchers whose range holds `key` to `found`, and perhaps some others.
    pub fn take_matching(&mut self, key: &[u8], found: &mut Vec<Id>) {
        let mut compared = 0;
        for stem in self.stems_of(key).collect::<Vec<_>>() {
            let ranges = self.stems.get_mut(stem).expect("the stem was found");
            compared += ranges.len();
            let takes_all = compared > COMPARED_RANGES_MAX;
            let matching = ranges.extract_if(.., |range, _| takes_all || range.contains(key));
            found.extend(matching.flat_map(|(_, ids)| ids));
            if ranges.is_empty() {
                self.stems.remove(stem);
            }
        }
    }

    pub fn take_all(&mut self) -> Vec<Id> {
        std::mem::take(&mut self.stems).into_values().flat_map(BTreeMap::into_values).flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Random;

    fn key(random: &mut Random) -> Vec<u8> {
        (0..random.below(4)).map(|_| [0, 1, 2, 254, 255][random.below(5) as usize]).collect()
    }

    #[test]
    fn a_look_up_leaves_few_ranges_for_the_next_key_to_compare() {
        let (mut index, mut found) = (RangeIndex::default(), Vec::new());
        for id in 0..2000 {
            let stem = "z".repeat(id as usize % 20);
            index.add(&KeyRange::between(format!("{stem}a{id}"), format!("{stem}c")), id);
        }
        index.take_matching(&[b'z'; 30], &mut found);
        assert!(index.take_all().len() <= COMPARED_RANGES_MAX);
    }

    #[test]
    fn a_key_finds_exactly_the_ranges_that_hold_it() {
        for seed in 0..300 {
            let (random, mut index, mut ranges) = (&mut Random::new(seed), RangeIndex::default(), BTreeMap::new());
            for id in 0..40 {
                let range = match random.below(3) {
                    0 => KeyRange::key(key(random)),
                    1 => KeyRange::prefix(key(random)),
                    _ => KeyRange::between(key(random), key(random)),
                };
                index.add(&range, id);
                ranges.insert(id, range);
            }
            for _ in 0..10 {
                let (key, mut found) = (key(random), Vec::new());
                let has_matching = index.has_matching(&key);
                let mut shown = BTreeSet::new();
                index.for_each_matching(&key, |id| assert!(shown.insert(id)));
                index.take_matching(&key, &mut found);
                assert_eq!(shown, found.iter().copied().collect(), "seed {seed}");
                assert_eq!(has_matching, !found.is_empty(), "seed {seed}");
                found.sort();
                let expected: Vec<_> =
                    ranges.extract_if(.., |_, range| range.contains(&key)).map(|(id, _)| id).collect();
                assert_eq!(found, expected, "seed {seed}, key {key:?}");
            }
            ranges.iter().for_each(|(id, range)| index.remove(range, *id));
            assert!(index.is_empty(), "seed {seed}");
        }
    }
}
