//! Keeps a node from showing a state that the cluster has replaced long ago.
//!
//! A node that has started applies the log from its snapshot on, or from the beginning, as far as a leader calls it committed. On
//! the way, it passes states that lack writes which it has acknowledged, or in which a removed user still exists. Confirmed reads
//! never see these states. Watches and etcd's serializable reads need no confirmation, so they wait until the replay is over.
//!
//! The replay is over when the node has applied the commit index of a leader's first append, its own old log, and an entry of the
//! current term.

use raftkv_base::LogIndex;
use raftkv_raft::Recovered;

use crate::Replica;

#[derive(Debug)]
pub struct Replay {
    last_at_start: LogIndex,
    /// The commit index in the first append that has had one.
    first_commit: LogIndex,
    /// The node has started with an empty log, as one of the first members.
    pub(super) is_founder: bool,
}

impl Replay {
    pub fn of(recovered: &Recovered) -> Replay {
        Replay { last_at_start: recovered.log.last_index, first_commit: LogIndex::ZERO, is_founder: false }
    }

    /// Whether the entry was committed before this node heard of a leader. The founders of a cluster miss nothing.
    pub fn has_missed(&self, index: LogIndex) -> bool {
        !self.is_founder && index <= self.first_commit
    }
}

impl Replica {
    /// Call it before each turn applies entries, and after.
    #[inline]
    pub fn follow_replay(&mut self) {
        let Some(replay) = &mut self.access.replay else { return };
        if replay.first_commit == LogIndex::ZERO {
            replay.first_commit = self.raft.leader_commit();
        }
        let view = self.raft.view();
        let needed = replay.first_commit.max(replay.last_at_start.min(view.last));
        if view.leader.is_some() && self.applied >= needed && self.raft.term_at(self.applied) == Some(view.term) {
            self.access.replay = None;
            self.served.publish_level(self.level());
            self.served.publish_catching_up();
            self.publish_users_state();
        }
    }

    /// Whether only a confirmed read may see the keys.
    #[inline]
    pub fn hides_keys(&self) -> bool {
        self.access.is_replaying()
    }
}
