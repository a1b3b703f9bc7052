//! Step 3: passes each request along its [`Route`].
//!
//! ```text
//! client -> on_request ---+          +-> serve_status, serve_node
//!                         +-> route -+-> admit -> dispatch -> forward, hold, refuse, read as a follower, or accept
//! peer ---> on_forwarded -+          +-> admit_forwarded ---> refuse or accept
//!
//! accept -> the proposer, the scripts, the pending reads, or the members
//! ```

use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::{Answer, Error, ErrorCode, Handling, IfNotLeading, Reply, Request};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{Moment, NodeId, Role, Step, Term};
use raftkv_interthread::events::{Origin, ReplyAddress};

use crate::access::ArrivalRefusal;
use crate::backups::{BackupStep, begin_image, read_log_page, warn_of_stale_image, why_no_stale_image};
use crate::cluster::availability::{can_confirm_login, no_leader_reply, why_no_member};
use crate::coordination::Replica;
use crate::effects::{Effects, Recipient};
use crate::jobs::{ImageFormat, NodeRequest};
use crate::members::list::members_reply;
use crate::members::transfer::choose_successor;
use crate::reply;
use crate::route::{BackupRoute, Decision, MembersRoute, NodeRoute, ReadRoute, Route, StatusRoute, decide};
use crate::scripts::refuse_script;
use crate::snapshots::freeze::{freeze_for_image, freeze_for_log, why_no_image};
use crate::watches::refusal_of_poll;
use crate::writes::proposal::Proposal;

impl Replica {
    pub(super) fn on_request(
        &mut self,
        now: Moment,
        origin: Origin,
        request: Request,
        if_not_leading: IfNotLeading,
        effects: &mut Effects,
    ) {
        let recipient = Recipient::Client(origin, if_not_leading);
        if self.access.is_in_use()
            && let Err(refusal) = self.access.check_at_arrival(&self.state, &mut self.auditor, now, origin, &request)
        {
            return self.refuse_at_arrival(now, recipient, refusal, effects);
        }
        self.route(now, recipient, None, request, effects);
    }

    /// Another node has forwarded the request for the leader of `term`.
    pub(super) fn on_forwarded(
        &mut self,
        now: Moment,
        recipient: Recipient,
        term: Term,
        request: Request,
        effects: &mut Effects,
    ) {
        self.follow_new_leader(now, effects);
        // No later step checks the rights for these requests.
        if request.describe().handling == Handling::AboutNode
            && let Err(refusal) = self.access.enforce(&self.state, recipient, &request)
        {
            return self.refuse_at_arrival(now, recipient, refusal, effects);
        }
        self.route(now, recipient, Some(term), request, effects);
    }

    #[cold]
    fn refuse_at_arrival(&mut self, now: Moment, recipient: Recipient, refusal: Error, effects: &mut Effects) {
        match self.access.refusal_at_arrival(&self.cluster, &self.state, now, recipient.caller(), refusal) {
            ArrivalRefusal::Final(refusal) => effects.reply(recipient, self.cluster.reply(Err(refusal))),
            ArrivalRefusal::Unconfirmed(refusal) => {
                self.reads.refuse_when_current(&mut self.cluster, now, recipient, refusal, &mut effects.raft)
            }
        }
    }

    /// `forwarded_for` is the term in a peer's request, and `None` for a client of this node. The order of the arms matters.
    fn route(
        &mut self,
        now: Moment,
        recipient: Recipient,
        forwarded_for: Option<Term>,
        request: Request,
        effects: &mut Effects,
    ) {
        let is_handing_over =
            |term| self.cluster.raft().is_handing_over() && self.cluster.raft().term_and_leader().0 == term;
        let deadline = now + self.request_timeout;
        match (Route::of(&request), forwarded_for) {
            (Route::Status(route), _) => self.serve_status(now, recipient, route, effects),
            (Route::Members(MembersRoute::Transfer { to }), Some(term)) if is_handing_over(term) => {
                self.join_transfer(now, recipient, to, effects)
            }
            (_, Some(term)) if is_handing_over(term) => {
                self.forwarder.hold_forwarded(&self.state, recipient, term, request, effects)
            }
            _ if self.cluster.is_draining() => {
                effects.reply(recipient, reply::shutting_down(self.cluster.id(), self.cluster.leader()))
            }
            (route, Some(_)) if !route.is_open_to_peers() => {
                effects.reply(recipient, reply::only_for_own_clients(self.cluster.leader()))
            }
            (Route::Node(route), _) => self.serve_node(now, recipient, route, effects),
            (Route::Write | Route::Script(_) | Route::Read(_) | Route::Members(_), Some(term)) => {
                self.admit_forwarded(now, recipient, term, request, effects)
            }

            (Route::Script(_), None) if !self.scripts.are_on() => refuse_script(&self.cluster, recipient, effects),
            (Route::Read(ReadRoute::Backup(route @ BackupRoute::EtcdImage { may_be_stale: true, .. })), None) => {
                self.serve_stale_image(now, recipient, &request, route, effects)
            }
            (Route::Read(ReadRoute::Backup(_)), None) => self.admit_backup(now, recipient, request, effects),
            (Route::Read(ReadRoute::Changes | ReadRoute::WatchSet), None) => {
                self.admit_watch(now, recipient, request, effects)
            }
            (Route::Write | Route::Script(_) | Route::Read(_) | Route::Members(_), None) => {
                self.admit(now, recipient, request, deadline, effects)
            }
        }
    }

    fn serve_status(&self, now: Moment, recipient: Recipient, route: StatusRoute, effects: &mut Effects) {
        match route {
            StatusRoute::Status => self.answer_with_status(now, recipient, effects),
            StatusRoute::Scrub => {
                effects.scrub |= recipient.origin().is_some();
                self.answer_with_status(now, recipient, effects);
            }
            StatusRoute::Measurements => effects.reply(recipient, reply::not_measured_here(self.cluster.leader())),
        }
    }

    fn serve_node(&mut self, now: Moment, recipient: Recipient, route: NodeRoute<'_>, effects: &mut Effects) {
        let deadline = now + self.request_timeout;
        let for_background = match route {
            NodeRoute::Snapshot { at_least } => {
                return self.snapshots.requests().add(
                    &self.cluster,
                    &self.state,
                    recipient,
                    at_least,
                    deadline,
                    effects,
                );
            }
            NodeRoute::HashPassword(password) => {
                return self.access.authenticator().hash_password(now, recipient, password.clone());
            }
            NodeRoute::OfMember { node, question } => {
                return self.node_requests.ask_member(
                    &self.cluster,
                    &mut self.forwarder,
                    now,
                    recipient,
                    (node, question),
                    effects,
                );
            }
            NodeRoute::ImageChunk { image, chunk } => NodeRequest::ImageChunk { image, chunk },
            NodeRoute::Storage => NodeRequest::Storage(Box::new(self.data_in_memory(now))),
            NodeRoute::Report => NodeRequest::Report,
            NodeRoute::Slow(command) => NodeRequest::Slow { command, caller: recipient.caller() },
        };
        self.node_requests.ask_background(recipient, for_background, deadline, effects);
    }

    fn admit_backup(&mut self, now: Moment, recipient: Recipient, request: Request, effects: &mut Effects) {
        if let Some(why) = why_no_image(&self.cluster) {
            return effects.reply(recipient, Reply::refused(ErrorCode::NoSnapshot, why, self.cluster.leader()));
        }
        #[cfg(feature = "mutants")]
        if !holds(Guard::ImageWaitsLikeRead) {
            return self.serve_confirmed(now, recipient, &request, effects);
        }
        self.admit(now, recipient, request, now + self.request_timeout, effects);
    }

    /// No confirmed read follows, so the rights are checked here, by the rules that this node has applied.
    fn serve_stale_image(
        &mut self,
        now: Moment,
        recipient: Recipient,
        request: &Request,
        route: BackupRoute<'_>,
        effects: &mut Effects,
    ) {
        if let Some(why) = why_no_stale_image(&self.cluster, &self.state) {
            return effects.reply(recipient, Reply::refused(ErrorCode::NoSnapshot, why, self.cluster.leader()));
        }
        match self.access.enforce(&self.state, recipient, request) {
            Ok(()) => self.serve_backup(now, recipient, route, effects),
            Err(refusal) => effects.reply(recipient, self.cluster.reply(Err(refusal))),
        }
    }

    /// A waiting poll comes here only if its watch engine can't serve it. It is then refused, or answered like a read.
    fn admit_watch(&mut self, now: Moment, recipient: Recipient, request: Request, effects: &mut Effects) {
        match request.describe().wait().and_then(|_| refusal_of_poll(&self.cluster, &self.state, now)) {
            Some(refusal) => effects.reply(recipient, refusal),
            None => self.admit(now, recipient, request, now + self.request_timeout, effects),
        }
    }

    /// Accepts a forwarded request only if this node leads in the term for which it was sent. A late request could
    /// otherwise take effect after newer requests of the same client.
    fn admit_forwarded(
        &mut self,
        now: Moment,
        recipient: Recipient,
        term: Term,
        request: Request,
        effects: &mut Effects,
    ) {
        let (own_term, _) = self.cluster.raft().term_and_leader();
        if self.cluster.lacks_snapshot() {
            effects.reply(recipient, no_leader_reply(&self.cluster, now));
        } else if self.cluster.raft().role() == Role::Leader && (own_term == term || !holds(Guard::ForwardInItsTerm)) {
            self.accept(now, own_term, recipient, request, effects);
        } else {
            effects.reply(recipient, reply::forwarded_too_late(self.cluster.leader()));
        }
    }

    /// Accepts a request for the data of the cluster, forwards it, holds it, or refuses it.
    /// The client gets an answer by `deadline`.
    pub(super) fn admit(
        &mut self,
        now: Moment,
        recipient: Recipient,
        request: Request,
        deadline: Moment,
        effects: &mut Effects,
    ) {
        self.follow_new_leader(now, effects);
        if self.forwarder.is_overtaking(recipient, &request) {
            self.forwarder.hold(&self.cluster, now, recipient, request, deadline, effects);
        } else {
            self.dispatch(now, recipient, request, deadline, effects);
        }
    }

    /// Like `admit`, for a request that comes before all held ones of its connection.
    fn dispatch(
        &mut self,
        now: Moment,
        recipient: Recipient,
        request: Request,
        deadline: Moment,
        effects: &mut Effects,
    ) {
        let Recipient::Client(origin, if_not_leading) = recipient else {
            unreachable!("it is a request of an own client")
        };
        match Route::of(&request) {
            Route::Members(MembersRoute::Transfer { to }) if self.cluster.raft().is_handing_over() => {
                return self.join_transfer(now, recipient, to, effects);
            }
            Route::Read(ReadRoute::Login(credentials)) if !can_confirm_login(&self.cluster) => {
                if let Some(reply) = self.access.authenticator().log_in_unconfirmed(
                    &self.cluster,
                    &self.state,
                    &mut self.auditor,
                    now,
                    recipient,
                    credentials,
                ) {
                    effects.reply(recipient, reply);
                }
                return;
            }
            _ => {}
        }
        let view = self.cluster.raft().view();
        if view.role == Role::Leader && self.cluster.lacks_snapshot() {
            return effects.reply(recipient, no_leader_reply(&self.cluster, now));
        }
        if let Some(why) = why_no_member(&self.cluster) {
            return effects.reply(recipient, Reply::refused(ErrorCode::NoLeader, why, None));
        }
        if if_not_leading == IfNotLeading::Read && self.cluster.awaits_data() {
            self.forward_follower_reads(now, effects);
        }
        let if_not_leading = match self.rule_for_follower(&origin, Route::of(&request), if_not_leading) {
            Ok(rule) => rule,
            Err(error) => return effects.reply(recipient, self.cluster.reply(Err(error))),
        };
        match decide(view.role, self.cluster.leader_in(&view), if_not_leading) {
            Decision::Accept => self.accept(now, view.term, recipient, request, effects),
            Decision::ReadHere => {
                Step::Admitted.pass(format_args!("{recipient:?}"));
                self.reads.add_as_follower(recipient, request);
            }
            Decision::Forward(leader) if self.cluster.peers().has_no_link(leader.id) => {
                self.forwarder.hold(&self.cluster, now, recipient, request, deadline, effects)
            }
            Decision::Forward(leader) => {
                self.forwarder.forward((leader.id, view.term), recipient, request, deadline, effects)
            }
            Decision::Refuse(reply) => effects.reply(recipient, reply),
            Decision::NoLeader => self.forwarder.hold(&self.cluster, now, recipient, request, deadline, effects),
        }
    }

    /// How this node treats the request if it does not lead. The client has asked for `asked`.
    #[inline]
    fn rule_for_follower(&self, origin: &Origin, route: Route<'_>, asked: IfNotLeading) -> Result<IfNotLeading, Error> {
        // Reads must not see a state that is known to be wrong, nor wait for one that comes from another node. While the
        // leader has earlier reads, this node's answers could be older than theirs.
        let may_read = || {
            self.cluster.raft().diverged().is_none()
                && !self.cluster.awaits_data()
                && !self.forwarder.pending().has_follower_reads()
        };
        match route {
            Route::Read(ReadRoute::Backup(_) | ReadRoute::Login(_)) => Ok(IfNotLeading::Read),
            _ if asked != IfNotLeading::Read => Ok(asked),
            Route::Read(_) if may_read() => Ok(IfNotLeading::Read),
            // No other node can answer the next two.
            Route::Read(_) if matches!(origin.address, ReplyAddress::Confirmation(_)) => {
                Err(Error::new(ErrorCode::NotLeader, "this node's state serves no reads"))
            }
            Route::Read(ReadRoute::WatchSet) => {
                let message =
                    format!("the state of node {} serves no watches now; ask another node", self.cluster.id());
                Err(Error::new(ErrorCode::NoLeader, message))
            }
            Route::Read(_) | Route::Write | Route::Script(_) | Route::Members(_) => Ok(IfNotLeading::Forward),
            Route::Status(_) | Route::Node(_) => unreachable!("the router has served it"),
        }
    }

    /// While this node waits for its data, it forwards new reads to the leader. The older reads, which wait here, must go
    /// there first. Otherwise a client's later read could see an older state than its earlier one.
    fn forward_follower_reads(&mut self, now: Moment, effects: &mut Effects) {
        for (recipient, request) in self.reads.take_follower_reads() {
            self.dispatch(now, recipient, request, now + self.request_timeout, effects);
        }
    }

    /// This node leads in `term`.
    fn accept(&mut self, now: Moment, term: Term, recipient: Recipient, request: Request, effects: &mut Effects) {
        match Route::of(&request) {
            Route::Write if !self.access.is_in_use() => self.proposer.add(Proposal::new(term, recipient, request)),
            Route::Write => {
                match self.access.check_write(&self.cluster, &self.state, &self.proposer, recipient, &request) {
                    Ok(()) => self.proposer.add(Proposal::undivided(term, recipient, request)),
                    Err(refusal) => self.refuse_write(
                        now,
                        recipient,
                        self.access.refusal_of(&self.state, recipient, &request, refusal),
                        effects,
                    ),
                }
            }
            Route::Script(call) => {
                match self.access.check_write(&self.cluster, &self.state, &self.proposer, recipient, &request) {
                    Ok(()) => self.scripts.add(&self.cluster, now, term, recipient, Arc::clone(call), effects),
                    Err(refusal) => self.refuse_write(now, recipient, Err(refusal), effects),
                }
            }
            Route::Read(_) => self.reads.add_as_leader(recipient, request),
            Route::Members(route) => {
                return match self.access.check_members_request(&self.cluster, &self.state, recipient, &request, route) {
                    Ok(()) => self.serve_members(now, recipient, route, effects),
                    Err(refusal) => effects.reply(recipient, self.cluster.reply(Err(refusal))),
                };
            }
            Route::Status(_) | Route::Node(_) => unreachable!("the router has served it"),
        }
        Step::Admitted.pass(format_args!("{recipient:?}"));
    }

    /// Without a lease, another node may lead already, and may have granted the right. The refusal then waits like a read.
    fn refuse_write(&mut self, now: Moment, recipient: Recipient, refusal: Answer, effects: &mut Effects) {
        if now < self.state.shared().served.until()
            || self.state.shared().served.access().is_unauthenticated(recipient.caller())
        {
            effects.reply(recipient, self.cluster.reply(refusal));
        } else {
            self.reads.add_answer(recipient, refusal);
        }
    }

    fn serve_members(&mut self, now: Moment, recipient: Recipient, route: MembersRoute<'_>, effects: &mut Effects) {
        self.auditor.on_members_request(&self.state, recipient, route);
        match route {
            MembersRoute::List => {
                effects.reply(recipient, members_reply(&self.cluster, &self.state, &self.budget, now))
            }
            MembersRoute::Change { change, force } => {
                match self.membership.begin_change(&mut self.cluster, now, change, force, effects) {
                    Ok(Some(proposed)) => self.membership.await_change(now, recipient, proposed),
                    Ok(None) => effects.reply(recipient, members_reply(&self.cluster, &self.state, &self.budget, now)),
                    Err(refusal) => effects.reply(recipient, refusal),
                }
            }
            MembersRoute::Transfer { to } if to == Some(self.cluster.id()) => {
                self.placement.suspend_priorities(&self.cluster);
                self.answer_with_status(now, recipient, effects)
            }
            MembersRoute::Transfer { to } => match choose_successor(&self.cluster, now, to) {
                Ok(to) => {
                    self.hand_over(now, to, effects);
                    self.transfers.add(recipient, to, now + self.request_timeout);
                }
                Err(refusal) => effects.reply(recipient, self.cluster.reply(Err(refusal))),
            },
        }
    }

    /// A client asks for a transfer while this leader hands over.
    fn join_transfer(&mut self, now: Moment, recipient: Recipient, to: Option<NodeId>, effects: &mut Effects) {
        let deadline = now + self.request_timeout;
        match to.or(self.cluster.raft().hands_over_to()) {
            Some(to) => self.transfers.add(recipient, to, deadline),
            None => self.answer_with_status(now, recipient, effects),
        }
    }

    // ---- confirmed reads ------------------------------------------------------------------------------------

    pub(super) fn answer_reads(&mut self, now: Moment, effects: &mut Effects) {
        self.reads.take_confirmations(&self.cluster, &mut self.forwarder, now, effects);
        if self.reads.has_confirmed() && self.state.is_settled() {
            for (recipient, request) in self.reads.answer_confirmed(&self.cluster, &self.state, &self.time, effects) {
                self.serve_confirmed(now, recipient, &request, effects);
            }
        }
    }

    /// The state includes all writes that the answer must include, and the caller has the right for the read.
    fn serve_confirmed(&mut self, now: Moment, recipient: Recipient, request: &Request, effects: &mut Effects) {
        let Route::Read(route) = Route::of(request) else { unreachable!("only reads wait for a confirmation") };
        match route {
            ReadRoute::Login(credentials) => {
                if let Some(reply) = self.access.authenticator().log_in(
                    &self.cluster,
                    &self.state,
                    &mut self.auditor,
                    now,
                    recipient,
                    credentials,
                ) {
                    effects.reply(recipient, reply);
                }
            }
            ReadRoute::Backup(route) => self.serve_backup(now, recipient, route, effects),
            ReadRoute::Keys
            | ReadRoute::WatchSet
            | ReadRoute::KeyTimeLeft(_)
            | ReadRoute::LeaseTimeLeft(_)
            | ReadRoute::Routine(_)
            | ReadRoute::Changes => unreachable!("the state alone answers it"),
        }
    }

    fn serve_backup(&mut self, now: Moment, recipient: Recipient, route: BackupRoute<'_>, effects: &mut Effects) {
        let mut begin = |format, freeze| {
            begin_image(&self.cluster, &self.state, &self.budget, &mut self.auditor, recipient, format, freeze)
        };
        let step = match route {
            BackupRoute::Image { prefix } => begin(ImageFormat::Chunks { prefix: prefix.clone() }, freeze_for_image),
            BackupRoute::WholeImage => begin(ImageFormat::Chunks { prefix: Bytes::new() }, freeze_for_log),
            BackupRoute::EtcdImage { taken_ms, cluster_name, .. } => {
                begin(ImageFormat::Etcd { taken_ms, cluster_name: cluster_name.to_string() }, freeze_for_image)
            }
            BackupRoute::Log(poll) => {
                read_log_page(&self.cluster, &self.state, &mut self.time, &mut self.auditor, now, recipient, poll)
            }
        };
        match step {
            BackupStep::Reply(reply) => effects.reply(recipient, reply),
            BackupStep::AskBackground(request) => {
                if matches!(route, BackupRoute::EtcdImage { may_be_stale: true, .. }) {
                    warn_of_stale_image(&self.cluster, &self.state);
                }
                self.node_requests.ask_background(recipient, request, now + self.request_timeout, effects)
            }
        }
    }

    // ---- other nodes ----------------------------------------------------------------------------------------

    /// The answer of another node to a forwarded request, or to a question about itself.
    pub(super) fn on_peer_reply(
        &mut self,
        now: Moment,
        (from, id): (NodeId, u64),
        reply: Reply,
        effects: &mut Effects,
    ) {
        self.cluster.peers_mut().on_heard(now, from);
        self.follow_new_leader(now, effects);
        match self.node_requests.take_question(from, id) {
            Some(recipient) => effects.reply(recipient, self.cluster.reply(reply.result)),
            None => self.forwarder.on_reply(&self.cluster, now, (from, id), reply, effects),
        }
    }
}
