//! The ranges of all sets of watches in this node: streams in etcd's protocols, and the sets of connections in frames. The owners
//! register their ranges, and consensus finds the sets that a change concerns. Owners hold the lock for one range at a time.
//!
//! A change *takes* the matching ranges out of the index, until their set asks again. So a set that reads nothing costs a write
//! nothing. The index misses the changes of a taken or new range, so the owner must search the history up to the moment at which
//! the range has entered the index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use raftkv_api::range_index::RangeIndex;
use raftkv_api::{KeyRange, SetId};
use raftkv_base::Revision;

/// Most ranges that one poll puts back into the index. While a set has further taken ranges, each change wakes it.
const RESTORED_RANGES_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct WatchedSets(Arc<Mutex<SetIndex>>);

#[derive(Debug, Default)]
pub struct SetIndex {
    ranges: RangeIndex<SetId>,
    sets: BTreeMap<SetId, SetState>,
    /// The quiet sets that still have taken ranges.
    coarse: BTreeSet<SetId>,
    last_id: u64,
}

#[derive(Debug, Default)]
struct SetState {
    /// Each with the number of its watches.
    taken: BTreeMap<KeyRange, u32>,
    /// The set has had no change after this revision. `None`: it may have had one up to now.
    quiet_after: Option<Revision>,
}

/// One set in the index. Remove all its ranges before the drop.
#[derive(Debug)]
pub struct RegisteredSet {
    id: SetId,
    index: Arc<Mutex<SetIndex>>,
}

impl WatchedSets {
    pub fn register(&self) -> RegisteredSet {
        let mut index = self.lock();
        index.last_id += 1;
        let id = SetId(index.last_id);
        index.sets.insert(id, SetState::default());
        RegisteredSet { id, index: Arc::clone(&self.0) }
    }

    pub fn lock(&self) -> MutexGuard<'_, SetIndex> {
        self.0.lock()
    }
}

impl RegisteredSet {
    pub fn id(&self) -> SetId {
        self.id
    }

    pub fn add(&mut self, range: &KeyRange) {
        let SetIndex { ranges, sets, .. } = &mut *self.index.lock();
        ranges.add(range, self.id);
        sets.get_mut(&self.id).expect("only the drop removes it").quiet_after = None;
    }

    pub fn remove(&mut self, range: &KeyRange) {
        let SetIndex { ranges, sets, .. } = &mut *self.index.lock();
        let taken = &mut sets.get_mut(&self.id).expect("only the drop removes it").taken;
        match taken.remove_entry(range) {
            None => ranges.remove(range, self.id),
            Some((_, 1)) => {}
            Some((range, times)) => _ = taken.insert(range, times - 1),
        }
    }
}

impl Drop for RegisteredSet {
    fn drop(&mut self) {
        let mut index = self.index.lock();
        index.sets.remove(&self.id);
        index.coarse.remove(&self.id);
    }
}

impl SetIndex {
    pub fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    pub fn is_watched(&self, key: &[u8]) -> bool {
        !self.coarse.is_empty() || self.ranges.has_matching(key)
    }

    /// Adds the sets that were quiet until this change to `woken`.
    pub fn on_change(&mut self, key: &[u8], woken: &mut Vec<SetId>) {
        while let Some(id) = self.coarse.pop_first() {
            woken.extend(self.sets.get_mut(&id).and_then(|set| set.quiet_after.take()).map(|_| id));
        }
        self.ranges.take_ranges(key, |range, id, times| {
            if let Some(set) = self.sets.get_mut(&id) {
                *set.taken.entry(range.clone()).or_default() += times;
                woken.extend(set.quiet_after.take().map(|_| id));
            }
        });
    }

    /// Any key may have changed.
    pub fn on_gap(&mut self) {
        self.sets.values_mut().for_each(|set| set.quiet_after = None);
    }

    /// Whether the set has had no change from the revision `from` up to the present `revision`. [`SetIndex::on_change`] then
    /// reports its next change.
    pub fn is_quiet(&mut self, id: SetId, from: Revision, revision: Revision) -> bool {
        let Some(set) = self.sets.get_mut(&id) else { return false };
        for (range, times) in std::iter::from_fn(|| set.taken.pop_first()).take(RESTORED_RANGES_MAX) {
            self.ranges.add_times(&range, id, times);
        }
        if !set.taken.is_empty() {
            self.coarse.insert(id);
        }
        *set.quiet_after.get_or_insert(revision) < from
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn woken_by(sets: &WatchedSets, key: &str) -> Vec<SetId> {
        let mut woken = Vec::new();
        sets.lock().on_change(key.as_bytes(), &mut woken);
        woken
    }

    #[test]
    fn only_a_change_in_its_own_ranges_wakes_a_set_and_only_once() {
        let sets = WatchedSets::default();
        let mut set = sets.register();
        [KeyRange::key("a"), KeyRange::prefix("z")].iter().for_each(|range| set.add(range));
        let is_quiet = |from, now| sets.lock().is_quiet(set.id(), Revision(from), Revision(now));
        assert!(!is_quiet(3, 5), "the index has not seen the revisions 3 to 5");
        assert!(is_quiet(6, 9));
        assert_eq!(
            [woken_by(&sets, "m"), woken_by(&sets, "zz"), woken_by(&sets, "a")],
            [vec![], vec![set.id()], vec![]]
        );
        assert!(!sets.lock().is_watched(b"zz"), "a set that does not ask again costs later writes nothing");
        assert!(!is_quiet(11, 12) && is_quiet(13, 14));
        assert_eq!(woken_by(&sets, "a"), [set.id()]);
    }

    #[test]
    fn a_set_with_many_taken_ranges_may_wait_and_wakes_for_a_range_that_is_still_taken() {
        let sets = WatchedSets::default();
        let mut set = sets.register();
        for key in (0..3 * RESTORED_RANGES_MAX).map(|number| format!("{number:03}")) {
            set.add(&KeyRange::key(&key));
            woken_by(&sets, &key);
        }
        assert!(sets.lock().is_quiet(set.id(), Revision(9), Revision(8)));
        assert!(sets.lock().is_watched(b"191"));
        assert_eq!(woken_by(&sets, "191"), [set.id()]);
    }

    #[test]
    fn a_removed_range_leaves_the_index_whether_a_change_has_taken_it_or_not() {
        let (sets, range) = (WatchedSets::default(), KeyRange::key("a"));
        let mut set = sets.register();
        (0..2).for_each(|_| set.add(&range));
        woken_by(&sets, "a");
        set.add(&range);
        for is_left in [true, true, false] {
            set.remove(&range);
            assert!(sets.lock().is_quiet(set.id(), Revision(9), Revision(1)));
            assert_eq!(sets.lock().is_watched(b"a"), is_left);
        }
        drop(set);
        assert!(sets.lock().is_empty());
    }
}
