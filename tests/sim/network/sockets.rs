//! The sockets of the links. The production code decides about each link, and this file carries out its decisions.
//!
//! A *wire* is one connection between two processes. Each end learns of the other's actions only after a delay, and only while no
//! partition blocks the path.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftkv_api::CloseReason;
use raftkv_base::{InstanceId, Moment, NodeId};
use raftkv_interthread::events::{ConnectionId, FromNet};
use raftkv_net::{LinkIo, Links};
use raftkv_wire::Identity;

use super::dialing::LookUp;
use super::handshakes::WireEvent;
use crate::faults::Fault;
use crate::node::ProcessState;
use crate::trace::Kind;
use crate::world::{Time, World};

/// The number of a dialed connection, from its first packet to its end.
pub type WireId = u32;

/// A process, by its slot and its number in that slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessId {
    pub at: usize,
    pub epoch: u32,
}

/// No process has this number, so nobody reads a wire that leads to it.
const SILENT_EPOCH: u32 = u32::MAX;

pub struct Wire {
    pub from: ProcessId,
    /// The id that the dialing process expects at `address`.
    pub peer: NodeId,
    pub address: Arc<str>,
    /// The process whose kernel has accepted the connection.
    pub to: Option<ProcessId>,
    /// Whether the dialing process still has its end.
    pub is_open: bool,
    pub has_sent_hello: bool,
    /// Whether the dialing process has read the answer to its hello.
    pub is_answered: bool,
    /// The sender, from its hello. It is `Some` while the dialed process takes frames from this wire.
    pub accepted: Option<(NodeId, InstanceId)>,
    /// When the last frame that keeps its order arrives.
    pub last_due: Time,
    /// The same for the way back.
    pub last_reply_due: Time,
    /// Frames that TCP sends again until the path is free.
    pub held: VecDeque<Bytes>,
}

/// The two ends of a wire have the same slot, and differ in their generation.
pub fn dialing_end(wire: WireId) -> ConnectionId {
    ConnectionId { slot: wire, generation: 0 }
}

pub fn dialed_end(wire: WireId) -> ConnectionId {
    ConnectionId { slot: wire, generation: 1 }
}

/// Each address has a host of its own, whose number is its position here.
#[derive(Default)]
pub struct Hosts(Vec<Arc<str>>);

impl Hosts {
    pub fn resolve(&mut self, address: &Arc<str>) -> SocketAddr {
        let number = self.0.iter().position(|known| known == address).unwrap_or_else(|| {
            self.0.push(Arc::clone(address));
            self.0.len() - 1
        });
        SocketAddr::from((Ipv4Addr::from(number as u32), 1))
    }

    fn address_of(&self, socket: SocketAddr) -> Arc<str> {
        let IpAddr::V4(number) = socket.ip() else { unreachable!("all hosts have IPv4") };
        Arc::clone(&self.0[u32::from(number) as usize])
    }
}

enum Decision {
    Deliver(FromNet),
    LookUp { peer: NodeId, dial: u64, address: Arc<str> },
    Connect { peer: NodeId, address: SocketAddr },
    Accept { wire: WireId, from: (NodeId, InstanceId), welcome: BytesMut },
    EndWith { wire: WireId, output: BytesMut },
    Close { id: ConnectionId, reason: CloseReason },
}

/// Collects the decisions about one event.
pub struct SimLinkIo {
    now: Moment,
    next_wire: WireId,
    decisions: Vec<Decision>,
}

impl LinkIo for SimLinkIo {
    fn now(&self) -> Moment {
        self.now
    }

    fn clock(&self) -> Moment {
        self.now
    }

    fn deliver(&mut self, event: FromNet) {
        self.decisions.push(Decision::Deliver(event));
    }

    fn look_up(&mut self, peer: NodeId, dial: u64, address: &Arc<str>) {
        self.decisions.push(Decision::LookUp { peer, dial, address: Arc::clone(address) });
    }

    fn connect(&mut self, peer: NodeId, address: SocketAddr) -> io::Result<ConnectionId> {
        self.decisions.push(Decision::Connect { peer, address });
        self.next_wire += 1;
        Ok(dialing_end(self.next_wire - 1))
    }

    /// Each turn of the net actor ends by writing all links.
    fn schedule_write(&mut self, _: ConnectionId) {}

    fn accept(&mut self, id: ConnectionId, from: &Identity, welcome: BytesMut) {
        self.decisions.push(Decision::Accept { wire: id.slot, from: (from.id, from.instance), welcome });
    }

    fn end_with(&mut self, id: ConnectionId, output: BytesMut, _: CloseReason) {
        self.decisions.push(Decision::EndWith { wire: id.slot, output });
    }

    fn close(&mut self, id: ConnectionId, reason: CloseReason) {
        self.decisions.push(Decision::Close { id, reason });
    }
}

impl World {
    /// Passes an event to the links of a node, and carries out their decisions. `None`: the node does not run.
    pub(super) fn with_links<T>(
        &mut self,
        at: usize,
        event: impl FnOnce(&mut Links, &mut SimLinkIo) -> T,
    ) -> Option<T> {
        let now = self.nodes[at].clock.now(self.now);
        let mut io = SimLinkIo { now, next_wire: self.network.wires.len() as WireId, decisions: Vec::new() };
        let result = event(&mut self.net(at)?.links, &mut io);
        for decision in io.decisions {
            self.carry_out_decision(at, decision);
        }
        Some(result)
    }

    fn carry_out_decision(&mut self, at: usize, decision: Decision) {
        match decision {
            Decision::Deliver(event) => {
                self.observe_link_event(at, &event);
                self.deliver(at, event);
            }
            Decision::LookUp { peer, dial, address } => {
                self.checks.reconnections.on_dial(self.now, at, peer, &address);
                self.begin_look_up(LookUp { process: self.process_in(at), peer, dial, address });
            }
            Decision::Connect { peer, address } => self.open_wire(at, peer, self.network.hosts.address_of(address)),
            Decision::Accept { wire, from, welcome } => {
                self.network.wires[wire as usize].accepted = Some(from);
                self.send_replies(wire, welcome);
            }
            Decision::EndWith { wire, output } => {
                self.send_replies(wire, output);
                self.close_dialed_end(wire);
            }
            Decision::Close { id, .. } if id == dialed_end(id.slot) => self.close_dialed_end(id.slot),
            Decision::Close { id, reason } => {
                let wire = &self.network.wires[id.slot as usize];
                if reason == CloseReason::NotAPeer && wire.accepted.is_some() && wire.is_answered {
                    self.checks.reconnections.on_closed_by_choice(self.now, at, wire.peer, &wire.address);
                }
                self.close_dialing_end(id.slot);
            }
        }
    }

    fn observe_link_event(&mut self, at: usize, event: &FromNet) {
        match event {
            FromNet::LinkUp { peer, .. } => {
                self.trace.note(self.now, at + 1, Kind::LinkUp, peer.get().into(), format_args!("to n{peer}"));
            }
            FromNet::LinkDown { peer, why } => {
                self.trace.note(self.now, at + 1, Kind::LinkDown, peer.get().into(), format_args!("to n{peer}: {why}"));
            }
            FromNet::DuplicateId { .. } => self.tally.count(Fault::DuplicateReported),
            FromNet::Moved { peer, address, .. } => {
                let node = &self.nodes[crate::operator::slot_of(*peer)];
                self.tally.add(Fault::MoveFollowed, u64::from(node.addresses[1..].contains(address)));
            }
            _ => {}
        }
    }

    pub fn process_in(&self, at: usize) -> ProcessId {
        ProcessId { at, epoch: self.nodes[at].epoch }
    }

    /// The process whose kernel accepts connections at `address`.
    fn listener_at(&self, address: &Arc<str>) -> Option<ProcessId> {
        let hung = self.network.hung.iter().find(|(hung, _)| hung == address).map(|(_, process)| *process);
        let listens = |at: &usize| {
            matches!(self.nodes[*at].process_state, ProcessState::Up(_)) && self.nodes[*at].address() == *address
        };
        hung.or_else(|| (0..self.nodes.len()).find(listens).map(|at| self.process_in(at)))
    }

    fn open_wire(&mut self, at: usize, peer: NodeId, address: Arc<str>) {
        let (id, mut to) = (self.network.wires.len() as WireId, self.listener_at(&address));
        let host = to.map_or(crate::operator::slot_of(peer), |to| to.at);
        if self.network.dialing.is_silent(self.now, at, host) {
            self.tally.count(Fault::AcceptedSilently);
            to = Some(ProcessId { at: host, epoch: SILENT_EPOCH });
        }
        self.network.wires.push(Wire {
            from: self.process_in(at),
            peer,
            address,
            to,
            is_open: true,
            has_sent_hello: false,
            is_answered: false,
            accepted: None,
            last_due: 0,
            last_reply_due: 0,
            held: VecDeque::new(),
        });
        self.network.open[at].push(id);
        if self.network.is_blocked(at, host) || self.network.is_blocked(host, at) {
            return; // the attempt runs into its deadline
        }
        let due = self.now + self.trip(at, host) + self.trip(host, at);
        self.schedule_on_wire(due, id, if to.is_some() { WireEvent::Connected } else { WireEvent::Refused });
    }

    fn send_replies(&mut self, id: WireId, output: BytesMut) {
        for frame in super::frames_of(output) {
            self.send_back(id, WireEvent::Reply(frame));
        }
    }

    /// Sends an event from the dialed end to the dialing end.
    fn send_back(&mut self, id: WireId, event: WireEvent) {
        let wire = &self.network.wires[id as usize];
        let (from, to, last_due) =
            (wire.from.at, wire.to.expect("only a connected wire has a way back").at, wire.last_reply_due);
        let due = (self.now + self.trip(to, from)).max(last_due + 1);
        self.network.wires[id as usize].last_reply_due = due;
        self.schedule_on_wire(due, id, event);
    }

    fn close_dialed_end(&mut self, id: WireId) {
        self.network.wires[id as usize].accepted = None;
        self.send_back(id, WireEvent::ClosedByDialed);
    }

    fn close_dialing_end(&mut self, id: WireId) {
        let wire = &mut self.network.wires[id as usize];
        wire.is_open = false;
        wire.held.clear();
        let (from, to, last_due) = (wire.from.at, wire.to, wire.last_due);
        self.network.open[from].retain(|open| *open != id);
        if let Some(to) = to {
            let due = (self.now + self.trip(from, to.at)).max(last_due + 1);
            self.schedule_on_wire(due, id, WireEvent::ClosedByDialer);
        }
    }

    /// The kernel closes the sockets of a process that has ended.
    pub fn close_wires_of(&mut self, process: ProcessId) {
        for id in self.network.open.concat() {
            let wire = &self.network.wires[id as usize];
            if wire.from == process {
                self.close_dialing_end(id);
            } else if wire.to == Some(process) {
                self.close_dialed_end(id);
            }
        }
    }
}
