//! Finds the revisions at which each watch of a set has events. Pure.
//!
//! The watches of a *group* share one place in the history, and one search. The first group follows the node's revision. Watches
//! that begin earlier form further groups, which join the first one when they reach it. So the cost of a change depends on the
//! number of watches that it concerns, and an old watch delays no current one.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use raftkv_api::KeyRange;
use raftkv_base::Revision;
use raftkv_base::limits::SCAN_VISITS_MAX;
use raftkv_interthread::range_index::RangeIndex;
use raftkv_kv::{KeyChange, View};

use crate::set::{SetMember, Watches};

type OnChange<'a, W> = dyn FnMut(&mut Watches<W>, KeyChange<'_>, &[i64]) -> usize + 'a;

/// The arguments of [`WatchSet::search`](crate::WatchSet::search).
pub struct Search<'a, W> {
    pub watches: &'a mut Watches<W>,
    pub first: Revision,
    pub on_change: &'a mut OnChange<'a, W>,
}

#[derive(Debug, Default)]
pub struct Groups {
    current: Group,
    lagging: VecDeque<Group>,
    /// Whether the next search is that of a lagging group.
    is_laggards_turn: bool,
    /// A range around those of all watches. It shrinks only with the last watch.
    hull: Option<KeyRange>,
}

#[derive(Debug, Default)]
struct Group {
    /// The next search begins with this key of this revision.
    next: (Revision, Bytes),
    /// Whether a search has moved `next`.
    has_searched: bool,
    ids: BTreeSet<i64>,
    index: RangeIndex<i64>,
}

/// The result of one search.
#[derive(Debug, Default)]
pub struct Searched {
    /// The searched group has all its changes up to this revision.
    pub complete: Revision,
    /// The search has ended within a revision. The next search goes on with the same group.
    pub is_unfinished: bool,
    /// The watches that need a revision which the history has dropped.
    pub compacted: Vec<i64>,
}

impl Groups {
    /// No watch needs a change up to `revision` yet.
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
        if (from, Bytes::new()) >= self.current.next {
            return self.current.add(id, range);
        }
        if self.lagging.back().is_none_or(|last| last.has_searched) {
            self.lagging.push_back(Group::at(from));
        }
        let last = self.lagging.back_mut().expect("there is one now");
        last.next.0 = last.next.0.min(from);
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

    /// The last revision that the first group has searched completely.
    pub fn complete_revision(&self) -> Revision {
        self.current.next.0.prev()
    }

    pub fn lagging_groups(&self) -> usize {
        self.lagging.len()
    }

    /// No watch has an event before `revision`. The lagging groups keep their places.
    pub fn skip_to(&mut self, revision: Revision) {
        if revision > self.current.next.0 {
            self.current.next = (revision, Bytes::new());
        }
    }

    /// Searches a bounded part of the history for one group. `None`: all groups have reached the revision of the node.
    pub fn search(
        &mut self,
        view: View<'_>,
        search: &mut Search<'_, impl SetMember>,
        visits: &mut usize,
    ) -> Option<Searched> {
        let has_news = self.current.next.0 <= view.revision();
        let is_unfinished = self.lagging.front().is_some_and(|group| !group.next.1.is_empty());
        self.is_laggards_turn = !self.is_laggards_turn || is_unfinished;
        // A lagging group can join only between two revisions.
        let may_join = self.current.next.1.is_empty();
        let laggard = if may_join && (self.is_laggards_turn || !has_news) { self.lagging.pop_front() } else { None };
        let Some(mut group) = laggard else {
            return has_news.then(|| self.current.search(view, view.revision(), search, visits));
        };
        // After a snapshot from another node, the revision of this node can be below that of the first group.
        let until = self.complete_revision().min(view.revision());
        let found = group.search(view, until, search, visits);
        if group.next.0 > until {
            group.ids.iter().for_each(|id| self.current.add(*id, search.watches[id].range()));
            self.current.next.0 = self.current.next.0.min(group.next.0.max(until.next()));
        } else if found.is_unfinished {
            self.lagging.push_front(group);
        } else {
            self.lagging.push_back(group);
        }
        Some(found)
    }
}

impl Group {
    fn at(revision: Revision) -> Group {
        Group { next: (revision, Bytes::new()), ..Group::default() }
    }

    fn add(&mut self, id: i64, range: &KeyRange) {
        self.ids.insert(id);
        self.index.add(range, id);
    }

    fn search(
        &mut self,
        view: View<'_>,
        until: Revision,
        search: &mut Search<'_, impl SetMember>,
        visits: &mut usize,
    ) -> Searched {
        self.has_searched = true;
        *visits += 1;
        let first = search.first;
        if self.next.0 < first {
            self.next = (first, Bytes::new());
            let has_gap = |id: &i64| {
                let from = search.watches[id].from();
                from < first && !view.is_unchanged_key(search.watches[id].range(), from)
            };
            let compacted = self.ids.iter().copied().filter(has_gap).collect();
            return Searched { compacted, ..Searched::default() };
        }
        let (revision, key) = std::mem::replace(&mut self.next, (until.next(), Bytes::new()));
        let (visits_before, mut last, mut ids) = (*visits, revision, Vec::new());
        for change in view.changes_from(revision, &key).take_while(|change| change.revision <= until) {
            // A search ends within a revision only if that is large, because the other groups wait for its end.
            let is_first = std::mem::replace(&mut last, change.revision) != change.revision;
            if *visits - visits_before >= if is_first { SCAN_VISITS_MAX } else { 2 * SCAN_VISITS_MAX } {
                self.next = (change.revision, if is_first { Bytes::new() } else { Bytes::copy_from_slice(change.key) });
                break;
            }
            ids.clear();
            let compared = self.index.for_each_matching(change.key, |id| ids.push(id));
            *visits += 1 + compared.max(ids.len());
            if !ids.is_empty() {
                *visits += (search.on_change)(search.watches, change, &ids);
            }
        }
        Searched { complete: self.next.0.prev(), is_unfinished: !self.next.1.is_empty(), compacted: Vec::new() }
    }
}
