//! Stops a cluster of one node that exists by mistake. Pure; runs on the consensus thread.
//!
//! A node without `--peer` and `--join` forms a cluster on an empty directory. It can't know whether the directory is empty
//! because a volume was lost. One backup that is restored on three nodes makes three clusters, too. Such a cluster would hide
//! acknowledged keys, and take writes that the other nodes never get.
//!
//! | the cluster of this node | stops at these signs ([`ClusterSign`]) |
//! |---|---|
//! | has several members | none |
//! | has formed alone, and has no writes | all |
//! | has formed alone, and has writes | `Lists`, `Answers`, `Serves` |
//! | was restored or recovered, or has shrunk to one node | `Serves` |
//!
//! The last row lets old nodes return without harm: they still list this node, but only its own options can name them. The
//! node stays stopped until its process ends, because the other cluster may only be cut off.

use std::time::Duration;

use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::RESTORE_REVISION_GAP;
use raftkv_base::{LogIndex, Moment, Revision};
use raftkv_raft::Input;

use crate::net::{ClusterSign, OtherCluster};
use crate::node::replica::{Effects, Replica};

/// A node that is alone waits for this time after its start, before it leads. The members of another cluster dial a missing
/// peer more often than that.
pub const PEERS_AWAITED: Duration = Duration::from_millis(300);

impl Replica {
    /// Delays the first election until `until`, if this node is alone.
    pub fn awaiting_peers(mut self, until: Moment) -> Replica {
        if self.peers.is_empty() {
            self.raft.campaign_after(until);
        }
        self
    }

    pub(crate) fn on_other_cluster(&mut self, now: Moment, other: &OtherCluster, effects: &mut Effects) {
        if self.wrong_cluster.is_some() || !self.peers.is_empty() || self.awaits_a_cluster() {
            return;
        }
        let is_wrong = match other.sign {
            ClusterSign::Dials => self.has_formed_alone() && self.has_no_writes(),
            ClusterSign::Lists | ClusterSign::Answers => self.has_formed_alone(),
            ClusterSign::Serves => true,
        };
        if is_wrong && holds(Guard::WrongClusterWithdraws) {
            self.wrong_cluster = Some(self.describe_wrong_cluster(other));
            self.raft.step(now, Input::Withdraw, &mut effects.raft);
        }
    }

    /// Only a restore or a recovery makes a revision jump that far.
    fn has_formed_alone(&self) -> bool {
        let is_successor = self.served.store().view().revision() >= Revision(RESTORE_REVISION_GAP);
        (self.raft.members_index() <= LogIndex(1) && !is_successor) || !holds(Guard::SuccessorKeepsServing)
    }

    fn has_no_writes(&self) -> bool {
        self.applied == self.raft.view().last && self.served.store().view().revision() == Revision::ZERO
    }

    fn describe_wrong_cluster(&self, other: &OtherCluster) -> String {
        let OtherCluster { node, address, cluster, sign } = other;
        let id = self.id;
        match sign {
            ClusterSign::Dials | ClusterSign::Lists => format!(
                "node {id} is the wrong cluster, and serves no data: it has started alone on an empty directory, but node \
                 {node} at {address} lists it as a member of cluster {cluster}. Stop it, and check that its volume is \
                 mounted. If its data is lost, run raftkv member remove {id} --server {address}, and start it with an empty \
                 directory and --join {address}; with TLS, it needs a new id. If this node has the right data, stop the \
                 nodes of that cluster, and restart it"
            ),
            ClusterSign::Answers | ClusterSign::Serves => format!(
                "node {id} is the wrong cluster, and serves no data: it is a cluster of its own, but its --peer \
                 {node}={address} answers as cluster {cluster}. Choose the cluster with the right data. If it is this one, \
                 restart this node without --peer. Start all nodes outside that cluster with empty directories and --join"
            ),
        }
    }
}
