//! Collects the revisions at which one search of the history finds events for each watch.

use std::collections::{BTreeMap, VecDeque};

use raftkv_base::Revision;
use raftkv_kv::View;
use raftkv_watch::WatchSet;

use super::Subscription;
use super::delivery::Delivery;

/// Returns the deliveries, and the watches that the history has left behind. `None`: all watches have reached the node's revision.
pub(super) fn find_events(
    set: &mut WatchSet<Subscription>,
    view: View<'_>,
    visits: &mut usize,
) -> Option<(VecDeque<Delivery>, Vec<i64>)> {
    let mut revisions = BTreeMap::<i64, VecDeque<Revision>>::new();
    let found = set.search(view, view.first_watchable(), visits, |watches, change, ids| {
        for id in ids {
            let watch = watches.get_mut(id).expect("its end takes it out of its group");
            // A delivery writes its whole revision, so only the first change of a revision counts.
            if watch.from <= change.revision {
                watch.from = change.revision.next();
                revisions.entry(*id).or_default().push_back(change.revision);
            }
        }
        0
    })?;
    let deliveries = revisions.into_iter().map(|(id, revisions)| Delivery::new(id, revisions, found.complete));
    Some((deliveries.collect(), found.compacted))
}
