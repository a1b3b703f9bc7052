//! Holds back *verdicts*: replies that this node has computed from its own state, without a log entry.
//!
//! The refusal of a write that lacks a right is a verdict, and so is the reply of a script that has only read. A verdict is right
//! only if the state was current. So it waits for the same confirmation as a read. Without that confirmation, the client learns
//! that nothing was done, and sends its request again.

use std::time::Duration;

use raftkv_api::{Error, ReplyResult};
use raftkv_base::{LogIndex, Moment};
use raftkv_raft::{Outputs, ReadId};

use crate::cluster::ClusterState;
use crate::context::TurnContext;
use crate::effects::{Effects, Recipient};
use crate::reads::queue::{ConfirmationQueue, ConfirmedBy};
use crate::reply;

#[derive(Debug)]
pub struct PendingVerdicts {
    /// The verdicts that this node has reached in this turn as the leader.
    /// It is empty between turns, because these verdicts have no deadline yet.
    admitted: Vec<(Recipient, ReplyResult)>,
    queue: ConfirmationQueue<ReplyResult>,
}

impl PendingVerdicts {
    pub fn new(request_timeout: Duration) -> PendingVerdicts {
        PendingVerdicts { admitted: Vec::new(), queue: ConfirmationQueue::new(request_timeout) }
    }

    pub fn is_idle(&self) -> bool {
        self.admitted.is_empty() && self.queue.is_empty()
    }

    /// Sends `reply` after a majority has confirmed that this node still leads.
    pub fn add_as_leader(&mut self, recipient: Recipient, reply: ReplyResult) {
        self.admitted.push((recipient, reply));
    }

    /// Sends `refusal` after this node has applied the leader's read index.
    pub fn refuse_when_current(
        &mut self,
        turn: &mut TurnContext,
        recipient: Recipient,
        refusal: Error,
        out: &mut Outputs,
    ) {
        self.queue.add(turn, vec![(recipient, Err(refusal))], ConfirmedBy::Leader, out);
    }

    #[inline]
    pub fn confirm_admitted(&mut self, turn: &mut TurnContext, effects: &mut Effects) {
        if !self.admitted.is_empty() {
            self.queue.add(turn, std::mem::take(&mut self.admitted), ConfirmedBy::Majority, &mut effects.raft);
        }
    }

    #[inline]
    pub fn on_confirmed(&mut self, id: ReadId, index: LogIndex) {
        self.queue.confirm(id, index);
    }

    pub fn on_failed(&mut self, cluster: &ClusterState, id: ReadId, effects: &mut Effects) {
        for (recipient, _) in self.queue.take_unconfirmed(id).into_iter().flat_map(|batch| batch.items) {
            effects.reply(recipient, reply::write_replaced(cluster.id(), cluster.leader()));
        }
    }

    pub fn has_confirmed(&self) -> bool {
        self.queue.has_confirmed()
    }

    pub fn send_confirmed(&mut self, turn: &TurnContext, effects: &mut Effects) {
        for (recipient, reply) in self.queue.take_readable(turn).into_iter().flat_map(|batch| batch.items) {
            #[cfg(any(test, feature = "mutants"))]
            turn.ledger.check_confirmed(recipient, turn.state.applied());
            effects.reply(recipient, turn.cluster.reply(reply));
        }
    }

    pub fn postpone(&mut self, time: Duration) {
        self.queue.postpone(time);
    }

    pub fn expire(&mut self, cluster: &ClusterState, cutoff: Moment, effects: &mut Effects) {
        for recipient in self.queue.take_expired(cutoff) {
            effects.reply(recipient, reply::write_replaced(cluster.id(), cluster.leader()));
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        assert!(self.admitted.is_empty(), "verdicts have not asked for their confirmation: {:?}", self.admitted);
        self.queue.check_invariants(turn);
    }

    /// Call this only while another node leads.
    #[cfg(any(test, feature = "mutants"))]
    pub fn check_following(&self) {
        self.queue.check_following();
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.admitted.len() + self.queue.request_count()
    }
}
