//! Decides when a node that can't serve closes the connections of its clients.
//!
//! Many clients look for another node only after a closed connection. Pure.

use std::time::Duration;

use raftkv_interthread::events::DrainCause;
use raftkv_interthread::status::NodeCondition;

use crate::cluster::availability::{has_lost_leader, why_no_member};
use crate::context::TurnContext;
use crate::health::quorum_contact::publish_quorum_contact;

/// A node without a leader waits at least this long, so that the connections outlast most elections on slow disks too.
/// It then closes the new connections of Redis at the same interval.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// A removed node looks for remaining connections this often.
const REMOVED_INTERVAL: Duration = Duration::from_secs(1);

/// Publishes whether this node is removed, has lost its leader or its quorum, or is isolated. If its clients must leave, returns the cause of
/// the drain and the pause between its repetitions.
pub fn update_drain_cause(turn: &TurnContext) -> Option<(DrainCause, Duration)> {
    let is_leader_lost = has_lost_leader(turn);
    let is_isolated = is_leader_lost && turn.cluster.leaderless_time(turn.now) >= LEADERLESS_MAX;
    // After a snapshot, the log no longer shows that the node has been a member.
    let is_unlisted = is_isolated && !turn.cluster.has_withdrawn() && why_no_member(&turn.cluster).is_some();
    let is_removed = turn.cluster.is_removed() || is_unlisted;
    let conditions = &turn.state.shared().status.conditions;
    let was_removed = conditions.has(NodeCondition::Removed);
    conditions.publish(NodeCondition::Removed, is_removed);
    conditions.publish(NodeCondition::LeaderLost, is_leader_lost);
    conditions.publish(NodeCondition::Isolated, is_isolated);
    publish_quorum_contact(turn, conditions);
    Some(match (is_removed, was_removed) {
        (true, false) => (DrainCause::Removed, Duration::ZERO),
        (true, true) => (DrainCause::StillRemoved, REMOVED_INTERVAL),
        (false, _) if is_isolated => (DrainCause::Isolated, LEADERLESS_MAX),
        (false, _) => return None,
    })
}
