//! Tracks the positions of many watches in the history, and finds their next events. The watches belong to one *set*,
//! such as a Watch stream of etcd. Runs on the thread that owns the set.
//!
//! The watches of a *group* are at the same position in the history, so one search serves them all. The *current* group
//! follows the node's revision. A watch that starts at an older revision goes into a *lagging* group. When a lagging
//! group has caught up, it merges into the current group. Searches alternate between the current group and the lagging
//! groups, so a lagging watch can't starve the current watches.
//!
//! Each group has an index of its ranges. So a change costs work only for the watches that cover its key.
//!
//! A *visit* is the unit of work in a search, about one step in the history. Each search has a limit on its visits.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use raftkv_api::KeyRange;
use raftkv_base::Revision;
use raftkv_base::limits::SCAN_VISITS_MAX;
use raftkv_interthread::range_index::RangeIndex;
use raftkv_kv::{KeyChange, SkipCounter, View};

use crate::set::{SetMember, Watches};

type OnChange<'a, W> = dyn FnMut(&mut Watches<W>, KeyChange<'_>, &[i64]) -> usize + 'a;

/// The arguments of [`WatchSet::search`](crate::WatchSet::search).
pub struct Search<'a, W> {
    pub watches: &'a mut Watches<W>,
    pub first_readable: Revision,
    pub on_change: &'a mut OnChange<'a, W>,
}

#[derive(Debug, Default)]
pub struct Groups {
    current: Group,
    lagging: VecDeque<Group>,
    /// Flips with each search, so that the current group and the lagging groups alternate.
    prefers_lagging: bool,
    /// One range that covers the ranges of all watches. Removing a watch does not shrink it.
    hull: Option<KeyRange>,
}

#[derive(Debug, Default)]
struct Group {
    /// The next search begins here.
    next: Position,
    /// Whether the group has begun to search. A new lagging watch can't join such a group, because the group's position
    /// must not move back.
    has_searched: bool,
    ids: BTreeSet<i64>,
    index: RangeIndex<i64>,
}

/// A position in the history, which orders its changes by revision, and then by key.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    revision: Revision,
    /// Empty at the start of the revision.
    key: Bytes,
}

impl Position {
    fn start_of(revision: Revision) -> Position {
        Position { revision, key: Bytes::new() }
    }

    fn is_within_revision(&self) -> bool {
        !self.key.is_empty()
    }
}

/// The result of one search.
#[derive(Debug, Default)]
pub struct SearchResult {
    /// The watches of the searched group have now seen all their changes up to this revision.
    pub complete: Revision,
    /// The search has stopped in the middle of a revision. The next search continues with the same group.
    pub is_unfinished: bool,
    /// The ids of the compacted watches. A *compacted* watch needs a revision that the history has dropped.
    pub compacted: Vec<i64>,
}

impl Groups {
    /// Makes empty groups whose first search begins after `revision`.
    pub fn after(revision: Revision) -> Groups {
        Groups { current: Group::at(revision.next()), ..Groups::default() }
    }

    pub fn add(&mut self, id: i64, range: &KeyRange, from: Revision) {
        self.hull = Some(match self.hull.take() {
            None => range.clone(),
            Some(KeyRange { start, end }) => KeyRange {
                start: start.min(range.start.clone()),
                end: end.zip(range.end.clone()).map(|(one, other)| one.max(other)),
            },
        });
        if Position::start_of(from) >= self.current.next {
            return self.current.add(id, range);
        }
        if self.lagging.back().is_none_or(|last| last.has_searched) {
            self.lagging.push_back(Group::at(from));
        }
        let last = self.lagging.back_mut().expect("there is one now");
        last.next.revision = last.next.revision.min(from);
        last.add(id, range);
    }

    pub fn remove(&mut self, id: i64, range: &KeyRange) {
        for group in self.lagging.iter_mut().chain([&mut self.current]) {
            if group.ids.remove(&id) {
                group.index.remove(range, id);
            }
        }
        self.lagging.retain(|group| !group.ids.is_empty());
    }

    pub fn hull(&self) -> KeyRange {
        self.hull.clone().unwrap_or_else(|| KeyRange::between("", ""))
    }

    /// The last revision that the current group has searched completely.
    pub fn complete_revision(&self) -> Revision {
        self.current.next.revision.prev()
    }

    pub fn lagging_groups(&self) -> usize {
        self.lagging.len()
    }

    /// Moves the current group forward to `revision`. The lagging groups keep their positions.
    pub fn skip_to(&mut self, revision: Revision) {
        if revision > self.current.next.revision {
            self.current.next = Position::start_of(revision);
        }
    }

    /// Searches a bounded part of the history for one group. Returns `None` if all groups have reached the node's
    /// revision.
    pub fn search(
        &mut self,
        view: View<'_>,
        search: &mut Search<'_, impl SetMember>,
        visits: &mut usize,
    ) -> Option<SearchResult> {
        let has_new_revisions = self.current.next.revision <= view.revision();
        // A group may have stopped in the middle of a revision. That group must finish the revision before any other
        // group searches.
        let lagging_is_unfinished = self.lagging.front().is_some_and(|group| group.next.is_within_revision());
        let current_is_unfinished = self.current.next.is_within_revision();
        self.prefers_lagging = !self.prefers_lagging || lagging_is_unfinished;
        if !current_is_unfinished
            && (self.prefers_lagging || !has_new_revisions)
            && let Some(group) = self.lagging.pop_front()
        {
            return Some(self.search_lagging(group, view, search, visits));
        }
        has_new_revisions.then(|| self.current.search(view, view.revision(), search, visits))
    }

    /// Searches the history for a lagging `group`. Then merges the group into the current group, or queues it again.
    ///
    /// The current group must be between two revisions. Otherwise the merged watches would miss the first part of a
    /// revision.
    fn search_lagging(
        &mut self,
        mut group: Group,
        view: View<'_>,
        search: &mut Search<'_, impl SetMember>,
        visits: &mut usize,
    ) -> SearchResult {
        // A snapshot from another node can lower this node's revision. The current group may then be ahead of the node.
        let until = self.complete_revision().min(view.revision());
        let found = group.search(view, until, search, visits);
        let has_caught_up = group.next.revision > until;
        if has_caught_up {
            group.ids.iter().for_each(|id| self.current.add(*id, search.watches[id].range()));
            self.current.next.revision = self.current.next.revision.min(group.next.revision);
        } else if found.is_unfinished {
            self.lagging.push_front(group);
        } else {
            self.lagging.push_back(group);
        }
        found
    }
}

impl Group {
    fn at(revision: Revision) -> Group {
        Group { next: Position::start_of(revision), ..Group::default() }
    }

    fn add(&mut self, id: i64, range: &KeyRange) {
        self.ids.insert(id);
        self.index.add(range, id);
    }

    /// Passes the changes up to the revision `until` to `search.on_change`. Stops earlier at the limit on visits.
    fn search(
        &mut self,
        view: View<'_>,
        until: Revision,
        search: &mut Search<'_, impl SetMember>,
        visits: &mut usize,
    ) -> SearchResult {
        self.has_searched = true;
        *visits += 1;
        if self.next.revision < search.first_readable {
            return self.skip_compacted(view, search);
        }
        let start = std::mem::replace(&mut self.next, Position::start_of(until.next()));
        let visits_before = *visits;
        let mut last_revision = start.revision;
        let mut ids = Vec::new();
        let mut changes = view.changes_from(start.revision, &start.key);
        let mut skips = SkipCounter::default();
        while let Some(change) = changes.next().filter(|change| change.revision <= until) {
            let begins_revision = change.revision != last_revision;
            last_revision = change.revision;
            // Prefer to stop between two revisions, because an unfinished revision makes all other groups wait.
            let visits_max = if begins_revision { SCAN_VISITS_MAX } else { 2 * SCAN_VISITS_MAX };
            if *visits - visits_before >= visits_max {
                let key = if begins_revision { Bytes::new() } else { Bytes::copy_from_slice(change.key) };
                self.next = Position { revision: change.revision, key };
                break;
            }
            ids.clear();
            let compared = self.index.for_each_matching(change.key, |id| ids.push(id));
            *visits += 1 + compared.max(ids.len());
            if !ids.is_empty() {
                *visits += (search.on_change)(search.watches, change, &ids);
            } else if skips.on_miss(change.revision) {
                let (revision, key) = self.index.position_after_miss(change.revision, change.key);
                changes = view.changes_from(revision, key);
            }
        }
        let complete = self.next.revision.prev();
        SearchResult { complete, is_unfinished: self.next.is_within_revision(), compacted: Vec::new() }
    }

    /// Handles a group after the history has dropped the group's next revision. Moves the group to the first readable
    /// revision, and reports the watches that may have missed an event. The watch of a single key has missed nothing if
    /// that key is unchanged.
    fn skip_compacted(&mut self, view: View<'_>, search: &Search<'_, impl SetMember>) -> SearchResult {
        self.next = Position::start_of(search.first_readable);
        let has_gap = |id: &i64| {
            let watch = &search.watches[id];
            watch.from() < search.first_readable && !view.is_unchanged_key(watch.range(), watch.from())
        };
        SearchResult { compacted: self.ids.iter().copied().filter(has_gap).collect(), ..SearchResult::default() }
    }
}
