//! A large message on a narrow link, which holds up all later messages of its sender.
//!
//! The driver reports the progress of such a message with [`Input::Arriving`](crate::Input::Arriving).
//!
//! | the sender is | this node |
//! |---|---|
//! | its leader | does not campaign, and tells the leader that it still follows |
//! | its follower | counts that follower for CheckQuorum |
//! | a peer that it has asked | does not ask again for a snapshot's part or a lost entry, because each copy would lengthen the queue |
//!
//! The follower answers in round 0, which needs no new kind of message. The leader then knows that the link is *backlogged*. It waits
//! longer for that follower, because TCP's acknowledgements of the answers queue behind the leader's own data.
//!
//! A former leader sends bytes too: it refuses each request that its followers still forward. So its bytes stop counting at its first
//! refusal or pre-vote. Otherwise busy clients could keep the followers from electing another leader.
//!
//! SAFETY: the bytes may be old, and have no known term. So they give no promise, extend no lease, and confirm no read.

use std::time::Duration;

use raftkv_base::{Member, Moment, NodeId};

use super::progress::Progress;
use super::{Outputs, Raft, RoleState, quorum};
use crate::limits::ADAPTIVE_TIMEOUT_MAX;

/// The longest further wait for an answer. The arriving messages may be other ones, and the request may be lost.
const ANSWER_DELAY_MAX: Duration = Duration::from_secs(60);

impl Raft {
    pub(super) fn on_arriving(&mut self, now: Moment, peer: NodeId, out: &mut Outputs) {
        // On a fast and busy link, some message is always incomplete, but the others arrive in time.
        let interval = self.config.heartbeat;
        let is_late = |heard_at: Moment| now.since(heard_at) >= interval;
        if let RoleState::Leader(leading) = &mut self.state {
            let heard_at = leading.peers.get_mut(&peer).and_then(|progress| progress.heard_at.as_mut());
            let Some(heard_at) = heard_at.filter(|heard_at| is_late(**heard_at)) else { return };
            *heard_at = now;
        } else if self.connected_leader == Some((self.hard_state.term, peer)) && !self.membership.has_left() {
            if !is_late(self.leader_heard_at) {
                return;
            }
            // Retransmissions can hold up a link for longer than an election timeout.
            if self.leader.is_none() {
                self.become_follower(
                    now,
                    self.hard_state.term,
                    Some(peer),
                    format!("a message of leader {peer} is arriving"),
                    out,
                );
            }
            self.leader_heard_at = now;
            self.reset_election_deadline(now);
            self.send_bare_heartbeat_reply(peer, out);
        }
        self.arriving_until.retain(|_, until| now < *until);
        self.arriving_until.insert(peer, now + self.config.election_timeout_max);
    }

    /// The bytes of `peer` no longer show that a leader lives, until its next append or heartbeat.
    pub(super) fn forget_connected_leader(&mut self, peer: NodeId) {
        self.connected_leader.take_if(|(_, leader)| *leader == peer);
    }

    /// `peer` has answered without a round or a digest.
    pub(super) fn on_bare_heartbeat_reply(&mut self, now: Moment, peer: NodeId) {
        if let RoleState::Leader(leading) = &mut self.state
            && let Some(progress) = leading.peers.get_mut(&peer)
        {
            progress.backlogged_until = now + ADAPTIVE_TIMEOUT_MAX;
        }
    }

    /// Whether the followers that this leader hears are a majority together with those whose links are backlogged.
    pub(super) fn has_majority_with_backlogged(&self, now: Moment) -> bool {
        let RoleState::Leader(leading) = &self.state else { return false };
        let counts = |member: &Member| {
            let is_alive = |progress: &Progress| {
                progress.counts(member) && (now < progress.backlogged_until || self.hears(now, progress))
            };
            (member.id == self.config.id || leading.peers.get(&member.id).is_some_and(is_alive)).then_some(())
        };
        self.has_backlogged_link(now) && quorum::reached(self.membership.current(), counts).is_some()
    }

    /// Whether this leader's heartbeats to a voter have lately waited behind its own data.
    pub fn has_backlogged_link(&self, now: Moment) -> bool {
        self.followers()
            .any(|(id, progress)| now < progress.backlogged_until && self.membership.current().is_voter(*id))
    }

    /// Whether to give up on the answer of `peer` that was `due`. A large answer may still be arriving.
    pub fn is_reply_overdue(&self, now: Moment, (peer, due): (NodeId, Moment)) -> bool {
        now >= self.arriving_until.get(&peer).map_or(due, |until| (*until).clamp(due, due + ANSWER_DELAY_MAX))
    }
}
