//! Links between nodes, and connections of clients. Their bytes may be late, lost, repeated, reordered, or never
//! arrive.
//!
//! The production code decides about the links, and queues and encodes everything that they carry. The
//! simulated network carries only whole frames. What can happen to a frame depends on its content. Consensus tolerates
//! any network, so its messages are lost, repeated and reordered at random. Forwarded requests and their answers rely
//! on TCP: they arrive once and in order, or the link breaks.

mod dialing;
mod handshakes;
mod http;
mod moves;
mod serving;
mod shown;
mod sockets;
pub mod stale_images;
mod thread;
mod traffic;
mod watches;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftkv_base::NodeId;
use raftkv_interthread::events::FromNet;
use raftkv_workers::consensus::ConsensusEvent;
use raftkv_workers::event_sink::EventSink;

use self::dialing::Dialing;
pub use self::dialing::LookUp;
pub use self::handshakes::WireEvent;
pub use self::serving::Stage;
pub use self::shown::Brief;
use self::sockets::{Hosts, Wire};
pub use self::sockets::{ProcessId, WireId};
pub use self::thread::NodeNet;
use super::chance::Chance;
use super::checkers::Verdict;
use super::faults::Fault;
use super::node::Actor;
use super::plan::SECOND;
use super::world::{Time, World};

/// The network between the nodes.
pub struct Network {
    nodes: usize,
    wires: Vec<Wire>,
    /// For each slot, the wires that its processes have dialed and not closed.
    open: Vec<Vec<WireId>>,
    hosts: Hosts,
    pub dialing: Dialing,
    /// The processes that hang for good, with their addresses. Their kernels still accept connections and data.
    pub hung: Vec<(Arc<str>, ProcessId)>,
    /// For each sender and receiver, how many partitions block the path.
    blocked: Vec<u32>,
    /// For each sender and receiver, whether all frames stay in the sender's queue.
    clogged: Vec<bool>,
}

impl Network {
    pub fn new(nodes: usize) -> Network {
        Network {
            nodes,
            wires: Vec::new(),
            open: vec![Vec::new(); nodes],
            hosts: Hosts::default(),
            dialing: Dialing::default(),
            hung: Vec::new(),
            blocked: vec![0; nodes * nodes],
            clogged: vec![false; nodes * nodes],
        }
    }

    fn path_index(&self, from: usize, to: usize) -> usize {
        from * self.nodes + to
    }

    pub fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.blocked[self.path_index(from, to)] > 0
    }

    fn wires_between(&self, from: usize, to: usize) -> Vec<WireId> {
        let leads_there = |id: &WireId| self.wires[*id as usize].to.is_some_and(|process| process.at == to);
        self.open[from].iter().copied().filter(leads_there).collect()
    }

    fn answered_wires(&self, from: usize) -> impl Iterator<Item = &Wire> {
        self.open[from].iter().map(|id| &self.wires[*id as usize]).filter(|wire| wire.is_answered)
    }

    /// The peers to which the node has a connection, as far as it can know.
    pub fn linked_peers(&self, from: usize) -> impl Iterator<Item = NodeId> {
        self.answered_wires(from).map(|wire| wire.peer)
    }

    pub fn has_link(&self, from: usize, to: ProcessId) -> bool {
        self.answered_wires(from).any(|wire| wire.to == Some(to) && wire.accepted.is_some())
    }

    pub fn is_clogged(&self, from: usize, to: usize) -> bool {
        self.clogged[self.path_index(from, to)]
    }
}

/// Splits the bytes into frames, and removes the length of each.
fn frames_of(mut bytes: BytesMut) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || raftkv_wire::take_frame(&mut bytes, usize::MAX).expect("they were encoded here"))
}

/// Whether a peer's frame carries a consensus message, which may arrive out of order. The first field of the frame
/// tells.
fn is_consensus(frame: &Bytes) -> bool {
    frame.first() == Some(&0x0a)
}

impl World {
    fn deliver(&mut self, at: usize, event: FromNet) {
        if let Some((_, mut exits)) = self.turn(at, Actor::Net) {
            exits.to_consensus(ConsensusEvent::FromNet(event));
        }
    }

    fn net(&mut self, at: usize) -> Option<&mut NodeNet> {
        self.nodes[at].running().map(|running| &mut running.actors.net)
    }

    /// The time of a packet from one node to another.
    fn trip(&mut self, from: usize, to: usize) -> Time {
        let distant = self.plan.distant.filter(|distant| distant.at == from || distant.at == to);
        self.plan.network.delay.draw(&mut self.random) + distant.map_or(0, |distant| distant.delay)
    }

    pub fn break_link(&mut self, from: usize, to: usize) {
        for wire in self.network.wires_between(from, to) {
            self.tally.count(Fault::LinkBroken);
            self.break_wire(wire, "connection reset");
        }
    }

    // ---- partitions ----------------------------------------------------------------------------------------

    pub fn block(&mut self, pairs: &[(usize, usize)]) {
        for &(from, to) in pairs {
            let path = self.network.path_index(from, to);
            self.network.blocked[path] += 1;
            self.doom(from, to);
        }
    }

    /// A link that carries nothing for long enough is closed, unless its path is free again by then.
    fn doom(&mut self, from: usize, to: usize) {
        for wire in self.network.wires_between(from, to) {
            let due = self.now + self.random.within(SECOND / 2, 3 * SECOND);
            self.schedule_on_wire(due, wire, WireEvent::Unanswered);
        }
    }

    pub fn unblock(&mut self, pairs: &[(usize, usize)]) {
        for &(from, to) in pairs {
            let path = self.network.path_index(from, to);
            self.network.blocked[path] -= 1;
            if self.network.blocked[path] == 0 {
                self.send_held(from, to);
            }
        }
    }

    pub fn send_held(&mut self, from: usize, to: usize) {
        for id in self.network.wires_between(from, to) {
            for frame in std::mem::take(&mut self.network.wires[id as usize].held) {
                self.send_frame(id, frame);
            }
        }
    }

    pub fn clog(&mut self, from: usize, to: usize) {
        let path = self.network.path_index(from, to);
        self.network.clogged[path] = true;
    }

    pub fn unclog(&mut self, from: usize, to: usize) -> Verdict {
        let path = self.network.path_index(from, to);
        self.network.clogged[path] = false;
        self.finish_net(from)?;
        self.arm(from);
        Ok(())
    }

    /// Opens all paths.
    pub fn heal(&mut self) -> Verdict {
        self.network.blocked.fill(0);
        self.network.clogged.fill(false);
        for from in 0..self.plan.nodes {
            for to in (0..self.plan.nodes).filter(|to| *to != from) {
                self.send_held(from, to);
            }
            self.finish_net(from)?;
            self.arm(from);
        }
        Ok(())
    }
}
