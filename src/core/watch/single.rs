//! A *single watch* follows one key range by a series of *polls*: requests that wait for changes.
//!
//! This file registers the range of each single watch in the watch index. The index then reports the changes in that
//! range. The code runs inside the watch engine.
//!
//! The index knows only *sets* of ranges, so each watched range becomes a set with one range. All polls for the same
//! range share that set. A set without polls is *idle*. An idle set stays registered for a moment, because its watcher
//! usually polls again.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{KeyRange, SetId};
use raftkv_base::{Moment, lowered};
use raftkv_interthread::watch_index::{RegisteredSet, WatchIndex};

/// The longest time for which an idle set stays registered.
const IDLE_TIME: Duration = Duration::from_secs(1);
/// The limit on the number of idle sets. Above the limit, the engine drops the oldest idle set. The next poll for that
/// set's range registers the range again.
pub const IDLE_SETS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct SingleWatches {
    ids: BTreeMap<KeyRange, SetId>,
    sets: BTreeMap<SetId, SingleSet>,
    /// The sets that have become idle, each with its expiry time. The engine drops a set at that time, unless the set
    /// has a poll again.
    idle: VecDeque<(Moment, SetId)>,
}

#[derive(Debug)]
struct SingleSet {
    range: KeyRange,
    registered: RegisteredSet,
    polls: usize,
    is_listed_as_idle: bool,
}

impl Drop for SingleSet {
    fn drop(&mut self) {
        self.registered.remove(&self.range);
    }
}

impl SingleWatches {
    pub fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    /// Counts a new poll of `range`, and returns its set.
    pub fn join(&mut self, range: &KeyRange, index: &WatchIndex) -> SetId {
        if let Some(&id) = self.ids.get(range) {
            self.sets.get_mut(&id).expect("both maps have the same sets").polls += 1;
            return id;
        }
        // Copy the keys. They point into the client's input buffer, which the set would otherwise keep alive.
        let end = range.end.as_deref().map(Bytes::copy_from_slice);
        let range = KeyRange { start: Bytes::copy_from_slice(&range.start), end };
        let mut registered = index.register();
        registered.add(&range);
        let id = registered.id();
        self.ids.insert(range.clone(), id);
        self.sets.insert(id, SingleSet { range, registered, polls: 1, is_listed_as_idle: false });
        id
    }

    /// Notes that a poll of this set has left the engine.
    pub fn leave(&mut self, now: Moment, id: SetId) {
        let set = self.sets.get_mut(&id).expect("a set outlives its polls");
        set.polls -= 1;
        if set.polls == 0 && !set.is_listed_as_idle {
            set.is_listed_as_idle = true;
            self.idle.push_back((now + IDLE_TIME, id));
            self.free_idle(now);
        }
    }

    /// The time at which [`SingleWatches::free_idle`] has work.
    pub fn deadline(&self) -> Option<Moment> {
        self.idle.front().map(|(at, _)| *at)
    }

    /// Drops the idle sets whose time is over. Also drops the oldest idle sets while their number exceeds
    /// [`IDLE_SETS_MAX`].
    pub fn free_idle(&mut self, now: Moment) {
        while let Some(&(_, id)) =
            self.idle.front().filter(|(at, _)| *at <= now || self.idle.len() > lowered!(IDLE_SETS_MAX))
        {
            self.idle.pop_front();
            let set = self.sets.get_mut(&id).expect("only this function removes sets");
            set.is_listed_as_idle = false;
            if set.polls == 0 {
                self.ids.remove(&set.range);
                self.sets.remove(&id);
            }
        }
    }

    pub fn polls_of(&self, id: SetId) -> usize {
        self.sets[&id].polls
    }
}

#[cfg(any(test, feature = "mutants"))]
impl SingleWatches {
    /// The engine has `polls` open polls of single watches.
    pub fn check_invariants(&self, polls: usize) {
        assert_eq!(self.ids.len(), self.sets.len(), "the ranges and the sets of single watches");
        assert_eq!(self.sets.values().map(|set| set.polls).sum::<usize>(), polls, "the polls of single watches");
        for set in self.sets.values() {
            assert!(set.polls > 0 || set.is_listed_as_idle, "nothing will drop {set:?}");
        }
        let listed = self.sets.values().filter(|set| set.is_listed_as_idle).count();
        assert_eq!(self.idle.len(), listed, "the idle sets");
    }
}
