//! The rules for marked leases, which the leader renews without log entries. Pure.
//!
//! From [`MARKED_LEASES_LEVEL`](raftkv_base::limits::MARKED_LEASES_LEVEL) on, a keep-alive in the log *marks* its lease. The state
//! does not know the later renewals. So a marked lease stays live at any cluster time, until a leader removes the mark.
//! `replica/time/keep_alives` has the leader's side.
//!
//! | lease | command | next state |
//! |---|---|---|
//! | live | keep-alive | marked, with a later deadline |
//! | marked, after its deadline | the removal of its mark | over |
//! | marked, before its deadline | the removal of its mark | marked: a keep-alive has come first in the log |
//! | marked | the leader's last renewal, before a write that reads the time | marked, with the deadline of that renewal |
//! | marked | the removal of all marks, by a new leader | live, for its full TTL |
//! | marked | revoke | over |
//!
//! Below [`KEPT_GRACE_LEVEL`], the removal of all marks also uses up the lease's grace period after an outage.

use raftkv_api::TimeLeft;
use raftkv_api::routine::Renewal;
use raftkv_base::LeaseId;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::KEPT_GRACE_LEVEL;

use super::tables::{Expiries, LeaseHead, LeaseState};
use super::time_until;
use crate::entry_context::EntryContext;
use crate::hidden_work::HiddenWork;
use crate::store::view::View;

/// Tells a read when leases end. Only the leader knows that for a marked lease.
pub trait LeaseEnds {
    /// In cluster time. The result is never before the deadline of `lease`.
    fn end_ms(&self, lease: LeaseHead) -> u64;
}

/// The ends according to the log alone. `apply` must use no others.
pub struct LoggedEnds;

impl LeaseEnds for LoggedEnds {
    fn end_ms(&self, lease: LeaseHead) -> u64 {
        lease.deadline_ms
    }
}

impl LeaseHead {
    pub(crate) fn is_live_at(self, time_ms: u64) -> bool {
        time_ms < self.deadline_ms || (self.is_marked() && !mutant(Guard::MarkedLeaseStaysLive))
    }

    /// The latest end that the keep-alives up to `time_ms` can have given the lease.
    pub(crate) fn latest_end_ms(self, time_ms: u64) -> u64 {
        if self.is_marked() { self.deadline_from(time_ms) } else { self.deadline_ms }
    }

    /// The lease as a backup holds it. A backup has no marks, so that older versions can restore it.
    pub(crate) fn for_backup(self, time_ms: u64) -> LeaseHead {
        let deadline_ms =
            if mutant(Guard::BackupRenewsMarkedLease) { self.deadline_ms } else { self.latest_end_ms(time_ms) };
        LeaseHead { deadline_ms, state: LeaseState::Plain, ..self }
    }
}

impl Expiries {
    /// The leader has found that these leases have ended by `time_ms`.
    ///
    /// A keep-alive that the leader has proposed earlier may have raised a deadline since. The leader may then have renewed that
    /// lease again without a log entry, so its mark must stay.
    pub(crate) fn remove_marks(&mut self, leases: &[LeaseId], time_ms: u64) {
        for id in leases {
            let Some(head) = self.lease(*id).map(|lease| lease.head).filter(|head| head.is_marked()) else { continue };
            if head.deadline_ms <= time_ms || mutant(Guard::LoggedKeepAliveWins) {
                self.set_lease(LeaseHead { state: LeaseState::Plain, ..head });
            }
        }
    }

    /// Raises the deadlines to the ends that the leader has promised already. So no lease lasts longer than without this entry.
    pub(crate) fn note_renewals(&mut self, renewals: &[Renewal]) {
        for renewal in renewals {
            let Some(head) = self.lease(renewal.lease).map(|lease| lease.head) else { continue };
            let deadline_ms = head.deadline_from(renewal.at_ms);
            if head.is_marked() && head.ttl_ms == renewal.ttl_ms && deadline_ms > head.deadline_ms {
                self.set_lease(LeaseHead { deadline_ms, ..head });
            }
        }
    }

    /// One step in the removal of all marks. Returns whether further marks may be left.
    pub(crate) fn remove_next_mark(&mut self, context: &EntryContext, work: &mut HiddenWork) -> bool {
        let Some(head) = self.marked_since(0).next() else { return false };
        work.add_keys(1);
        let deadline_ms =
            if mutant(Guard::InheritedLeaseGetsTtl) { head.deadline_ms } else { head.latest_end_ms(context.time_ms()) };
        let keeps_grace = context.level() >= KEPT_GRACE_LEVEL && !mutant(Guard::GraceKeptAtFailover);
        let uses_grace = !keeps_grace && !mutant(Guard::InheritedLeaseExtendedOnce);
        let state = if uses_grace { LeaseState::Extended } else { LeaseState::Plain };
        self.set_lease(LeaseHead { deadline_ms, state, ..head });
        true
    }
}

impl View<'_> {
    pub fn marked_lease_count(self) -> usize {
        self.expiries().marked_count()
    }

    /// The marked leases whose last keep-alive in the log has the cluster time `time_ms` or a later one.
    pub fn leases_marked_since(self, time_ms: u64) -> impl Iterator<Item = LeaseHead> {
        self.expiries().marked_since(time_ms)
    }

    /// The lease of `key`, if that lease is marked.
    pub fn marked_lease_of(self, key: &[u8]) -> Option<LeaseHead> {
        let id = self.expiries().expiry_of(key)?.lease()?;
        self.expiries().lease(id).map(|lease| lease.head).filter(|head| head.is_marked())
    }

    /// Corrects a time that was computed from the log alone, if it belongs to a lease.
    pub fn time_left_by(self, ends: &dyn LeaseEnds, logged: TimeLeft, now_ms: u64) -> TimeLeft {
        match logged.lease.and_then(|id| self.expiries().lease(id)) {
            Some(lease) => TimeLeft::new(time_until(ends.end_ms(lease.head), now_ms), logged.lease, logged.keys),
            None => logged,
        }
    }
}
