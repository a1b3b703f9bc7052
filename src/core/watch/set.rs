//! A set of watches that share one search of the history. Each Watch stream of etcd has such a set. A connection in
//! frames, raftkv's binary protocol, can have a set too. Runs on the thread of that stream or connection.
//!
//! The set stores the watches, and registers their ranges in the node's watch index, which reports new changes.
//! `groups.rs` tracks the position of each watch in the history.

use std::collections::BTreeMap;

use raftkv_api::{KeyRange, SetId};
use raftkv_base::Revision;
use raftkv_interthread::watch_index::{RegisteredSet, WatchIndex};
use raftkv_kv::{KeyChange, View};

use crate::groups::{Groups, Search, SearchResult};

/// The estimated memory of a watch of one key or prefix, without the bytes of its keys.
const WATCH_BYTES: usize = 512;
/// The estimated memory of a watch of any other range. Such a range takes more memory, both in the set's index and in
/// the node's index.
const RANGE_WATCH_BYTES: usize = 1024;

/// The estimated memory of a watch of `range`.
pub fn watch_bytes(range: &KeyRange) -> usize {
    let is_simple = range.only_key().is_some() || range.is_prefix();
    range.bytes() + if is_simple { WATCH_BYTES } else { RANGE_WATCH_BYTES }
}

/// One watch of a set, with the options of its protocol.
pub trait SetMember {
    /// The range must not change while the watch is in a set.
    fn range(&self) -> &KeyRange;
    /// The first revision whose events the watch may still need.
    fn from(&self) -> Revision;
}

/// The watches by their ids. Clients choose ascending ids, and ascending inserts leave the nodes of a B-tree half
/// empty. The watches are boxed, so that each empty slot wastes only a pointer.
pub type Watches<W> = BTreeMap<i64, Box<W>>;

#[derive(Debug)]
pub struct WatchSet<W: SetMember> {
    watches: Watches<W>,
    bytes: usize,
    groups: Groups,
    registered: RegisteredSet,
}

impl<W: SetMember> WatchSet<W> {
    pub fn new(index: &WatchIndex) -> WatchSet<W> {
        WatchSet { watches: Watches::new(), bytes: 0, groups: Groups::default(), registered: index.register() }
    }

    pub fn id(&self) -> SetId {
        self.registered.id()
    }

    /// See [`RegisteredSet::await_any_revision`].
    pub fn await_any_revision(&mut self) {
        self.registered.await_any_revision();
    }

    pub fn watches(&self) -> &Watches<W> {
        &self.watches
    }

    pub fn get_mut(&mut self, id: i64) -> Option<&mut W> {
        self.watches.get_mut(&id).map(Box::as_mut)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (i64, &mut W)> {
        self.watches.iter_mut().map(|(id, watch)| (*id, watch.as_mut()))
    }

    /// An estimate of the set's memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Moves an empty set to the `present` revision, so that its next search does not walk through old changes.
    pub fn restart_if_empty(&mut self, present: Revision) {
        if self.watches.is_empty() {
            self.groups = Groups::after(present);
        }
    }

    /// Adds a watch. It replaces an existing watch with the same id.
    pub fn add(&mut self, id: i64, watch: W) {
        self.remove(id);
        self.bytes += watch_bytes(watch.range());
        self.groups.add(id, watch.range(), watch.from());
        self.registered.add(watch.range());
        self.watches.insert(id, Box::new(watch));
    }

    /// Returns whether the watch existed.
    pub fn remove(&mut self, id: i64) -> bool {
        let Some(watch) = self.watches.remove(&id) else { return false };
        self.bytes -= watch_bytes(watch.range());
        self.groups.remove(id, watch.range());
        self.registered.remove(watch.range());
        true
    }

    /// One range that covers the ranges of all watches.
    pub fn hull(&self) -> KeyRange {
        self.groups.hull()
    }

    /// The searches have found all events up to the returned revision. The exception is a *lagging* watch, which still
    /// reads older revisions.
    pub fn complete_revision(&self) -> Revision {
        self.groups.complete_revision()
    }

    pub fn lagging_groups(&self) -> usize {
        self.groups.lagging_groups()
    }

    /// Lets the next search begin at `revision`. The caller knows that no watch has an event between
    /// [`WatchSet::complete_revision`] and `revision`.
    pub fn skip_to(&mut self, revision: Revision) {
        self.groups.skip_to(revision);
    }

    /// Searches a bounded part of the history. Returns `None` if all watches have reached the node's revision.
    ///
    /// `first_readable` is the oldest revision whose events the caller can deliver. `on_change` gets each change with
    /// the ids of the watches that cover its key.
    ///
    /// A *visit* is the unit of work in a search, about one step in the history. The search adds its work to `visits`,
    /// and `on_change` returns its own work in the same unit.
    pub fn search(
        &mut self,
        view: View<'_>,
        first_readable: Revision,
        visits: &mut usize,
        mut on_change: impl FnMut(&mut Watches<W>, KeyChange<'_>, &[i64]) -> usize,
    ) -> Option<SearchResult> {
        self.groups.search(
            view,
            &mut Search { watches: &mut self.watches, first_readable, on_change: &mut on_change },
            visits,
        )
    }
}

impl<W: SetMember> Drop for WatchSet<W> {
    fn drop(&mut self) {
        self.watches.values().for_each(|watch| self.registered.remove(watch.range()));
    }
}
