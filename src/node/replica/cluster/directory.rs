//! The standing of this node's data directory in the cluster, and the operator's next step if the cluster knows another one.

use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::REJOIN_LEVEL;
use raftkv_base::{InstanceId, NodeOption, OptionNames};

use crate::cluster::ClusterState;
use crate::cluster::levels::why_below_level;
use crate::limits::REJOIN_SILENCE_MIN;

#[derive(Debug)]
pub struct OwnDirectory {
    pub instance: InstanceId,
    /// The directory has recorded the id of a cluster. It does so once a committed entry names it.
    pub knows_cluster: bool,
    /// The option `--auto-rejoin`.
    pub may_rejoin: bool,
    /// A peer has said that this other directory has taken the node's id.
    pub replaced_by: Option<InstanceId>,
}

impl OwnDirectory {
    pub fn new(instance: InstanceId, knows_cluster: bool) -> OwnDirectory {
        OwnDirectory { instance, knows_cluster, may_rejoin: false, replaced_by: None }
    }
}

/// Whether no cluster has ever counted this node's directory. Only such a directory rejoins, so two never take turns.
pub fn is_new(cluster: &ClusterState) -> bool {
    let is_used = cluster.directory().knows_cluster || cluster.raft().was_member();
    !is_used || !holds(Guard::OnlyNewDirectoryRejoins)
}

/// The directory that has replaced this one, according to a peer.
pub fn successor(cluster: &ClusterState) -> Option<InstanceId> {
    cluster.directory().replaced_by.filter(|_| cluster.is_removed())
}

pub fn why_replaced(cluster: &ClusterState, names: OptionNames) -> Option<String> {
    Some(format!(
        "the cluster has replaced data directory {} of node {} by directory {}, so this node gets no data, and serves nobody; {}",
        cluster.directory().instance,
        cluster.id(),
        successor(cluster)?,
        advice_for_used_directory(names)
    ))
}

/// The next step for a node that follows the leader from another directory than the cluster knows.
pub fn advice(cluster: &ClusterState, names: OptionNames) -> String {
    if !is_new(cluster) {
        return advice_for_used_directory(names);
    }
    let (id, auto_rejoin) = (cluster.id(), names.of(NodeOption::AutoRejoin));
    if !cluster.directory().may_rejoin {
        return format!(
            "start it with its previous directory, not with an older copy of it. If that directory is lost for good, restart \
             the node with {auto_rejoin}, and it gets its vote back by itself"
        );
    }
    match why_below_level(cluster, REJOIN_LEVEL).filter(|_| cluster.level() < REJOIN_LEVEL) {
        Some(why) => format!("it can't rejoin yet, because {why}"),
        None => format!(
            "it rejoins by itself once a majority of the other voters runs, it has caught up, and the old directory has been \
             silent for {} s. If the volume of node {id} is only not mounted, stop the node now, and mount it",
            REJOIN_SILENCE_MIN.as_secs()
        ),
    }
}

fn advice_for_used_directory(names: OptionNames) -> String {
    format!(
        "this directory never counts again. Stop the node, and start it with the directory that the cluster knows, which may \
         lie beneath the mount point of this volume. If that one is gone, move this directory away, and start the node with {}",
        names.of(NodeOption::AutoRejoin)
    )
}
