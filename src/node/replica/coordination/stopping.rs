//! The clean stop of a node: first the hand-over, and at last the answers to all requests that still wait.

use raftkv_api::ErrorCode;
use raftkv_base::Moment;

use crate::coordination::Replica;
use crate::effects::Effects;
use crate::members::transfer::any_successor;
use crate::watches::signal_watch_engines;

impl Replica {
    /// The node is about to stop. If it leads, it hands over first, so that no client has to wait for an election timeout.
    pub fn stop(&mut self, now: Moment, effects: &mut Effects) {
        let successor = any_successor(&self.cluster, now, |peer| self.placement.priority_of(peer));
        if let Some(to) = successor {
            self.hand_over(now, to, effects);
        }
        self.cluster.begin_stop(successor);
    }

    /// Answers all waiting requests, because the node stops.
    pub fn give_up(&mut self, now: Moment, effects: &mut Effects) {
        self.state.shared().served.publish(None);
        self.state.shared().status.publish_stopping();
        self.expire_requests(now, Moment(u64::MAX), &format!("node {} is stopping", self.cluster.id()), effects);
        self.forwarder.give_up_held(&self.cluster, effects);
        self.transfers.give_up(effects);
        self.membership.give_up(&self.cluster, effects);
        self.access.authenticator().give_up(&self.cluster, &self.state, &mut self.auditor, now, effects);
        self.scripts.give_up(&self.cluster, effects);
        self.state.settle_all();
        signal_watch_engines(&self.cluster, &self.state, &self.budget, now, effects);
        let why = format!("node {} is stopping; ask another one", self.cluster.id());
        self.snapshots.requests().refuse_all(&self.cluster, ErrorCode::ShuttingDown, &why, effects);
        self.node_requests.refuse_if(&self.cluster, ErrorCode::ShuttingDown, &why, |_| true, effects);
    }
}
