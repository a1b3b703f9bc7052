//! Forwards requests to the leader. While there is no leader, this node holds the requests, and then sends them to the new leader
//! in their order.
//!
//! A request is repeated only if the other node certainly did nothing. But that node may serve later requests of the same connection:
//! a leader confirms a refusal like a read, and meanwhile appends the next writes. So these rules keep the order, whatever it does:
//!
//! 1. A repeat waits while another node has a later request of its connection (`Forwarder::take_released`).
//! 2. Once a request may have taken effect, no earlier request of its connection is repeated. It gets an error instead
//!    (`Forwarder::answer`).
//! 3. A write waits while a former leader may give back an earlier write of its connection (`Forwarder::is_overtaking`). That leader
//!    may be frozen. So after [`FORMER_LEADER_WAIT`], the write goes on, and the earlier one is never repeated.
//!
//! In these rules, an interleaved read counts as a write.
//!
//! | file | content |
//! |---|---|
//! | `pending` | the requests that wait for another node's reply |
//! | `queue` | the held requests |

pub(crate) mod pending;
pub(crate) mod queue;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use raftkv_api::access::Caller;
use raftkv_api::{CapacityLimit, ErrorCode, Reply, Request};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{Moment, NodeId, Random, Term};
use raftkv_interthread::events::ToNet;

use crate::cluster::ClusterState;
use crate::cluster::availability::{expects_leader, no_leader_reply, why_term_uncommitted};
use crate::context::TurnContext;
use crate::effects::{Effects, Recipient};
use crate::forwarding::pending::{PendingForward, PendingForwards};
use crate::forwarding::queue::{HeldForward, HeldRequest, LeaderlessQueue};
use crate::limits::LEADER_AWAITED_MAX;
use crate::reply::{self, LOG_NOT_APPLIED};
use crate::tick_plan::TickPlan;

/// How long later writes of a connection wait for a former leader's replies.
pub(crate) const FORMER_LEADER_WAIT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub struct Forwarder {
    pending: PendingForwards,
    /// Until this time, the leaders before this term may give back writes. `None`: no write at a former leader may be repeated.
    former_leaders: Option<(Term, Moment)>,
    /// It holds requests of other nodes only while `served_by` names no leader, or `may_lack_prefix` is set. Nothing else releases them.
    held: LeaderlessQueue,
    /// Requests in `held` may go on at the end of this turn.
    /// It stays set until a begun pass over `held` is complete.
    release_due: bool,
    /// The leader for which the waiting requests are prepared, and its term.
    /// If it names a leader, all forwarded reads are with that leader.
    served_by: (Term, Option<NodeId>),
    /// This node leads, and its state may lack a change of the prefix for Redis that an earlier leader has acknowledged.
    /// So it holds the requests that depend on that prefix, until it has applied an entry of its own term.
    may_lack_prefix: bool,
    /// The address of the last known leader.
    leader_address: Option<Arc<str>>,
    request_timeout: Duration,
}

impl Forwarder {
    /// See [`crate::ReplicaConfig::raft`] for the `seed`.
    pub fn new(seed: u64, request_timeout: Duration) -> Forwarder {
        Forwarder {
            // The upper half of the range is left for counting.
            pending: PendingForwards::new(Random::new(seed).next() >> 1),
            former_leaders: None,
            held: LeaderlessQueue::default(),
            release_due: false,
            served_by: (Term::ZERO, None),
            may_lack_prefix: false,
            leader_address: None,
            request_timeout,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.held.is_empty()
    }

    pub fn pending(&self) -> &PendingForwards {
        &self.pending
    }

    pub fn new_forward_id(&mut self) -> u64 {
        self.pending.new_forward_id()
    }

    /// Whether an earlier request of the same connection must go on first.
    #[inline]
    pub fn is_overtaking(&self, recipient: Recipient, request: &Request) -> bool {
        if self.held.is_empty() && self.former_leaders.is_none() {
            return false;
        }
        let Some(origin) = recipient.origin().filter(|_| !mutant(Guard::OlderWritesFirst)) else { return false };
        let is_write = request.is_write() || origin.is_interleaved;
        let awaits_write = |(term, _)| self.pending.awaits_write_before(origin, term);
        self.held.has_request_before(origin) || (is_write && self.former_leaders.is_some_and(awaits_write))
    }

    /// Sends the request to `to`, which leads in `term`.
    pub fn forward(
        &mut self,
        (to, term): (NodeId, Term),
        recipient: Recipient,
        mut request: Request,
        deadline: Moment,
        effects: &mut Effects,
    ) {
        if let Request::Script(call) = &mut request {
            Arc::make_mut(call).client = recipient.script_client();
        }
        let is_interleaved = recipient.is_interleaved();
        let is_write = request.is_write() || is_interleaved;
        let id = self.pending.add_forward(PendingForward {
            recipient,
            to,
            term,
            is_write,
            deadline,
            request: Some(request.clone()),
        });
        let caller = if mutant(Guard::CallerForwarded) { Caller::NODE } else { recipient.caller() };
        let redis_mark = recipient.redis_mark();
        effects.net.push(ToNet::Forward { to, id, term, caller, request, is_interleaved, redis_mark });
    }

    /// Holds a request until a leader is reachable, or answers it if the client should look elsewhere.
    pub fn hold(
        &mut self,
        turn: &TurnContext,
        recipient: Recipient,
        request: Request,
        deadline: Moment,
        effects: &mut Effects,
    ) {
        if recipient.waits_for_leader() && (self.may_lack_prefix || expects_leader(turn)) && turn.now < deadline {
            let until = deadline.min(turn.now + LEADER_AWAITED_MAX);
            self.held.add(HeldRequest { recipient, request, deadline, until });
        } else {
            effects.reply(recipient, unreachable_leader_reply(turn));
        }
    }

    /// Holds a request of another node while this leader hands over, or may lack the prefix for Redis.
    pub fn hold_forwarded(
        &mut self,
        turn: &TurnContext,
        recipient: Recipient,
        term: Term,
        request: Request,
        effects: &mut Effects,
    ) {
        if self.held.has_capacity(&request) {
            // The other node should still wait for the refusal.
            let until = turn.now + self.request_timeout / 2;
            self.held.add_forward(HeldForward { recipient, term, request, until });
        } else {
            turn.state.shared().refusals.count(CapacityLimit::Queues);
            let reply = reply::busy("too many requests wait for the next leader", None);
            effects.reply(recipient, reply);
        }
    }

    /// This node has certainly done nothing for the request, and leads no more. Another node that has forwarded the request
    /// holds it itself.
    pub fn hold_or_return(
        &mut self,
        turn: &TurnContext,
        recipient: Recipient,
        request: Request,
        effects: &mut Effects,
    ) {
        if recipient.origin().is_some() {
            self.hold(turn, recipient, request, turn.now + self.request_timeout, effects);
        } else {
            effects.reply(recipient, reply::request_returned(turn.cluster.id(), turn.cluster.leader()));
        }
    }

    /// Removes the held requests of other nodes.
    pub fn take_held_forwards(&mut self) -> VecDeque<HeldForward> {
        self.held.take_forwards()
    }

    #[inline]
    pub fn has_leader_changed(&self, cluster: &ClusterState) -> bool {
        self.served_by != cluster.raft().term_and_leader()
    }

    pub fn replace_leader(&mut self, TurnContext { cluster, state, .. }: &TurnContext) {
        let (term, leader) = cluster.raft().term_and_leader();
        self.may_lack_prefix = leader == Some(cluster.id()) && !state.has_applied_own_entry(cluster);
        self.served_by = (term, leader);
    }

    /// Whether the request must wait until this new leader knows the prefix for Redis.
    #[inline]
    pub fn awaits_prefix(&self, recipient: Recipient) -> bool {
        self.may_lack_prefix && recipient.redis_mark().depends_on_prefix()
    }

    /// Whether [`Forwarder::on_prefix_learned`] is due.
    #[inline]
    pub fn has_learned_prefix(&self, turn: &TurnContext) -> bool {
        self.may_lack_prefix && turn.state.has_applied_own_entry(&turn.cluster)
    }

    /// Releases the held requests of own clients. The caller routes those of other nodes.
    pub fn on_prefix_learned(&mut self) {
        self.may_lack_prefix = false;
        self.release_held();
    }

    /// Notes the leader's address. Returns the previous address, if it differs.
    pub fn replace_leader_address(&mut self, address: &Arc<str>) -> Option<Arc<str>> {
        self.leader_address.replace(Arc::clone(address)).filter(|old| old != address)
    }

    /// Redirects the waiting requests to `leader`.
    pub fn on_new_leader(&mut self, turn: &TurnContext, leader: (NodeId, Term), effects: &mut Effects) {
        // A leader that has handed over was heard until now, and still answers the requests that it has got.
        self.give_up_on_silent_leader(turn, turn.cluster.raft().election_timeout_min(), effects);
        let (_, term) = leader;
        self.former_leaders = self.pending.awaits_writes(term).then_some((term, turn.now + FORMER_LEADER_WAIT));
        for forward in self.pending.take_reads_not_for(leader) {
            self.repeat(turn, forward, effects);
        }
        self.release_held();
    }

    #[inline]
    pub fn is_release_due(&self) -> bool {
        self.release_due
    }

    /// Removes the held requests that go on in this turn.
    pub fn take_released(&mut self) -> Vec<HeldRequest> {
        let mut released = self.held.take_some();
        self.release_due = !released.is_empty();
        let may_be_overtaken = |held: &mut HeldRequest| {
            held.recipient.origin().is_some_and(|origin| self.pending.has_request_after(origin))
                && !mutant(Guard::RepeatsKeepOrder)
        };
        released.extract_if(.., may_be_overtaken).for_each(|held| self.held.add(held));
        released
    }

    /// Answers the writes that are with a former leader, if this node has not heard it for `silence`. A frozen leader keeps its
    /// connections, so the client would wait for the whole timeout.
    fn give_up_on_silent_leader(&mut self, turn: &TurnContext, silence: Duration, effects: &mut Effects) {
        let (term, leader) = turn.cluster.raft().term_and_leader();
        let is_silent =
            |id: NodeId| turn.cluster.peers().get(&id).is_some_and(|peer| turn.now.since(peer.heard_at()) >= silence);
        let is_lost = |forward: &PendingForward| {
            forward.is_write && (forward.term, Some(forward.to)) != (term, leader) && is_silent(forward.to)
        };
        for forward in self.pending.take_forwards_if(is_lost) {
            self.fail(forward, "that node has stopped answering", &turn.cluster, effects);
        }
    }

    /// All held requests may go on at the end of this turn, or of the next ones.
    pub fn release_held(&mut self) {
        self.release_due = true;
        self.held.begin_pass();
    }

    /// If the turn has left held requests that may go on, the next turn follows at once.
    #[inline]
    pub fn plan_ticks(&self, turn: &TurnContext, plan: &mut TickPlan) {
        let is_due = !self.held.is_empty() && (self.release_due || self.has_learned_prefix(turn));
        plan.tick_at(is_due.then_some(turn.now));
    }

    /// Answers the requests that have waited too long, and tries the others again.
    pub fn tick(&mut self, turn: &TurnContext, effects: &mut Effects) {
        self.give_up_on_silent_leader(turn, LEADER_AWAITED_MAX, effects);
        if let Some((term, _)) = self.former_leaders.take_if(|(_, until)| turn.now >= *until) {
            self.pending.forbid_repeats_of_writes(term);
        }
        if self.held.is_empty() {
            return;
        }
        for held in self.held.take_expired(turn.now) {
            effects.reply(held.recipient, unreachable_leader_reply(turn));
        }
        // A hand-over ends by itself, but a new leader can wait long for its first commit.
        while self.may_lack_prefix
            && let Some(held) = self.held.take_expired_forward(turn.now)
        {
            effects.reply(held.recipient, unreachable_leader_reply(turn));
        }
        let leader = turn.cluster.raft().term_and_leader().1;
        let may_forward = leader.is_some_and(|leader| !turn.cluster.peers().has_no_link(leader));
        self.release_due |= may_forward || !expects_leader(turn);
    }

    /// The reply of the node to which this one has forwarded a request.
    pub fn on_reply(&mut self, turn: &TurnContext, (from, id): (NodeId, u64), mut reply: Reply, effects: &mut Effects) {
        let Some(forward) = self.pending.take_forward(from, id) else { return };
        let is_read = !forward.is_write || forward.recipient.is_interleaved();
        if is_read && reply.result.as_ref().is_err_and(|error| error.code == ErrorCode::OutcomeUnknown) {
            // The leader's net thread does not know whether a routine only reads.
            reply = reply::busy("the leader's link to this node has no room for the answer", reply.leader);
        }
        let is_refused = reply.result.as_ref().is_err_and(|error| {
            matches!(error.code, ErrorCode::NoLeader | ErrorCode::NotLeader | ErrorCode::ShuttingDown)
        });
        if is_refused && forward.request.is_some() && turn.now < forward.deadline && !turn.cluster.is_draining() {
            self.repeat(turn, forward, effects);
        } else {
            let reply = Reply { leader: reply.leader.or_else(|| turn.cluster.leader()), ..reply };
            self.answer(forward.recipient, reply, effects);
        }
    }

    /// This node could not forward the request at all. A later one of its connection may have gone out since.
    pub fn on_unsent(&mut self, cluster: &ClusterState, (to, id): (NodeId, u64), reply: Reply, effects: &mut Effects) {
        if let Some(forward) = self.pending.take_forward(to, id) {
            self.answer(forward.recipient, Reply { leader: cluster.leader(), ..reply }, effects);
        }
    }

    /// The link to or from `peer` broke. Its replies to forwarded requests are lost, so the outcome of a write is unknown.
    pub fn on_replies_lost(&mut self, turn: &TurnContext, peer: NodeId, effects: &mut Effects) {
        for forward in self.pending.take_forwards_to(peer) {
            if forward.is_write || turn.cluster.is_draining() {
                self.fail(forward, "the connection to it broke", &turn.cluster, effects);
            } else {
                self.repeat(turn, forward, effects);
            }
        }
    }

    /// Gives a forwarded request its reply. Unless that reply is `busy`, no earlier request of the connection is repeated.
    fn answer(&mut self, recipient: Recipient, reply: Reply, effects: &mut Effects) {
        if let Some(origin) = recipient.origin().filter(|_| !mutant(Guard::RepeatsKeepOrder)) {
            if !reply.result.as_ref().is_err_and(|error| error.code == ErrorCode::Busy) {
                self.pending.forbid_repeats_before(origin);
                for held in self.held.take_before(origin) {
                    effects.reply(held.recipient, reply::overtaken(reply.leader.clone()));
                }
            }
            if self.held.has_connection_of(origin) {
                self.release_held();
            }
        }
        effects.reply(recipient, reply);
    }

    fn fail(&mut self, forward: PendingForward, why: &str, cluster: &ClusterState, effects: &mut Effects) {
        self.answer(forward.recipient, forward.failure(why, cluster), effects);
    }

    /// Sends a forwarded request again, at its position among those that are held. If this node knows no other leader yet, the
    /// request waits for the next tick.
    fn repeat(&mut self, turn: &TurnContext, forward: PendingForward, effects: &mut Effects) {
        let PendingForward { recipient, to, term, request: Some(request), deadline, .. } = forward else {
            return self.fail(forward, "another node leads now", &turn.cluster, effects);
        };
        let view = turn.cluster.raft().view();
        self.hold(turn, recipient, request, deadline, effects);
        if view.leader.is_some() && (view.leader, view.term) != (Some(to), term) {
            self.release_held();
        }
    }

    /// Answers the forwarded requests whose deadline is `cutoff` or earlier.
    pub fn expire(&mut self, cluster: &ClusterState, cutoff: Moment, why: &str, effects: &mut Effects) {
        for forward in self.pending.take_forwards_if(|forward| forward.deadline <= cutoff) {
            self.fail(forward, why, cluster, effects);
        }
    }

    /// Refuses the held requests, because the node stops.
    pub fn give_up_held(&mut self, cluster: &ClusterState, effects: &mut Effects) {
        let of_peers = self.held.take_forwards().into_iter().map(|held| held.recipient);
        for recipient in self.held.take_all().map(|held| held.recipient).chain(of_peers) {
            effects.reply(recipient, reply::shutting_down(cluster.id(), cluster.leader()));
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        self.pending.check_invariants(turn, self.request_timeout);
        self.held.check_invariants(turn, self.request_timeout);
        if let (term, Some(_)) = self.served_by {
            let is_awaited = self.former_leaders.is_some() || !self.pending.awaits_writes(term);
            assert!(is_awaited, "a former leader may give back a write, but later writes do not wait for it");
        }
        let (count, leader) = (self.held.forward_count(), self.served_by.1);
        let may_hold = leader.is_none() || self.may_lack_prefix;
        assert!(count == 0 || may_hold, "{count} requests of peers are held, although {leader:?} leads");
        assert!(self.release_due || !self.held.is_within_pass(), "a pass over the held requests has stopped halfway");
        self.check_leader_state(turn);
    }

    /// Checks the state that belongs to one leader.
    #[cfg(any(test, feature = "mutants"))]
    fn check_leader_state(&self, turn: &TurnContext) {
        let (term, leader) = self.served_by;
        turn.check_term("the leader of the waiting requests", term);
        if let Some((awaited_term, until)) = self.former_leaders {
            turn.check_deadline("the wait for former leaders", until, FORMER_LEADER_WAIT);
            assert!(
                leader.is_none() || awaited_term == term,
                "term {term} awaits the leaders before term {awaited_term}"
            );
        }
        if let Some(leader) = leader {
            let stale =
                self.pending.iter().find(|forward| !forward.is_write && (forward.to, forward.term) != (leader, term));
            assert!(stale.is_none(), "{stale:?} waits for a former leader, although node {leader} leads term {term}");
        }
        let leads = leader == Some(turn.cluster.id());
        assert!(leads || !self.may_lack_prefix, "this node waits for the prefix, although {leader:?} leads");
        if leads && !self.may_lack_prefix && !self.has_leader_changed(&turn.cluster) {
            let applied = turn.state.applied();
            assert!(
                turn.state.has_applied_own_entry(&turn.cluster),
                "the leader of term {term} trusts the prefix of entry {applied}"
            );
        }
    }

    /// Asserts that routing this request now keeps the order of its connection. `is_repeat` is true if this node has forwarded the
    /// request before. The check skips the requests of peers.
    #[cfg(any(test, feature = "mutants"))]
    pub fn check_order(&self, cluster: &ClusterState, recipient: Recipient, request: &Request, is_repeat: bool) {
        let Some(origin) = recipient.origin().filter(|_| raftkv_base::guard::asserting()) else { return };
        let sibling =
            |forward: &PendingForward| forward.recipient.origin().filter(|other| other.address == origin.address);
        debug_assert!(
            !self.has_leader_changed(cluster),
            "{origin:?} goes on before the requests for {:?}",
            self.served_by
        );
        debug_assert!(!self.held.has_request_before(origin), "{origin:?} overtakes a held request of its connection");
        if is_repeat {
            let later = self.pending.iter().find(|forward| sibling(forward).is_some_and(|other| other > origin));
            debug_assert!(later.is_none(), "{origin:?} is repeated behind {later:?}");
        }
        if request.is_write() || origin.is_interleaved {
            let at_former_leaders = self.pending.iter().take_while(|forward| forward.term < cluster.term());
            let mut repeatable = at_former_leaders.filter(|forward| forward.is_write && forward.request.is_some());
            let earlier = repeatable.find(|forward| sibling(forward).is_some_and(|other| other < origin));
            debug_assert!(earlier.is_none(), "{origin:?} overtakes {earlier:?}, which a former leader may give back");
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.pending.iter().len() + self.held.request_count()
    }

    /// Whether held requests wait only for the next turn.
    #[cfg(any(test, feature = "mutants"))]
    pub fn has_released(&self) -> bool {
        self.release_due && !self.held.is_empty()
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_idle(&self) {
        assert_eq!(self.former_leaders, None, "an idle node waits for former leaders");
    }
}

fn unreachable_leader_reply(turn: &TurnContext) -> Reply {
    match turn.cluster.leader() {
        Some(leader) if leader.id != turn.cluster.id() => reply::leader_unreachable(turn.cluster.id(), leader),
        Some(leader) if !turn.state.has_applied_own_entry(&turn.cluster) => {
            let why = why_term_uncommitted(turn).map_or(LOG_NOT_APPLIED.to_string(), |problem| problem.to_string());
            reply::busy(&format!("nothing was done: {why}"), Some(leader))
        }
        _ => no_leader_reply(turn),
    }
}
