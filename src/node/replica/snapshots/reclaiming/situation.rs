//! Tells whether the state of the node and of the cluster permits a step that frees the disk. Changes nothing. Pure.

use raftkv_api::{Error, ErrorCode};
use raftkv_base::limits::{CHANGE_METADATA_LEVEL, LEAN_STORAGE_LEVEL, SNAPSHOTS_LEVEL, TRANSACTIONS_LEVEL};
use raftkv_base::{LogIndex, Moment, NodeId, Space};

use super::attempts::ReclaimAttempt;
use super::plan::{ReclaimStep, Replacement};
use crate::cluster::ClusterState;
use crate::context::TurnContext;
use crate::jobs::DiskUsage;
use crate::snapshots::freeze::why_no_snapshot;

/// The size of a snapshot without keys.
const EMPTY_SNAPSHOT_BYTES: u64 = 24 * 1024;

/// The node whose state the new snapshot holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    ThisNode,
    Leader,
}

pub fn is_short(cluster: &ClusterState) -> bool {
    cluster.shortage().is_some_and(|shortage| shortage.is_full)
}

pub fn frees_by_itself(cluster: &ClusterState, usage: &DiskUsage) -> bool {
    is_short(cluster) && !usage.is_freed_only_on_request
}

pub fn own_space(cluster: &ClusterState) -> Space {
    cluster.raft().short_of_space().find(|(node, _)| *node == cluster.id()).map_or(Space::Plenty, |(_, space)| space)
}

/// An estimate of the size of a snapshot. Before [`LEAN_STORAGE_LEVEL`], its file holds the history too.
pub fn snapshot_bytes(cluster: &ClusterState, data_bytes: u64, history_bytes: u64) -> u64 {
    let own_history_bytes = if cluster.level() < LEAN_STORAGE_LEVEL { history_bytes } else { 0 };
    // The figures may come from another node.
    EMPTY_SNAPSHOT_BYTES.saturating_add(data_bytes).saturating_add(own_history_bytes).min(u64::MAX / 8)
}

/// Whether the fallback fits too, before the node drops any file. Below `TRANSACTIONS_LEVEL`, a follower can't ask for the entry
/// that the fallback needs.
pub fn has_space_for_two(cluster: &ClusterState, attempt: ReclaimAttempt) -> bool {
    !is_short(cluster) && 2 * attempt.estimated_bytes <= attempt.free_bytes && cluster.level() >= TRANSACTIONS_LEVEL
}

/// The leader, if the majority has gone on, and this node can't follow it through the log.
pub fn leader_if_lagging(cluster: &ClusterState) -> Option<NodeId> {
    let raft = cluster.raft();
    let takes_no_entries = is_short(cluster) && (own_space(cluster) == Space::Exhausted || raft.needs_snapshot());
    let is_lagging = takes_no_entries && raft.agreed_index() > raft.view().last;
    // A node that has just started knows no level before it has applied its log.
    let may_ask = cluster.level() >= CHANGE_METADATA_LEVEL || cluster.level() == 0;
    raft.term_and_leader().1.filter(|leader| *leader != cluster.id() && is_lagging && may_ask)
}

/// Whether a follower or a continuous backup has not read the log up to `index` yet. That entry was applied before `since`.
pub fn has_readers(turn: &TurnContext, index: LogIndex, since: Moment) -> bool {
    let backup = turn.state.shared().status.continuous_backup(turn.now);
    turn.cluster.raft().is_log_needed_by_peer(turn.now, index)
        || backup.is_some_and(|backup| backup.is_running() && backup.lag >= turn.now.since(since))
}

pub fn why_impossible(turn: &TurnContext, source: Source, step: ReclaimStep) -> Option<Error> {
    let cluster = &turn.cluster;
    if let ReclaimStep::Blocked { .. } = step {
        return Some(no_space(cluster, "a snapshot"));
    }
    if source == Source::Leader && !cluster.is_loading_state() {
        return None;
    }
    if let Some(why) = why_no_snapshot(cluster) {
        return Some(Error::new(ErrorCode::NoSnapshot, why));
    }
    let is_confirmable = cluster.has_leader() || cluster.raft().is_confirmed(turn.state.applied());
    (turn.state.is_replaying() || !is_confirmable || cluster.level() < SNAPSHOTS_LEVEL).then(|| no_majority(cluster))
}

pub fn no_space(cluster: &ClusterState, what: &str) -> Error {
    Error::new(
        ErrorCode::NoSpace,
        format!("the disk of node {} has no space for {what}; free some space", cluster.id()),
    )
}

pub fn no_majority(cluster: &ClusterState) -> Error {
    let why = format!("node {} keeps its files until a majority has confirmed its data; ask again later", cluster.id());
    Error::new(ErrorCode::NoSnapshot, why)
}

pub fn describe_replacement(
    cluster: &ClusterState,
    usage: &DiskUsage,
    source: Source,
    attempt: ReclaimAttempt,
) -> Replacement {
    // The majority confirms only recent states, which a node that lags does not have.
    let is_confirmable = |index| source == Source::ThisNode || cluster.raft().is_confirmed(index);
    Replacement {
        bytes: attempt.estimated_bytes,
        exists: usage.newest >= Some(attempt.index),
        may_drop_older: usage.newest.is_some_and(is_confirmable),
        is_urgent: is_short(cluster),
    }
}

/// Whether entries wait for a segment. Neither a snapshot that includes them nor an install can end before they are durable.
pub fn is_log_stuck(cluster: &ClusterState, usage: &DiskUsage, source: Source, index: LogIndex) -> bool {
    let needed = if source == Source::Leader { cluster.raft().view().last } else { index };
    usage.last_durable < needed && own_space(cluster) == Space::Exhausted
}
