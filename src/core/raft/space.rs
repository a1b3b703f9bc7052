//! Free disk space: what a node with a full disk still does, and what its leader accepts from clients.
//!
//! | disk of the node | appends entries | campaigns |
//! |---|---|---|
//! | plenty, low | yes | yes |
//! | exhausted | no new ones; it still follows, votes, confirms reads, and acknowledges what it holds | no |
//!
//! Every node reports its free space in its answers to heartbeats. The leader limits clients when its own disk is short
//! of space, or when no majority of the connected nodes has enough. For example, one full follower of three limits
//! nobody. Two full followers do, and so does one while the other is away. The limit ends with the first answer that
//! reports enough space again.
//!
//! A leader gives up the lead if a majority has had more space than the leader for an election timeout. A node that is
//! short of space also waits longer before it campaigns, so a node with more space wins. If the others can't lead, the
//! former leader wins again, and keeps the lead for at least [`HAND_OVER_PAUSE`]. So the lead does not move all the
//! time.
//!
//! **Limit.** If the other nodes also can't reach each other, the new leader depends on the full node. Then reads wait,
//! too, until there is space or the nodes are connected.

use std::cmp::Reverse;
use std::time::Duration;

use raftkv_base::{Member, Moment, NodeId, Space};

use super::{LeaderState, Outputs, Raft, RoleState, quorum};
use crate::limits::HAND_OVER_PAUSE;

impl Raft {
    /// The space for requests of clients while this node leads. With `Low`, it accepts nothing that makes the data
    /// grow. With `Exhausted`, it accepts no writes at all.
    pub fn usable_space(&self, now: Moment) -> Space {
        let RoleState::Leader(leading) = &self.state else { return self.space };
        if self.short_of_space().next().is_none() {
            return Space::Plenty;
        }
        self.space.max(self.space_of_majority(now, leading))
    }

    /// Whether neither this leader nor a majority has space to write. Then another leader could not write either.
    pub(super) fn is_cluster_full(&self, now: Moment, leading: &LeaderState) -> bool {
        self.space == Space::Exhausted && self.space_of_majority(now, leading) == Space::Exhausted
    }

    /// Why this leader must give up the lead to a node with more space, if it must. Runs with every tick.
    pub(super) fn why_hand_over(&mut self, now: Moment) -> Option<String> {
        let RoleState::Leader(leading) = &self.state else { return None };
        // A node with a full disk can't campaign. So the leader first brings another node up to date: with a shorter log,
        // that node would not get this node's vote, and might need it.
        let is_replaceable = self.space < Space::Exhausted || self.commit == self.log.last_index();
        let is_short = self.space > self.space_of_majority(now, leading) && is_replaceable;
        let keeps_lead = self.handed_over_at.is_some_and(|at| now.since(at) < HAND_OVER_PAUSE);
        let RoleState::Leader(leading) = &mut self.state else { return None };
        if !is_short || keeps_lead {
            leading.short_since = None;
            return None;
        }
        // A new leader does not know the space of the others yet, and assumes plenty.
        let since = *leading.short_since.get_or_insert(now);
        if now.since(since) < self.config.election_timeout_max {
            return None;
        }
        self.handed_over_at = Some(now);
        let how = if self.space == Space::Low { "nearly full" } else { "full" };
        Some(format!("its disk is {how}, and a majority has more room"))
    }

    /// The time that this node waits in addition before it campaigns, so that a node with more space, or an intact state, wins.
    pub(super) fn deference(&self) -> Duration {
        let is_able = self.space == Space::Plenty && self.has_right_state();
        if is_able { Duration::ZERO } else { self.config.election_timeout_max }
    }

    fn space_of_majority(&self, now: Moment, leading: &LeaderState) -> Space {
        let space = |member: &Member| {
            if member.id == self.config.id {
                return Some(Reverse(self.space));
            }
            let is_heard = now.since(leading.heard_at(member)?) < self.config.election_timeout_max;
            is_heard.then_some(Reverse(leading.peers.get(&member.id)?.space))
        };
        // Without a majority, nothing is committed, but free space is not the reason.
        quorum::reached(self.membership.current(), space).map_or(Space::Plenty, |Reverse(space)| space)
    }

    /// The nodes that are short of space: this node, and on a leader also the others.
    pub fn short_of_space(&self) -> impl Iterator<Item = (NodeId, Space)> {
        let peers = self.followers().map(|(id, progress)| (*id, progress.space));
        std::iter::once((self.config.id, self.space)).chain(peers).filter(|(_, space)| *space > Space::Plenty)
    }

    /// Tells the leader about this node's free memory. `Low`: the data must not grow. `Exhausted`: there is none for any
    /// put. Consensus itself goes on as before.
    pub fn note_memory(&mut self, memory: Space) {
        self.memory = memory;
    }

    /// The voters that are short of memory: this node, and on a leader also the others that it hears.
    pub fn short_of_memory(&self, now: Moment) -> impl Iterator<Item = (NodeId, Space)> {
        let peer = move |member: &Member| {
            let RoleState::Leader(leading) = &self.state else { return None };
            let is_heard = now.since(leading.heard_at(member)?) < self.config.election_timeout_max;
            is_heard.then_some((member.id, leading.peers.get(&member.id)?.memory))
        };
        let peers = self.membership.current().voting().filter_map(peer);
        std::iter::once((self.config.id, self.memory)).chain(peers).filter(|(_, memory)| *memory > Space::Plenty)
    }

    pub(super) fn on_space(&mut self, now: Moment, space: Space, out: &mut Outputs) {
        let is_worse = space > std::mem::replace(&mut self.space, space);
        if is_worse && !matches!(self.state, RoleState::Leader(_)) {
            self.reset_election_deadline(now);
        }
        if !self.is_electable() && matches!(self.state, RoleState::PreCandidate { .. } | RoleState::Candidate(_)) {
            self.become_follower(now, self.hard_state.term, None, "its disk is full".to_string(), out);
        }
    }
}
