//! Keeps a node from showing a state that the cluster has replaced long ago.
//!
//! A node that has started applies the log from its snapshot on, or from the beginning, as far as a leader calls it committed. On
//! the way, it passes states that lack writes which it has acknowledged, or in which a removed user still exists. Confirmed reads
//! never see these states. Watches and etcd's serializable reads need no confirmation, so they wait until the replay is over.
//!
//! The replay is over when the node has applied the commit index of a leader's first append, its own old log, and an entry of the
//! current term.

use raftkv_base::LogIndex;
use raftkv_raft::Raft;

use crate::cluster::ClusterState;

#[derive(Debug)]
pub struct StartupReplay {
    last_at_start: LogIndex,
    /// The commit index in the first append that has had one.
    first_commit: LogIndex,
    /// The node has started with an empty log, as one of the first members.
    is_founder: bool,
}

impl StartupReplay {
    pub fn new(cluster: &ClusterState, last_at_start: LogIndex) -> StartupReplay {
        let is_founder = last_at_start == LogIndex::ZERO && cluster.raft().view().members.is_voter(cluster.id());
        StartupReplay { last_at_start, first_commit: LogIndex::ZERO, is_founder }
    }

    /// Whether the entry was committed before this node heard of a leader. The founders of a cluster miss nothing.
    pub fn has_missed(&self, index: LogIndex) -> bool {
        !self.is_founder && index <= self.first_commit
    }

    pub fn has_ended(&mut self, raft: &Raft, applied: LogIndex) -> bool {
        if self.first_commit == LogIndex::ZERO {
            self.first_commit = raft.leader_commit();
        }
        let view = raft.view();
        let needed = self.first_commit.max(self.last_at_start.min(view.last));
        view.leader.is_some() && applied >= needed && raft.term_at(applied) == Some(view.term)
    }
}
