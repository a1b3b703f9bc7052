//! Nodes that move to other addresses.
//!
//! In a plan with an anchor, no operator tells any node of a move. Otherwise each start of a node has the current addresses in its
//! options.

use crate::prelude::*;

impl World {
    /// Only an operator changes the URLs of a named member.
    pub fn may_move(&self, at: usize) -> bool {
        !self.plan.named[at] && (at > 0 || !self.plan.first_node_stays)
    }

    /// Stops some nodes at once, and starts them at new addresses, or at each other's.
    pub fn move_some(&mut self) {
        if self.checks.roster.members().is_none() {
            return;
        }
        let may_move = |at: &usize| self.may_move(*at) && self.standing(*at) == Standing::Seated;
        let mut some: Vec<usize> = (0..self.plan.nodes).filter(may_move).collect();
        some.retain(|_| self.random.below(3) > 0);
        let mut swapped: Vec<Arc<str>> = some.iter().map(|at| self.nodes[*at].address()).collect();
        swapped.reverse();
        let is_swap = self.random.one_in(2);
        // Peers refuse a node that returns to an address without knowing that it had left: it looks like an old copy.
        let is_new = |(at, address): (&usize, &Arc<str>)| !self.nodes[*at].addresses.contains(address);
        let is_swap = is_swap && some.iter().zip(&swapped).all(is_new);
        self.tally.count_if(Fault::MovedTogether, some.len() > 1);
        self.tally.count_if(Fault::AddressesSwapped, some.len() > 1 && is_swap);
        for (at, other) in some.into_iter().zip(swapped) {
            self.kill(at);
            let node = &mut self.nodes[at];
            let address = if is_swap { other } else { node.unused_address() };
            node.addresses.push(Arc::clone(&address));
            note!(self, at + 1, Kind::Kill, 0, "moves to {address}");
            self.restart_after(at, MILLI, self.plan.lasts_max);
        }
    }
}
