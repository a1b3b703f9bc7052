//! The key-value state, and how far this node has applied the log. Other threads read the state through [`SharedState`].
//!
//! | file | content |
//! |---|---|
//! | `read_gap` | lets readers in between the entries of a series of long ones |
//! | `replay` | hides the keys until a restarted node has caught up |

pub(crate) mod read_gap;
pub(crate) mod replay;

use std::ops::Deref;
use std::sync::Arc;

use raftkv_base::Moment;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{EntryId, LogIndex, Revision, Role};
use raftkv_interthread::SharedState;
use raftkv_interthread::status::NodeCondition;
use raftkv_interthread::users::UsersState;
use raftkv_interthread::watch_index::{WatchMode, WatchStatus};
use raftkv_kv::apply::AppliedEntry;
use raftkv_kv::{Frozen, SnapshotAbout, Store, View};
use raftkv_raft::StateDigest;

use crate::access::auditing::AuditedCommands;
use crate::cluster::ClusterState;
use crate::cluster::availability::can_confirm_login;
use crate::effects::Effects;
use crate::state_machine::read_gap::ReadGaps;
use crate::state_machine::replay::StartupReplay;
use crate::tick_plan::TickPlan;

/// An entry whose last command takes several turns. It counts as applied only after them, and nobody reads the store meanwhile.
pub struct UnsettledEntry {
    pub id: EntryId,
    pub applied: AppliedEntry,
    /// The audit log needs the final results.
    pub audited: Option<AuditedCommands>,
}

/// The figures of the state after the last applied entry. The status shows them while the store is unsettled.
#[derive(Clone, Copy, Debug, Default)]
pub struct StateSummary {
    pub revision: Revision,
    pub keys: u64,
    pub digest: u64,
}

impl StateSummary {
    fn from_view(view: View<'_>) -> StateSummary {
        StateSummary { revision: view.revision(), keys: view.len() as u64, digest: view.digest() }
    }
}

/// The replicated state machine: it applies the committed entries in the order of the log.
pub struct StateMachine {
    shared: Arc<SharedState>,
    /// The last wholly applied entry. Neither this entry nor a partly applied one is after Raft's commit index.
    applied: LogIndex,
    /// The latest timestamp in the applied entries.
    applied_time_ms: u64,
    /// The partly applied entry, which directly follows `applied`. It exists exactly while the store is unsettled.
    unsettled: Option<Box<UnsettledEntry>>,
    /// A settled store has this revision, unless `applied` is zero, as during the load of another node's snapshot.
    settled: StateSummary,
    read_gaps: ReadGaps,
    /// `None`: the node has caught up once since its start.
    replay: Option<StartupReplay>,
}

impl StateMachine {
    pub fn new(shared: Arc<SharedState>, replay: StartupReplay) -> StateMachine {
        shared.watch_index.lock().publish(WatchStatus { mode: WatchMode::CatchingUp, ..WatchStatus::default() });
        StateMachine {
            shared,
            applied: LogIndex::ZERO,
            applied_time_ms: 0,
            unsettled: None,
            settled: StateSummary::default(),
            read_gaps: ReadGaps::default(),
            replay: Some(replay),
        }
    }

    pub fn shared(&self) -> &Arc<SharedState> {
        &self.shared
    }

    /// Takes the read lock, so the caller must not hold the write lock.
    pub fn store(&self) -> impl Deref<Target = Store> {
        self.shared.served.store()
    }

    #[inline]
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    pub fn applied_time_ms(&self) -> u64 {
        self.applied_time_ms
    }

    /// The revision after the last applied entry.
    pub fn revision(&self) -> Revision {
        self.settled.revision
    }

    pub fn summary(&self) -> StateSummary {
        if self.is_settled() { StateSummary::from_view(self.store().view()) } else { self.settled }
    }

    pub fn data_bytes(&self) -> u64 {
        self.shared.served.store().view().bytes()
    }

    pub fn data_and_history_bytes(&self) -> u64 {
        self.store().view().data_and_history_bytes()
    }

    pub fn has_had_users(&self) -> bool {
        self.shared.served.has_had_users()
    }

    /// False while a long entry is partly applied.
    #[inline]
    pub fn is_settled(&self) -> bool {
        self.unsettled.is_none()
    }

    /// Whether the next entry must wait, so that the readers get a settled state.
    #[inline]
    pub fn is_in_read_gap(&self, now: Moment) -> bool {
        now < self.read_gaps.gap_end()
    }

    /// Whether a long entry is partly applied, or has ended so recently that the next one may follow.
    pub fn has_long_entries(&self, now: Moment) -> bool {
        !self.is_settled() || self.read_gaps.is_in_series(now)
    }

    /// The last entry that is wholly or partly applied.
    pub fn last_begun(&self) -> LogIndex {
        self.unsettled.as_ref().map_or(self.applied, |unsettled| unsettled.id.index)
    }

    /// Whether this node leads and has applied an entry of its own term. Its state then includes all earlier terms.
    pub fn has_applied_own_entry(&self, cluster: &ClusterState) -> bool {
        cluster.raft().role() == Role::Leader && cluster.raft().term_at(self.applied) == Some(cluster.term())
    }

    /// Keeps the results of a partly applied entry until the store is settled.
    pub fn suspend_entry(&mut self, now: Moment, entry: UnsettledEntry) {
        self.read_gaps.on_long_entry_begun(now);
        self.unsettled = Some(Box::new(entry));
    }

    /// Continues the partly applied entry, and returns the entry once it is complete.
    pub fn settle_some(&mut self, now: Moment, store: &mut Store) -> Option<UnsettledEntry> {
        store.settle_some_of(self.unsettled.as_mut().and_then(|entry| entry.applied.results.last_mut()));
        let entry = self.unsettled.take_if(|_| store.is_settled())?;
        self.read_gaps.on_long_entry_complete(now);
        Some(*entry)
    }

    /// Completes the partly applied entry and drops its results, because the node stops.
    pub fn settle_all(&mut self) {
        if self.unsettled.take().is_some() {
            let mut locked = self.shared.served.write();
            locked.store.settle();
            self.report_gap(self.revision());
        }
    }

    /// Counts the entry at `index` as applied. `view` is the state after the entry.
    pub fn advance(&mut self, index: LogIndex, timestamp_ms: u64, view: View<'_>) -> StateDigest {
        self.applied = index;
        self.applied_time_ms = self.applied_time_ms.max(timestamp_ms);
        self.settled = StateSummary::from_view(view);
        StateDigest { index, digest: self.settled.digest }
    }

    /// Continues after a snapshot, whose state is `view`.
    pub fn reset_to(&mut self, about: &SnapshotAbout, view: View<'_>) {
        self.applied = about.last.index;
        self.applied_time_ms = about.cluster_time_ms;
        self.settled = StateSummary::from_view(view);
    }

    /// Tells the watches that any key may change after the revision `before`. The caller holds the write lock during that change.
    pub fn report_gap(&self, before: Revision) {
        if !mutant(Guard::PollsWokenByInstall) {
            self.shared.watch_index.lock().on_gap(before);
        }
    }

    /// Removes the data, because another node's snapshot replaces them.
    pub fn take_data(&mut self) -> Frozen {
        let mut locked = self.shared.served.write();
        self.report_gap(locked.store.view().revision());
        let old = locked.store.take_data();
        drop(locked);
        // An open list would keep the old data beside the new ones.
        self.shared.open_lists.end_all();
        // A read that is confirmed now must wait for the new state.
        self.applied = LogIndex::ZERO;
        old.into_frozen()
    }

    /// Whether the turn had no time for some committed entries. The next tick applies more of them.
    #[inline]
    pub fn has_more_to_apply(&self, cluster: &ClusterState) -> bool {
        cluster.raft().has_undelivered() || !self.is_settled()
    }

    #[inline]
    pub fn plan_ticks(&self, cluster: &ClusterState, now: Moment, plan: &mut TickPlan) {
        plan.tick_at(self.has_more_to_apply(cluster).then(|| now.max(self.read_gaps.gap_end())));
        if self.is_replaying() {
            plan.keep_ticking();
        }
    }

    /// Whether only a confirmed read may see the keys.
    #[inline]
    pub fn is_replaying(&self) -> bool {
        self.replay.is_some()
    }

    /// See [`StartupReplay::has_missed`].
    pub fn has_missed(&self, index: LogIndex) -> bool {
        self.replay.as_ref().is_some_and(|replay| replay.has_missed(index))
    }

    /// Call it before each turn applies entries, and after.
    #[inline]
    pub fn maybe_end_replay(&mut self, cluster: &ClusterState) {
        if self.replay.take_if(|replay| replay.has_ended(cluster.raft(), self.applied)).is_some() {
            self.shared.served.publish_level(cluster.level());
            self.shared.served.publish_catching_up();
            self.publish_users_state(cluster);
        }
    }

    /// Publishes the time until which other threads may answer reads. This must be the last step of a turn, after all
    /// its committed entries are applied. It must come before any message of the turn leaves, above all before a vote
    /// for another node. Only a follower defers entries, and a follower has no lease.
    pub fn publish_lease(&self, cluster: &ClusterState, effects: &Effects) {
        let is_serving = !cluster.is_draining() && effects.fatal.is_none();
        let until = cluster.raft().lease_until(self.applied).filter(|_| is_serving);
        if cluster.is_draining() {
            self.shared.status.publish_stopping();
        }
        let (term, leader) = cluster.raft().term_and_leader();
        self.shared.status.publish_term(term);
        if leader.is_some() {
            self.shared.status.note_leader(term);
        }
        self.shared.status.conditions.publish(NodeCondition::Leading, leader == Some(cluster.id()));
        self.shared.served.publish_level(cluster.level());
        self.publish_integrity(cluster);
        self.shared.status.publish_leaderless(cluster.leaderless_since().filter(|_| leader.is_none()));
        if until.is_some() || !mutant(Guard::LeaseGivenUp) {
            self.shared.served.publish(until);
        }
    }

    pub fn publish_integrity(&self, cluster: &ClusterState) {
        self.shared.served.publish_integrity(
            cluster.raft().diverged().is_none()
                && !cluster.raft().lacks_state()
                && !self.is_replaying()
                && cluster.raft().history_conflict().is_none(),
        );
    }

    pub fn publish_users_state(&self, cluster: &ClusterState) {
        let state = if self.is_replaying() || cluster.awaits_data() || cluster.raft().diverged().is_some() {
            UsersState::Incomplete
        } else if can_confirm_login(cluster) {
            UsersState::Confirmable
        } else {
            UsersState::Unconfirmable
        };
        self.shared.status.users_state.set(state);
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        let cluster = &turn.cluster;
        let (applied, begun, commit) = (self.applied, self.last_begun(), cluster.raft().commit_index());
        assert!(begun <= commit, "entry {begun} is applied, but the commit index is {commit}");
        assert!(
            self.is_settled() || begun == applied.next(),
            "the partly applied entry {begun} does not follow entry {applied}"
        );
        let store = self.store();
        assert_eq!(store.is_settled(), self.is_settled(), "only the store or only the state machine is settled");
        if self.is_settled() && applied > LogIndex::ZERO {
            assert_eq!(self.revision(), store.view().revision(), "the noted revision differs from the store's");
        }
        self.read_gaps.check_invariants(turn);
    }

    /// No entry begins before this time.
    #[cfg(any(test, feature = "mutants"))]
    pub fn read_gap_end(&self) -> Moment {
        self.read_gaps.gap_end()
    }
}
