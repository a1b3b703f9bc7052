//! The way back from an upgrade, according to all nodes.

use raftkv_api::release::Compatibility;

/// What the cluster's `reports` say together. The last one is from the node that knows the members best.
pub fn of_cluster<'a>(reports: impl Iterator<Item = &'a Compatibility>) -> Option<Compatibility> {
    reports.cloned().reduce(|earlier, later| Compatibility {
        oldest_reader: earlier.oldest_reader.max(later.oldest_reader),
        holds: later.holds,
    })
}
