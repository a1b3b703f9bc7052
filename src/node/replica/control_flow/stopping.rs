//! The clean stop of a node: first the hand-over, and at last the replies to all requests that still wait.

use raftkv_api::ErrorCode;
use raftkv_base::Moment;

use crate::control_flow::Replica;
use crate::effects::Effects;
use crate::members::transfer::any_successor;
use crate::reply;
use crate::watches::signal_watch_engines;

impl Replica {
    /// The node is about to stop. If it leads, it hands over first, so that no client has to wait for an election timeout.
    pub fn stop(&mut self, effects: &mut Effects) {
        let successor = any_successor(&self.turn, |peer| self.placement.priority_of(peer));
        if let Some(to) = successor {
            self.hand_over(to, effects);
        }
        self.turn.cluster.begin_stop(successor);
    }

    /// Answers all waiting requests, because the node stops.
    pub fn give_up(&mut self, effects: &mut Effects) {
        self.turn.state.shared().served.publish(None);
        self.turn.state.shared().status.publish_stopping();
        for (recipient, _) in self.proposer.take_stale(None) {
            effects.reply(recipient, reply::shutting_down(self.turn.cluster.id(), self.turn.cluster.leader()));
        }
        self.expire_requests(Moment(u64::MAX), &format!("node {} is stopping", self.turn.cluster.id()), effects);
        self.forwarder.give_up_held(&self.turn.cluster, effects);
        self.transfers.give_up(effects);
        self.membership.give_up(&self.turn.cluster, effects);
        self.access.authenticator().give_up(&self.turn, &mut self.auditor, effects);
        self.scripts.give_up(&self.turn.cluster, effects);
        self.turn.state.settle_all();
        signal_watch_engines(&self.turn, &self.budget, effects);
        let why = format!("node {} is stopping; ask another one", self.turn.cluster.id());
        self.snapshots.requests().refuse_all(&self.turn.cluster, ErrorCode::ShuttingDown, &why, effects);
        self.node_requests.refuse_if(&self.turn.cluster, ErrorCode::ShuttingDown, &why, |_| true, effects);
        #[cfg(any(test, feature = "mutants"))]
        self.check_all_replied(effects);
    }
}
