//! Nodes that move to other addresses, and the addresses that nodes pass on to each other.
//!
//! No operator tells any node of a move. So the first node stays where it is, and the others find each other through
//! it.

use std::sync::Arc;

use raftkv_base::NodeId;
use raftkv_net::Urgency;
use raftkv_wire::PeerFrame;

use super::super::faults::Fault;
use super::super::plan::{MILLI, Nemesis};
use super::super::trace::Kind;
use super::super::world::World;

impl World {
    /// Stops some nodes at once, and starts them at new addresses, or at each other's.
    pub fn move_some(&mut self) {
        if self.checks.roster.members().is_none() {
            return;
        }
        let some: Vec<usize> = (1..self.plan.nodes).filter(|_| self.random.below(3) > 0).collect();
        let mut swapped: Vec<Arc<str>> = some.iter().map(|at| self.nodes[*at].address()).collect();
        swapped.reverse();
        let is_swap = self.random.below(2) == 0;
        // Peers refuse a node that returns to an address without knowing that it had left: it looks like an old copy.
        let is_new = |(at, address): (&usize, &Arc<str>)| !self.nodes[*at].addresses.contains(address);
        let is_swap = is_swap && some.iter().zip(&swapped).all(is_new);
        self.tally.add(Fault::MovedTogether, u64::from(some.len() > 1));
        self.tally.add(Fault::AddressesSwapped, u64::from(some.len() > 1 && is_swap));
        for (at, other) in some.into_iter().zip(swapped) {
            self.kill(at);
            let node = &mut self.nodes[at];
            let address = if is_swap { other } else { format!("sim{}:{}", node.addresses.len(), node.id).into() };
            node.addresses.push(Arc::clone(&address));
            self.trace.note(self.now, at + 1, Kind::Kill, 0, format_args!("moves to {address}"));
            self.restart_after(at, MILLI, self.plan.lasts_max);
        }
    }

    /// A link has come up. The frames matter only where nodes move, so other runs spare them.
    pub(super) fn pass_on_addresses(&mut self, at: usize) {
        if !self.plan.nemeses.contains(&Nemesis::Move) {
            return;
        }
        let Some(net) = self.net(at) else { return };
        let up = net.links.iter().filter(|(_, link)| link.is_up);
        let reached: Vec<(NodeId, Arc<str>)> = up.map(|(id, link)| (*id, Arc::clone(&link.dialed))).collect();
        for (to, _) in &reached {
            self.queue_for(at, *to, Urgency::Control, &PeerFrame::Reached(reached.clone()));
        }
    }
}
