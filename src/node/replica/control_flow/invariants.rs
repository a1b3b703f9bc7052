//! Asserts the invariants that hold between two turns. Only the unit tests and the simulator compile this file.
//!
//! The comment of each field states its invariant, and the `check_invariants` of its component asserts it. A check must change nothing,
//! draw no random number and log nothing, so that each seed keeps its trace. It walks neither the store's keys nor the log, because it
//! runs after each turn.

use raftkv_base::{Moment, Role};

use super::Replica;

impl Replica {
    /// Panics if an invariant is violated. Call it after [`Replica::end_turn`], unless the node ends with that turn.
    pub fn check_invariants(&self) {
        let turn = &self.turn;
        turn.state.check_invariants(&turn.cluster);
        turn.time.check_invariants(turn.state.applied_time_ms());
        self.proposer.check_invariants(turn.cluster.term());
        self.writes.check_invariants(&turn.cluster, turn.state.applied());
        self.budget.check_invariants();
        self.lease_budget.check_invariants();
        self.reads.check_invariants(turn);
        self.interleaved_reads.check_invariants(turn.cluster.term());
        self.verdicts.check_invariants(turn);
        self.forwarder.check_invariants();
        self.scripts.check_invariants(&turn.cluster);
        self.keep_alives.check_invariants();
        self.snapshots.check_invariants(turn);
        self.membership.check_invariants(&turn.cluster);
        self.access.check_invariants(turn);
        self.check_between_components();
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
        let scripts = self.scripts.proposed_count();
        let has_writes = !self.proposer.is_idle() || !self.writes.is_idle();
        assert!(scripts == 0 || has_writes, "{scripts} scripts wait for their effects, but no write is open");
    }
}
