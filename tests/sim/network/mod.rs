//! Links between nodes, and connections of clients. Their bytes may be late, lost, repeated, reordered, or never
//! arrive.
//!
//! The production code makes the handshakes of a link, and queues and encodes everything that the link carries. The
//! simulated network carries only whole frames. What can happen to a frame depends on its content. Consensus tolerates
//! any network, so its messages are lost, repeated and reordered at random. Forwarded requests and their answers rely
//! on TCP: they arrive once and in order, or the link breaks.

mod http;
mod links;
mod moves;
mod serving;
mod shown;
mod thread;
mod traffic;
mod watches;

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use raftkv_base::NodeId;
use raftkv_interthread::events::FromNet;
use raftkv_workers::consensus::ConsensusEvent;
use raftkv_workers::event_sink::EventSink;

pub use self::serving::Stage;
pub use self::shown::Brief;
pub use self::thread::NodeNet;
use super::chance::Chance;
use super::checkers::Verdict;
use super::node::Actor;
use super::plan::SECOND;
use super::world::{Event, Time, World};

/// The number of a dialed connection, from its first packet to its end.
pub type WireId = u32;

/// A connection between two nodes, as the network sees it.
pub struct Wire {
    pub from: usize,
    pub to: usize,
    from_epoch: u32,
    /// The process that has accepted the handshake.
    to_epoch: Option<u32>,
    is_open: bool,
    /// When the last frame that keeps its order arrives.
    last_due: Time,
    /// Frames that TCP sends again until the path is free.
    held: VecDeque<Bytes>,
}

/// The network between the nodes.
pub struct Network {
    nodes: usize,
    pub wires: Vec<Wire>,
    /// For each sender and receiver, how many partitions block the path.
    blocked: Vec<u32>,
    /// For each sender and receiver, whether all frames stay in the sender's queue.
    clogged: Vec<bool>,
}

impl Network {
    pub fn new(nodes: usize) -> Network {
        Network { nodes, wires: Vec::new(), blocked: vec![0; nodes * nodes], clogged: vec![false; nodes * nodes] }
    }

    fn path_index(&self, from: usize, to: usize) -> usize {
        from * self.nodes + to
    }

    pub fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.blocked[self.path_index(from, to)] > 0
    }

    fn is_clogged(&self, from: usize, to: usize) -> bool {
        self.clogged[self.path_index(from, to)]
    }
}

fn index_of(id: NodeId) -> usize {
    id.get() as usize - 1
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
        let peer = self.nodes[to].id;
        if let Some(wire) = self.net(from).and_then(|net| net.links.get(&peer)?.wire) {
            let delay = self.random.within(SECOND / 2, 3 * SECOND);
            self.schedule(delay, Event::Doomed { wire });
        }
    }

    pub fn on_doomed(&mut self, id: WireId) {
        let wire = &self.network.wires[id as usize];
        let (from, to) = (wire.from, wire.to);
        let in_the_way = self.network.is_blocked(from, to) || self.network.is_blocked(to, from);
        if wire.is_open && (in_the_way || self.network.is_clogged(from, to)) {
            self.on_wire_gone(id, "it accepts no data");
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
        let peer = self.nodes[to].id;
        let Some(id) = self.net(from).and_then(|net| net.links.get(&peer)?.wire) else { return };
        for frame in std::mem::take(&mut self.network.wires[id as usize].held) {
            self.send_frame(id, frame);
        }
    }

    pub fn clog(&mut self, from: usize, to: usize) {
        let path = self.network.path_index(from, to);
        self.network.clogged[path] = true;
        self.doom(from, to);
    }

    pub fn unclog(&mut self, from: usize, to: usize) -> Verdict {
        let path = self.network.path_index(from, to);
        self.network.clogged[path] = false;
        self.finish_net(from)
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
        }
        Ok(())
    }
}
