//! The bounds of the runs, the faults that they have, and the rules that are switched off.

use super::Ticks;
use super::properties::Property;

/// A rule that a test can switch off. A rule with a guard in `src/core/base/guard.rs` has the name of that guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// A logged keep-alive marks the lease.
    KeepAliveMarks,
    /// A marked lease is live after its logged deadline.
    MarkedLeaseStaysLive,
    /// The removal of a mark does nothing if a logged keep-alive has moved the deadline beyond its timestamp.
    LoggedKeepAliveWins,
    /// The removal of the inherited marks gives a full TTL.
    InheritedLeaseGetsTtl,
    /// The entry that gives this TTL also removes the mark.
    ExtensionRemovesMark,
    /// That entry leaves the lease its grace period. The product has this rule from `KEPT_GRACE_LEVEL` on.
    InheritedLeaseKeepsGrace,
    /// After a grace period, no outage extends the lease again before its next keep-alive.
    GraceGivenOnce,
    /// The extension after an outage skips a marked lease.
    OutageSkipsMarked,
    /// An image gives a marked lease its full TTL.
    BackupRenewsMarkedLease,
    /// The base of a continuous backup keeps the marks, because the log is replayed on it.
    BaseKeepsMarks,

    /// A new leader proposes the removal of the inherited marks.
    InheritedMarksRemoved,
    /// The leader proposes that entry again if the log has refused it.
    InheritedRemovalRetried,
    /// That entry has a timestamp.
    InheritedMarksTimestamped,
    /// A new leader renews nothing from memory until it has applied that entry.
    RenewalAfterInheritedMarks,
    /// A new leader removes no single mark until it has applied that entry.
    RemovalAfterInheritedMarks,
    /// The leader renews only a marked lease from memory.
    RenewalOnlyIfMarked,
    /// The leader renews a lease from memory only before its end. Afterwards, the removal of the mark may be in the log.
    RenewalBeforeEnd,
    /// A renewal counts from the present cluster time, and not from that of the leader's previous turn.
    RenewalFromNow,
    /// A renewal from memory moves the end of the lease.
    RenewalRemembered,
    /// The leader proposes the removal of a mark at the end of the lease.
    SilentLeaseUnmarked,
    /// The leader proposes that removal anew after a logged keep-alive, which may have made the first one void.
    LoggedKeepAliveAdopted,
    /// A follower sets its cluster time to each applied timestamp, also backwards.
    TimeFromLastTimestamp,

    /// The leader reports the time until the end of a marked lease, and not its full TTL.
    ReportUntilEnd,
    /// Only the leader reports the time left.
    ReportByLeader,
    /// The leader confirms that it leads before it reports the time left.
    ReportConfirmed,

    /// The leader confirms that it leads before it answers a keep-alive from memory.
    KeepAliveConfirmed,
    /// A leader lease counts from when the leader asked for the promise.
    LeaseFromRequest,
    /// After an attempt to hand over, a leader has no leader lease for the rest of its term.
    LeaseEndsWithTransfer,
    /// A voter elects nobody during its promise.
    PromiseKept,
    /// A voter that starts waits for the longest promise.
    PromiseRemembered,
}

/// Each run begins with the committed grant of the lease. All runs have crashes, deposed leaders, and commits that take any time.
#[derive(Clone, Default)]
pub struct Scenario {
    pub ttl: Ticks,
    /// The most ticks since the proposal of the last committed timestamp. This bounds an idle log, a hanging disk, a pause, and
    /// the time without a leader.
    pub timestamp_age_max: Ticks,
    /// The most entries that are proposed and not committed.
    pub uncommitted_max: usize,
    /// The promise for a leader lease. With 0, the leader confirms each request by a round, and makes no transfer.
    pub promise: Ticks,
    /// Whether cluster time may lag: the leader pauses, or its successor has restarted or applied the log late.
    pub has_lagging_clocks: bool,
    /// Whether time and other steps may pass between the confirmation of a keep-alive and its answer.
    pub has_late_answers: bool,
    /// Whether a new leader may extend the leases after an outage.
    pub has_outages: bool,
    /// Whether writes read the time left, so that the leader logs its renewals.
    pub has_logged_renewals: bool,
    /// Whether the operator may restore a backup, also a continuous one.
    pub has_restores: bool,
    /// Whether a report must also hold if a successor's clock lags less than that of the reporting leader.
    pub demands_exact_reports: bool,
    /// The situations that some run must reach. Otherwise the bounds are too tight to show anything.
    pub reaches: Vec<Property>,
    /// The rules that are switched off.
    pub removed: Vec<Guard>,
}

impl Scenario {
    #[must_use]
    pub fn without(mut self, guard: Guard) -> Scenario {
        self.removed.push(guard);
        self
    }

    pub(super) fn mutant(&self, guard: Guard) -> bool {
        self.removed.contains(&guard)
    }
}
