//! Lets the leader renew leases without a write. Pure; runs on the consensus thread.
//!
//! The first keep-alive of a lease goes through the log, and *marks* the lease (`kv/expiry/marks.rs`). A marked lease stays
//! live until a leader removes the mark. The leader notes further keep-alives only in its memory, so only it knows the end.
//!
//! | phase | event | next phase |
//! |---|---|---|
//! | following | this node leads | inheriting |
//! | inheriting | it may write timestamps, and proposes the removal of all marks, or finds none | renewing, once that entry is applied |
//! | renewing | a marked lease reaches its end: the leader proposes the removal of its mark | renewing |
//! | any | the lead is lost | following; the table of ends is dropped |
//!
//! No lease ends before its TTL has passed since its holder sent an acknowledged keep-alive:
//!
//! - This leader removes a mark only a TTL after its last renewal. From that end on, keep-alives go through the log, where they
//!   follow the removal.
//! - The caller confirms the lead after a keep-alive has arrived, as for a read. So each later leader is elected after the
//!   holder has sent it. That leader finds the mark, and gives the lease a full TTL.
//!
//! A new leader could keep the marks, and only assume a full TTL. But then each failover would extend a dead holder's lease again.
//!
//! `apply` knows only the log. So before a write such as Redis's `EXPIRE GT`, the leader logs the last renewal of each lease whose
//! remaining time that write reads: see `timed_keys`.

mod delayed;
mod ends;
pub(crate) mod timed_keys;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::routine::Renewal;
use raftkv_api::{CommandKind, Instruction, Routine};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::EXPIRED_KEYS_MAX;
use raftkv_base::{LeaseId, LogIndex, Moment, Role, Term, lowered};
use raftkv_interthread::lease_ends::KnownEnds;
use raftkv_kv::{LeaseHead, TransactionError, View};
use raftkv_raft::ProposeRefused;

use self::delayed::DelayedKeepAlives;
use self::ends::{EndTable, is_marked};
use crate::cluster::ClusterState;
use crate::context::TurnContext;
use crate::effects::Effects;
use crate::state_machine::StateMachine;
use crate::time::ClusterTime;

/// Most entries with removals of marks that one tick proposes. Reached: the next tick goes on.
const TICK_REMOVALS_MAX: usize = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum RenewalPhase {
    #[default]
    Following,
    /// The state may have marks of earlier terms.
    Inheriting,
    /// The entry at `from` removes those marks, and has the timestamp `inherited_ms`. Both are 0 if there were no marks.
    Renewing { from: LogIndex, inherited_ms: u64 },
}

/// How the leader treats a keep-alive.
#[derive(Debug)]
pub enum KeepAliveVerdict {
    /// The leader calls [`KeepAlives::renew`], and answers without a write.
    Renew(LeaseHead),
    /// The lease is over or unknown. The refusal needs no write either.
    Refuse(TransactionError),
    Propose,
}

#[derive(Debug, Default)]
pub struct KeepAlives {
    /// The term that this node leads.
    term: Option<Term>,
    /// It is `Following` exactly while `term` is `None`.
    phase: RenewalPhase,
    /// Only a leader in the phase `Renewing` has rows.
    ends: EndTable,
    /// `ends` has the marks up to this entry, whose cluster time is `noted_ms`.
    noted: LogIndex,
    noted_ms: u64,
    /// A removal of marks could not be proposed yet. The leader tries again in each turn, before the clients' writes.
    /// It is always set in the phase `Inheriting`, and never in the phase `Following`.
    owes_removal: bool,
    /// These records exist only in the phase `Renewing`, and name only log entries after `noted`.
    delayed: DelayedKeepAlives,
}

impl KeepAlives {
    /// Starts afresh if this node has gained or lost the lead. A hand-over that fails changes nothing.
    pub fn follow_role(&mut self, cluster: &ClusterState) {
        let term = led_term(cluster);
        if term != self.term {
            let phase = if term.is_some() { RenewalPhase::Inheriting } else { RenewalPhase::Following };
            *self = KeepAlives { term, phase, owes_removal: term.is_some(), ..KeepAlives::default() };
        }
    }

    /// Whether [`KeepAlives::maybe_remove_marks`] must not wait for the next tick.
    #[inline]
    pub fn owes_removal(&self) -> bool {
        self.owes_removal
    }

    /// The first end of a marked lease, on this leader's own clock. A new mark counts from the next tick on.
    #[inline]
    pub fn due_at(&self, time: &ClusterTime) -> Option<Moment> {
        time.local_time_of(self.ends.first_end_ms()?)
    }

    /// Proposes the removal of the earlier terms' marks, as soon as this leader can.
    ///
    /// The entry must have a timestamp. After an idle time, the nodes' clocks may lag by different amounts. Only a timestamp
    /// binds the next leader's clock to the moment from which the TTLs count.
    #[cold]
    fn maybe_remove_earlier_marks(&mut self, turn: &mut TurnContext, effects: &mut Effects) {
        if !turn.state.has_applied_own_entry(&turn.cluster) || !turn.may_timestamp() || !turn.state.is_settled() {
            return;
        }
        if turn.state.store().view().marked_lease_count() == 0 || mutant(Guard::InheritedMarksRemoved) {
            self.phase = RenewalPhase::Renewing { from: LogIndex::ZERO, inherited_ms: 0 };
            return;
        }
        let removal = as_command(Instruction::RemoveAllMarks);
        if let Ok(proposed) = turn.propose_with_timestamp(removal, effects) {
            self.phase = RenewalPhase::Renewing { from: proposed.index, inherited_ms: turn.time.now_ms() };
        }
    }

    /// Whether this node leads, and all marks in its state come from its own term.
    pub fn is_renewing(&self, turn: &TurnContext) -> bool {
        let RenewalPhase::Renewing { from, .. } = self.phase else { return false };
        let has_inherited = turn.state.applied() >= from || mutant(Guard::RenewalAfterInheritedMarks);
        has_inherited && led_term(&turn.cluster) == self.term
    }

    /// A verdict other than `Propose` holds only after the lead is confirmed.
    pub fn judge(&self, turn: &TurnContext, id: LeaseId, now_ms: u64) -> KeepAliveVerdict {
        if !self.is_renewing(turn) {
            return KeepAliveVerdict::Propose;
        }
        let lease = match turn.state.store().view().live_lease(id) {
            Ok(lease) => lease,
            Err(refusal) => return KeepAliveVerdict::Refuse(refusal),
        };
        let is_marked = lease.is_marked() || mutant(Guard::RenewalOnlyIfMarked);
        let is_before_end = now_ms < self.ends.end_ms(lease) || mutant(Guard::RenewalBeforeEnd);
        if is_marked && is_before_end { KeepAliveVerdict::Renew(lease) } else { KeepAliveVerdict::Propose }
    }

    /// `now_ms` must have been read after the keep-alive arrived. A renewal needs no confirmed lead, because it promises nothing
    /// until the leader answers.
    pub fn renew(&mut self, lease: LeaseHead, now_ms: u64) {
        self.ends.renew(lease, now_ms);
    }

    /// The ends of the leases for a read at `now_ms`.
    pub fn ends_at(&self, now_ms: u64) -> KnownEnds {
        let renewed_ms_min = match self.phase {
            RenewalPhase::Following => 0,
            RenewalPhase::Inheriting => now_ms,
            RenewalPhase::Renewing { inherited_ms, .. } => inherited_ms,
        };
        KnownEnds { rows: self.ends.rows().clone(), renewed_ms_min }
    }

    /// Whether this leader may know a later end of a lease than the log.
    #[inline]
    pub fn has_ends(&self) -> bool {
        self.ends.len() > 0
    }

    /// Proposes the renewals that the log lacks for the leases of `keys`.
    pub fn log_renewals(
        &mut self,
        turn: &mut TurnContext,
        keys: &[&Bytes],
        effects: &mut Effects,
    ) -> Result<(), ProposeRefused> {
        if !self.is_renewing(turn) {
            return Ok(());
        }
        for renewals in self.unlogged_renewals(keys, &turn.state).chunks(lowered!(EXPIRED_KEYS_MAX)) {
            let note = as_command(Instruction::NoteRenewals(renewals.to_vec()));
            let proposed = turn.propose_with_timestamp(note, effects)?;
            self.delayed.on_renewals_proposed(proposed.index, renewals);
        }
        Ok(())
    }

    fn unlogged_renewals(&self, keys: &[&Bytes], state: &StateMachine) -> Vec<Renewal> {
        let store = state.store();
        let mut renewals = BTreeMap::new();
        for lease in keys.iter().filter_map(|key| store.view().marked_lease_of(key)) {
            let at_ms = self.ends.rows().renewed_ms(lease.id);
            if lease.deadline_from(at_ms) > lease.deadline_ms {
                renewals.insert(lease.id, Renewal { lease: lease.id, ttl_ms: lease.ttl_ms, at_ms });
            }
        }
        renewals.into_values().collect()
    }

    /// Proposes the removal of the earlier terms' marks, or of the marks whose leases have ended. Runs with each tick. Returns
    /// whether it has proposed the end of a lease.
    pub fn maybe_remove_marks(&mut self, turn: &mut TurnContext, effects: &mut Effects) -> bool {
        self.follow_role(&turn.cluster);
        if self.phase == RenewalPhase::Inheriting {
            self.maybe_remove_earlier_marks(turn, effects);
            self.owes_removal = self.phase == RenewalPhase::Inheriting;
            return false;
        }
        let may_propose = self.is_renewing(turn) && turn.may_timestamp();
        if !turn.state.is_settled() {
            self.delayed.on_unfinished_entry(turn.cluster.raft().view().last);
        }
        self.owes_removal = may_propose && !turn.state.is_settled();
        if !may_propose || !turn.state.is_settled() {
            return false;
        }
        self.note_logged_keep_alives(&turn.state, turn.time.now_ms());
        self.ends.prune(turn.state.store().view());
        !mutant(Guard::SilentLeaseUnmarked) && self.propose_removals(turn, effects)
    }

    /// Enters the keep-alives that were applied since the last call into the table. Later entries have no earlier timestamps.
    /// A keep-alive that has waited for a long entry counts from `now_ms`: see `delayed`.
    fn note_logged_keep_alives(&mut self, state: &StateMachine, now_ms: u64) {
        if self.noted == state.applied() {
            return;
        }
        let were_delayed = self.delayed.may_follow(self.noted);
        for lease in state.store().view().leases_marked_since(self.noted_ms) {
            // The last call may have seen a mark with the time `noted_ms` already.
            let is_new = !self.ends.contains(lease.id) || lease.deadline_ms > lease.deadline_from(self.noted_ms);
            self.ends.on_marked(lease);
            if were_delayed && is_new && self.delayed.may_renew(lease, state.applied()) {
                self.ends.renew(lease, now_ms);
            }
        }
        self.noted = state.applied();
        self.noted_ms = state.applied_time_ms();
        self.delayed.forget_until(self.noted);
    }

    fn propose_removals(&mut self, turn: &mut TurnContext, effects: &mut Effects) -> bool {
        let now_ms = turn.advance_time();
        // An unapplied keep-alive has a timestamp of at least `noted_ms`. It may still renew a lease that ends later.
        let ended_by_ms = if self.delayed.may_follow(self.noted) { self.noted_ms.min(now_ms) } else { now_ms };
        let mut has_proposed = false;
        for _ in 0..TICK_REMOVALS_MAX {
            let ended = Vec::from_iter(self.ends.ended(ended_by_ms).take(lowered!(EXPIRED_KEYS_MAX)));
            if ended.is_empty() {
                break;
            }
            let marked = only_marked(turn.state.store().view(), &ended);
            if !marked.is_empty() {
                let removal = as_command(Instruction::RemoveMarks(marked.clone()));
                let Ok(proposed) = turn.propose_with_timestamp(removal, effects) else {
                    self.owes_removal = true;
                    break;
                };
                self.delayed.on_removal_proposed(proposed.index, &marked);
                has_proposed = true;
            }
            ended.into_iter().for_each(|id| self.ends.remove(id));
        }
        has_proposed
    }

    #[cfg(test)]
    pub fn row_count(&self) -> usize {
        self.ends.len()
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        let KeepAlives { term, phase, owes_removal, .. } = *self;
        assert_eq!(phase == RenewalPhase::Following, term.is_none(), "{phase:?} does not fit the led term {term:?}");
        if !matches!(phase, RenewalPhase::Renewing { .. }) {
            assert_eq!(self.ends.len(), 0, "the node knows ends of leases in the phase {phase:?}");
            assert_eq!(
                owes_removal,
                phase == RenewalPhase::Inheriting,
                "`owes_removal` does not fit the phase {phase:?}"
            );
        }
        self.ends.check_invariants();
        self.delayed.check_invariants(self.noted);
        let is_renewing = matches!(phase, RenewalPhase::Renewing { .. });
        assert!(
            is_renewing || self.delayed.is_empty(),
            "{:?} has outlasted the renewals, in the phase {phase:?}",
            self.delayed
        );
        if term.is_some_and(|term| turn.cluster.leads_in(term)) {
            let (applied, applied_ms) = (turn.state.applied(), turn.state.applied_time_ms());
            assert!(
                self.noted <= applied && self.noted_ms <= applied_ms,
                "the marks are noted up to entry {} at {} ms, but entry {applied} at {applied_ms} ms is applied",
                self.noted,
                self.noted_ms
            );
        }
    }

    /// Call this only while a leader is known, and after the replica has handled the change to that leader.
    #[cfg(any(test, feature = "mutants"))]
    pub fn check_term(&self, cluster: &ClusterState) {
        assert_eq!(self.term, led_term(cluster), "the ends of the leases belong to another term than this node leads");
    }
}

/// A leader that hands over still leads its term.
fn led_term(cluster: &ClusterState) -> Option<Term> {
    (cluster.raft().role() == Role::Leader).then_some(cluster.term())
}

fn only_marked(view: View<'_>, leases: &[LeaseId]) -> Vec<LeaseId> {
    leases.iter().copied().filter(|id| is_marked(view, *id)).collect()
}

fn as_command(instruction: Instruction) -> CommandKind {
    CommandKind::Routine(Arc::new(Routine::new(instruction)))
}
