//! Decides when a node that can't serve lets its clients go. Many clients look for another node only after a closed connection. Pure.

use std::time::Duration;

use raftkv_base::Moment;
use raftkv_shared::events::{Dismissal, ToNet};
use raftkv_shared::reads::NodeCondition;

use super::{Effects, Replica};

/// A node without a leader waits this long, so that the connections outlast most elections on slow disks too.
/// It then closes the new connections of Redis at the same interval.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// A removed node looks for remaining connections this often.
const REMOVED_INTERVAL: Duration = Duration::from_secs(1);

impl Replica {
    pub(super) fn tend_dismissal(&mut self, now: Moment, effects: &mut Effects) {
        let is_isolated = self.leaderless_since.is_some_and(|since| now.since(since) >= LEADERLESS_MAX);
        // After a snapshot, the log no longer shows that the node has been a member.
        let is_unlisted = is_isolated && self.wrong_cluster.is_none() && self.why_no_member().is_some();
        let is_removed = self.is_removed() || is_unlisted;
        let conditions = &self.served.conditions;
        let was_removed = conditions.has(NodeCondition::Removed);
        conditions.publish(NodeCondition::Removed, is_removed);
        conditions.publish(NodeCondition::Isolated, is_isolated);
        let (dismissal, interval) = match (is_removed, was_removed) {
            (true, false) => (Dismissal::Removed, Duration::ZERO),
            (true, true) => (Dismissal::StillRemoved, REMOVED_INTERVAL),
            (false, _) if is_isolated => (Dismissal::Isolated, LEADERLESS_MAX),
            (false, _) => return,
        };
        if now.since(self.dismissed_at) >= interval {
            self.dismissed_at = now;
            effects.net.push(ToNet::Dismiss(dismissal));
        }
    }
}
