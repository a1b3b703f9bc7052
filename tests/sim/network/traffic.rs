//! The frames on the links. Chance decides whether a frame is lost, repeated, late or overtaken.

use std::io::{self, ErrorKind};

use bytes::{Bytes, BytesMut};
use raftkv_base::{LogIndex, Term};
use raftkv_interthread::events::ToNet;
use raftkv_net::{ForwardedRequest, InputEnd};
use raftkv_raft::Body;

use super::shown::Shown;
use super::sockets::dialing_end;
use super::{WireEvent, WireId, frames_of, is_consensus};
use crate::chance::Chance;
use crate::checkers::{Verdict, Violation, ensure, memory};
use crate::faults::Fault;
use crate::features::Feature;
use crate::node::ProcessState;
use crate::trace::Kind;
use crate::world::{Event, World};

/// Two for each of the nine agents that log in.
const ABANDONED_LOGINS_MAX: usize = 18;

impl World {
    pub fn on_net_event(&mut self, at: usize, event: ToNet) -> Verdict {
        match event {
            ToNet::Reply { origin, reply, .. } => self.on_reply(at, origin, reply),
            ToNet::WatchSignal(_) => self.on_watch_signal(at),
            ToNet::Send { message } => {
                if matches!(message.body, Body::TakeOver { .. }) {
                    self.availability.conditions[at].on_hand_over_begun();
                }
                if let Body::AppendAccepted { matched, .. } = message.body {
                    self.check_acknowledgement(at, message.term, matched)?;
                }
                self.with_links(at, |links, io| links.on_send(io, message));
            }
            ToNet::Forward { to, id, term, caller, request } => {
                self.with_links(at, |links, io| {
                    links.on_forward(io, to, ForwardedRequest { id, term, caller, request })
                });
            }
            ToNet::ForwardReply { to, id, reply } => {
                self.with_links(at, |links, io| links.on_forward_reply(io, to, id, reply));
            }
            ToNet::Tell { to, note } => _ = self.with_links(at, |links, io| links.on_tell(io, to, note)),
            ToNet::ExchangeCounts => _ = self.with_links(at, |links, io| links.exchange_counts(io)),
            ToNet::SetMembers { members } => {
                self.checks.reconnections.on_new_members();
                self.with_links(at, |links, io| links.on_set_members(io, members));
            }
            ToNet::SetClusterId { cluster } => {
                let instance = self.with_links(at, |links, io| {
                    links.on_set_cluster_id(io, cluster);
                    links.me().instance
                });
                self.checks.roster.on_directory(instance.expect("a running node has sent the event"), true);
            }
            ToNet::DrainClients(_) | ToNet::Notifications(_) | ToNet::Stop => {}
        }
        Ok(())
    }

    /// A false acknowledgement seldom decides a commit, so the check does not wait for that consequence.
    fn check_acknowledgement(&self, at: usize, term: Term, matched: LogIndex) -> Verdict {
        // The leader of a later term may have changed the follower's log since.
        let Some(leader) = self.leader_slot().filter(|leader| self.led_term(*leader) == Some(term)) else {
            return Ok(());
        };
        let term_in = |slot: usize| self.checks.shadows[slot].queued.get((matched.0 as usize).checked_sub(1)?);
        let Some((own, wanted)) = term_in(at).zip(term_in(leader)) else { return Ok(()) };
        ensure("a follower acknowledges only its leader's entries", own == wanted, || {
            format!("node {} acknowledges entry {matched} of term {own}, and the leader's has term {wanted}", at + 1)
        })
    }

    /// Sends the queue of each link whose socket takes data.
    fn write_links(&mut self, at: usize) -> Verdict {
        let (process, now) = (self.process_in(at), self.nodes[at].clock.now(self.now));
        let ProcessState::Up(running) = &mut self.nodes[at].process_state else { return Ok(()) };
        let net = &mut running.actors.net;
        let mut written: Vec<(WireId, BytesMut)> = Vec::new();
        for &id in &self.network.open[at] {
            let wire = &self.network.wires[id as usize];
            let Some(to) = wire.to.filter(|_| wire.from == process) else { continue };
            let Some(link) = net.links.writable(wire.peer, dialing_end(id)).filter(|link| link.queued_bytes() > 0)
            else {
                continue;
            };
            memory::on_held(net.id, "bytes queued for a peer", link.queued_bytes(), net.limits.link_queue_bytes_max)?;
            // The buffer of a new socket always takes the hello.
            let is_clogged = self.network.is_clogged(at, to.at) && wire.has_sent_hello;
            let mut bytes = BytesMut::new();
            let write = |slices: &[io::IoSlice<'_>]| {
                if is_clogged {
                    return Err(ErrorKind::WouldBlock.into());
                }
                slices.iter().for_each(|slice| bytes.extend_from_slice(slice));
                Ok(slices.iter().map(|slice| slice.len()).sum())
            };
            if link.write_to(usize::MAX, || now, write).is_ok() {
                written.push((id, bytes));
            }
        }
        for (id, bytes) in written {
            self.send_bytes(id, bytes);
        }
        Ok(())
    }

    fn send_bytes(&mut self, id: WireId, bytes: BytesMut) {
        let wire = &mut self.network.wires[id as usize];
        if std::mem::replace(&mut wire.has_sent_hello, true) {
            return frames_of(bytes).for_each(|frame| self.send_frame(id, frame));
        }
        let (from, to) = (wire.from.at, wire.to.expect("only a connected wire is written").at);
        let due = self.now + self.trip(from, to);
        self.network.wires[id as usize].last_due = due;
        self.schedule_on_wire(due, id, WireEvent::Hello(bytes.freeze()));
    }

    /// Sends everything that is queued for peers and clients.
    pub fn finish_net(&mut self, at: usize) -> Verdict {
        self.serve_watchers(at);
        self.with_links(at, |links, io| links.handle_due(io));
        self.checks.reconnections.verdict()?;
        self.write_links(at)?;
        let ProcessState::Up(running) = &mut self.nodes[at].process_state else { return Ok(()) };
        let net = &mut running.actors.net;
        let id = net.id;
        let requests = net.dispatchers.iter().map(|dispatcher| dispatcher.admission().requests()).sum();
        // The polls, keep-alives and logins of the agents may exceed the limit. A login also counts after its agent has given up, and a
        // node without a leader holds it for a while.
        let abandoned_logins = if self.plan.has(Feature::Users) { ABANDONED_LOGINS_MAX } else { 0 };
        let reserve = 2 * (self.agents.len() + self.etcd_agents.len()) + abandoned_logins;
        memory::on_held(id, "requests under way", requests, 2 * net.limits.requests_max + reserve)?;
        net.shares.verdict()?;
        self.advance_marked(at)?;
        self.run_http_connections(at);
        self.advance_marked(at)
    }

    /// Sends one frame from a node. Chance decides what happens to the frame.
    pub(super) fn send_frame(&mut self, id: WireId, frame: Bytes) {
        let wire = &self.network.wires[id as usize];
        let (from, to, last_due) = (wire.from.at, wire.to.expect("only a connected wire is written").at, wire.last_due);
        let is_blocked = self.network.is_blocked(from, to);
        let mut due = self.now + self.trip(from, to);
        if !is_consensus(&frame) {
            if is_blocked || self.course.holds(from, to) {
                return self.network.wires[id as usize].held.push_back(frame);
            }
            due = due.max(last_due + 1);
            self.network.wires[id as usize].last_due = due;
            return self.queue.push(due, Event::Frame { wire: id, frame });
        }
        let rates = if self.faults_are_on && !self.is_in_lull() {
            self.plan.network
        } else {
            self.plan.network.without_faults()
        };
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
            due += self.random.within(rates.delay.high, 2 * self.plan.election_time());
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
        let Some((receiver, (from_id, instance))) = wire.to.zip(wire.accepted) else { return Ok(()) };
        let (from, to) = (wire.from.at, receiver.at);
        if self.process_in(to) != receiver {
            return Ok(());
        }
        if self.nodes[to].paused_until > self.now {
            let again = self.after_pause(to);
            self.schedule_at(again, Event::Frame { wire: id, frame });
            return Ok(());
        }
        self.availability.contacts[to].on_frame(self.now, instance);
        let (me, length) = (self.nodes[to].id, frame.len());
        let frame = raftkv_wire::decode_peer(frame, from_id, me, instance).map_err(|error| Violation {
            property: "a node understands what its peers say",
            what: format!("node {me} can't read a frame of node {from_id}: {error}"),
        })?;
        let now = self.nodes[to].clock.now(self.now);
        let event = self.with_links(to, |links, io| {
            links.count_input(from_id, length);
            links.on_read(now, from_id, length, InputEnd::BetweenFrames);
            links.on_frame(io, from_id, frame)
        });
        let Some((event, net)) = event.flatten().zip(self.net(to)) else { return Ok(()) };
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
