//! Moves each request to the node and the component that serve it. This is step 3 of a put in `src/README.md`.
//!
//! 1. `on_request` or `on_forwarded` checks the caller's login.
//! 2. `route::decision` decides, and has the tables of all cases.
//! 3. `route` carries the decision out. If this node serves the request, `accepting` passes it to its component.

use raftkv_api::{Error, ErrorCode, Handling, IfNotLeading, Reply, Request};
use raftkv_base::{Moment, NodeId, Step, Term};
use raftkv_interthread::events::Origin;
use raftkv_raft::Input;

use crate::access::ArrivalRefusal;
use crate::control_flow::Replica;
use crate::control_flow::route::decision::{Arrival, Decision, RoutingFacts};
use crate::effects::{Effects, Recipient};

impl Replica {
    /// Takes a request of this node's own client.
    pub(super) fn on_request(
        &mut self,
        origin: Origin,
        mut request: Request,
        if_not_leading: IfNotLeading,
        effects: &mut Effects,
    ) {
        let recipient = Recipient::Client(origin, if_not_leading);
        #[cfg(any(test, feature = "mutants"))]
        self.turn.ledger.on_arrival(&self.turn.cluster, recipient, &request, effects);
        if let Some(gate) = &self.login_demand
            && let Err(refusal) = gate.check(&self.turn, recipient, &request)
        {
            return self.refuse_at_arrival(recipient, refusal, effects);
        }
        if self.access.is_in_use() {
            self.access.shorten_limited_pipeline(&self.turn.state, origin.requester.caller, &mut request);
            if let Err(refusal) = self.access.check_at_arrival(&self.turn, &mut self.auditor, origin, &request) {
                return self.refuse_at_arrival(recipient, refusal, effects);
            }
        }
        self.route(Arrival::New, recipient, request, self.request_deadline(), effects);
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
        self.route(Arrival::FromPeer(term), recipient, request, self.request_deadline(), effects);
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

    #[inline(always)]
    pub(crate) fn decide<'a>(&self, arrival: Arrival, recipient: Recipient, request: &'a Request) -> Decision<'a> {
        let Replica { turn, forwarder, scripts, .. } = self;
        RoutingFacts { request, recipient, arrival, turn, forwarder, runs_scripts: scripts.are_on() }.decide()
    }

    /// Decides about the request, and carries the decision out. A forwarded or held request gets a reply by `deadline`.
    pub(super) fn route(
        &mut self,
        arrival: Arrival,
        recipient: Recipient,
        request: Request,
        deadline: Moment,
        effects: &mut Effects,
    ) {
        let decision = self.decide(arrival, recipient, &request);
        #[cfg(any(test, feature = "mutants"))]
        self.check_decision(arrival, recipient, &request, &decision, effects);
        match decision {
            Decision::Serve => match self.access.check_redis_prefix(recipient) {
                Ok(()) => self.accept(recipient, request, effects),
                Err(refusal) => effects.reply(recipient, self.turn.cluster.reply(Err(refusal))),
            },
            Decision::ReadAsFollower => {
                Step::Admitted.pass(format_args!("{recipient:?}"));
                self.reads.add_as_follower(recipient, request);
            }
            Decision::Forward(leader) => {
                self.forwarder.forward((leader, self.turn.cluster.term()), recipient, request, deadline, effects)
            }
            Decision::Hold => self.forwarder.hold(&self.turn, recipient, request, deadline, effects),
            Decision::HoldForPeer(term) => self.forwarder.hold_forwarded(&self.turn, recipient, term, request, effects),
            Decision::Refuse(refusal) => effects.reply(recipient, refusal),
            Decision::JoinTransfer(to) => self.join_transfer(recipient, to, effects),
            Decision::LogInUnconfirmed(credentials) => self.serve_unconfirmed_login(recipient, credentials, effects),
            Decision::BackUpUnconfirmed(backup) => self.serve_unconfirmed_backup(recipient, &request, backup, effects),
            Decision::RedirectEarlierRequests => {
                self.follow_new_leader(effects);
                self.route(Arrival::Again, recipient, request, deadline, effects);
            }
            Decision::ForwardEarlierReads => {
                self.forward_follower_reads(effects);
                self.route(Arrival::AgainInOrder, recipient, request, deadline, effects);
            }
        }
    }

    /// The time by which a request of this turn gets a reply.
    pub(super) fn request_deadline(&self) -> Moment {
        self.turn.now + self.request_timeout
    }

    /// While this node waits for its data, it forwards new reads to the leader. The older reads, which wait here, must go
    /// there first. Otherwise a client's later read could see an older state than its earlier one.
    #[cold]
    fn forward_follower_reads(&mut self, effects: &mut Effects) {
        // The loops must learn that this node's users are incomplete, before the leader's reply to a read arrives. A loop would
        // otherwise take that reply as proof that the users are current, and refuse a new token.
        self.turn.state.publish_users_state(&self.turn.cluster);
        for (recipient, request) in self.reads.take_follower_reads() {
            self.route(Arrival::AgainInOrder, recipient, request, self.request_deadline(), effects);
        }
    }

    /// Takes another node's reply to a forwarded request, or to a request about that node.
    pub(super) fn on_peer_reply(&mut self, (from, id): (NodeId, u64), reply: Reply, effects: &mut Effects) {
        self.turn.cluster.peers_mut().on_heard(self.turn.now, from);
        if reply.result.as_ref().is_err_and(|error| error.code == ErrorCode::NoLeader) {
            self.turn.step_raft(Input::NotLeading { peer: from }, effects);
        }
        self.follow_new_leader(effects);
        #[cfg(any(test, feature = "mutants"))]
        if let Some(recipient) = self.forwarder.pending().recipient_of(from, id) {
            self.turn.ledger.on_peer_reply(recipient, &reply);
        }
        if self.snapshots.reclaimer().has_asked(from, id) {
            return self.snapshots.reclaimer().on_leader_reply(&mut self.turn, reply.result, effects);
        }
        match self.node_requests.take_question(from, id) {
            Some(recipient) => effects.reply(recipient, self.turn.cluster.reply(reply.result)),
            None => self.forwarder.on_reply(&self.turn, (from, id), reply, effects),
        }
    }
}
