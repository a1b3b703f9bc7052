//! Whether the cluster knows this node's data directory, and the operator's next step if it knows another one.

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{InstanceId, LogIndex, Members, NodeId};
use raftkv_health::DirectoryAdvice;

use crate::cluster::ClusterState;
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
    !is_used || mutant(Guard::OnlyNewDirectoryRejoins)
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

/// The next step for a node that follows the leader from another directory than the cluster knows.
pub fn advice(cluster: &ClusterState) -> DirectoryAdvice {
    if !is_new(cluster) {
        DirectoryAdvice::UsedBefore
    } else if !cluster.directory().may_rejoin {
        DirectoryAdvice::RejoinIsOff
    } else if !has_majority_without(cluster.raft().members(), cluster.id()) {
        DirectoryAdvice::NoMajority
    } else if !cluster.has_leader() {
        DirectoryAdvice::NoLeader
    } else {
        DirectoryAdvice::Rejoins { after_silence: REJOIN_SILENCE_MIN }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{members, node};

    #[test]
    fn one_of_two_voters_does_not_rejoin_but_a_learner_beside_them_does() {
        let of = |voters: usize| Members::new(members().cluster, members().voters[..voters].to_vec());
        assert!(!has_majority_without(&of(2), node(2)));
        assert!(has_majority_without(&of(2), node(3)) && has_majority_without(&of(3), node(3)));
    }
}
