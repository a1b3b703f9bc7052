//! The leader proposes the expiry of keys and leases.
//!
//! The entry names no keys. Each node compares the deadlines with the entry's stamp when it applies the entry. So a
//! keep-alive that is earlier in the log always wins, and a replaced leader ends nothing.
//!
//! The same entry keeps the time in an idle log. Without it, a restart would begin all lifetimes again.

use super::{Effects, Replica};
use crate::base::limits::{STAMP_INTERVAL_MAX, STAMP_INTERVAL_MIN};
use crate::base::{CommandKind, LogIndex, Moment, Term, whole_ms};
use crate::guard::{Guard, holds};

#[derive(Debug, Default)]
pub(super) struct Expiring {
    /// The last entry that this node has proposed. The next one waits until that entry is applied.
    proposed: (Term, LogIndex),
    /// The log had no room for the last entry.
    was_refused: bool,
    /// The last entry may leave due keys for a further piece.
    is_unchecked: bool,
}

impl Replica {
    /// Gives a refused entry the next room in the log, before the clients' writes. A backlog waits for no tick.
    pub(super) fn retry_expiry(&mut self, now: Moment, effects: &mut Effects) {
        let is_applied = self.expiring.proposed.1 <= self.applied && self.expiring.is_unchecked;
        self.expiring.is_unchecked &= !is_applied;
        let has_backlog = is_applied
            && self.served.store().view().next_deadline_ms().is_some_and(|due_ms| due_ms <= self.applied_time_ms);
        if std::mem::take(&mut self.expiring.was_refused) || has_backlog {
            self.maybe_expire(now, effects);
        }
    }

    pub(super) fn maybe_expire(&mut self, now: Moment, effects: &mut Effects) {
        let Some(deadline_ms) = self.served.store().view().next_deadline_ms() else { return };
        if !holds(Guard::ExpiryByEntry) {
            let store = &mut self.served.write().store;
            store.on_time(self.clock.now_ms());
            store.apply(&CommandKind::Expire.into());
            return;
        }
        let has_proposed = self.expiring.proposed > (self.raft.term_and_leader().0, self.applied);
        if has_proposed || !self.knows_time() || self.clock.now_ms() < self.next_stamp_ms(deadline_ms) {
            return;
        }
        match self.propose_own(now, CommandKind::Expire, effects) {
            Ok(proposed) => {
                (self.expiring.proposed, self.expiring.is_unchecked) = ((proposed.term, proposed.index), true)
            }
            Err(_) => self.expiring.was_refused = true,
        }
    }

    /// The cluster time at which the log needs its next stamp.
    fn next_stamp_ms(&self, deadline_ms: u64) -> u64 {
        if !holds(Guard::TimeInLog) {
            return deadline_ms;
        }
        let left_ms = deadline_ms.saturating_sub(self.applied_time_ms);
        let interval_ms = (left_ms / 8).clamp(whole_ms(STAMP_INTERVAL_MIN), whole_ms(STAMP_INTERVAL_MAX));
        deadline_ms.min(self.applied_time_ms.saturating_add(interval_ms))
    }
}
