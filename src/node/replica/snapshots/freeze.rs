//! Freezes the applied state for a snapshot or a backup.

use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{ETCD_LEVEL, LEASES_MAX, ROUTINES_LEVEL, SNAPSHOTS_LEVEL};
use raftkv_health::wording::without_snapshot;
use raftkv_kv::{Frozen, Store};
use raftkv_raft::EntryId;

use crate::cluster::ClusterState;
use crate::cluster::levels::why_no_level;
use crate::jobs::{FrozenState, StateCopy};
use crate::state_machine::StateMachine;

/// A copy of the applied state. `None`: not all members can read a log that begins with a snapshot, or this node's
/// state is known to be wrong.
pub fn freeze_for_snapshot(cluster: &ClusterState, state: &StateMachine) -> Option<FrozenState> {
    let freeze = if holds(Guard::AuxiliaryStateInSnapshot) { Store::freeze } else { Store::freeze_for_backup };
    freeze_with(cluster, state, freeze).map(StateCopy::describe)
}

/// The state for a client's image. An image has no sessions, so older versions can restore it unless a value is too large,
/// the cluster has too many leases, or it has had users.
pub fn freeze_for_image(cluster: &ClusterState, state: &StateMachine) -> Option<StateCopy> {
    let mut frozen = freeze_with(cluster, state, Store::freeze_for_backup)?;
    if !state.has_had_users() && state.store().view().lease_count() <= LEASES_MAX {
        let needed = if state.store().may_exceed_old_limit() { ETCD_LEVEL } else { ROUTINES_LEVEL };
        frozen.level = frozen.level.min(needed);
    }
    Some(frozen)
}

/// The state to which a continuous backup applies later entries.
pub fn freeze_for_log(cluster: &ClusterState, state: &StateMachine) -> Option<StateCopy> {
    freeze_with(cluster, state, Store::freeze_for_log)
}

/// The last applied entry. `None`: the state is incomplete or wrong.
pub fn last_of_intact_state(cluster: &ClusterState, state: &StateMachine) -> Option<EntryId> {
    if cluster.raft().diverged().is_some() || cluster.raft().lacks_state() || !state.is_settled() {
        return None;
    }
    let index = state.applied();
    Some(EntryId { index, term: cluster.raft().term_at(index)? })
}

fn freeze_with(cluster: &ClusterState, state: &StateMachine, freeze: fn(&Store) -> Frozen) -> Option<StateCopy> {
    let last = last_of_intact_state(cluster, state).filter(|_| cluster.level() >= SNAPSHOTS_LEVEL)?;
    let records = freeze(&state.store());
    let members = cluster.raft().members_at(last.index)?;
    Some(StateCopy { records, last, level: cluster.level(), cluster_time_ms: state.applied_time_ms(), members })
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
    if cluster.raft().lacks_state() {
        return Some(why_incomplete(cluster));
    }
    why_no_level(cluster)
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
