//! Since when a leader runs undisturbed: it can propose, and neither its next turn nor its next commit is late.

use crate::prelude::*;

/// A longer wait than `DELAY_MAX` for a turn or a commit is a disturbance.
#[derive(Default)]
pub struct Steadiness<const DELAY_MAX: Time> {
    term: Term,
    since: Time,
    /// The leader's last entry at some time. The mark moves on after the leader has applied that entry.
    mark: (LogIndex, Time),
}

impl<const DELAY_MAX: Time> Steadiness<DELAY_MAX> {
    /// Returns false if a later term has a leader.
    pub fn on_leader_turn(&mut self, now: Time, leader: &Replica) -> bool {
        let view = leader.view();
        if view.term < self.term {
            return false;
        }
        // A leader that hands over names no leader.
        let can_propose = view.leader.is_some() && leader.is_intact() && leader.short_of_space().next().is_none();
        let is_new = std::mem::replace(&mut self.term, view.term) < view.term;
        if is_new || self.is_late(now) || !can_propose {
            self.since = now;
        }
        // Entries that wait for the leader's own disk take the capacity of its log, although the followers have committed them.
        let awaits_own_disk = view.durable < self.mark.0 && view.last == self.mark.0;
        if is_new || (leader.applied() >= self.mark.0 && !awaits_own_disk) {
            self.mark = (view.last, now);
        }
        true
    }

    pub fn since(&self) -> Time {
        self.since
    }

    pub fn is_late(&self, now: Time) -> bool {
        now > self.mark.1 + DELAY_MAX
    }
}
