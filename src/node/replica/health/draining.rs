//! Decides when a node that can't serve closes the connections of its clients.
//!
//! Many clients look for another node only after a closed connection. Pure.

use std::time::Duration;

use raftkv_base::Moment;
use raftkv_interthread::events::DrainCause;
use raftkv_interthread::status::NodeCondition;

use crate::cluster::ClusterState;
use crate::cluster::availability::{has_lost_leader, why_no_member};
use crate::health::quorum_contact::publish_quorum_contact;
use crate::state_machine::StateMachine;

/// A node without a leader waits at least this long, so that the connections outlast most elections on slow disks too.
/// It then closes the new connections of Redis at the same interval.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// A removed node looks for remaining connections this often.
const REMOVED_INTERVAL: Duration = Duration::from_secs(1);

/// Publishes whether this node is removed, has lost its leader or its quorum, or is isolated. If its clients must leave, returns the cause of
/// the drain and the pause between its repetitions.
pub fn update_drain_cause(cluster: &ClusterState, state: &StateMachine, now: Moment) -> Option<(DrainCause, Duration)> {
    let is_leader_lost = has_lost_leader(cluster, now);
    let is_isolated = is_leader_lost && cluster.leaderless_time(now) >= LEADERLESS_MAX;
    // After a snapshot, the log no longer shows that the node has been a member.
    let is_unlisted = is_isolated && cluster.wrong_cluster().is_none() && why_no_member(cluster).is_some();
    let is_removed = cluster.is_removed() || is_unlisted;
    let conditions = &state.shared().status.conditions;
    let was_removed = conditions.has(NodeCondition::Removed);
    conditions.publish(NodeCondition::Removed, is_removed);
    conditions.publish(NodeCondition::LeaderLost, is_leader_lost);
    conditions.publish(NodeCondition::Isolated, is_isolated);
    publish_quorum_contact(cluster, conditions, now);
    Some(match (is_removed, was_removed) {
        (true, false) => (DrainCause::Removed, Duration::ZERO),
        (true, true) => (DrainCause::StillRemoved, REMOVED_INTERVAL),
        (false, _) if is_isolated => (DrainCause::Isolated, LEADERLESS_MAX),
        (false, _) => return None,
    })
}
