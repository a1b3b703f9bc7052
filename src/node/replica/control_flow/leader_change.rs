//! Holds requests while the leader changes, and returns them to the router in their order.

use raftkv_api::Leader;
use raftkv_base::Role;

use crate::control_flow::Replica;
use crate::control_flow::route::decision::Arrival;
use crate::effects::{Effects, Recipient};
use crate::forwarding::queue::{HeldForward, HeldRequest};
use crate::notifications::notify_of_leader;
use crate::reads::pacing::RoundPacer;
use crate::writes::pacing::BatchPacer;

impl Replica {
    /// Redirects the waiting requests if the leader or the term has changed. Call it before a new request is admitted,
    /// so that the new request can't overtake them.
    #[inline]
    pub(super) fn follow_new_leader(&mut self, effects: &mut Effects) {
        if self.forwarder.has_leader_changed(&self.turn.cluster) {
            self.on_leader_changed(effects);
        }
    }

    /// Lets the requests that have waited for the new leader go on, before all newer ones.
    #[cold]
    fn on_leader_changed(&mut self, effects: &mut Effects) {
        self.hold_stale(effects);
        self.pacer = BatchPacer::default();
        self.round_pacer = RoundPacer::default();
        self.keep_alives.follow_role(&self.turn.cluster);
        self.forwarder.replace_leader(&self.turn);
        let view = self.turn.cluster.raft().view();
        if !self.turn.cluster.raft().is_handing_over() {
            // The hand-over has ended. This node now accepts the forwarded requests that it has held, or refuses them for good.
            self.route_held_forwards(effects);
        }
        if view.role != Role::Leader {
            // This node may have led until now. The new leader could answer a client's later read before this node answers
            // the earlier one, with an older state. So the earlier reads go to the new leader too.
            for (recipient, request) in self.reads.take_leader_reads() {
                self.forwarder.hold_or_return(&self.turn, recipient, request, effects);
            }
        }
        let Some(leader) = view.leader else { return };
        if let Some(Leader { address, .. }) = self.turn.cluster.leader()
            && let Some(old) = self.forwarder.replace_leader_address(&address)
        {
            notify_of_leader(&self.turn.state, self.membership.cluster_name(), &old, &address, effects);
        }
        self.forwarder.on_new_leader(&self.turn, (leader, view.term), effects);
    }

    /// Keeps their order, so that the peers get their replies in that order.
    fn route_held_forwards(&mut self, effects: &mut Effects) {
        for HeldForward { recipient, term, request, .. } in self.forwarder.take_held_forwards() {
            self.on_forwarded(recipient, term, request, effects);
        }
    }

    /// Holds the requests that this node has accepted as the leader, if it has lost the lead since.
    pub(super) fn hold_stale(&mut self, effects: &mut Effects) {
        if self.proposer.is_idle() && !self.reads.has_leader_reads() && !self.interleaved_reads.has_unplaced() {
            return;
        }
        let (term, leader) = self.turn.cluster.raft().term_and_leader();
        let leads_in = (leader == Some(self.turn.cluster.id())).then_some(term);
        let mut stale = self.proposer.take_stale(leads_in);
        stale.append(&mut self.reads.take_stale(leads_in));
        stale.extend(self.interleaved_reads.take_stale(leads_in));
        stale.sort_by_key(|(recipient, _)| recipient.forwarding_order());
        for (recipient, request) in stale {
            if matches!(recipient, Recipient::Peer { .. }) && self.turn.cluster.raft().is_handing_over() {
                // Earlier writes of its connection may still wait for their commit. A peer of version 0.3.5 would give the request up then.
                self.forwarder.hold_forwarded(&self.turn, recipient, term, request, effects);
            } else {
                self.forwarder.hold_or_return(&self.turn, recipient, request, effects);
            }
        }
    }

    /// Admits the held requests again if something has changed for them. It runs at the end of each turn.
    #[inline(always)]
    pub(super) fn maybe_release(&mut self, effects: &mut Effects) {
        self.follow_new_leader(effects);
        if self.forwarder.has_learned_prefix(&self.turn) {
            self.forwarder.on_prefix_learned();
            self.route_held_forwards(effects);
        }
        if self.forwarder.is_release_due() {
            self.admit_released(effects);
        }
    }

    #[inline(never)]
    fn admit_released(&mut self, effects: &mut Effects) {
        for HeldRequest { recipient, request, deadline, .. } in self.forwarder.take_released() {
            self.route(Arrival::Again, recipient, request, deadline, effects);
        }
    }
}
