//! A set of watches that share one wait and one search: those of a stream of etcd, or of a connection in frames.

use std::collections::BTreeMap;

use raftkv_api::{KeyRange, SetId};
use raftkv_base::Revision;
use raftkv_interthread::watch_index::{RegisteredSet, WatchIndex};
use raftkv_kv::{KeyChange, View};

use crate::groups::{Groups, Search, Searched};

/// Estimates of the memory of a watch, without its keys. Other ranges than keys and prefixes need more room in two indexes.
const WATCH_BYTES: usize = 512;
const RANGE_WATCH_BYTES: usize = 1024;

/// The memory that a watch of `range` counts as.
pub(crate) fn watch_bytes(range: &KeyRange) -> usize {
    let is_simple = range.only_key().is_some() || range.is_prefix();
    range.bytes() + if is_simple { WATCH_BYTES } else { RANGE_WATCH_BYTES }
}

/// One watch of a set, with the options of its protocol.
pub trait SetMember {
    /// The range must not change while the watch is in a set.
    fn range(&self) -> &KeyRange;
    /// No search needs to look at an earlier revision for this watch.
    fn from(&self) -> Revision;
}

/// Ascending ids leave the nodes of the map half empty. With a box, an empty place is small.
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

    /// Moves a set without watches to the `present` revision.
    pub fn restart_if_empty(&mut self, present: Revision) {
        if self.watches.is_empty() {
            self.groups = Groups::after(present);
        }
    }

    /// Replaces a watch with the same id.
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

    /// A range around those of all watches.
    pub fn hull(&self) -> KeyRange {
        self.groups.hull()
    }

    /// The last revision that the searches have covered for all watches that do not lag.
    pub fn complete_revision(&self) -> Revision {
        self.groups.complete_revision()
    }

    pub(crate) fn lagging_groups(&self) -> usize {
        self.groups.lagging_groups()
    }

    /// No watch has an event between [`WatchSet::complete_revision`] and `revision`.
    pub fn skip_to(&mut self, revision: Revision) {
        self.groups.skip_to(revision);
    }

    /// Searches a bounded part of the history, which can deliver the revisions from `first` on. `on_change` gets each change with
    /// the ids of its watches, and returns its own work as a number of visits. `None`: all watches have reached the node's revision.
    pub fn search(
        &mut self,
        view: View<'_>,
        first: Revision,
        visits: &mut usize,
        mut on_change: impl FnMut(&mut Watches<W>, KeyChange<'_>, &[i64]) -> usize,
    ) -> Option<Searched> {
        self.groups.search(view, &mut Search { watches: &mut self.watches, first, on_change: &mut on_change }, visits)
    }
}

impl<W: SetMember> Drop for WatchSet<W> {
    fn drop(&mut self) {
        self.watches.values().for_each(|watch| self.registered.remove(watch.range()));
    }
}
