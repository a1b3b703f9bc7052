//! Freezes the applied state for a snapshot or a backup.

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{LEVEL_FLOOR, SNAPSHOTS_LEVEL};
use raftkv_health::wording::without_snapshot;
use raftkv_kv::{Frozen, Store};
use raftkv_raft::EntryId;

use crate::cluster::ClusterState;
use crate::context::TurnContext;
use crate::jobs::{FrozenState, StateCopy};

/// A copy of the applied state. `None`: the data have no feature level yet, or this node's state is known to be wrong.
pub fn freeze_for_snapshot(turn: &TurnContext) -> Option<FrozenState> {
    let freeze = if mutant(Guard::AuxiliaryStateInSnapshot) { Store::freeze_for_backup } else { Store::freeze };
    freeze_with(turn, freeze).map(StateCopy::describe)
}

/// The state for a client's image. An image has nothing from a level above the floor, so the previous release can restore it.
pub fn freeze_for_image(turn: &TurnContext) -> Option<StateCopy> {
    let mut frozen = freeze_with(turn, Store::freeze_for_backup)?;
    frozen.level = frozen.level.min(LEVEL_FLOOR);
    Some(frozen)
}

/// The state to which a continuous backup applies later entries.
pub fn freeze_for_log(turn: &TurnContext) -> Option<StateCopy> {
    freeze_with(turn, Store::freeze_for_log)
}

/// The last applied entry. `None`: the state is incomplete or wrong.
pub fn last_of_intact_state(turn: &TurnContext) -> Option<EntryId> {
    if turn.cluster.raft().diverged().is_some() || turn.cluster.raft().lacks_state() || !turn.state.is_settled() {
        return None;
    }
    let index = turn.state.applied();
    Some(EntryId { index, term: turn.cluster.raft().term_at(index)? })
}

fn freeze_with(turn: &TurnContext, freeze: fn(&Store) -> Frozen) -> Option<StateCopy> {
    let last = last_of_intact_state(turn).filter(|_| turn.cluster.level() >= SNAPSHOTS_LEVEL)?;
    let records = freeze(&turn.state.store());
    let members = turn.cluster.raft().members_at(last.index)?;
    Some(StateCopy {
        records,
        last,
        level: turn.cluster.level(),
        cluster_time_ms: turn.state.applied_time_ms(),
        members,
    })
}

/// Why this node can take no snapshot until somebody changes something.
pub fn why_no_snapshot(cluster: &ClusterState) -> Option<String> {
    let id = cluster.id();
    if let Some(index) = cluster.raft().diverged() {
        return Some(format!(
            "the state of node {id} is damaged: it differs from the majority's after log entry {index}; ask another \
             node, and restart this one"
        ));
    }
    if cluster.lacks_snapshot() {
        return Some(without_snapshot(&format!("the disk of node {id}")));
    }
    cluster.raft().lacks_state().then(|| why_incomplete(cluster))
}

/// The state comes from another node, and is not there yet.
fn why_incomplete(cluster: &ClusterState) -> String {
    let id = cluster.id();
    format!("node {id} gets its data from another node; ask again when raftkv status says no more of it")
}

/// Why this node can give no image until somebody changes something.
pub fn why_no_image(cluster: &ClusterState) -> Option<String> {
    why_no_snapshot(cluster).or_else(|| cluster.awaits_data().then(|| why_incomplete(cluster)))
}
