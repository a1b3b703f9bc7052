//! Asserts the invariants that hold between two turns. Only the unit tests and the simulator compile this file.
//!
//! The comment of each field states its invariant, and the `check_invariants` of its component asserts it. A check must change nothing,
//! draw no random number and log nothing, so that each seed keeps its trace. It walks neither the store's keys nor the log, because it
//! runs after each turn.
//!
//! Three invariants hold for the fields of all components, so their comments don't repeat them:
//!
//! - No recorded time or term is in the future.
//! - A wait ends within its limit. The deadline of a request is after the last tick.
//! - Each request without a reply waits in exactly one component. `ledger` counts these requests.

use raftkv_api::Request;
use raftkv_base::{Moment, Role};

use super::Replica;
use super::route::Route;
use super::route::decision::{Arrival, Decision};
use crate::checks::count_requests;
use crate::effects::{Effects, Recipient};

impl Replica {
    /// Panics if an invariant is violated. Call it after [`Replica::end_turn`], unless the node ends with that turn.
    pub fn check_invariants(&self) {
        self.check_components();
        self.check_between_components();
        self.check_owners();
        self.check_leader_state();
        self.check_next_wake();
    }

    /// Panics if a client's request has left any state behind. The node's own periodic work does not count.
    ///
    /// After the last request has reached any node, wait for two request timeouts plus 2 s on this node's clock. A request can use up
    /// two timeouts: a login waits for its confirmation, and then for its hash. During that wait, the cluster must keep its leader and
    /// commit its entries, and no process may pause.
    ///
    /// The watch engines own the waiting watches, and the background thread owns the open images. This check sees neither.
    pub fn check_idle(&self) {
        let turn = &self.turn;
        assert_eq!(turn.ledger.open_count(), 0, "an idle node has requests without a reply: {:?}", turn.ledger);
        // `check_owners` compares the components' requests with the ledger, so it proves that no component keeps a request.
        self.check_invariants();
        self.proposer.check_idle(turn);
        self.writes.check_idle(turn);
        self.budget.check_idle(turn);
        self.lease_budget.check_idle(turn);
        self.forwarder.check_idle();
        self.access.check_idle(turn);
        self.auditor.check_idle();
        assert!(self.verdicts.is_idle(), "an idle node has batches of verdicts: {:?}", self.verdicts);
    }

    /// The pattern names all fields, so that nobody forgets a new component.
    fn check_components(&self) {
        let Replica {
            turn,
            proposer,
            pacer,
            round_pacer,
            writes,
            reads,
            interleaved_reads,
            verdicts,
            forwarder,
            node_requests,
            scripts,
            watched_entries,
            request_timeout,
            access,
            login_demand,
            auditor,
            membership,
            transfers,
            placement,
            urls,
            snapshots,
            expiry,
            keep_alives,
            trimmer,
            compactor,
            first_revision: _,
            refiller,
            budget,
            limit_announcer,
            memory_enforcer,
            lease_budget,
            freer,
            list_limiter,
            history_turnover,
            defragmenter,
            health,
            known_problems,
        } = self;
        turn.cluster.check_invariants(turn);
        turn.state.check_invariants(turn);
        turn.time.check_invariants(turn);
        proposer.check_invariants(turn);
        pacer.check_invariants(turn);
        round_pacer.check_invariants(turn);
        writes.check_invariants(turn);
        reads.check_invariants(turn);
        interleaved_reads.check_invariants(turn, *request_timeout);
        verdicts.check_invariants(turn);
        forwarder.check_invariants(turn);
        node_requests.check_invariants(turn, *request_timeout);
        scripts.check_invariants(turn);
        watched_entries.check_invariants(turn);
        access.check_invariants(turn);
        auditor.check_invariants();
        membership.check_invariants(turn);
        transfers.check_invariants(turn, *request_timeout);
        placement.check_invariants(turn);
        urls.check_invariants(turn);
        snapshots.check_invariants(turn, *request_timeout);
        expiry.check_invariants(turn);
        keep_alives.check_invariants(turn);
        trimmer.check_invariants(turn, budget);
        refiller.check_invariants(turn);
        budget.check_invariants(turn);
        limit_announcer.check_invariants(turn, budget.own_limit());
        memory_enforcer.check_invariants();
        lease_budget.check_invariants(turn);
        freer.check_invariants(turn);
        list_limiter.check_invariants(turn);
        history_turnover.check_invariants(turn);
        defragmenter.check_invariants(turn);
        health.check_invariants(turn);
        if let Some(gate) = login_demand {
            gate.check_invariants(turn);
        }
        if let Some(compactor) = compactor {
            compactor.check_invariants(turn);
        }
        assert!(!known_problems.is_outdated, "the turn has not searched the problems again: {known_problems:?}");
    }

    fn check_between_components(&self) {
        let (role, until) = (self.role(), self.turn.state.shared().served.until());
        assert!(role == Role::Leader || until == Moment::ZERO, "a {role:?} publishes a leader lease until {until:?}");
        let collects = self.collects_reads_until().is_some();
        assert!(
            collects || !self.reads.has_admitted(),
            "reads have not asked for their confirmation: {:?}",
            self.reads
        );
        let mut script_writes = 0;
        for recipient in self.proposer.recipients().chain(self.writes.recipients()) {
            if let Recipient::Script { number, .. } = recipient {
                assert!(
                    self.scripts.is_proposed(number),
                    "a write has the effects of run {number}, but no script waits for them"
                );
                script_writes += 1;
            }
        }
        assert_eq!(self.scripts.proposed_count(), script_writes, "the proposed scripts differ from their open writes");
    }

    /// A request without an owner would never get a reply. A request with two owners would get two replies.
    fn check_owners(&self) {
        let counts = [
            ("proposer", count_requests(self.proposer.recipients())),
            ("writes", count_requests(self.writes.recipients())),
            ("reads", self.reads.request_count()),
            ("interleaved reads", self.interleaved_reads.request_count()),
            ("verdicts", self.verdicts.request_count()),
            ("forwarder", self.forwarder.request_count()),
            ("node requests", self.node_requests.request_count()),
            ("scripts", self.scripts.request_count()),
            ("logins", self.access.request_count()),
            ("members", self.membership.request_count()),
            ("transfers", self.transfers.request_count()),
            ("snapshots", self.snapshots.request_count()),
        ];
        let (owned, ledger) = (counts.iter().map(|(_, count)| count).sum::<usize>(), &self.turn.ledger);
        assert_eq!(
            owned,
            ledger.open_count(),
            "the components have other requests than lack a reply: {counts:?}, {ledger:?}"
        );
    }

    /// The state of one leadership must not outlive it. If the leader changes late in a turn, only the next turn follows that change.
    fn check_leader_state(&self) {
        let cluster = &self.turn.cluster;
        let (_, Some(leader)) = cluster.raft().term_and_leader() else { return };
        if self.forwarder.has_leader_changed(cluster) {
            return;
        }
        self.keep_alives.check_term(cluster);
        if leader != cluster.id() {
            self.pacer.check_following();
            self.reads.check_following();
            self.verdicts.check_following();
        }
    }

    /// The next tick must not be later than any work that waits for it.
    fn check_next_wake(&self) {
        let (turn, plan) = (&self.turn, self.plan_ticks());
        // The tick with each heartbeat is often enough for the requests about a node.
        let urgent = turn.ledger.open_count() - self.node_requests.request_count() - self.snapshots.request_count();
        if let Some(idle_until) = plan.idle_until {
            assert_eq!(urgent, 0, "requests wait, but the node sleeps: {plan:?}");
            assert!(
                !self.refiller.is_refilling() && !turn.state.is_replaying(),
                "a refill or the replay waits: {plan:?}"
            );
            let deadlines = [
                ("the next heartbeat", Some(turn.cluster.raft().idle_until().unwrap_or(Moment::ZERO))),
                ("the next expiry", self.expiry.due_at(turn)),
                ("the end of a lease", self.keep_alives.due_at(&turn.time)),
            ];
            for (work, at) in deadlines {
                assert!(at.is_none_or(|at| idle_until <= at), "the node sleeps beyond {work} at {at:?}: {plan:?}");
            }
        }
        let applies_at = turn.now.max(turn.state.read_gap_end());
        let steps = [
            ("an election", turn.cluster.raft().wakes_at(turn.now)),
            ("the committed entries", turn.state.has_more_to_apply(&turn.cluster).then_some(applies_at)),
            ("the released requests", self.forwarder.has_released().then_some(turn.now)),
            ("the freeing of the history", self.freer.step_at()),
            ("the freeing of lists", self.list_limiter.step_at()),
            ("the defragmentation", self.defragmenter.step_at()),
        ];
        for (work, at) in steps {
            let is_planned = at.is_none_or(|at| plan.extra_tick_at.is_some_and(|tick_at| tick_at <= at));
            assert!(is_planned, "no tick is planned for {work} at {at:?}: {plan:?}");
        }
    }

    /// Asserts that the `decision` keeps the order of the request's connection, and records the decision in the ledger.
    pub(super) fn check_decision(
        &mut self,
        arrival: Arrival,
        recipient: Recipient,
        request: &Request,
        decision: &Decision<'_>,
        effects: &mut Effects,
    ) {
        let goes_on = matches!(decision, Decision::Serve | Decision::ReadAsFollower | Decision::Forward(_));
        // Requests about this node keep no order.
        if !goes_on || matches!(Route::from_request(request), Route::Status(_) | Route::Node(_)) {
            return;
        }
        let Replica { turn, forwarder, .. } = self;
        turn.ledger.take_replies(effects);
        if let Arrival::FromPeer(term) = arrival {
            let is_served = matches!(decision, Decision::Serve) && turn.cluster.leads_in(term);
            raftkv_base::assert_rule!(
                is_served,
                "{recipient:?} for term {term} gets {decision:?} in term {}",
                turn.cluster.term()
            );
        } else if arrival != Arrival::AgainInOrder {
            forwarder.check_order(&turn.cluster, recipient, request, turn.ledger.was_forwarded(recipient));
        }
        if let Decision::Forward(_) = decision {
            turn.ledger.on_forwarded(recipient, request);
        } else {
            turn.ledger.on_accepted(recipient, request);
        }
    }

    /// The node ends, so each request must have its reply.
    pub(super) fn check_all_replied(&mut self, effects: &mut Effects) {
        let ledger = &mut self.turn.ledger;
        ledger.take_replies(effects);
        raftkv_base::assert_rule!(ledger.open_count() == 0, "the node stops without all replies: {ledger:?}");
    }
}
