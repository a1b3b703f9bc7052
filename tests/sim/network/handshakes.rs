//! The events of a wire apart from its frames: the connection, the handshake, and the end.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftkv_api::CloseReason;
use raftkv_base::limits::PEER_PROTOCOL_LEVEL;
use raftkv_net::{Admission, HelloSource, OtherSide, RequestPipeline};

use super::sockets::{ProcessId, WireId, dialed_end};
use crate::checkers::Verdict;
use crate::plan::{MILLI, SECOND};
use crate::world::{Event, Time, World};

/// TCP sends a packet again after this time.
const RETRANSMISSION: Time = 200 * MILLI;
/// It gives up on an end after this time without an answer.
const UNANSWERED_MAX: Time = 3 * SECOND;

pub enum WireEvent {
    // For the dialing end.
    Connected,
    Refused,
    Reply(Bytes),
    ClosedByDialed,
    /// The kernel gives up on the connection, if its path is still blocked.
    Unanswered,
    // For the dialed end.
    Hello(Bytes),
    ClosedByDialer,
}

impl World {
    pub(super) fn schedule_on_wire(&mut self, due: Time, wire: WireId, event: WireEvent) {
        self.schedule_at(due, Event::Wire { wire, sent_at: self.now, event });
    }

    pub fn on_wire_event(&mut self, id: WireId, sent_at: Time, event: WireEvent) -> Verdict {
        let wire = &self.network.wires[id as usize];
        let is_for_dialed = matches!(event, WireEvent::Hello(_) | WireEvent::ClosedByDialer);
        let (receiver, sender) = match wire.to {
            Some(to) if is_for_dialed => (to, Some(wire.from)),
            _ if wire.is_open => (wire.from, wire.to),
            _ => return Ok(()),
        };
        let at = receiver.at;
        if self.process_in(at) != receiver {
            return Ok(());
        }
        if let Some(due) = self.postponement(&event, sent_at, sender, receiver) {
            if self.network.wires[id as usize].is_open || matches!(event, WireEvent::ClosedByDialer) {
                self.schedule_at(due, Event::Wire { wire: id, sent_at, event });
            }
            return Ok(());
        }
        self.handle_wire_event(at, id, event);
        self.finish_net(at)?;
        self.arm(at);
        Ok(())
    }

    /// The later time for an event that meets a pause or a partition.
    fn postponement(
        &mut self,
        event: &WireEvent,
        sent_at: Time,
        sender: Option<ProcessId>,
        receiver: ProcessId,
    ) -> Option<Time> {
        if self.nodes[receiver.at].paused_until > self.now {
            return Some(self.after_pause(receiver.at));
        }
        let needs_path = match event {
            WireEvent::Hello(_) | WireEvent::Reply(_) => true,
            WireEvent::ClosedByDialed | WireEvent::ClosedByDialer => self.now < sent_at + UNANSWERED_MAX,
            WireEvent::Connected | WireEvent::Refused | WireEvent::Unanswered => false,
        };
        (needs_path && self.network.is_blocked(sender?.at, receiver.at)).then_some(self.now + RETRANSMISSION)
    }

    fn handle_wire_event(&mut self, at: usize, id: WireId, event: WireEvent) {
        let wire = &self.network.wires[id as usize];
        let (peer, address, to) = (wire.peer, Arc::clone(&wire.address), wire.to);
        match event {
            WireEvent::Connected => _ = self.with_links(at, |links, io| links.on_connected(io, peer, false)),
            WireEvent::Refused => {
                self.with_links(at, |links, io| links.on_connect_failed(io, peer, "connection refused"));
            }
            WireEvent::Reply(frame) => {
                let host = self.network.hosts.resolve(&address).ip();
                let frame = self.between_versions(frame, to.expect("it has replied").at, at);
                self.with_links(at, |links, io| links.on_reply_frame(io, peer, host, Ok(frame)));
                self.network.wires[id as usize].is_answered = true;
                self.availability.contacts[at].on_handshake(self.now, peer);
            }
            WireEvent::ClosedByDialed => self.break_wire(id, "it closed the connection"),
            WireEvent::Unanswered => {
                if to.is_some_and(|to| self.network.is_blocked(at, to.at) || self.network.is_blocked(to.at, at)) {
                    self.break_wire(id, "it accepts no data");
                }
            }
            WireEvent::Hello(bytes) => self.on_hello(at, id, &bytes),
            WireEvent::ClosedByDialer if wire.accepted.is_some() => {
                self.with_links(at, |links, io| links.close_inbound(io, dialed_end(id), CloseReason::Finished));
            }
            WireEvent::ClosedByDialer => {}
        }
    }

    /// The dialing process learns that its connection is gone.
    pub(super) fn break_wire(&mut self, id: WireId, why: &str) {
        let wire = &self.network.wires[id as usize];
        let (from, peer) = (wire.from, wire.peer);
        if self.process_in(from.at) == from {
            self.with_links(from.at, |links, io| links.lose_link(io, peer, CloseReason::Broken, why));
            self.arm(from.at);
        }
    }

    /// A production pipeline recognizes the hello, as on a real port.
    fn on_hello(&mut self, at: usize, id: WireId, bytes: &Bytes) {
        let Some(net) = self.net(at) else { return };
        let host = super::serving::unused_redis_host();
        let mut pipeline = RequestPipeline::new(net.id, Arc::clone(&net.limits), host, 0);
        pipeline.on_bytes(bytes);
        let mut admission = Admission::new(net.limits.requests_max, Default::default());
        let Ok(OtherSide::Peer(hello)) = pipeline.advance(&mut admission, &mut Vec::new()) else {
            unreachable!("a hello was sent")
        };
        let remote = self.network.hosts.resolve(&hello.from.address);
        let source = HelloSource { connection: dialed_end(id), remote, is_credible: true, too_early: None };
        self.with_links(at, |links, io| links.on_hello(io, source, &hello));
        // The dialer may have gone while TCP was sending its hello again.
        if !self.network.wires[id as usize].is_open {
            self.schedule_on_wire(self.now + 1, id, WireEvent::ClosedByDialer);
        }
    }

    /// All nodes run today's code. An older program would announce its own level, and would take a hold for the peer's level.
    fn between_versions(&self, frame: Bytes, sender: usize, receiver: usize) -> Bytes {
        let mut reply = raftkv_wire::decode_hello_reply(frame).expect("a reply to a hello was sent");
        reply.from.level = self.nodes[sender].program.level;
        if self.nodes[receiver].program.level < PEER_PROTOCOL_LEVEL
            && let Some(hold) = reply.from.hold.take()
        {
            reply.from.level = hold.level;
        }
        let mut encoded = BytesMut::new();
        raftkv_wire::encode_hello_reply(&reply, &mut encoded);
        super::frames_of(encoded).next().expect("it was just encoded")
    }
}
