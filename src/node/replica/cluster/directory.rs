//! Whether the cluster knows this node's data directory, and the operator's next step if it knows another one.

use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::REJOIN_LEVEL;
use raftkv_base::{InstanceId, LogIndex, Members, NodeId, NodeOption, OptionNames};

use crate::cluster::ClusterState;
use crate::cluster::levels::why_below_level;
use crate::cluster::peers::PeerLink;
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

/// Whether the other voters can commit the joint entry of a rejoin.
fn has_majority_without(members: &Members, id: NodeId) -> bool {
    let others = members.voters.iter().filter(|voter| voter.id != id).count();
    others > members.voters.len() / 2
}

/// A peer that belongs to a cluster, if this node has an empty log. Then no new cluster can form with this node.
pub fn peer_with_data(cluster: &ClusterState) -> Option<NodeId> {
    if cluster.raft().view().last > LogIndex::ZERO {
        return None;
    }
    let belongs_to_cluster = |link: &PeerLink| link.directory().is_some_and(|(_, is_new)| !is_new);
    cluster.peers().iter().find(|(_, link)| belongs_to_cluster(link)).map(|(id, _)| *id)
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
    if !has_majority_without(cluster.raft().members(), id) {
        return "it can't rejoin, because the other voters are no majority. Start it with its previous directory; if that \
                directory is lost for good, see raftkv manual recovery"
            .to_string();
    }
    if !cluster.has_leader() {
        return "it can rejoin only if the other voters elect a leader; raftkv status names the next step".to_string();
    }
    if let Some(why) = why_below_level(cluster, REJOIN_LEVEL).filter(|_| cluster.level() < REJOIN_LEVEL) {
        return format!(
            "it can't rejoin yet, because {why}. Without an upgrade, stop the node, run raftkv member replace {id} \
             NEW_ID=HOST:PORT --no-wait, and start the node under the new id, with an empty directory and {}",
            names.of(NodeOption::Join)
        );
    }
    format!(
        "it rejoins by itself once it has caught up, and the old directory has been silent for \
         {} s. If the volume of node {id} still exists, stop the node now, and mount that volume",
        REJOIN_SILENCE_MIN.as_secs()
    )
}

fn advice_for_used_directory(names: OptionNames) -> String {
    format!(
        "this directory never counts again. Stop the node, and start it with the directory that the cluster knows, which may \
         lie beneath the mount point of this volume. If that one is gone, move this directory away, and start the node with {}",
        names.of(NodeOption::AutoRejoin)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{members, node};

    #[test]
    fn one_of_two_voters_does_not_rejoin_but_a_learner_beside_them_does() {
        let of = |voters: usize| Members::of(members().cluster, members().voters[..voters].to_vec());
        assert!(!has_majority_without(&of(2), node(2)));
        assert!(has_majority_without(&of(2), node(3)) && has_majority_without(&of(3), node(3)));
    }
}
