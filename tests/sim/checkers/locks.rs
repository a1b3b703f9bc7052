//! Two holders of the lock never overlap by their own deadlines, and their fencing numbers grow.
//!
//! All times here come from `clock::ClockBounds::slowest`.

use crate::prelude::*;

/// The last holder of the lock.
#[derive(Debug, Default)]
pub struct Locks {
    lease: Option<LeaseId>,
    until: Time,
    fencing: Revision,
}

impl Locks {
    pub fn on_acquired(&mut self, now: Time, lease: LeaseId, until: Time, fencing: Revision) -> Verdict {
        let last = std::mem::replace(self, Locks { lease: Some(lease), until, fencing });
        let what = || format!("at {now}, {self:?} follows {last:?}");
        ensure("two holders of a lock never overlap", last.until <= now, what)?;
        ensure("fencing numbers grow", last.fencing < fencing, what)
    }

    /// A candidate has a new deadline. A release sets the deadline to 0.
    pub fn on_deadline(&mut self, lease: LeaseId, until: Time) {
        if self.is_last_holder(lease) {
            self.until = until;
        }
    }

    pub fn is_last_holder(&self, lease: LeaseId) -> bool {
        self.lease == Some(lease)
    }

    /// Whether the last holder has kept the lock until its deadline.
    pub fn is_unreleased(&self) -> bool {
        self.until > 0
    }
}
