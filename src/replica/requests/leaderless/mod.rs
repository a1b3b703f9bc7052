//! Requests across a change of the leader: this node holds them while there is none, and sends them to the new one in
//! their order. `queue` has the rules.
//!
//! A request is repeated only if the other node certainly did nothing, and can't accept later requests of the same
//! connection for its term any more.

pub(crate) mod queue;

use std::time::Duration;

use raftkv_api::{CapacityLimit, ErrorCode, Reply, Request};
use raftkv_base::limits::LEADER_AWAITED_MAX;
use raftkv_base::{Moment, NodeId, Role, Term};

use self::queue::{HeldForward, HeldRequest};
use super::in_progress::{PendingForward, Waiter};
use super::reply;
use crate::{Effects, Replica};

impl Replica {
    /// Whether a leader will soon be known, as far as this node can tell. Longer waits have other causes than an election,
    /// and the client should hear of them.
    fn expects_leader(&self, now: Moment) -> bool {
        let leaderless = self.leaderless_since.map_or(Duration::ZERO, |since| now.since(since));
        leaderless < LEADER_AWAITED_MAX
            && self.raft.role() != Role::Uncounted
            && !self.awaits_a_cluster()
            && !self.is_stuck()
            && !self.lacks_snapshot()
    }

    /// Holds a request that has nowhere to go, or answers it if the client should look elsewhere.
    pub fn hold(&mut self, now: Moment, waiter: Waiter, request: Request, deadline: Moment, effects: &mut Effects) {
        if waiter.waits_for_leader() && self.expects_leader(now) && now < deadline {
            let until = deadline.min(now + LEADER_AWAITED_MAX);
            self.held.add(HeldRequest { waiter, request, deadline, until });
        } else {
            reply::answer(waiter, self.nowhere_to_go(now), &mut effects.net);
        }
    }

    fn nowhere_to_go(&self, now: Moment) -> Reply {
        match self.leader() {
            Some(leader) if leader.id != self.id => reply::leader_unreachable(self.id, leader),
            _ => self.no_leader(now),
        }
    }

    /// Holds a request of another node while this leader hands over.
    pub fn hold_forwarded(&mut self, waiter: Waiter, term: Term, request: Request, effects: &mut Effects) {
        match self.held.has_room(&request) {
            true => self.held.add_forward(HeldForward { waiter, term, request }),
            false => {
                self.served.refusals.count(CapacityLimit::Queues);
                let reply = reply::busy("too many requests wait for the next leader", None);
                reply::answer(waiter, reply, &mut effects.net);
            }
        }
    }

    /// This node took requests in this turn, and can't serve them any more.
    pub fn hold_stale(&mut self, now: Moment, effects: &mut Effects) {
        if self.admitted.writes.is_empty() && self.admitted.reads.is_empty() {
            return;
        }
        let view = self.raft.view();
        let leads_in = (view.leader == Some(self.id)).then_some(view.term);
        for (waiter, request) in self.admitted.take_stale(leads_in) {
            self.hold_or_return(now, waiter, request, effects);
        }
    }

    /// This node has certainly done nothing for the request, and leads no more. Another node that has forwarded the request
    /// holds it itself.
    pub fn hold_or_return(&mut self, now: Moment, waiter: Waiter, request: Request, effects: &mut Effects) {
        if waiter.origin().is_some() {
            self.hold(now, waiter, request, now + self.request_timeout, effects);
        } else {
            reply::answer(waiter, reply::request_returned(self.id, self.leader()), &mut effects.net);
        }
    }

    /// If the leader has changed: the requests that waited for it go on, before all newer ones.
    pub fn follow_new_leader(&mut self, now: Moment, effects: &mut Effects) {
        let current = self.raft.term_and_leader();
        if current == self.served_by {
            return; // this happens with nearly every request
        }
        let (_, before) = std::mem::replace(&mut self.served_by, current);
        let view = self.raft.view();
        if !self.raft.is_handing_over() {
            // This node leads again, or will never lead in their term. The others learn that in the order of the requests.
            for HeldForward { waiter, term, request } in self.held.take_forwards() {
                self.on_forwarded(now, waiter, term, request, effects);
            }
        }
        if before == Some(self.id) && view.role != Role::Leader {
            // The new leader may answer later reads of these connections before this node has applied the index.
            for (waiter, request) in self.waiting.take_own_reads() {
                self.hold_or_return(now, waiter, request, effects);
            }
        }
        let Some(leader) = view.leader else { return };
        self.notice_leader(effects);
        // A leader that has handed over was heard until now, and still answers what it has got.
        self.give_up_on_silent_leader(now, self.raft.election_timeout_min(), effects);
        self.held.on_new_leader(now, self.waiting.writes_not_for((leader, view.term)));
        for forward in self.waiting.take_reads_not_for((leader, view.term)) {
            self.repeat(now, forward, effects);
        }
        self.release_held();
    }

    /// Answers the writes that are with a former leader, if this node has not heard it for `silence`. A frozen leader keeps its
    /// connections, so the client would wait for the whole timeout.
    fn give_up_on_silent_leader(&mut self, now: Moment, silence: Duration, effects: &mut Effects) {
        let (term, leader) = self.raft.term_and_leader();
        let is_silent = |id: NodeId| self.peers.get(&id).is_some_and(|peer| now.since(peer.heard_at) >= silence);
        let is_lost = |forward: &PendingForward| {
            forward.is_write && (forward.term, Some(forward.to)) != (term, leader) && is_silent(forward.to)
        };
        for forward in self.waiting.take_forwards_if(is_lost) {
            self.on_settled(&forward);
            let reply = reply::forward_failed(true, "that node has stopped answering", self.leader());
            reply::answer(forward.waiter, reply, &mut effects.net);
        }
    }

    /// All held requests may go on at the end of this turn, or of the next ones.
    pub fn release_held(&mut self) {
        self.release_due = true;
        self.held.begin_pass();
    }

    /// At the end of each turn: held requests go on if something has changed for them.
    pub fn maybe_release(&mut self, now: Moment, effects: &mut Effects) {
        self.follow_new_leader(now, effects);
        if !self.release_due {
            return;
        }
        let some = self.held.take_some();
        self.release_due = !some.is_empty();
        for HeldRequest { waiter, request, deadline, .. } in some {
            self.admit(now, waiter, request, deadline, effects);
        }
    }

    /// Whether the turn had no time for some of the held requests.
    pub fn has_more_to_release(&self) -> bool {
        self.release_due && !self.held.is_empty()
    }

    /// With each tick: answers the requests that have waited too long, and tries the others again.
    pub fn tend_held(&mut self, now: Moment, effects: &mut Effects) {
        self.give_up_on_silent_leader(now, LEADER_AWAITED_MAX, effects);
        if self.held.maybe_give_up_elsewhere(now) {
            self.waiting.repeat_no_writes();
        }
        if self.held.is_empty() {
            return;
        }
        for held in self.held.take_expired(now) {
            reply::answer(held.waiter, self.nowhere_to_go(now), &mut effects.net);
        }
        let leader = self.raft.term_and_leader().1;
        let may_go_on = leader.is_some_and(|leader| !self.has_no_link(leader));
        self.release_due |= may_go_on || !self.expects_leader(now);
    }

    /// The answer of the node to which this one has forwarded a request.
    pub fn on_forward_reply(
        &mut self,
        now: Moment,
        (from, id): (NodeId, u64),
        mut reply: Reply,
        effects: &mut Effects,
    ) {
        self.on_heard(now, from);
        self.follow_new_leader(now, effects);
        let Some(forward) = self.waiting.take_forward(from, id) else {
            return self.on_member_answer((from, id), reply, effects);
        };
        if !forward.is_write && reply.result.as_ref().is_err_and(|error| error.code == ErrorCode::OutcomeUnknown) {
            // The leader's net thread does not know whether a routine only reads.
            reply = reply::busy("the leader's link to this node has no room for the answer", reply.leader);
        }
        let is_refused = reply.result.as_ref().is_err_and(|error| {
            matches!(error.code, ErrorCode::NoLeader | ErrorCode::NotLeader | ErrorCode::ShuttingDown)
        });
        if is_refused && forward.is_write && !self.held.knows_elsewhere() {
            // The other node leads no more, and this one may not have heard of it yet.
            self.held.on_new_leader(now, self.waiting.writes_not_for((self.id, Term::ZERO)));
        }
        let is_next = self.on_settled(&forward);
        if is_refused && is_next && forward.request.is_some() && now < forward.deadline && !self.is_draining() {
            self.repeat(now, forward, effects);
        } else {
            if let Some(origin) = forward.waiter.origin().filter(|_| !forward.is_write && !is_refused) {
                self.waiting.on_read_answered(origin);
            }
            let reply = Reply { leader: reply.leader.or_else(|| self.leader()), ..reply };
            reply::answer(forward.waiter, reply, &mut effects.net);
        }
    }

    /// This node could not forward the request at all. A later one of its connection may have gone out since.
    pub fn on_unsent(&mut self, (to, id): (NodeId, u64), reply: Reply, effects: &mut Effects) {
        if let Some(forward) = self.waiting.take_forward(to, id) {
            self.on_settled(&forward);
            reply::answer(forward.waiter, Reply { leader: self.leader(), ..reply }, &mut effects.net);
        }
    }

    /// The link to `peer` broke. Its answers to forwarded requests are lost, so the outcome of a write is unknown.
    pub fn on_forwards_lost(&mut self, now: Moment, peer: NodeId, effects: &mut Effects) {
        self.follow_new_leader(now, effects);
        for forward in self.waiting.take_forwards_to(peer) {
            self.on_settled(&forward);
            if forward.is_write || self.is_draining() {
                let reply = reply::forward_failed(forward.is_write, "the connection to it broke", self.leader());
                reply::answer(forward.waiter, reply, &mut effects.net);
            } else {
                self.repeat(now, forward, effects);
            }
        }
    }

    /// A forwarded request is back. Returns whether no earlier write of its connection is still away. If none is away at all,
    /// the later ones go on at the end of the turn.
    fn on_settled(&mut self, forward: &PendingForward) -> bool {
        let origin = forward.waiter.origin().filter(|_| forward.is_write && self.held.knows_elsewhere());
        let is_next = origin.is_none_or(|origin| self.held.on_answered(origin));
        if origin.is_some() && !self.held.knows_elsewhere() {
            self.release_held();
        }
        is_next
    }

    /// Sends a forwarded request again, in its place among those that are held. If this node knows no other leader yet, the
    /// request waits for the next tick.
    fn repeat(&mut self, now: Moment, forward: PendingForward, effects: &mut Effects) {
        let PendingForward { waiter, to, term, request, deadline, is_write } = forward;
        let Some(request) = request else {
            let reply = reply::forward_failed(is_write, "another node leads now", self.leader());
            return reply::answer(waiter, reply, &mut effects.net);
        };
        let view = self.raft.view();
        self.hold(now, waiter, request, deadline, effects);
        if view.leader.is_some() && (view.leader, view.term) != (Some(to), term) {
            self.release_held();
        }
    }
}
