//! The leader proposes the expiry of keys and leases.
//!
//! The entry names no keys. Each node compares the deadlines with the entry's stamp when it applies the entry. So a
//! keep-alive that is earlier in the log always wins, and a replaced leader ends nothing.
//!
//! The same entry keeps the time in an idle log. Without it, a restart would begin all lifetimes again.

use raftkv_api::CommandKind;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{STAMP_INTERVAL_MAX, STAMP_INTERVAL_MIN};
use raftkv_base::{LogIndex, Moment, Term, whole_ms};

use crate::{Effects, Replica};

#[derive(Debug, Default)]
pub struct Expiring {
    /// The last entry that this node has proposed. The next one waits until that entry is applied.
    proposed: (Term, LogIndex),
    last: LastExpiry,
    /// A peer may have restarted. Its clock then counts from the last stamp, and lags until it applies a newer one.
    pub owes_stamp: bool,
}

#[derive(Debug, Default)]
enum LastExpiry {
    #[default]
    Settled,
    /// The log had no room for the entry.
    Refused,
    /// The entry may leave due keys for a further piece.
    Proposed,
}

impl Replica {
    /// Gives a refused entry the next room in the log, before the clients' writes. A backlog waits for no tick.
    pub fn retry_expiry(&mut self, now: Moment, effects: &mut Effects) {
        let is_due = match self.expiring.last {
            LastExpiry::Refused => true,
            LastExpiry::Proposed if self.expiring.proposed.1 <= self.applied => {
                self.served.store().view().next_deadline_ms().is_some_and(|due_ms| due_ms <= self.applied_time_ms)
            }
            LastExpiry::Proposed | LastExpiry::Settled => return,
        };
        self.expiring.last = LastExpiry::Settled;
        if is_due {
            self.maybe_expire(now, effects);
        }
    }

    pub fn maybe_expire(&mut self, now: Moment, effects: &mut Effects) {
        let Some(deadline_ms) = self.served.store().view().next_deadline_ms() else { return };
        if !holds(Guard::ExpiryByEntry) {
            let store = &mut self.served.write().store;
            store.on_time(self.clock.now_ms());
            store.apply(&CommandKind::Expire.into());
            return;
        }
        let has_proposed = self.expiring.proposed > (self.raft.term_and_leader().0, self.applied);
        let is_due = self.expiring.owes_stamp || self.clock.now_ms() >= self.next_stamp_ms(deadline_ms);
        if has_proposed || !self.knows_time() || !is_due {
            return;
        }
        match self.propose_own(now, CommandKind::Expire, effects) {
            Ok(proposed) => {
                self.expiring = Expiring {
                    proposed: (proposed.term, proposed.index),
                    last: LastExpiry::Proposed,
                    owes_stamp: false,
                }
            }
            Err(_) => self.expiring.last = LastExpiry::Refused,
        }
    }

    /// The cluster time at which the log needs its next stamp.
    fn next_stamp_ms(&self, deadline_ms: u64) -> u64 {
        if !holds(Guard::TimeInLog) {
            return deadline_ms;
        }
        if !holds(Guard::ExpiryWhenDue) {
            return self.applied_time_ms + whole_ms(STAMP_INTERVAL_MAX);
        }
        let left_ms = deadline_ms.saturating_sub(self.applied_time_ms);
        let interval_ms = (left_ms / 8).clamp(whole_ms(STAMP_INTERVAL_MIN), whole_ms(STAMP_INTERVAL_MAX));
        deadline_ms.min(self.applied_time_ms.saturating_add(interval_ms))
    }
}
