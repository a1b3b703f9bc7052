//! Notices that pending log entries make no progress, whatever the cause. Pure; runs with each tick of the consensus thread.
//!
//! | stage | work is pending while | progress is |
//! |---|---|---|
//! | persist | the wal has a batch in flight | a completed batch |
//! | commit | the log, or the leader's commit index, is ahead of the commit index | a higher commit index |
//! | apply | the commit index is ahead of the state | an applied entry, or a part of a long entry |
//! | another voter, on the leader | the log is ahead of that voter's match index | another match index |
//!
//! The detector follows the log and not the requests, so a stall outlasts the client that has met it. It writes nothing itself, so an
//! idle node notices a hanging disk only with the next write. No rule of Raft depends on it.
//!
//! A wait for disk space is no stall: the probes must keep passing, so that clients can delete through a load balancer. A wait for a
//! leader or a snapshot is no stall either. Each of these has a problem of its own, which names the cause.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_base::{LogIndex, Moment, NodeId, PersistSeq, Role, Space};
use raftkv_health::{Problem, StalledStage};
use raftkv_interthread::status::NodeCondition;

use crate::cluster::ClusterState;
use crate::context::TurnContext;

/// A shorter wait is no stall. A node whose disk is always slow waits longer: see [`raftkv_raft::Raft::stall_threshold`].
const STALL_MIN: Duration = Duration::from_secs(5);
/// The most time that one tick adds to a wait. A process that was paused has not read the replies of its disk and its peers yet.
const TICK_STEP_MAX: Duration = Duration::from_secs(1);

/// How long pending work has stayed at one position.
#[derive(Debug, Default)]
struct ProgressTimer<P> {
    /// `None`: no work is pending.
    position: Option<P>,
    /// The wait is zero while `position` is `None`.
    waited: Duration,
}

impl<P: PartialEq> ProgressTimer<P> {
    /// Returns the time without progress.
    fn advance(&mut self, position: Option<P>, step: Duration) -> Duration {
        self.waited = if position.is_some() && position == self.position { self.waited + step } else { Duration::ZERO };
        self.position = position;
        self.waited
    }
}

#[derive(Debug, Default)]
pub struct StallDetector {
    ticked_at: Moment,
    persist: ProgressTimer<PersistSeq>,
    commit: ProgressTimer<LogIndex>,
    apply: ProgressTimer<LogIndex>,
    voters: BTreeMap<NodeId, ProgressTimer<LogIndex>>,
}

impl StallDetector {
    /// Returns the stalls of this node, and on a leader also those of the other voters.
    pub fn tick(&mut self, turn: &TurnContext) -> Vec<Problem> {
        let cluster = &turn.cluster;
        let step = turn.now.since(std::mem::replace(&mut self.ticked_at, turn.now)).min(TICK_STEP_MAX);
        let threshold = STALL_MIN.max(cluster.raft().stall_threshold());
        let waits = [
            (StalledStage::Persist, self.persist.advance(pending_persist(cluster), step)),
            (StalledStage::Commit, self.commit.advance(pending_commit(turn), step)),
            (StalledStage::Apply, self.apply.advance(pending_apply(turn), step)),
        ];
        // An earlier stage usually holds up the later ones, so only the first is reported.
        let own = waits.into_iter().find(|(_, waited)| *waited >= threshold);
        let mut stalls = Vec::from_iter(own.map(|(stage, _)| Problem::Stalled(stage)));

        let mut earlier = std::mem::take(&mut self.voters);
        for (id, matched) in cluster.raft().awaited_followers() {
            if cluster.raft().members().is_voter(id) && cluster.is_responsive(turn.now, id) {
                let mut timer = earlier.remove(&id).unwrap_or_default();
                if timer.advance(Some(matched), step) >= threshold {
                    stalls.push(Problem::MemberStalled(id));
                }
                self.voters.insert(id, timer);
            }
        }
        stalls
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self) {
        let timers = [
            (self.persist.position.is_some(), self.persist.waited),
            (self.commit.position.is_some(), self.commit.waited),
            (self.apply.position.is_some(), self.apply.waited),
        ];
        for (is_pending, waited) in timers {
            assert!(is_pending || waited.is_zero(), "a stage without work has waited for {waited:?}: {self:?}");
        }
    }
}

fn has_disk_space(cluster: &ClusterState) -> bool {
    cluster.raft().short_of_space().all(|short| short != (cluster.id(), Space::Exhausted))
}

fn pending_persist(cluster: &ClusterState) -> Option<PersistSeq> {
    cluster.raft().awaited_persist().filter(|_| has_disk_space(cluster))
}

fn pending_commit(turn: &TurnContext) -> Option<LogIndex> {
    let raft = turn.cluster.raft();
    let view = raft.view();
    if view.commit >= view.last.max(raft.leader_commit()) || view.leader.is_none() || turn.cluster.awaits_data() {
        return None;
    }
    let expects_commit = match view.role {
        Role::Leader => raft.usable_space(turn.now) < Space::Exhausted && !raft.awaits_snapshot_of_follower(turn.now),
        // A follower learns of the other members' full disks only through the leader's alarm.
        Role::Follower => {
            has_disk_space(&turn.cluster) && !turn.state.shared().status.conditions.has(NodeCondition::Full)
        }
        _ => false,
    };
    expects_commit.then_some(view.commit)
}

/// Each turn applies a part of a long entry, so an unsettled state always progresses.
fn pending_apply(turn: &TurnContext) -> Option<LogIndex> {
    let raft = turn.cluster.raft();
    let needs_snapshot = turn.cluster.awaits_data() || raft.diverged().is_some();
    (turn.state.applied() < raft.view().commit && turn.state.is_settled() && !needs_snapshot)
        .then_some(turn.state.applied())
}
