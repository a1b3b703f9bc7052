//! The requests that this node has forwarded, until their replies come.

use std::collections::BTreeMap;
use std::ops::Bound;

use raftkv_api::{Reply, Request};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{Moment, NodeId, Term};
use raftkv_interthread::events::Origin;

use crate::cluster::ClusterState;
use crate::effects::Recipient;
use crate::reply;

/// A request that this node has forwarded to the leader.
#[derive(Debug)]
pub struct PendingForward {
    pub recipient: Recipient,
    /// The leader of `term`.
    pub to: NodeId,
    pub term: Term,
    /// An interleaved read counts as a write, because it must keep its order with the writes.
    pub is_write: bool,
    pub deadline: Moment,
    /// For another attempt, if the leader certainly did nothing. `None`: there must be none.
    pub request: Option<Request>,
}

impl PendingForward {
    fn is_follower_read(&self) -> bool {
        !self.is_write && self.recipient.takes_any_node()
    }

    /// The reply for the client if the leader's reply will not come. `why` continues a sentence about the leader.
    pub fn failure(&self, why: &str, cluster: &ClusterState) -> Reply {
        if self.recipient.is_interleaved() {
            reply::interleaved_read_failed(
                &format!("this node has forwarded it to the leader, and {why}"),
                cluster.leader(),
            )
        } else {
            reply::forward_failed(self.is_write, why, cluster.leader())
        }
    }

    /// Whether a leader before `term` may still give this write back for another attempt.
    fn may_return_from_before(&self, term: Term) -> bool {
        self.is_write && self.term < term && self.request.is_some()
    }
}

/// The net thread limits the number of requests.
#[derive(Debug, Default)]
pub struct PendingForwards {
    /// Each request is from a client of this node that waits for a leader. The ids are below `forward_id_next`, and the terms ascend.
    forwards: BTreeMap<u64, PendingForward>,
    /// How many of `forwards` are reads that any node may answer.
    follower_reads: usize,
    /// The id of each request in `forwards`, in the order of its connection.
    ids: BTreeMap<Origin, u64>,
    forward_id_next: u64,
}

impl PendingForwards {
    /// `forward_id_first` is the id of the first forwarded request.
    pub fn new(forward_id_first: u64) -> PendingForwards {
        let forward_id_next = if mutant(Guard::ForwardsNumberedOn) { 0 } else { forward_id_first };
        PendingForwards { forward_id_next, ..PendingForwards::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.forwards.is_empty()
    }

    /// The node that has the last matching request, and the id of that request.
    pub fn find(&self, is_sought: impl Fn(Recipient) -> bool) -> Option<(NodeId, u64)> {
        let (id, forward) = self.forwards.iter().rev().find(|(_, forward)| is_sought(forward.recipient))?;
        Some((forward.to, *id))
    }

    pub fn new_forward_id(&mut self) -> u64 {
        self.forward_id_next += 1;
        self.forward_id_next - 1
    }

    pub fn add_forward(&mut self, forward: PendingForward) -> u64 {
        let id = self.new_forward_id();
        self.follower_reads += usize::from(forward.is_follower_read());
        if let Some(origin) = forward.recipient.origin() {
            self.ids.insert(origin, id);
        }
        self.forwards.insert(id, forward);
        id
    }

    /// Removes the forwarded request `id`, if `from` is the node that got it.
    pub fn take_forward(&mut self, from: NodeId, id: u64) -> Option<PendingForward> {
        match self.forwards.get(&id) {
            Some(forward) if forward.to == from => {
                let forward = self.forwards.remove(&id)?;
                self.on_forward_taken(&forward);
                Some(forward)
            }
            _ => None,
        }
    }

    fn on_forward_taken(&mut self, forward: &PendingForward) {
        self.follower_reads -= usize::from(forward.is_follower_read());
        if let Some(origin) = forward.recipient.origin() {
            self.ids.remove(&origin);
        }
    }

    /// No earlier request of the connection is sent a second time.
    pub fn forbid_repeats_before(&mut self, origin: Origin) {
        for (_, id) in self.ids.range(origin.first_of_connection()..origin) {
            self.forwards.entry(*id).and_modify(|forward| forward.request = None);
        }
    }

    /// Whether another node has a later request of the connection.
    pub fn has_request_after(&self, origin: Origin) -> bool {
        let next = self.ids.range((Bound::Excluded(origin), Bound::Unbounded)).next();
        next.is_some_and(|(next, _)| next.address == origin.address)
    }

    /// Whether a leader before `term` may still give back an earlier write of the connection.
    ///
    /// The nearest write decides: a write goes to a new leader, or loses its repeat, only after all earlier ones have.
    pub fn awaits_write_before(&self, origin: Origin, term: Term) -> bool {
        let mut earlier = self.ids.range(origin.first_of_connection()..origin).map(|(_, id)| &self.forwards[id]);
        earlier.rfind(|forward| forward.is_write).is_some_and(|write| write.may_return_from_before(term))
    }

    /// Whether the leader still has a read that any node might answer.
    pub fn has_follower_reads(&self) -> bool {
        self.follower_reads > 0
    }

    /// Removes the requests that were forwarded to `to`, because the link to it broke.
    pub fn take_forwards_to(&mut self, to: NodeId) -> Vec<PendingForward> {
        self.take_forwards_if(|forward| forward.to == to)
    }

    /// Removes the reads that were forwarded to another leader than this one. They can safely be repeated. Writes keep
    /// waiting, because their reply may still come.
    pub fn take_reads_not_for(&mut self, leader: (NodeId, Term)) -> Vec<PendingForward> {
        self.take_forwards_if(|forward| !forward.is_write && (forward.to, forward.term) != leader)
    }

    /// Whether a leader before `term` may still give back a write.
    pub fn awaits_writes(&self, term: Term) -> bool {
        self.forwards.values().any(|forward| forward.may_return_from_before(term))
    }

    /// No write that is with a leader before `term` is sent a second time, because later ones may go on now.
    pub fn forbid_repeats_of_writes(&mut self, term: Term) {
        let writes = self.forwards.values_mut().filter(|forward| forward.may_return_from_before(term));
        writes.for_each(|forward| forward.request = None);
    }

    pub fn take_forwards_if(&mut self, condition: impl Fn(&PendingForward) -> bool) -> Vec<PendingForward> {
        let taken = self.forwards.extract_if(.., |_, forward| condition(forward)).map(|(_, forward)| forward);
        let taken: Vec<PendingForward> = taken.collect();
        taken.iter().for_each(|forward| self.on_forward_taken(forward));
        taken
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext, request_timeout: std::time::Duration) {
        let follower_reads = self.forwards.values().filter(|forward| forward.is_follower_read()).count();
        assert_eq!(self.follower_reads, follower_reads, "the count of follower reads differs from the forwarded ones");
        let ids = self.forwards.iter().filter_map(|(id, forward)| Some((forward.recipient.origin()?, *id)));
        assert_eq!(self.ids, ids.collect(), "the index differs from the forwarded requests");
        for (id, forward) in &self.forwards {
            assert!(*id < self.forward_id_next, "the id {id} of a forwarded request will be used again");
            assert!(
                forward.recipient.waits_for_leader(),
                "{forward:?} is not from an own client that waits for a leader"
            );
            assert_ne!(forward.to, turn.cluster.id(), "this node has forwarded a request to itself");
            turn.check_term("a forwarded request", forward.term);
            turn.check_deadline("a forwarded request", forward.deadline, request_timeout + turn.ledger.paused());
        }
        let terms = self.forwards.values().map(|forward| forward.term);
        assert!(terms.is_sorted(), "the terms of the forwarded requests descend: {:?}", self.forwards);
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &PendingForward> {
        self.forwards.values()
    }

    /// The client of the request `id`, if `to` is the node that got it.
    #[cfg(any(test, feature = "mutants"))]
    pub fn recipient_of(&self, to: NodeId, id: u64) -> Option<Recipient> {
        self.forwards.get(&id).filter(|forward| forward.to == to).map(|forward| forward.recipient)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::client;

    #[test]
    fn a_read_is_not_sent_again_after_a_later_one_of_its_connection_was_answered() {
        let mut waiting = PendingForwards::default();
        let two = NodeId::new(2).unwrap();
        let forward = |sequence| {
            let (recipient, deadline, request) = (client(sequence), Moment(9), Some(Request::Status));
            PendingForward { recipient, to: two, term: Term(1), is_write: false, deadline, request }
        };
        let ids = [1, 2, 3].map(|sequence| waiting.add_forward(forward(sequence)));
        let replied = waiting.take_forward(two, ids[1]).expect("it was forwarded");
        waiting.forbid_repeats_before(replied.recipient.origin().expect("a client of this node"));
        let others = waiting.take_reads_not_for((two, Term(2)));
        assert_eq!(others.iter().map(|forward| forward.request.is_some()).collect::<Vec<_>>(), [false, true]);
        assert!(waiting.is_empty() && waiting.ids.is_empty());
    }

    #[test]
    fn only_the_node_that_was_asked_can_answer_a_forward() {
        let mut waiting = PendingForwards::default();
        let (two, three) = (NodeId::new(2).unwrap(), NodeId::new(3).unwrap());
        let (recipient, deadline) = (client(1), Moment(9));
        let forward = PendingForward { recipient, to: two, term: Term(1), is_write: true, deadline, request: None };
        let id = waiting.add_forward(forward);
        assert!(waiting.take_forward(three, id).is_none());
        assert!(waiting.take_forward(two, id).is_some());
        assert!(waiting.take_forward(two, id).is_none());
    }
}
