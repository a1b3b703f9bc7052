//! Searches the history for a stream of etcd's service Watch. For each watch of the stream, the search lists the
//! revisions that have events. The search copies no event: the module `delivery` reads the events later, when the
//! client can take them. Runs on an event loop of the HTTP port, under the read lock of the state.

use std::collections::{BTreeMap, VecDeque};

use raftkv_base::Revision;
use raftkv_kv::View;
use raftkv_watch::WatchSet;

use super::delivery::Delivery;
use super::subscription::Subscription;

/// The result of one search.
pub(super) struct FoundEvents {
    /// The revisions to send, with one entry for each watch that has events.
    pub deliveries: VecDeque<Delivery>,
    /// The watches that need a revision which the history has dropped.
    pub compacted: Vec<i64>,
}

/// Searches a bounded part of the history for the watches in `set`, and adds the number of its steps to `visits`.
/// Returns `None` if all watches have reached the node's revision.
pub(super) fn find_events(set: &mut WatchSet<Subscription>, view: View<'_>, visits: &mut usize) -> Option<FoundEvents> {
    let mut revisions = BTreeMap::<i64, VecDeque<Revision>>::new();
    let found = set.search(view, view.first_watchable(), visits, |watches, change, ids| {
        for id in ids {
            let watch = watches.get_mut(id).expect("a removed watch leaves its group");
            // Queue each revision once, although it may change several keys of the watch. The delivery sends all events
            // of the revision.
            if watch.from <= change.revision {
                watch.from = change.revision.next();
                revisions.entry(*id).or_default().push_back(change.revision);
            }
        }
        // The closure returns its cost in `visits`. Queuing a revision costs nothing.
        0
    })?;
    let deliveries = revisions.into_iter().map(|(id, revisions)| Delivery::new(id, revisions, found.complete));
    Some(FoundEvents { deliveries: deliveries.collect(), compacted: found.compacted })
}
