//! The leader proposes the expiry of keys and leases.
//!
//! The entry names no keys. Each node compares the deadlines with the entry's timestamp when it applies the entry. So a
//! keep-alive that is earlier in the log always wins, and a replaced leader ends nothing.
//!
//! The same entry keeps the time in an idle log. Without it, a restart would begin all lifetimes again. Marked leases need no
//! such entries, because a new leader gives them their full TTL anyway.

use raftkv_api::CommandKind;
use raftkv_base::{LogIndex, Moment, Term, whole_ms};

use crate::context::TurnContext;
use crate::effects::Effects;
use crate::limits::{TIMESTAMP_INTERVAL_MAX, TIMESTAMP_INTERVAL_MIN};
use crate::state_machine::StateMachine;

#[derive(Debug, Default)]
pub struct ExpiryScheduler {
    /// The last entry that this node has proposed. The next one waits until that entry is applied.
    /// While this node leads that term, its log has the entry.
    proposed: (Term, LogIndex),
    last: LastExpiry,
    /// A peer may have restarted. Its clock then counts from the last timestamp, and lags until it applies a newer one.
    owes_timestamp: bool,
}

#[derive(Debug, Default)]
enum LastExpiry {
    #[default]
    Settled,
    /// The log had no capacity for the entry.
    Refused,
    /// The entry may leave due keys for a further piece.
    Proposed,
}

impl ExpiryScheduler {
    pub fn on_link_up(&mut self, turn: &TurnContext) {
        self.owes_timestamp = turn.may_timestamp() && turn.state.store().view().next_deadline_ms().is_some();
    }

    /// Proposes a refused entry again as soon as the log has capacity, before the clients' writes. A backlog waits for
    /// no tick.
    pub fn retry(&mut self, turn: &mut TurnContext, effects: &mut Effects) {
        let is_due = match self.last {
            LastExpiry::Refused => true,
            LastExpiry::Proposed if self.proposed.1 <= turn.state.applied() => turn
                .state
                .store()
                .view()
                .next_deadline_ms()
                .is_some_and(|due_ms| due_ms <= turn.state.applied_time_ms()),
            LastExpiry::Proposed | LastExpiry::Settled => return,
        };
        self.last = LastExpiry::Settled;
        if is_due {
            self.maybe_propose(turn, effects);
        }
    }

    /// When this leader must propose the next entry, on its own clock.
    #[inline]
    pub fn due_at(&self, turn: &TurnContext) -> Option<Moment> {
        if !turn.may_timestamp() {
            return None;
        }
        let deadline_ms = turn.state.store().view().next_deadline_ms()?;
        Some(turn.time.local_time_of(next_timestamp_ms(&turn.state, deadline_ms)).unwrap_or(turn.now))
    }

    pub fn maybe_propose(&mut self, turn: &mut TurnContext, effects: &mut Effects) {
        let Some(deadline_ms) = turn.state.store().view().next_deadline_ms() else { return };
        #[cfg(feature = "mutants")]
        if crate::mutants::expire_by_own_clock(&turn.state, turn.time.now_ms()) {
            return;
        }
        let has_proposed = self.proposed > (turn.cluster.term(), turn.state.applied());
        let is_due = self.owes_timestamp || turn.time.now_ms() >= next_timestamp_ms(&turn.state, deadline_ms);
        if has_proposed || !turn.may_timestamp() || !is_due {
            return;
        }
        self.propose(turn, effects);
    }

    /// Proposes an expiry, even if the applied state has nothing that is due. The leader must be allowed to write timestamps.
    pub fn propose(&mut self, turn: &mut TurnContext, effects: &mut Effects) {
        match turn.propose_with_timestamp(CommandKind::Expire, effects) {
            Ok(proposed) => {
                *self = ExpiryScheduler {
                    proposed: (proposed.term, proposed.index),
                    last: LastExpiry::Proposed,
                    owes_timestamp: false,
                }
            }
            Err(_) => self.last = LastExpiry::Refused,
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        turn.check_own_entry("the last expiry", self.proposed);
        let has_entry = self.proposed.1 > LogIndex::ZERO;
        assert!(
            has_entry || !matches!(self.last, LastExpiry::Proposed),
            "an expiry is proposed without an entry: {self:?}"
        );
    }
}

/// The cluster time at which the log needs its next timestamp.
fn next_timestamp_ms(state: &StateMachine, deadline_ms: u64) -> u64 {
    #[cfg(feature = "mutants")]
    if let Some(timestamp_ms) = crate::mutants::late_timestamp_ms(state, deadline_ms) {
        return timestamp_ms;
    }
    let left_ms = deadline_ms.saturating_sub(state.applied_time_ms());
    let interval_ms = (left_ms / 8).clamp(whole_ms(TIMESTAMP_INTERVAL_MIN), whole_ms(TIMESTAMP_INTERVAL_MAX));
    deadline_ms.min(state.applied_time_ms().saturating_add(interval_ms))
}
