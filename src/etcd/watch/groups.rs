//! Finds the revisions at which each watch of a stream has events.
//!
//! The watches of a *group* share one place in the history, and one search. The first group follows the node's revision. Watches
//! that begin earlier form further groups, which join the first one when they reach it. So the cost of a change depends on the
//! number of watches that it concerns, and an old watch delays no current one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use raftkv_base::Revision;
use raftkv_base::api::KeyRange;
use raftkv_base::limits::SCAN_VISITS_MAX;
use raftkv_base::range_index::RangeIndex;
use raftkv_kv::View;

use super::delivery::Delivery;
use super::{Subscription, Subscriptions};

#[derive(Default)]
pub(super) struct Groups {
    current: Group,
    lagging: VecDeque<Group>,
    /// Whether the next search is that of a lagging group.
    is_laggards_turn: bool,
    /// A range around those of all watches. It shrinks only with the last watch.
    hull: Option<KeyRange>,
}

#[derive(Default)]
struct Group {
    /// The next search begins with this key of this revision.
    next: (Revision, Bytes),
    /// Whether a search has moved `next`.
    has_searched: bool,
    ids: BTreeSet<i64>,
    index: RangeIndex<i64>,
}

/// The result of one search.
#[derive(Default)]
pub(super) struct Searched {
    pub deliveries: VecDeque<Delivery>,
    /// The watches that need a revision which the history has dropped.
    pub compacted: Vec<i64>,
}

impl Groups {
    /// No watch needs a change up to `revision` yet.
    pub fn after(revision: Revision) -> Groups {
        Groups { current: Group::at(revision.next()), ..Groups::default() }
    }

    pub fn add(&mut self, id: i64, watch: &Subscription) {
        self.hull = Some(match self.hull.take() {
            None => watch.range.clone(),
            Some(KeyRange { start, end }) => KeyRange {
                start: start.min(watch.range.start.clone()),
                end: end.zip(watch.range.end.clone()).map(|(one, other)| one.max(other)),
            },
        });
        if (watch.from, Bytes::new()) >= self.current.next {
            return self.current.add(id, &watch.range);
        }
        if self.lagging.back().is_none_or(|last| last.has_searched) {
            self.lagging.push_back(Group::at(watch.from));
        }
        let last = self.lagging.back_mut().expect("there is one now");
        last.next.0 = last.next.0.min(watch.from);
        last.add(id, &watch.range);
    }

    pub fn remove(&mut self, id: i64, watch: &Subscription) {
        for group in self.lagging.iter_mut().chain([&mut self.current]) {
            if group.ids.remove(&id) {
                group.index.remove(&watch.range, id);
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

    /// No watch has an event before `revision`. No group may lag.
    pub fn skip_to(&mut self, revision: Revision) {
        if revision > self.current.next.0 {
            self.current.next = (revision, Bytes::new());
        }
    }

    /// Searches a bounded part of the history for one group. `None`: all groups have reached the revision of the node.
    pub fn search(&mut self, view: View<'_>, watches: &mut Subscriptions, visits: &mut usize) -> Option<Searched> {
        let has_news = self.current.next.0 <= view.revision();
        self.is_laggards_turn = !self.is_laggards_turn;
        // A lagging group can join only between two revisions.
        let may_join = self.current.next.1.is_empty();
        let laggard = if may_join && (self.is_laggards_turn || !has_news) { self.lagging.pop_front() } else { None };
        let Some(mut group) = laggard else {
            return has_news.then(|| self.current.search(view, view.revision(), watches, visits));
        };
        // After a snapshot from another node, the revision of this node can be below that of the first group.
        let until = self.complete_revision().min(view.revision());
        let found = group.search(view, until, watches, visits);
        if group.next.0 > until {
            group.ids.iter().for_each(|id| self.current.add(*id, &watches[id].range));
            self.current.next.0 = self.current.next.0.min(group.next.0.max(until.next()));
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

    fn search(&mut self, view: View<'_>, until: Revision, watches: &mut Subscriptions, visits: &mut usize) -> Searched {
        self.has_searched = true;
        *visits += 1;
        let first = view.first_watchable();
        if self.next.0 < first {
            self.next = (first, Bytes::new());
            let compacted = self.ids.iter().copied().filter(|id| watches[id].from < first).collect();
            return Searched { compacted, ..Searched::default() };
        }
        let (revision, key) = std::mem::replace(&mut self.next, (until.next(), Bytes::new()));
        let mut revisions: BTreeMap<i64, VecDeque<Revision>> = BTreeMap::new();
        let visits_max = *visits + SCAN_VISITS_MAX;
        for change in view.changes_from(revision, &key).take_while(|change| change.revision <= until) {
            if *visits >= visits_max {
                self.next = (change.revision, Bytes::copy_from_slice(change.key));
                break;
            }
            let mut matched = 0;
            let compared = self.index.for_each_matching(change.key, |id| {
                matched += 1;
                let watch = watches.get_mut(&id).expect("its end takes it out of its group");
                if watch.from <= change.revision {
                    watch.from = change.revision.next();
                    revisions.entry(id).or_default().push_back(change.revision);
                }
            });
            *visits += 1 + compared.max(matched);
        }
        let complete = self.next.0.prev();
        let deliveries = revisions.into_iter().map(|(id, revisions)| Delivery::new(id, revisions, complete)).collect();
        Searched { deliveries, compacted: Vec::new() }
    }
}
