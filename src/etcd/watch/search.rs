//! Collects the revisions at which one search of the history has found events for each watch.

use std::collections::{BTreeMap, VecDeque};

use raftkv_api::KeyRange;
use raftkv_base::Revision;
use raftkv_kv::KeyChange;
use raftkv_kv::watch_groups::Watches;

use super::Subscriptions;
use super::delivery::Delivery;

pub(super) struct Search<'a> {
    watches: &'a mut Subscriptions,
    revisions: BTreeMap<i64, VecDeque<Revision>>,
}

impl Search<'_> {
    pub fn new(watches: &mut Subscriptions) -> Search<'_> {
        Search { watches, revisions: BTreeMap::new() }
    }

    /// The watches have no other events up to the revision `complete`.
    pub fn into_deliveries(self, complete: Revision) -> VecDeque<Delivery> {
        self.revisions.into_iter().map(|(id, revisions)| Delivery::new(id, revisions, complete)).collect()
    }
}

impl Watches for Search<'_> {
    fn range(&self, id: i64) -> &KeyRange {
        &self.watches[&id].range
    }

    fn from(&self, id: i64) -> Revision {
        self.watches[&id].from
    }

    /// A delivery writes its whole revision, so only the first change of a revision counts.
    fn on_change(&mut self, change: KeyChange<'_>, ids: &[i64]) -> usize {
        for id in ids {
            let watch = self.watches.get_mut(id).expect("its end takes it out of its group");
            if watch.from <= change.revision {
                watch.from = change.revision.next();
                self.revisions.entry(*id).or_default().push_back(change.revision);
            }
        }
        0
    }
}
