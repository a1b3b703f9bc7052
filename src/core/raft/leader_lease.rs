//! Leader leases: linearizable reads without a round trip (dissertation, section 6.4.1).
//!
//! With each heartbeat, the leader asks its followers for a *promise*: for a certain time, they help no other node to
//! become leader. While a majority keeps this promise, no other leader can be elected, and no other node can commit
//! entries. So the leader's applied state includes every acknowledged write. During this time the leader has a *lease*,
//! and answers reads alone.
//!
//! The lease ends before the promises do:
//!
//! | | begins | lasts | clock |
//! |---|---|---|---|
//! | promise | when the follower has received the heartbeat | the time that the follower granted | the follower's |
//! | lease | before the leader sends that heartbeat | the same time, less the drift bound | the leader's |
//!
//! Both clocks include the time that a machine is suspended. The driver samples `now` after it takes an input.
//! Otherwise a promise could begin before the heartbeat was sent. The driver passes on outputs only after that.
//! Otherwise a lease could begin after the heartbeat was sent.
//!
//! **The follower** grants the requested time, up to its own setting, and tells the leader the result. Only the granted
//! time counts. So nodes with different settings are safe together, even with versions that know no promises. During
//! its promise a node neither votes, nor grants pre-votes, nor campaigns, in any term. The only exception is a transfer
//! of leadership at the leader's request, for which the leader gives up its lease.
//!
//! Promises are not written to disk. A node that starts may have given one, so it waits for the longest possible
//! promise. Two kinds of nodes need not wait. A new node has no term and no entry, and a promise requires a durable
//! term. A node that has always been the only voter of its cluster has promised nothing to anybody. If its disk is damaged, it
//! may have lost an entry that names other voters, so it waits.
//!
//! **The leader** has a lease while a majority, including itself, is bound by promises. There is no lease in these
//! cases:
//! - The leader has not applied the first entry of its term.
//! - A committed entry is not applied yet. A follower may already have applied it, and answered reads from it.
//! - The leader's disk has lost part of the log, or its state differs from the majority's.
//! - The leader has tried to hand over in this term (see `transfer`).
//!
//! The only voter of a cluster is a majority by itself. Its lease needs neither a promise nor a clock, and so no setting.
//!
//! **Limits.** No node can notice that its virtual machine was frozen together with its clock. The operator guarantees
//! the drift bound. So a node asks for promises, and gives them, only if its operator has chosen that.

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LogIndex, Member, Moment, NodeId, lowered};

use super::{Raft, RoleState, quorum};
use crate::limits::LEASE_ROUNDS_MAX;

/// The lease settings of a node. They may differ between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderLeaseConfig {
    /// The promise that the node requests as a leader. As a follower, it grants at most this much.
    pub promise: Duration,
    /// The drift bound. While the fastest clock of the cluster counts 100, the slowest counts at most this much less.
    pub drift_percent: u32,
}

impl LeaderLeaseConfig {
    pub(super) fn promise_ms(&self) -> u32 {
        u32::try_from(self.promise.as_millis()).unwrap_or(u32::MAX)
    }

    /// The part of a promise that the leader can use, even if the follower's clock is faster.
    fn less_drift(&self, promise: Duration) -> Duration {
        let counted = if mutant(Guard::LeaseWithDrift) { 100 } else { 100_u32.saturating_sub(self.drift_percent) };
        promise * counted / 100
    }
}

/// The leader's latest rounds, and the time when each began. Messages of a round were sent at that time or later.
#[derive(Default)]
pub(super) struct Rounds(VecDeque<(u64, Moment)>);

impl Rounds {
    fn note(&mut self, round: u64, now: Moment) {
        self.0.push_back((round, now));
        if self.0.len() > lowered!(LEASE_ROUNDS_MAX) {
            self.0.pop_front(); // an answer to such an old round extends no lease
        }
    }

    /// A time before any message of `round` was sent.
    fn opened_at(&self, round: u64) -> Option<Moment> {
        self.0.iter().rev().find(|(opened, _)| *opened <= round).map(|(_, at)| *at)
    }
}

impl Raft {
    // ---- the follower's promise ------------------------------------------------------------------------------

    /// A node that starts may have given a promise before.
    pub(super) fn remember_promise(&mut self, now: Moment) {
        let is_new = self.hard_state.term.0 == 0 && self.log.is_empty();
        // A takeover stores a term of at least 1 before any election, and a promise needs the leader's term on disk.
        let never_had_leader = self.hard_state.term.0 == 1 && self.config.instance.comes_from_takeover();
        let owes_nothing =
            (is_new || never_had_leader || self.membership.was_always_alone()) && !self.repair.is_suspect();
        if !owes_nothing && !mutant(Guard::PromiseRemembered) {
            self.promised_until = now + self.config.promise_max;
        }
    }

    /// The leader asks for a promise of `asked_ms`. Returns the granted time, which begins at `now`.
    pub(super) fn promise(&mut self, now: Moment, asked_ms: u32) -> u32 {
        let Some(lease) = self.config.lease else { return 0 };
        if !self.is_hard_state_durable() {
            return 0; // after a crash, the node could look new, and not wait for this promise to end
        }
        let longest_ms = u32::try_from(self.config.promise_max.as_millis()).unwrap_or(u32::MAX);
        let granted_ms = asked_ms.min(lease.promise_ms()).min(longest_ms);
        self.promised_until = self.promised_until.max(now + Duration::from_millis(granted_ms.into()));
        granted_ms
    }

    /// Whether this node has promised to help no other node to lead.
    pub(super) fn has_promised(&self, now: Moment) -> bool {
        let is_kept = !self.leader_is_gone || !mutant(Guard::PromiseOutlivesLink);
        now < self.promised_until && is_kept && !mutant(Guard::PromiseKept)
    }

    // ---- the leader's lease ----------------------------------------------------------------------------------

    /// Begins a round before heartbeats leave. Promises in the answers count from now on.
    pub(super) fn open_lease_round(&mut self, now: Moment) {
        let RoleState::Leader(leading) = &mut self.state else { return };
        if self.config.lease.is_some() {
            leading.round += 1;
            leading.lease_rounds.note(leading.round, now);
        }
    }

    /// A peer has promised `granted_ms` in its answer to the heartbeat of `round`.
    #[cfg_attr(not(feature = "mutants"), expect(unused_variables, reason = "only a mutant uses `now`"))]
    pub(super) fn on_promised(&mut self, now: Moment, from: NodeId, round: u64, granted_ms: u32) {
        let (RoleState::Leader(leading), Some(lease)) = (&mut self.state, self.config.lease) else { return };
        #[cfg(feature = "mutants")]
        let granted_ms = crate::mutants::assume_full_promise(granted_ms, lease);
        let Some(opened_at) = leading.lease_rounds.opened_at(round) else { return };
        let sent_at = (round <= leading.round && granted_ms > 0).then_some(opened_at);
        #[cfg(feature = "mutants")]
        let sent_at = crate::mutants::start_lease_at_reply(sent_at, now);
        let Some(sent_at) = sent_at else { return };
        let granted = Duration::from_millis(granted_ms.into()).min(self.config.promise_max);
        if let Some(progress) = leading.peers.get_mut(&from) {
            let until = sent_at + lease.less_drift(granted);
            progress.promised_until = progress.promised_until.max(Some(until));
        }
    }

    /// The end of the lease on this node's clock. Before it, the leader may answer for the log up to `known` without
    /// asking anybody. `None` if there is no lease. For a read on this node, `known` is the last applied entry. For
    /// another node's ReadIndex request, it is the commit index.
    pub fn lease_until(&self, known: LogIndex) -> Option<Moment> {
        let RoleState::Leader(leading) = &self.state else { return None };
        if leading.has_transferred && !mutant(Guard::LeaseEndsWithTransfer) {
            return None; // the successor may be elected at any time, despite all promises
        }
        let knows_earlier = known >= leading.first_index || mutant(Guard::LeaseAfterNoop);
        let is_current = knows_earlier && (known >= self.commit || mutant(Guard::LeaseAfterCommitted));
        let is_intact = !self.repair.is_suspect() && self.agreement.diverged().is_none();
        if !is_current || (!is_intact && !mutant(Guard::LeaseOnlyIfIntact)) {
            return None;
        }
        quorum::reached(self.membership.current(), |member: &Member| {
            if member.id == self.config.id {
                return Some(Moment(u64::MAX));
            }
            leading.peers.get(&member.id).filter(|progress| progress.counts(member))?.promised_until
        })
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::{ClusterId, HardState, InstanceId, Members, Term, limits};

    use super::*;
    use crate::{Config, Recovered};

    #[test]
    fn an_answer_counts_from_the_round_that_was_open_when_its_heartbeat_left() {
        let mut rounds = Rounds::default();
        assert_eq!(rounds.opened_at(9), None);
        for (round, at) in [(1, 100), (4, 200), (5, 300)] {
            rounds.note(round, Moment(at));
        }
        let opened: Vec<_> = (0..7).map(|round| rounds.opened_at(round).map(|at| at.0)).collect();
        assert_eq!(opened, [None, Some(100), Some(100), Some(100), Some(200), Some(300), Some(300)]);
    }

    #[test]
    fn rounds_are_forgotten_from_the_oldest_on() {
        let mut rounds = Rounds::default();
        for round in 1..=LEASE_ROUNDS_MAX as u64 + 1 {
            rounds.note(round, Moment(round));
        }
        assert_eq!((rounds.opened_at(1), rounds.opened_at(2)), (None, Some(Moment(2))));
    }

    #[test]
    fn the_drift_bound_shortens_the_promise() {
        let lease = LeaderLeaseConfig { promise: Duration::from_millis(120), drift_percent: 10 };
        assert_eq!(lease.less_drift(Duration::from_millis(120)), Duration::from_millis(108));
        let senseless = LeaderLeaseConfig { drift_percent: 120, ..lease };
        assert_eq!(senseless.less_drift(Duration::from_millis(120)), Duration::ZERO);
    }

    fn starts_with_promise(instance: InstanceId, term: u64) -> bool {
        let member = |id| Member { id: NodeId::new(id).unwrap(), instance: None, address: "host:1".into() };
        let config = Config {
            id: member(1).id,
            instance,
            bootstrap: Members::new(ClusterId(1), [1, 2, 3].map(member).to_vec()),
            election_timeout_min: limits::ELECTION_TIMEOUT_MIN,
            election_timeout_max: limits::ELECTION_TIMEOUT_MAX,
            heartbeat: limits::HEARTBEAT_INTERVAL,
            lease: None,
            promise_max: limits::PROMISE_MAX,
            persist_stall: limits::PERSIST_STALL,
            append_bytes_max: limits::APPEND_BYTES_MAX,
            window_bytes_max: limits::WINDOW_BYTES_MAX,
            window_messages_max: limits::WINDOW_MESSAGES_MAX,
            log_memory_bytes_max: 1024 * 1024,
            uncommitted_bytes_max: limits::UNCOMMITTED_BYTES_MAX,
            seed: 1,
        };
        let recovered = Recovered { hard_state: HardState { term: Term(term), vote: None }, ..Recovered::default() };
        let now = Moment(1_000_000_000);
        Raft::new(config, recovered, now).has_promised(now)
    }

    #[test]
    fn a_node_from_a_takeover_owes_no_promise_until_its_first_election() {
        assert!(!starts_with_promise(InstanceId::for_takeover(5), 1));
        assert!(starts_with_promise(InstanceId::for_takeover(5), 2));
        assert!(starts_with_promise(InstanceId(5), 1));
    }
}
