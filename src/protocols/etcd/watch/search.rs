//! Finds out which watches of a stream have events at which revisions. It copies no event: `delivery` reads them from
//! the history later, when the client can take them. Runs on an event loop of the HTTP port, under the read lock of the
//! state.

use std::collections::{BTreeMap, VecDeque};

use raftkv_base::Revision;
use raftkv_kv::View;
use raftkv_watch::WatchSet;

use super::delivery::Delivery;
use super::subscription::Subscription;

/// The result of one search.
pub(super) struct FoundEvents {
    /// One delivery for each watch that has events.
    pub deliveries: VecDeque<Delivery>,
    /// The watches that need a revision which the history has dropped.
    pub compacted: Vec<i64>,
}

/// Searches a bounded part of the history. Returns `None` if all watches have reached the node's revision.
pub(super) fn find_events(set: &mut WatchSet<Subscription>, view: View<'_>, visits: &mut usize) -> Option<FoundEvents> {
    let mut revisions = BTreeMap::<i64, VecDeque<Revision>>::new();
    let found = set.search(view, view.first_watchable(), visits, |watches, change, ids| {
        for id in ids {
            let watch = watches.get_mut(id).expect("a removed watch leaves its group");
            // Queue each revision once, although it may change several keys of the watch. The delivery sends them all.
            if watch.from <= change.revision {
                watch.from = change.revision.next();
                revisions.entry(*id).or_default().push_back(change.revision);
            }
        }
        // Noting a revision costs no further visits.
        0
    })?;
    let deliveries = revisions.into_iter().map(|(id, revisions)| Delivery::new(id, revisions, found.complete));
    Some(FoundEvents { deliveries: deliveries.collect(), compacted: found.compacted })
}
