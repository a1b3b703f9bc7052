//! Stops a cluster of one node that exists by mistake. Pure; runs on the consensus thread.
//!
//! A node without `--peer` and `--join` forms a cluster on an empty directory. It can't know whether the directory is empty
//! because a volume was lost. One backup that is restored on three nodes makes three clusters, too. Such a cluster would hide
//! acknowledged keys, and take writes that the other nodes never get.
//!
//! | the cluster of this node | stops at these signs ([`ClusterSign`]) |
//! |---|---|
//! | has several members | none |
//! | has formed alone, has no writes, and has just started | all |
//! | has formed alone otherwise | `Lists`, `Replies`, `Serves` |
//! | was restored or recovered, or has shrunk to one node | `Serves` |
//!
//! The last row lets old nodes return without harm: they still list this node, but only its own options can name them. The
//! node stays stopped until its process ends, because the other cluster may only be cut off.

use std::time::Duration;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LogIndex, NodeId, NodeOption, OptionNames, Revision, Worded};
use raftkv_interthread::events::{ClusterSign, OtherCluster};

use crate::context::TurnContext;
use crate::effects::Effects;

/// A node that is alone waits for this time after its start, before it leads. The members of another cluster dial a missing
/// peer more often than that.
pub const PEERS_AWAITED: Duration = Duration::from_millis(300);

/// The members of a cluster dial a missing peer within this time.
const JUST_STARTED: Duration = Duration::from_secs(2);

/// Why the node `id` has stopped serving.
pub struct WrongCluster {
    id: NodeId,
    evidence: Evidence,
}

enum Evidence {
    OtherCluster(OtherCluster),
    /// The same, for a member with a profile.
    OtherClusterWithProfile(OtherCluster),
    /// The node at this address demands a login.
    ProtectedCluster(String),
}

impl Worded for WrongCluster {
    fn worded(&self, names: OptionNames) -> String {
        match &self.evidence {
            Evidence::OtherCluster(other) => describe(self.id, other, names),
            Evidence::OtherClusterWithProfile(other) => describe_with_profile(self.id, other),
            Evidence::ProtectedCluster(address) => describe_protected(self.id, address, names),
        }
    }
}

pub fn on_other_cluster(turn: &mut TurnContext, other: &OtherCluster, effects: &mut Effects) {
    if turn.cluster.has_withdrawn() || !turn.cluster.peers().is_empty() || turn.cluster.awaits_a_cluster() {
        return;
    }
    let is_wrong = match other.sign {
        ClusterSign::Dials => {
            has_formed_alone(turn) && has_no_writes(turn) && turn.cluster.uptime(turn.now) < JUST_STARTED
        }
        ClusterSign::Lists | ClusterSign::Replies => has_formed_alone(turn),
        ClusterSign::Serves => true,
    };
    if is_wrong && !mutant(Guard::WrongClusterWithdraws) {
        let has_profile = turn.cluster.raft().members().profiles.contains_key(&turn.cluster.id());
        let evidence = if has_profile {
            Evidence::OtherClusterWithProfile(other.clone())
        } else {
            Evidence::OtherCluster(other.clone())
        };
        turn.cluster.withdraw(turn.now, WrongCluster { id: turn.cluster.id(), evidence }, effects);
    }
}

/// The node at `address` demands a login. If this cluster has users, that node may be this one under another name.
pub fn on_protected_cluster(turn: &mut TurnContext, address: &str, effects: &mut Effects) {
    let is_alone = !turn.cluster.has_withdrawn() && turn.cluster.peers().is_empty() && !turn.cluster.awaits_a_cluster();
    if is_alone && has_formed_alone(turn) && !turn.state.has_had_users() {
        let evidence = Evidence::ProtectedCluster(address.to_string());
        turn.cluster.withdraw(turn.now, WrongCluster { id: turn.cluster.id(), evidence }, effects);
    }
}

fn has_formed_alone(turn: &TurnContext) -> bool {
    let is_successor = turn.state.store().view().revision().follows_restore();
    (turn.cluster.raft().members_index() <= LogIndex(1) && !is_successor) || mutant(Guard::SuccessorKeepsServing)
}

fn has_no_writes(turn: &TurnContext) -> bool {
    let summary = turn.state.summary();
    // A store for etcd's clients moves to revision 1 without a write.
    turn.state.applied() == turn.cluster.raft().view().last && summary.revision <= Revision(1) && summary.keys == 0
}

/// A member with a profile has other options, and its operator has other commands.
fn describe_with_profile(id: NodeId, other: &OtherCluster) -> String {
    let OtherCluster { node, address, cluster, sign } = other;
    let relation = match sign {
        ClusterSign::Dials | ClusterSign::Lists => "has a member at this node's peer URL",
        ClusterSign::Replies | ClusterSign::Serves => "is in this node's --initial-cluster",
    };
    format!(
        "node {id} is the wrong cluster, and serves no data: it is a cluster of its own, but node {node} at {address} of \
         cluster {cluster} {relation}. Stop this node, and check that its volume is mounted. If its data is lost, run etcdctl \
         member remove and member add in that cluster, and start this node with an empty directory and the printed \
         variables. If this node has the right data, stop the nodes of that cluster, and restart it"
    )
}

fn describe_protected(id: NodeId, address: &str, names: OptionNames) -> String {
    let (peer, join) = (names.name(NodeOption::Peer), names.name(NodeOption::Join));
    format!(
        "node {id} is the wrong cluster, and serves no data: it is a cluster of its own, but its options name {address}, \
         which belongs to a cluster with users. If that cluster has the right data, start this node with an empty \
         directory and {join}, and add it with raftkv member add. Otherwise restart it without {peer} and {join}"
    )
}

fn describe(id: NodeId, other: &OtherCluster, names: OptionNames) -> String {
    let OtherCluster { node, address, cluster, sign } = other;
    let (peer, join) = (names.name(NodeOption::Peer), names.name(NodeOption::Join));
    match sign {
        ClusterSign::Dials | ClusterSign::Lists => format!(
            "node {id} is the wrong cluster, and serves no data: it has started alone on an empty directory, but node \
             {node} at {address} lists it as a member of cluster {cluster}. Stop it, and check that its volume is \
             mounted. If its data is lost, start it with an empty directory, {join} {address} and {}. If that \
             cluster has no majority without this node, see raftkv manual on-call#disaster-recovery. If this node has the right data, \
             stop the nodes of that cluster, and restart it",
            names.name(NodeOption::AutoRejoin)
        ),
        ClusterSign::Replies | ClusterSign::Serves => format!(
            "node {id} is the wrong cluster, and serves no data: it is a cluster of its own, but its options name node \
             {node} at {address}, which belongs to cluster {cluster}. Choose the cluster with the right data. If it is \
             this one, restart this node without {peer} and {join}. Start all nodes outside that cluster with empty \
             directories and {join}"
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raftkv_api::ErrorCode;
    use raftkv_base::{Members, Role};
    use raftkv_interthread::events::{FromNet, ToNet};
    use raftkv_raft::Recovered;

    use super::*;
    use crate::control_flow::Replica;
    use crate::testing::{Rig, config, members, node, put};

    /// A node that starts alone on an empty directory.
    fn alone() -> Rig {
        let mut rig = Rig::start(0);
        let mut config = config(0, Arc::clone(&rig.shared));
        config.raft.bootstrap = Members::new(members().cluster, members().voters[..1].to_vec());
        rig.replica = Replica::new(config, Recovered::default(), rig.now).awaiting_peers(rig.now + PEERS_AWAITED);
        rig
    }

    fn wait(rig: &mut Rig, time: Duration) -> Role {
        rig.now = rig.now + time;
        rig.tick();
        rig.replica.view().role
    }

    fn sign(sign: ClusterSign) -> FromNet {
        FromNet::OtherCluster(Box::new(OtherCluster {
            node: node(2),
            address: "h:2".into(),
            cluster: "7".into(),
            sign,
        }))
    }

    #[test]
    fn a_sign_before_the_first_election_lets_no_write_through() {
        for given in [ClusterSign::Dials, ClusterSign::Lists, ClusterSign::Replies, ClusterSign::Serves] {
            let mut rig = alone();
            assert_eq!(wait(&mut rig, PEERS_AWAITED / 2), Role::Follower);
            assert!(rig.ask(put()).net.is_empty(), "the write waits for a leader");
            rig.on_net(sign(given));
            let effects = rig.tick();
            let [ToNet::Reply { reply, .. }] = &effects.net[..] else { panic!("{effects:?}") };
            assert_eq!(reply.result.as_ref().unwrap_err().code, ErrorCode::NoLeader);
            assert_eq!(wait(&mut rig, 10 * PEERS_AWAITED), Role::Uncounted);
            assert_eq!(rig.replica.view().last, LogIndex::ZERO, "no cluster has formed");
        }
    }

    #[test]
    fn a_mere_dial_stops_no_cluster_that_has_run_for_a_while_even_without_writes() {
        let mut rig = alone();
        assert_eq!(wait(&mut rig, JUST_STARTED), Role::Leader);
        rig.on_net(sign(ClusterSign::Dials));
        assert_eq!(rig.replica.view().role, Role::Leader);
        rig.on_net(sign(ClusterSign::Lists));
        assert_eq!(rig.replica.view().role, Role::Uncounted);
    }
}
