//! Which members a leader must know to be missing, according to the packets that the simulated network has delivered to it.
//!
//! No leader can know of a failure at once. A member is *missing* if the leader's connection to it has ended, or if the member has been
//! silent for longer than an election timeout.

use crate::bounds::NOTICE_DELAY;
use crate::prelude::*;

/// The times at which one node has last had each kind of contact with its peers.
#[derive(Clone, Default)]
pub struct Contacts {
    messages: BTreeMap<InstanceId, Time>,
    signs_of_life: BTreeMap<NodeId, Time>,
    links: BTreeMap<NodeId, Time>,
    /// The term that the node leads, and the first sample in that term.
    lead: Option<(Term, Time)>,
}

impl Contacts {
    pub fn on_message(&mut self, now: Time, from: InstanceId) {
        self.messages.insert(from, now);
    }

    pub fn on_sign_of_life(&mut self, now: Time, peer: NodeId) {
        self.signs_of_life.insert(peer, now);
    }

    pub fn on_handshake(&mut self, now: Time, peer: NodeId) {
        self.on_sign_of_life(now, peer);
        self.links.insert(peer, now);
    }
}

impl World {
    pub(super) fn sample_contacts(&mut self) {
        for at in 0..self.nodes.len() {
            let (term, linked) = (self.led_term(at), self.linked_peers(at));
            let contacts = &mut self.availability.contacts[at];
            super::unchanged_since(&mut contacts.lead, term, self.now);
            contacts.links.extend(linked.into_iter().map(|peer| (peer, self.now)));
        }
    }

    /// Since when the node leads without a pause. The events that wait during a pause look new afterwards.
    pub(super) fn attentive_since(&self, leader: usize) -> Time {
        let lead = self.availability.contacts[leader].lead.filter(|(term, _)| self.led_term(leader) == Some(*term));
        let since = lead.map_or(self.now, |(_, since)| since);
        since.max(self.nodes[leader].consensus_paused_until).max(self.liveness.faults_ended_at)
    }

    /// Whether the member was silent for too long at `time`, and has stayed so.
    pub(super) fn is_silent(&self, leader: usize, member: &Member, time: Time) -> bool {
        let contacts = &self.availability.contacts[leader];
        let message = member.instance.and_then(|instance| contacts.messages.get(&instance));
        let heard_at = message.max(contacts.signs_of_life.get(&member.id)).copied().unwrap_or_default();
        let silence_max = (self.plan.election_time() + self.plan.heartbeat.as_nanos() as Time) * 11 / 10;
        member.id != self.nodes[leader].id
            && heard_at.max(self.attentive_since(leader)) + silence_max + NOTICE_DELAY < time
    }

    /// Whether the member was missing at `time`, and has stayed so.
    pub fn is_missing(&self, leader: usize, member: &Member, time: Time) -> bool {
        let linked_at = self.availability.contacts[leader].links.get(&member.id).copied().unwrap_or_default();
        let lacks_link = linked_at.max(self.attentive_since(leader)) + NOTICE_DELAY < time;
        member.id != self.nodes[leader].id && (lacks_link || self.is_silent(leader, member, time))
    }
}
