//! The frames on the links. Chance decides whether a frame is lost, repeated, late or overtaken.

use std::io;

use bytes::{Bytes, BytesMut};
use raftkv_api::incident::PeerNote;
use raftkv_api::{ErrorCode, Reply};
use raftkv_base::NodeId;
use raftkv_interthread::events::{FromNet, ToNet};
use raftkv_net::Urgency;
use raftkv_wire::PeerFrame;

use super::super::chance::Chance;
use super::super::checkers::{Verdict, Violation, memory};
use super::super::faults::Fault;
use super::super::node::ProcessState;
use super::super::trace::Kind;
use super::super::world::{Event, Time, World};
use super::shown::Shown;
use super::{WireId, frames_of, index_of, is_consensus};

impl World {
    pub fn on_net_event(&mut self, at: usize, event: ToNet) {
        match event {
            ToNet::Reply { origin, reply, .. } => self.on_reply(at, origin, reply),
            ToNet::Send { message } => {
                let urgency = Urgency::of(&message);
                self.queue_for(at, message.to, urgency, &PeerFrame::Raft(message));
            }
            ToNet::Forward { to, id, term, caller, request } => {
                let link = self.net(at).and_then(|net| net.links.get(&to));
                if link.is_none_or(|link| !link.is_up) {
                    let reply = Reply::refused(ErrorCode::NoLeader, "the link to the leader is down", None);
                    return self.deliver(at, FromNet::Unsent { to, id, reply });
                }
                self.queue_for(at, to, Urgency::Data, &PeerFrame::Forward { id, term, caller, request });
            }
            ToNet::ForwardReply { to, id, reply } => {
                self.queue_for(at, to, Urgency::Data, &PeerFrame::ForwardReply { id, reply });
            }
            ToNet::WatchSignal(_) => self.on_watch_signal(at),
            ToNet::Tell { to: Some(to), note: note @ (PeerNote::FitnessReport(_) | PeerNote::Rejoin(_)) } => {
                self.queue_for(at, to, Urgency::Control, &PeerFrame::Note(note));
            }
            ToNet::DrainClients(_) => {}
            ToNet::SetMembers { members } => self.on_set_members(at, members),
            ToNet::Notifications(_) | ToNet::ExchangeCounts | ToNet::Tell { .. } | ToNet::Stop => {}
            ToNet::SetClusterId { cluster } => self.on_set_cluster_id(at, cluster),
        }
    }

    pub(super) fn queue_for(&mut self, at: usize, to: NodeId, urgency: Urgency, frame: &PeerFrame) {
        let Some(net) = self.net(at) else { return };
        let Some(link) = net.links.get_mut(&to).filter(|link| link.is_up) else { return };
        if link.queue.push(urgency, |out| raftkv_wire::encode_peer(frame, out)).is_err() {
            self.lose_link(at, to, "too much data is queued for it");
        }
    }

    /// Sends everything that is queued for peers and clients.
    pub fn finish_net(&mut self, at: usize) -> Verdict {
        self.serve_watchers(at);
        let ProcessState::Up(running) = &mut self.nodes[at].process_state else { return Ok(()) };
        let net = &mut running.actors.net;
        let id = net.me.id;
        let mut out: Vec<(WireId, BytesMut)> = Vec::new();
        for (peer, link) in &mut net.links {
            if link.queue.is_empty() {
                continue;
            }
            memory::on_held(id, "bytes queued for a peer", link.queue.bytes(), net.limits.link_queue_bytes_max)?;
            if self.network.is_clogged(at, index_of(*peer)) {
                continue;
            }
            let Some(wire) = link.wire.filter(|_| link.is_up) else { continue };
            let mut bytes = BytesMut::new();
            let (_, result) = link.queue.write_to(usize::MAX, |slices: &[io::IoSlice<'_>]| {
                let before = bytes.len();
                slices.iter().for_each(|slice| bytes.extend_from_slice(slice));
                Ok(bytes.len() - before)
            });
            result.expect("memory takes everything");
            out.push((wire, bytes));
        }
        let requests = net.dispatchers.iter().map(|dispatcher| dispatcher.admission().requests()).sum();
        // Polls and keep-alives may exceed the limit. Lost volumes cause long outages, in which they outnumber the smallest limits.
        let requests_max =
            if self.plan.rejoins.is_some() { net.limits.requests_max.max(16) } else { net.limits.requests_max };
        memory::on_held(id, "requests under way", requests, 2 * requests_max)?;
        net.shares.verdict()?;
        for (wire, bytes) in out {
            for frame in frames_of(bytes) {
                self.send_frame(wire, frame);
            }
        }
        self.advance_marked(at)?;
        self.run_http_connections(at);
        self.advance_marked(at)
    }

    /// Sends one frame from a node. Chance decides what happens to the frame.
    pub(super) fn send_frame(&mut self, id: WireId, frame: Bytes) {
        let wire = &self.network.wires[id as usize];
        let (from, to, last_due) = (wire.from, wire.to, wire.last_due);
        let is_blocked = self.network.is_blocked(from, to);
        let mut due = self.now + self.plan.network.delay.draw(&mut self.random);
        if !is_consensus(&frame) {
            if is_blocked || self.course.holds(from, to) {
                return self.network.wires[id as usize].held.push_back(frame);
            }
            due = due.max(last_due + 1);
            self.network.wires[id as usize].last_due = due;
            return self.queue.push(due, Event::Frame { wire: id, frame });
        }
        let rates = if self.faults_are_on { self.plan.network } else { self.plan.network.without_faults() };
        if is_blocked || self.random.happens(rates.lose) {
            self.tally.count(Fault::Lost);
            return self.trace.note(
                self.now,
                from + 1,
                Kind::Lose,
                to as u64,
                format_args!("a message to n{}", to + 1),
            );
        }
        if self.random.happens(rates.repeat) {
            self.tally.count(Fault::Repeated);
            let again = due + self.random.within(1, 20 * rates.delay.high);
            self.queue.push(again, Event::Frame { wire: id, frame: frame.clone() });
        }
        if self.random.happens(rates.delay_long) {
            self.tally.count(Fault::Delayed);
            due += self.random.within(rates.delay.high, 2 * self.plan.election_timeout_max.as_nanos() as Time);
        } else if self.random.happens(rates.overtake) {
            self.tally.count(Fault::Reordered);
            due += self.random.within(rates.delay.high, 10 * rates.delay.high);
        } else {
            due = due.max(last_due + 1);
            self.network.wires[id as usize].last_due = due;
        }
        self.queue.push(due, Event::Frame { wire: id, frame });
    }

    pub fn on_frame(&mut self, id: WireId, frame: Bytes) -> Verdict {
        let wire = &self.network.wires[id as usize];
        let (from, to) = (wire.from, wire.to);
        let (from_id, epoch) = (self.nodes[from].id, wire.to_epoch);
        let node = &self.nodes[to];
        if Some(node.epoch) != epoch {
            return Ok(());
        }
        if node.paused_until > self.now {
            let again = self.after_pause(to);
            self.schedule_at(again, Event::Frame { wire: id, frame });
            return Ok(());
        }
        let Some(net) = self.net(to) else { return Ok(()) };
        let Some(inbound) = net.inbound.get(&from_id).filter(|inbound| inbound.wire == id) else { return Ok(()) };
        let instance = inbound.instance;
        let me = net.me.id;
        let length = frame.len();
        let event = match raftkv_wire::decode_peer(frame, from_id, me, instance) {
            Ok(PeerFrame::Raft(message)) => FromNet::Raft { message },
            Ok(PeerFrame::Forward { id, term, caller, request }) => {
                FromNet::Forwarded { from: from_id, id, term, caller, request }
            }
            Ok(PeerFrame::ForwardReply { id, reply }) => FromNet::ForwardReply { from: from_id, id, reply },
            Ok(PeerFrame::Note(note)) => FromNet::Told { from: from_id, note },
            Ok(PeerFrame::Subscribers(_)) => unreachable!("no simulated client subscribes"),
            Ok(PeerFrame::Reached(peers)) => {
                for (peer, address) in peers {
                    net.links.entry(peer).and_modify(|link| link.addresses.pass_on(address));
                }
                return Ok(());
            }
            Err(error) => {
                return Err(Violation {
                    property: "a node understands what its peers say",
                    what: format!("node {me} can't read a frame of node {from_id}: {error}"),
                });
            }
        };
        net.credit.take(event.credit_bytes());
        self.trace.note(
            self.now,
            to + 1,
            Kind::Receive,
            (from << 32 | length) as u64,
            format_args!("from n{from_id}: {}", Shown(&event)),
        );
        self.deliver(to, event);
        self.arm(to);
        Ok(())
    }
}
