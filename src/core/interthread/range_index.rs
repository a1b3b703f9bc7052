//! Finds the watchers whose range holds a changed key. Pure.
//!
//! Each range is filed under its *stem*: a prefix of all its keys. A look-up visits only the stems that are prefixes of the
//! changed key. So watchers of other keys cost a write next to nothing.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use bytes::Bytes;
use raftkv_api::KeyRange;
use raftkv_base::{Revision, lowered};

/// [`RangeIndex::take_matching`] compares this many ranges, and takes all further ones. Comparing each with every changed key could stall
/// consensus, and the later search of the history is bounded for each turn.
pub(crate) const COMPARED_RANGES_MAX: usize = 256;

/// A watcher can have the same range several times. Each [`RangeIndex::remove`] undoes one [`RangeIndex::add`].
#[derive(Debug)]
pub struct RangeIndex<Id> {
    stems: BTreeMap<Bytes, Filed<Id>>,
}

/// For each range, how often each watcher has it.
type Ranges<Id> = BTreeMap<KeyRange, BTreeMap<Id, u32>>;

/// The most pairs of a range and a watcher in [`Filed::Few`].
const FEW_MAX: usize = 8;

/// The ranges of one stem. Most stems have one watcher of exactly this key or prefix, or a few watchers. Two maps would take a
/// kilobyte for them. Each change expands the form into maps, and shrinks it again.
#[derive(Debug)]
enum Filed<Id> {
    Key(Id),
    Prefix(Id),
    /// With how often the watcher has the range.
    Few(Box<[(KeyRange, Id, u32)]>),
    Many(Box<Ranges<Id>>),
}

impl<Id: Copy + Ord> Filed<Id> {
    fn new(stem: &[u8], range: &KeyRange, id: Id) -> Filed<Id> {
        if range.only_key().is_some_and(|key| key[..] == *stem) {
            Filed::Key(id)
        } else if range.start[..] == *stem && range.is_prefix() {
            Filed::Prefix(id)
        } else {
            Filed::Few(Box::new([(range.clone(), id, 1)]))
        }
    }

    fn expanded(&mut self, stem: &[u8]) -> &mut Ranges<Id> {
        let few = match self {
            Filed::Key(id) => Some(vec![(KeyRange::key(stem), *id, 1)]),
            Filed::Prefix(id) => Some(vec![(KeyRange::prefix(stem), *id, 1)]),
            Filed::Few(few) => Some(std::mem::take(few).into_vec()),
            Filed::Many(_) => None,
        };
        if let Some(few) = few {
            let mut ranges = Ranges::new();
            few.into_iter().for_each(|(range, id, times)| _ = ranges.entry(range).or_default().insert(id, times));
            *self = Filed::Many(Box::new(ranges));
        }
        let Filed::Many(ranges) = self else { unreachable!("it was just expanded") };
        ranges
    }

    /// Takes the smallest form.
    fn shrink(&mut self, stem: &[u8]) {
        let Filed::Many(ranges) = self else { return };
        let pairs = || ranges.iter().flat_map(|(range, ids)| ids.iter().map(move |(id, times)| (range, *id, *times)));
        if pairs().nth(lowered!(FEW_MAX)).is_some() {
            return;
        }
        let few: Box<[_]> = pairs().map(|(range, id, times)| (range.clone(), id, times)).collect();
        *self = if let [(range, id, 1)] = &few[..] { Filed::new(stem, range, *id) } else { Filed::Few(few) };
    }

    /// The number of comparisons for one key.
    fn len(&self) -> usize {
        match self {
            Filed::Key(_) | Filed::Prefix(_) => 1,
            Filed::Few(few) => few.len(),
            Filed::Many(ranges) => ranges.len(),
        }
    }

    /// The least start of a range that begins after `key`. The stem must be a prefix of `key`.
    fn first_start_after(&self, key: &[u8]) -> Option<&Bytes> {
        let is_later = |start: &&Bytes| start[..] > *key;
        match self {
            Filed::Key(_) | Filed::Prefix(_) => None,
            Filed::Few(few) => few.iter().map(|(range, ..)| &range.start).filter(is_later).min(),
            Filed::Many(ranges) => ranges.keys().map(|range| &range.start).filter(is_later).min(),
        }
    }

    /// `stem` is a prefix of `key`.
    fn holds(&self, stem: &[u8], key: &[u8]) -> bool {
        match self {
            Filed::Key(_) => stem.len() == key.len(),
            Filed::Prefix(_) => true,
            Filed::Few(few) => few.iter().any(|(range, ..)| range.contains(key)),
            Filed::Many(ranges) => ranges.keys().any(|range| range.contains(key)),
        }
    }
}

fn common_length(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

fn stem(KeyRange { start, end }: &KeyRange) -> Bytes {
    let Some(end) = end else { return Bytes::new() };
    let common = common_length(start, end);
    // The range of the prefix "ab" ends before "ac".
    let ends_at_next =
        start.get(common).and_then(|byte| byte.checked_add(1)).is_some_and(|next| end[common..] == [next]);
    start.slice(..common + usize::from(ends_at_next))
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
        self.add_times(range, id, 1);
    }

    pub fn add_times(&mut self, range: &KeyRange, id: Id, times: u32) {
        let stem = stem(range);
        let filed = match self.stems.entry(stem.clone()) {
            Entry::Vacant(vacant) if times == 1 => {
                vacant.insert(Filed::new(&stem, range, id));
                return;
            }
            entry => entry.or_insert_with(|| Filed::Many(Box::default())),
        };
        *filed.expanded(&stem).entry(range.clone()).or_default().entry(id).or_default() += times;
        filed.shrink(&stem);
    }

    pub fn remove(&mut self, range: &KeyRange, id: Id) {
        let stem = stem(range);
        let Some(filed) = self.stems.get_mut(&stem) else { return };
        let ranges = filed.expanded(&stem);
        if let Some(ids) = ranges.get_mut(range) {
            if let Some(times @ 2..) = ids.remove(&id) {
                ids.insert(id, times - 1);
            }
            if ids.is_empty() {
                ranges.remove(range);
            }
        }
        if ranges.is_empty() {
            self.stems.remove(&stem);
        } else {
            filed.shrink(&stem);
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

    /// The revision and the key at which a reader of the history goes on after a change of `key`. No range in the index may
    /// still hold `key`. Then no range holds a change before the returned position.
    pub fn position_after_miss(&self, revision: Revision, key: &[u8]) -> (Revision, &[u8]) {
        let later_stem = self.stems.range::<[u8], _>((Bound::Excluded(key), Bound::Unbounded)).next();
        let later_starts = self.stems_of(key).filter_map(|stem| self.stems[stem].first_start_after(key));
        match later_starts.chain(later_stem.map(|(stem, _)| stem)).min() {
            Some(start) => (revision, start),
            None => (revision.next(), &[]),
        }
    }

    /// Whether [`RangeIndex::take_matching`] would find a watcher.
    pub fn has_matching(&self, key: &[u8]) -> bool {
        let mut compared = 0;
        self.stems_of(key).any(|stem| {
            let filed = &self.stems[stem];
            compared += filed.len();
            compared > lowered!(COMPARED_RANGES_MAX) || filed.holds(stem, key)
        })
    }

    /// Calls `found` for exactly the watchers whose range holds `key`. Returns the number of ranges that it has compared.
    pub fn for_each_matching(&self, key: &[u8], mut found: impl FnMut(Id)) -> usize {
        let mut compared = 0;
        for stem in self.stems_of(key) {
            let filed = &self.stems[stem];
            compared += filed.len();
            match filed {
                Filed::Key(id) | Filed::Prefix(id) if filed.holds(stem, key) => found(*id),
                Filed::Key(_) | Filed::Prefix(_) => {}
                Filed::Few(few) => {
                    few.iter().filter(|(range, ..)| range.contains(key)).for_each(|(_, id, _)| found(*id))
                }
                Filed::Many(ranges) => {
                    let matching = ranges.iter().filter(|(range, _)| range.contains(key));
                    matching.flat_map(|(_, ids)| ids.keys().copied()).for_each(&mut found);
                }
            }
        }
        compared
    }

    /// Removes all ranges that hold `key`, and perhaps some others. `found` gets the range, the watcher, and how often the watcher
    /// had the range.
    pub fn take_matching(&mut self, key: &[u8], mut found: impl FnMut(&KeyRange, Id, u32)) {
        let mut compared = 0;
        for stem in self.stems_of(key).collect::<Vec<_>>() {
            let filed = self.stems.get_mut(stem).expect("the stem was found");
            compared += filed.len();
            let takes_all = compared > lowered!(COMPARED_RANGES_MAX);
            if !takes_all && !filed.holds(stem, key) {
                continue;
            }
            let ranges = filed.expanded(stem);
            for (range, ids) in ranges.extract_if(.., |range, _| takes_all || range.contains(key)) {
                ids.into_iter().for_each(|(id, times)| found(&range, id, times));
            }
            if ranges.is_empty() {
                self.stems.remove(stem);
            } else {
                filed.shrink(stem);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use raftkv_base::Random;

    use super::*;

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
        index.take_matching(&[b'z'; 30], |_, id, _| found.push(id));
        assert!(2000 - found.len() <= COMPARED_RANGES_MAX);
    }

    #[test]
    fn a_range_that_was_added_twice_stays_until_its_second_removal() {
        for range in [KeyRange::key("a"), KeyRange::prefix("a"), KeyRange::between("a", "c")] {
            let mut index = RangeIndex::default();
            (0..2).for_each(|_| index.add(&range, 7));
            index.remove(&range, 7);
            assert!(index.has_matching(b"a"));
            index.remove(&range, 7);
            assert!(index.is_empty());
        }
    }

    #[test]
    fn a_stem_has_maps_only_while_it_has_many_watchers() {
        let (mut index, range) = (RangeIndex::default(), KeyRange::key("a"));
        let has_maps = |index: &RangeIndex<usize>| matches!(index.stems[&b"a"[..]], Filed::Many(_));
        for id in 0..2 * FEW_MAX {
            index.add(&range, id);
            assert_eq!(has_maps(&index), id >= FEW_MAX);
        }
        for id in (1..2 * FEW_MAX).rev() {
            index.remove(&range, id);
            assert_eq!(has_maps(&index), id > FEW_MAX);
        }
        assert!(matches!(index.stems[&b"a"[..]], Filed::Key(0)));
    }

    fn random_range(random: &mut Random) -> KeyRange {
        match random.below(3) {
            0 => KeyRange::key(key(random)),
            1 => KeyRange::prefix(key(random)),
            _ => KeyRange::between(key(random), key(random)),
        }
    }

    #[test]
    fn the_position_after_a_miss_lies_ahead_and_passes_no_range() {
        for seed in 0..300 {
            let (random, mut index) = (&mut Random::new(seed), RangeIndex::default());
            (0..random.below(40)).for_each(|id| index.add(&random_range(random), id));
            let missed = key(random);
            index.take_matching(&missed, |_, _, _| {});
            let next = index.position_after_miss(Revision(7), &missed);
            assert!(next > (Revision(7), &missed[..]) && next <= (Revision(8), &[]), "seed {seed}: {next:?}");
            for other in (0..200).map(|_| key(random)).filter(|other| *other > missed) {
                assert!((Revision(7), &other[..]) >= next || !index.has_matching(&other), "seed {seed}: {other:?}");
            }
        }
    }

    #[test]
    fn a_key_finds_exactly_the_ranges_that_hold_it() {
        for seed in 0..300 {
            let (random, mut index, mut ranges) = (&mut Random::new(seed), RangeIndex::default(), BTreeMap::new());
            for id in 0..40 {
                let range = random_range(random);
                assert_eq!(range.is_prefix(), range == KeyRange::prefix(&range.start[..]), "seed {seed}");
                index.add(&range, id);
                ranges.insert(id, range);
            }
            for _ in 0..10 {
                let (key, mut found) = (key(random), Vec::new());
                let has_matching = index.has_matching(&key);
                let mut shown = BTreeSet::new();
                index.for_each_matching(&key, |id| assert!(shown.insert(id)));
                index.take_matching(&key, |_, id, _| found.push(id));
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
