//! Step 3: passes each request along its [`Route`].
//!
//! | step | for an own client | for a request from a peer |
//! |---|---|---|
//! | check the login | `on_request` | `on_forwarded` |
//! | answer what needs no leader | `route` | `route_forwarded` |
//! | choose the node that serves it | `hold_or_choose_node` | `accept_in_term`: this node, or none |
//! | on the leader, choose the component | `accept`, in `accepting` | the same |
//! | move the request there | `enqueue` | the same |
//!
//! For an own client, the first two steps run once. A request that was held for a leader repeats the later steps, so these have the
//! checks that depend on the role of this node. A held request from a peer repeats all steps.
//!
//! The router computes the route once. The route borrows from the request, so the steps in the middle can't move it. They
//! return its [`Destination`].

use std::ops::ControlFlow;

use raftkv_api::{Error, ErrorCode, Handling, IfNotLeading, Reply, Request};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{Moment, NodeId, Role, Step, Term};
use raftkv_interthread::events::{Origin, ReplyAddress};

use crate::access::ArrivalRefusal;
use crate::cluster::availability::{can_confirm_login, no_leader_reply, why_no_member};
use crate::coordination::Replica;
use crate::effects::{Effects, Recipient};
use crate::reply;
use crate::route::{BackupRoute, ClusterRoute, Decision, MembersRoute, ReadRoute, Route, decide};
use crate::scripts::refuse_script;
use crate::snapshots::freeze::why_no_image;
use crate::watches::refusal_of_poll;
use crate::writes::proposal::Proposal;

/// The queue in which a request waits.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub(super) enum Destination {
    /// The request needs no queue: it has its answer, or a component has copied the parts that it needs.
    Done,
    /// The writes of this turn. This node leads in the given term.
    Proposals(Term),
    /// The same in a cluster with users or quotas: see [`Proposal::undivided`].
    UndividedProposals(Term),
    /// The reads that a majority must confirm for this leader.
    LeaderReads,
    /// The reads that the leader must confirm for this follower.
    FollowerReads,
    /// The requests that this node forwards to the given leader, for the given term.
    Forwards(NodeId, Term),
    /// The requests that wait until this node can reach a leader.
    Held,
}

impl Replica {
    /// Takes a request of this node's own client.
    pub(super) fn on_request(
        &mut self,
        origin: Origin,
        request: Request,
        if_not_leading: IfNotLeading,
        effects: &mut Effects,
    ) {
        let recipient = Recipient::Client(origin, if_not_leading);
        if let Some(gate) = &self.login_demand
            && let Err(refusal) = gate.check(&self.turn, recipient, &request)
        {
            return self.refuse_at_arrival(recipient, refusal, effects);
        }
        if self.access.is_in_use()
            && let Err(refusal) = self.access.check_at_arrival(&self.turn, &mut self.auditor, origin, &request)
        {
            return self.refuse_at_arrival(recipient, refusal, effects);
        }
        self.route(recipient, request, effects);
    }

    /// Takes a request that another node has forwarded to the leader of `term`.
    pub(super) fn on_forwarded(&mut self, recipient: Recipient, term: Term, request: Request, effects: &mut Effects) {
        self.follow_new_leader(effects);
        if let Some(gate) = &self.login_demand
            && let Err(refusal) = gate.check(&self.turn, recipient, &request)
        {
            return self.refuse_at_arrival(recipient, refusal, effects);
        }
        // A request about this node passes neither the log nor a confirmed read, so no later step checks its rights.
        if request.describe().handling == Handling::AboutNode
            && let Err(refusal) = self.access.enforce(&self.turn.state, recipient, &request)
        {
            return self.refuse_at_arrival(recipient, refusal, effects);
        }
        self.route_forwarded(recipient, term, request, effects);
    }

    #[cold]
    fn refuse_at_arrival(&mut self, recipient: Recipient, refusal: Error, effects: &mut Effects) {
        match self.access.refusal_at_arrival(&self.turn, recipient.caller(), refusal) {
            ArrivalRefusal::Final(refusal) => effects.reply(recipient, self.turn.cluster.reply(Err(refusal))),
            ArrivalRefusal::Unconfirmed(refusal) => {
                self.verdicts.refuse_when_current(&mut self.turn, recipient, refusal, &mut effects.raft)
            }
        }
    }

    /// Routes a request of this node's own client.
    fn route(&mut self, recipient: Recipient, request: Request, effects: &mut Effects) {
        let route = match Route::of(&request) {
            Route::Status(route) => return self.serve_status(recipient, route, effects),
            _ if self.turn.cluster.is_draining() => return self.refuse_while_stopping(recipient, effects),
            Route::Node(route) => return self.serve_node(recipient, route, effects),
            Route::Cluster(route) => route,
        };
        if self.answer_without_leader(recipient, route, &request, effects).is_break() {
            return;
        }
        let destination = self.hold_or_choose_node(recipient, route, &request, effects);
        self.enqueue(destination, recipient, request, self.turn.now + self.request_timeout, effects);
    }

    /// Returns `Break` if this node has answered a request that usually needs the leader. Mostly that answer is a refusal.
    #[inline(always)]
    fn answer_without_leader(
        &mut self,
        recipient: Recipient,
        route: ClusterRoute<'_>,
        request: &Request,
        effects: &mut Effects,
    ) -> ControlFlow<()> {
        match route {
            ClusterRoute::Script(_) if !self.scripts.are_on() => refuse_script(&self.turn.cluster, recipient, effects),
            ClusterRoute::Read(ReadRoute::Backup(image @ BackupRoute::EtcdImage { may_be_stale: true, .. })) => {
                self.serve_stale_image(recipient, request, image, effects)
            }
            ClusterRoute::Read(ReadRoute::Backup(backup)) => match why_no_image(&self.turn.cluster) {
                Some(why) => {
                    effects.reply(recipient, Reply::refused(ErrorCode::NoSnapshot, why, self.turn.cluster.leader()))
                }
                None if !holds(Guard::ImageWaitsLikeRead) => self.serve_backup(recipient, backup, effects),
                None => return ControlFlow::Continue(()),
            },
            // The watch engines serve the polls that wait. Such a poll comes here only if its engine can't serve it, and
            // is then refused, or answered like a read.
            ClusterRoute::Read(ReadRoute::Changes | ReadRoute::WatchSet) if request.describe().wait().is_some() => {
                match refusal_of_poll(&self.turn) {
                    Some(refusal) => effects.reply(recipient, refusal),
                    None => return ControlFlow::Continue(()),
                }
            }
            _ => return ControlFlow::Continue(()),
        }
        ControlFlow::Break(())
    }

    /// Routes a request that another node has forwarded to the leader of `term`.
    ///
    /// A status is served in every state. The hand-over comes before the stop, because a leader hands over as it stops, and its
    /// successor can still serve the request.
    fn route_forwarded(&mut self, recipient: Recipient, term: Term, request: Request, effects: &mut Effects) {
        let is_handing_over =
            self.turn.cluster.raft().is_handing_over() && self.turn.cluster.raft().term_and_leader().0 == term;
        match Route::of(&request) {
            Route::Status(route) => self.serve_status(recipient, route, effects),
            Route::Cluster(ClusterRoute::Members(MembersRoute::Transfer { to })) if is_handing_over => {
                self.join_transfer(recipient, to, effects)
            }
            _ if is_handing_over => self.forwarder.hold_forwarded(&self.turn.state, recipient, term, request, effects),
            _ if self.turn.cluster.is_draining() => self.refuse_while_stopping(recipient, effects),
            route if !route.is_open_to_peers() => {
                effects.reply(recipient, reply::only_for_own_clients(self.turn.cluster.leader()))
            }
            Route::Node(route) => self.serve_node(recipient, route, effects),
            Route::Cluster(route) => {
                let destination = self.accept_in_term(term, recipient, route, &request, effects);
                self.enqueue(destination, recipient, request, self.turn.now + self.request_timeout, effects);
            }
        }
    }

    #[cold]
    fn refuse_while_stopping(&self, recipient: Recipient, effects: &mut Effects) {
        effects.reply(recipient, reply::shutting_down(self.turn.cluster.id(), self.turn.cluster.leader()))
    }

    /// Moves the request into its queue. A forwarded or held request gets an answer by `deadline`.
    #[inline(always)]
    fn enqueue(
        &mut self,
        destination: Destination,
        recipient: Recipient,
        request: Request,
        deadline: Moment,
        effects: &mut Effects,
    ) {
        match destination {
            Destination::Done => {}
            Destination::Proposals(term) => self.proposer.add(Proposal::new(term, recipient, request)),
            Destination::UndividedProposals(term) => self.proposer.add(Proposal::undivided(term, recipient, request)),
            Destination::LeaderReads => self.reads.add_as_leader(recipient, request),
            Destination::FollowerReads => self.reads.add_as_follower(recipient, request),
            Destination::Forwards(leader, term) => {
                self.forwarder.forward((leader, term), recipient, request, deadline, effects)
            }
            Destination::Held => self.forwarder.hold(&self.turn, recipient, request, deadline, effects),
        }
    }

    /// Accepts a forwarded request only if this node leads in the term for which it was sent. A late request could
    /// otherwise take effect after newer requests of the same client.
    #[inline(always)]
    fn accept_in_term(
        &mut self,
        term: Term,
        recipient: Recipient,
        route: ClusterRoute<'_>,
        request: &Request,
        effects: &mut Effects,
    ) -> Destination {
        let (own_term, _) = self.turn.cluster.raft().term_and_leader();
        if self.turn.cluster.lacks_snapshot() {
            refuse(recipient, no_leader_reply(&self.turn), effects)
        } else if self.turn.cluster.raft().role() == Role::Leader
            && (own_term == term || !holds(Guard::ForwardInItsTerm))
        {
            self.accept(own_term, recipient, route, request, effects)
        } else {
            refuse(recipient, reply::forwarded_too_late(self.turn.cluster.leader()), effects)
        }
    }

    /// Routes a request that was held for a leader. It keeps its `deadline`.
    pub(super) fn route_again(
        &mut self,
        recipient: Recipient,
        request: Request,
        deadline: Moment,
        effects: &mut Effects,
    ) {
        let destination = self.hold_or_choose_node(recipient, ClusterRoute::of_held(&request), &request, effects);
        self.enqueue(destination, recipient, request, deadline, effects);
    }

    /// If earlier requests of its connection are held, the request waits behind them.
    #[inline(always)]
    fn hold_or_choose_node(
        &mut self,
        recipient: Recipient,
        route: ClusterRoute<'_>,
        request: &Request,
        effects: &mut Effects,
    ) -> Destination {
        self.follow_new_leader(effects);
        if self.forwarder.is_overtaking(recipient, request) {
            return Destination::Held;
        }
        if recipient.takes_any_node() && self.turn.cluster.awaits_data() {
            // The leader may answer a confirmation before the next tick. A new token would then seem to be wrong.
            self.turn.state.publish_users_state(&self.turn.cluster);
            self.forward_follower_reads(effects);
        }
        self.choose_node(recipient, route, request, effects)
    }

    /// Chooses the node that serves a request of an own client. The request comes before all held ones of its connection.
    #[inline(always)]
    fn choose_node(
        &mut self,
        recipient: Recipient,
        route: ClusterRoute<'_>,
        request: &Request,
        effects: &mut Effects,
    ) -> Destination {
        // These two are answered here whoever leads, so the refusals below don't apply to them.
        match route {
            ClusterRoute::Members(MembersRoute::Transfer { to }) if self.turn.cluster.raft().is_handing_over() => {
                self.join_transfer(recipient, to, effects);
                return Destination::Done;
            }
            ClusterRoute::Read(ReadRoute::Login(credentials)) if !can_confirm_login(&self.turn.cluster) => {
                self.serve_unconfirmed_login(recipient, credentials, effects);
                return Destination::Done;
            }
            _ => {}
        }
        let view = self.turn.cluster.raft().view();
        if view.role == Role::Leader && self.turn.cluster.lacks_snapshot() {
            return refuse(recipient, no_leader_reply(&self.turn), effects);
        }
        if let Some(why) = why_no_member(&self.turn.cluster) {
            return refuse(recipient, Reply::refused(ErrorCode::NoLeader, why, None), effects);
        }
        // The rule matters only on a follower, but its errors hold for a leader too.
        let if_not_leading = match self.rule_for_follower(recipient, route) {
            Ok(rule) => rule,
            Err(error) => return refuse(recipient, self.turn.cluster.reply(Err(error)), effects),
        };
        match decide(view.role, self.turn.cluster.leader_in(&view), if_not_leading) {
            Decision::Accept => self.accept(view.term, recipient, route, request, effects),
            Decision::ReadHere => {
                Step::Admitted.pass(format_args!("{recipient:?}"));
                Destination::FollowerReads
            }
            Decision::Forward(leader) if self.turn.cluster.peers().has_no_link(leader.id) => Destination::Held,
            Decision::Forward(leader) => Destination::Forwards(leader.id, view.term),
            Decision::Refuse(reply) => refuse(recipient, reply, effects),
            Decision::NoLeader => Destination::Held,
        }
    }

    /// How this node treats the request if it does not lead. That is the client's wish, as far as this node can meet it. Fails
    /// for a read that only this node can answer, while its state serves no reads.
    #[inline(always)]
    fn rule_for_follower(&self, recipient: Recipient, route: ClusterRoute<'_>) -> Result<IfNotLeading, Error> {
        let is_for_read_round =
            || recipient.origin().is_some_and(|origin| matches!(origin.address, ReplyAddress::Confirmation(_)));
        match route {
            // The leader accepts neither from a peer, so this node serves them even if the client has not asked for
            // that.
            ClusterRoute::Read(ReadRoute::Backup(_) | ReadRoute::Login(_)) => Ok(IfNotLeading::Read),
            _ if !recipient.takes_any_node() => Ok(recipient.if_not_leading()),
            ClusterRoute::Read(_) if self.may_read_as_follower() => Ok(IfNotLeading::Read),
            // A read round and a set of watches read the state of this node afterwards, so no other node can answer them.
            ClusterRoute::Read(_) if is_for_read_round() => {
                Err(Error::new(ErrorCode::NotLeader, "this node's state serves no reads"))
            }
            ClusterRoute::Read(ReadRoute::WatchSet) => {
                let message =
                    format!("the state of node {} serves no watches now; ask another node", self.turn.cluster.id());
                Err(Error::new(ErrorCode::NoLeader, message))
            }
            ClusterRoute::Read(_)
            | ClusterRoute::Write
            | ClusterRoute::KeepAlive(_)
            | ClusterRoute::Script(_)
            | ClusterRoute::Members(_) => Ok(IfNotLeading::Forward),
        }
    }

    /// A read must not see a state that is known to be wrong, nor wait for a state that still comes from another node.
    /// And while the leader serves earlier reads of this node's clients, a later read here could see an older state.
    #[inline]
    fn may_read_as_follower(&self) -> bool {
        self.turn.cluster.raft().diverged().is_none()
            && !self.turn.cluster.awaits_data()
            && !self.forwarder.pending().has_follower_reads()
    }

    /// While this node waits for its data, it forwards new reads to the leader. The older reads, which wait here, must go
    /// there first. Otherwise a client's later read could see an older state than its earlier one.
    #[cold]
    fn forward_follower_reads(&mut self, effects: &mut Effects) {
        for (recipient, request) in self.reads.take_follower_reads() {
            let destination = self.choose_node(recipient, ClusterRoute::of_held(&request), &request, effects);
            self.enqueue(destination, recipient, request, self.turn.now + self.request_timeout, effects);
        }
    }

    /// Takes another node's answer to a forwarded request, or to a request about that node.
    pub(super) fn on_peer_reply(&mut self, (from, id): (NodeId, u64), reply: Reply, effects: &mut Effects) {
        self.turn.cluster.peers_mut().on_heard(self.turn.now, from);
        self.follow_new_leader(effects);
        if self.snapshots.reclaimer().has_asked(from, id) {
            return self.snapshots.reclaimer().on_leader_answer(&mut self.turn, reply.result, effects);
        }
        match self.node_requests.take_question(from, id) {
            Some(recipient) => effects.reply(recipient, self.turn.cluster.reply(reply.result)),
            None => self.forwarder.on_reply(&self.turn, (from, id), reply, effects),
        }
    }
}

#[cold]
fn refuse(recipient: Recipient, refusal: Reply, effects: &mut Effects) -> Destination {
    effects.reply(recipient, refusal);
    Destination::Done
}
