//! Requests that this node holds until it knows where they go. Pure; runs on the consensus thread.
//!
//! | a request waits | until |
//! |---|---|
//! | while this node knows no leader, or has no connection to it | there is one |
//! | while this node, the leader, hands over | another node leads, or none has taken over |
//! | while an earlier request of its connection waits here | that one goes on |
//! | for its connection's requests at other nodes | the rules in `forwarding` let it go on |
//!
//! The net thread limits the requests of this node's clients, whether they wait here or elsewhere. Requests that other nodes
//! have forwarded have a limit here.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use raftkv_api::Request;
use raftkv_base::limits::{TURN_REQUESTS_MAX, UNCOMMITTED_BYTES_MAX};
use raftkv_base::{Moment, Term, lowered};
use raftkv_interthread::events::Origin;

use crate::effects::Recipient;

/// A request of this node's client.
#[derive(Debug)]
pub struct HeldRequest {
    pub recipient: Recipient,
    pub request: Request,
    /// The client gets a reply by then, wherever the request goes.
    pub deadline: Moment,
    /// The request does not wait here any longer. This time is after the last tick, and not after `deadline`.
    pub until: Moment,
}

/// A request that another node has forwarded for the leader of `term`.
#[derive(Debug)]
pub struct HeldForward {
    pub recipient: Recipient,
    pub term: Term,
    pub request: Request,
    /// The request does not wait here any longer. These times ascend in the queue.
    pub until: Moment,
}

#[derive(Debug, Default)]
pub struct LeaderlessQueue {
    /// The requests of each connection are in their order.
    requests: BTreeMap<Origin, HeldRequest>,
    /// The last request that the current pass of [`LeaderlessQueue::take_some`] has returned.
    passed: Option<Origin>,
    /// In the order of their arrival.
    forwards: VecDeque<HeldForward>,
    /// The memory of the requests in `forwards`. It stays within [`UNCOMMITTED_BYTES_MAX`].
    forwards_bytes: usize,
}

impl LeaderlessQueue {
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.forwards.is_empty()
    }

    pub fn add(&mut self, held: HeldRequest) {
        let origin = held.recipient.origin().expect("it is the request of an own client");
        self.requests.insert(origin, held);
    }

    /// Whether the queue has capacity for another request of other nodes.
    pub fn has_capacity(&self, request: &Request) -> bool {
        self.forwards_bytes + request.describe().memory_bytes() <= UNCOMMITTED_BYTES_MAX
    }

    pub fn add_forward(&mut self, held: HeldForward) {
        self.forwards_bytes += held.request.describe().memory_bytes();
        self.forwards.push_back(held);
    }

    /// Removes the requests that other nodes have forwarded.
    pub fn take_forwards(&mut self) -> VecDeque<HeldForward> {
        self.forwards_bytes = 0;
        std::mem::take(&mut self.forwards)
    }

    /// Removes the oldest request of another node, if its time is over.
    pub fn take_expired_forward(&mut self, now: Moment) -> Option<HeldForward> {
        let held = self.forwards.pop_front_if(|held| held.until <= now)?;
        self.forwards_bytes -= held.request.describe().memory_bytes();
        Some(held)
    }

    /// Removes some requests in their order, so that a turn stays short. No requests: the pass over all of them is complete.
    pub fn take_some(&mut self) -> Vec<HeldRequest> {
        let from = self.passed.map_or(Bound::Unbounded, Bound::Excluded);
        let some: Vec<Origin> = self
            .requests
            .range((from, Bound::Unbounded))
            .take(lowered!(TURN_REQUESTS_MAX))
            .map(|(origin, _)| *origin)
            .collect();
        self.passed = some.last().copied();
        some.iter().filter_map(|origin| self.requests.remove(origin)).collect()
    }

    /// Lets the next pass begin with the first request again.
    pub fn begin_pass(&mut self) {
        self.passed = None;
    }

    /// Removes the requests that have waited too long.
    pub fn take_expired(&mut self, now: Moment) -> Vec<HeldRequest> {
        self.requests.extract_if(.., |_, held| held.until <= now).map(|(_, held)| held).collect()
    }

    /// Removes all requests of this node's clients.
    pub fn take_all(&mut self) -> impl Iterator<Item = HeldRequest> {
        std::mem::take(&mut self.requests).into_values()
    }

    /// Whether an earlier request of the connection waits here.
    #[inline]
    pub fn has_request_before(&self, origin: Origin) -> bool {
        !self.requests.is_empty() && self.requests.range(origin.first_of_connection()..origin).next().is_some()
    }

    /// Whether a request of the connection waits here.
    pub fn has_connection_of(&self, origin: Origin) -> bool {
        let next = self.requests.range(origin.first_of_connection()..).next();
        next.is_some_and(|(next, _)| next.address == origin.address)
    }

    /// Removes the earlier requests of the connection.
    pub fn take_before(&mut self, origin: Origin) -> impl Iterator<Item = HeldRequest> {
        self.requests.extract_if(origin.first_of_connection()..origin, |_, _| true).map(|(_, held)| held)
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext, request_timeout: std::time::Duration) {
        let bytes: usize = self.forwards.iter().map(|held| held.request.describe().memory_bytes()).sum();
        assert_eq!(self.forwards_bytes, bytes, "the counted bytes differ from the sum of the peers' held requests");
        assert!(bytes <= UNCOMMITTED_BYTES_MAX, "the peers' held requests take {bytes} bytes, above the limit");
        for (origin, held) in &self.requests {
            assert_eq!(held.recipient.origin(), Some(*origin), "a request is held under another origin");
            assert!(
                held.recipient.waits_for_leader(),
                "{held:?} is held, although its client looks for the leader itself"
            );
            assert!(held.until <= held.deadline, "{held:?} is held beyond its deadline");
            turn.check_deadline("a held request", held.until, crate::limits::LEADER_AWAITED_MAX);
        }
        for held in &self.forwards {
            assert!(matches!(held.recipient, Recipient::Peer { .. }), "{held:?} is held for a peer");
            turn.check_term("a held request of a peer", held.term);
            turn.check_within("a held request of a peer", held.until, request_timeout / 2);
        }
        let times = self.forwards.iter().map(|held| held.until);
        assert!(times.is_sorted(), "the times of the peers' held requests descend: {:?}", self.forwards);
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn is_within_pass(&self) -> bool {
        self.passed.is_some()
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn forward_count(&self) -> usize {
        self.forwards.len()
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.requests.len() + self.forwards.len()
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::{IfNotLeading, Operation};

    use super::*;

    fn origin(slot: u32, sequence: u64) -> Origin {
        Origin::single(raftkv_interthread::events::ConnectionId { slot, generation: 1 }, sequence)
    }

    fn client(slot: u32, sequence: u64) -> Recipient {
        Recipient::Client(origin(slot, sequence), IfNotLeading::Forward)
    }

    fn delete() -> Request {
        Request::Write(Operation::Delete { key: "k".into() })
    }

    fn held(slot: u32, sequence: u64) -> HeldRequest {
        let (recipient, until) = (client(slot, sequence), Moment(sequence));
        HeldRequest { recipient, request: delete(), deadline: Moment(100), until }
    }

    fn recipients(requests: impl IntoIterator<Item = HeldRequest>) -> Vec<Recipient> {
        requests.into_iter().map(|held| held.recipient).collect()
    }

    #[test]
    fn a_request_that_comes_back_goes_on_before_later_ones_of_its_connection() {
        let mut waiting = LeaderlessQueue::default();
        for (slot, sequence) in [(1, 5), (2, 3), (1, 6), (1, 4)] {
            waiting.add(held(slot, sequence));
        }
        assert!(waiting.has_request_before(origin(1, 7)) && !waiting.has_request_before(origin(3, 1)));
        assert!(!waiting.has_request_before(origin(1, 3)), "it is the first");
        assert_eq!(recipients(waiting.take_some()), [client(1, 4), client(1, 5), client(1, 6), client(2, 3)]);
        assert!(waiting.is_empty() && !waiting.has_request_before(origin(1, 7)));
    }

    #[test]
    fn a_pass_returns_each_request_once_even_if_it_is_held_again() {
        let mut waiting = LeaderlessQueue::default();
        let count = 2 * TURN_REQUESTS_MAX as u64 + 1;
        (0..count).for_each(|sequence| waiting.add(held(1, sequence)));
        let mut passed = 0;
        loop {
            let some = waiting.take_some();
            if some.is_empty() {
                break;
            }
            passed += some.len() as u64;
            some.into_iter().for_each(|held| waiting.add(held));
        }
        assert_eq!(passed, count);
        assert_eq!(waiting.take_some().len(), TURN_REQUESTS_MAX, "the next pass begins");
    }

    #[test]
    fn requests_of_other_nodes_have_a_limit() {
        let mut waiting = LeaderlessQueue::default();
        let write = || Request::Write(Operation::Put { key: "k".into(), value: vec![0; 1 << 20].into() });
        let forward = || HeldForward { recipient: client(1, 1), term: Term(1), request: write(), until: Moment::ZERO };
        while waiting.has_capacity(&write()) {
            waiting.add_forward(forward());
        }
        let taken = waiting.take_forwards().len();
        assert!((1..=UNCOMMITTED_BYTES_MAX >> 20).contains(&taken), "{taken}");
        assert!(waiting.has_capacity(&write()));
    }

    #[test]
    fn the_first_request_of_a_connection_precedes_a_group_of_writes() {
        let mut waiting = LeaderlessQueue::default();
        waiting.add(held(1, 0));
        assert!(waiting.has_request_before(Origin { requests: 3, admitted: 3, ..origin(1, 1) }));
    }

    #[test]
    fn only_requests_past_their_time_expire() {
        let mut waiting = LeaderlessQueue::default();
        (1..=4).for_each(|sequence| waiting.add(held(1, sequence)));
        assert_eq!(recipients(waiting.take_expired(Moment(2))), [client(1, 1), client(1, 2)]);
        assert!(waiting.take_expired(Moment(2)).is_empty());
        assert_eq!(recipients(waiting.take_all()), [client(1, 3), client(1, 4)]);
    }
}
