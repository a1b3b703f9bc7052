//! The faults of single messages between nodes.
//!
//! Consensus must tolerate any network, but TCP neither repeats nor reorders bytes. So these faults take a message on its way to the
//! sender's loop. Forwarded requests and their answers rely on TCP, and only a drill delays them.

use raftkv_interthread::events::{Outbox, ToNet};
use raftkv_raft::{Body, Message};

use super::NetworkEvent;
use crate::nemesis::NOWHERE;
use crate::prelude::*;

#[derive(Default)]
pub struct HeldMessages {
    /// The forwarded requests that a drill holds, with their sender and their receiver.
    forwards: Vec<(ProcessId, NodeId, ToNet)>,
    /// For each sender, receiver and kind, a copy of a recent message. It waits until its receiver acts in a later term.
    copies: Vec<(ProcessId, Message)>,
}

impl HeldMessages {
    pub fn on_link_down(&mut self, at: usize, peer: NodeId) {
        self.forwards.retain(|(sender, to, _)| (sender.at, *to) != (at, peer));
    }

    fn keep_copy(&mut self, sender: ProcessId, message: &Message) {
        let key = |message: &Message| (message.from, message.to, std::mem::discriminant(&message.body));
        self.copies.retain(|(_, copy)| key(copy) != key(message));
        self.copies.push((sender, message.clone()));
    }

    /// Takes the copies that could pass for an answer to `sent`, but belong to an earlier term. A candidate gets the old votes, a leader
    /// gets the old acknowledgements, and a follower the messages of its former leader.
    fn take_stale(&mut self, sent: &Message) -> Vec<(ProcessId, Message)> {
        let is_stale = |(_, copy): &mut (ProcessId, Message)| {
            copy.to == sent.from && copy.term < sent.term && is_of_election(&copy.body) == is_of_election(&sent.body)
        };
        self.copies.extract_if(.., is_stale).collect()
    }
}

fn is_of_election(body: &Body) -> bool {
    matches!(body, Body::Vote { .. } | Body::VoteReply { .. })
}

impl World {
    /// Takes the messages out of `events` that are lost or late.
    pub(super) fn disturb_messages(&mut self, at: usize, events: &mut Vec<ToNet>) {
        let sender = self.process_in(at);
        if let Some((_, to)) = self.course.held.filter(|(from, _)| *from == at) {
            let peer = self.nodes[to].id;
            let held = events.extract_if(.., |event| matches!(event, ToNet::Forward { to, .. } if *to == peer));
            self.network.held.forwards.extend(held.map(|event| (sender, peer, event)));
        }
        events.retain(|event| match event {
            ToNet::Send { message } => self.passes(sender, message),
            ToNet::Reply { origin, .. } => origin.address != NOWHERE,
            _ => true,
        });
    }

    fn passes(&mut self, sender: ProcessId, message: &Message) -> bool {
        let (from, to) = (sender.at, slot_of(message.to));
        let has_faults = self.faults_are_on && !self.has_write_gap();
        let rates = if has_faults { self.plan.network } else { self.plan.network.without_faults() };
        if rates.repeat > 0 {
            self.repeat_across_terms(sender, message);
        }
        let is_cut = self.plan.ports.partitions_lose_messages && self.network.paths.is_blocked(from, to);
        if is_cut || self.random.happens(rates.lose) {
            self.tally.count(Fault::Lost);
            note!(self, from + 1, Kind::Lose, to as u64, "a message to n{}", to + 1);
            return false;
        }
        if self.random.happens(rates.repeat) {
            self.send_late(sender, message, 20 * rates.delay.high, Fault::Repeated);
        }
        if self.random.happens(rates.delay_long) {
            self.send_late(sender, message, 2 * self.plan.election_time(), Fault::Delayed);
        } else if self.random.happens(rates.overtake) {
            self.send_late(sender, message, 10 * rates.delay.high, Fault::Reordered);
        } else {
            return true;
        }
        false
    }

    fn repeat_across_terms(&mut self, sender: ProcessId, message: &Message) {
        for (sender, stale) in self.network.held.take_stale(message) {
            self.send_late(sender, &stale, 1, Fault::HeldAcrossTerm);
        }
        if is_of_election(&message.body) || self.random.one_in(16) {
            self.network.held.keep_copy(sender, message);
        }
    }

    fn send_late(&mut self, sender: ProcessId, message: &Message, delay_max: Time, fault: Fault) {
        self.tally.count(fault);
        let delay = self.random.within(1, delay_max);
        self.schedule(delay, Event::Network(NetworkEvent::Message(sender, Box::new(message.clone()))));
    }

    pub(super) fn post_late(&self, sender: ProcessId, event: ToNet) {
        if let Some(net) = self.ports(sender.at).filter(|_| self.process_in(sender.at) == sender) {
            net.mailboxes.send_all(&mut vec![event]);
        }
    }

    pub fn send_held_forwards(&mut self) {
        for (sender, _, event) in std::mem::take(&mut self.network.held.forwards) {
            self.post_late(sender, event);
        }
    }
}
