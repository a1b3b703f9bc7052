//! Single watches, as sets of one. All polls for the same range share one set.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{KeyRange, SetId};
use raftkv_base::Moment;
use raftkv_interthread::watch_index::{RegisteredSet, WatchIndex};

/// A set stays in the index for up to this time after its last poll, because the watcher usually polls again.
const IDLE_TIME: Duration = Duration::from_secs(1);
/// Reached: the oldest idle set leaves the index, and the next poll for its range registers it again.
pub const IDLE_SETS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct SingleWatches {
    ids: BTreeMap<KeyRange, SetId>,
    sets: BTreeMap<SetId, SetOfOne>,
    /// The sets that have lost their last poll, each with the time of its check. A set may have got a new poll since.
    idle: VecDeque<(Moment, SetId)>,
}

#[derive(Debug)]
struct SetOfOne {
    range: KeyRange,
    registered: RegisteredSet,
    polls: usize,
    is_listed_as_idle: bool,
}

impl Drop for SetOfOne {
    fn drop(&mut self) {
        self.registered.remove(&self.range);
    }
}

impl SingleWatches {
    pub fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    /// Returns the set for a new poll of `range`.
    pub fn join(&mut self, range: &KeyRange, index: &WatchIndex) -> SetId {
        if let Some(&id) = self.ids.get(range) {
            self.sets.get_mut(&id).expect("both maps have the same sets").polls += 1;
            return id;
        }
        // The copy lets the client's input buffer go.
        let end = range.end.as_deref().map(Bytes::copy_from_slice);
        let range = KeyRange { start: Bytes::copy_from_slice(&range.start), end };
        let mut registered = index.register();
        registered.add(&range);
        let id = registered.id();
        self.ids.insert(range.clone(), id);
        self.sets.insert(id, SetOfOne { range, registered, polls: 1, is_listed_as_idle: false });
        id
    }

    /// A poll of this set has left the engine.
    pub fn leave(&mut self, now: Moment, id: SetId) {
        let set = self.sets.get_mut(&id).expect("a set outlives its polls");
        set.polls -= 1;
        if set.polls == 0 && !std::mem::replace(&mut set.is_listed_as_idle, true) {
            self.idle.push_back((now + IDLE_TIME, id));
            self.free_idle(now);
        }
    }

    /// The time at which [`SingleWatches::free_idle`] has work.
    pub fn deadline(&self) -> Option<Moment> {
        self.idle.front().map(|(at, _)| *at)
    }

    pub fn free_idle(&mut self, now: Moment) {
        while let Some(&(_, id)) = self.idle.front().filter(|(at, _)| *at <= now || self.idle.len() > IDLE_SETS_MAX) {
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
