//! Decides when this node takes a snapshot, and tracks the installation of another node's snapshot.
//!
//! | file | content |
//! |---|---|
//! | `requests` | the clients that wait for a snapshot |
//! | `catching_up` | postpones a snapshot while the node applies a backlog |
//! | `staggering` | keeps the voters from writing their snapshots at the same time |
//! | `reclaiming/` | frees the disk of a node that is short of space |
//! | `freeze` | copies the applied state |

pub(crate) mod catching_up;
pub(crate) mod freeze;
mod reclaiming;
mod requests;
mod staggering;

use raftkv_api::ErrorCode;
use raftkv_api::incident::SnapshotPhase;
use raftkv_base::{LogIndex, Moment, NodeId};
use raftkv_health::{DataSource, Problem};

use crate::cluster::ClusterState;
use crate::cluster::availability::why_no_leader;
use crate::context::TurnContext;
use crate::effects::Effects;
use crate::forwarding::Forwarder;
use crate::snapshots::catching_up::{LogGrowth, PostponedSnapshot};
use crate::snapshots::freeze::{freeze_for_snapshot, why_no_snapshot};
use crate::snapshots::reclaiming::SpaceReclaimer;
use crate::snapshots::requests::SnapshotRequests;
use crate::snapshots::staggering::Staggering;
use crate::writes::budget::DataBudget;

#[derive(Debug, Default)]
pub struct SnapshotScheduler {
    requests: SnapshotRequests,
    postponed: Option<PostponedSnapshot>,
    staggering: Staggering,
    reclaimer: SpaceReclaimer,
    /// The state must be frozen for a snapshot as soon as it is settled.
    /// Between turns, it is set only while the state is unsettled.
    owes_snapshot: bool,
    /// The last node that has sent its data, and how much of that is installed, in percent.
    state_from: Option<(NodeId, u64)>,
}

impl SnapshotScheduler {
    pub fn requests(&mut self) -> &mut SnapshotRequests {
        &mut self.requests
    }

    pub fn reclaimer(&mut self) -> &mut SpaceReclaimer {
        &mut self.reclaimer
    }

    pub fn on_log_grown(&mut self, turn: &TurnContext, budget: &DataBudget, growth: LogGrowth, effects: &mut Effects) {
        if let Some(postponed) = &mut self.postponed {
            postponed.set_growth(growth);
        } else if budget.has_memory_for_a_copy(&turn.state) {
            self.schedule(turn, growth, effects);
        } else {
            self.postponed = Some(PostponedSnapshot::new(turn, growth));
        }
    }

    fn schedule(&mut self, turn: &TurnContext, growth: LogGrowth, effects: &mut Effects) {
        let members = turn.cluster.raft().view().members;
        let is_staggered =
            members.is_voter(turn.cluster.id()) && members.voting().any(|member| member.id != turn.cluster.id());
        match growth {
            LogGrowth::Due { newest } if is_staggered => self.staggering.begin_waiting(turn.now, newest, effects),
            LogGrowth::Due { .. } | LogGrowth::Overdue => self.on_due(turn, effects),
        }
    }

    pub fn tick(&mut self, turn: &mut TurnContext, forwarder: &mut Forwarder, effects: &mut Effects) {
        self.reclaimer.tick(turn, forwarder, effects);
        if let Some(growth) = self.postponed.as_mut().and_then(|postponed| postponed.tick(turn)) {
            self.postponed = None;
            self.schedule(turn, growth, effects);
        }
        if self.staggering.tick(turn, effects) {
            self.on_due(turn, effects);
        }
    }

    /// Freezes the state for the background thread. If that is impossible, no request gets a snapshot.
    pub fn on_due(&mut self, turn: &TurnContext, effects: &mut Effects) {
        if !turn.state.is_settled() {
            self.owes_snapshot = true;
            return;
        }
        effects.frozen = freeze_for_snapshot(turn);
        if effects.frozen.is_none()
            && let Some(why) = why_no_snapshot(&turn.cluster)
        {
            self.requests.refuse_all(&turn.cluster, ErrorCode::NoSnapshot, &why, effects);
        }
    }

    /// Freezes the state if Raft wants a snapshot, or if a snapshot has waited for the store to settle.
    #[inline]
    pub fn freeze_if_owed(&mut self, turn: &TurnContext, effects: &mut Effects) {
        self.owes_snapshot |= std::mem::take(&mut effects.raft.snapshot_is_due);
        if turn.state.is_settled() && std::mem::take(&mut self.owes_snapshot) {
            effects.frozen = freeze_for_snapshot(turn);
        }
    }

    pub fn on_writing(&mut self, now: Moment, is_writing: bool, effects: &mut Effects) {
        if is_writing {
            self.postponed = None;
        }
        self.reclaimer.on_writing(is_writing);
        self.staggering.on_writing(now, is_writing, effects);
    }

    pub fn on_peer_phase(&mut self, turn: &TurnContext, peer: NodeId, phase: SnapshotPhase, effects: &mut Effects) {
        self.staggering.on_peer_phase(turn, peer, phase, effects);
    }

    /// Another node's snapshot replaces the state.
    pub fn on_adopted(&mut self) {
        self.postponed = None;
    }

    pub fn on_install_progress(&mut self, cluster: &ClusterState, percent: u64) {
        self.reclaimer.on_install_progress();
        let from = cluster.raft().state_source().or(self.state_from.map(|(from, _)| from));
        self.state_from = from.map(|from| (from, percent));
    }

    /// The node whose data this node is getting, and how much of it is installed, in percent.
    pub fn install_progress(&self, cluster: &ClusterState) -> Option<(NodeId, u64)> {
        let source = cluster.raft().state_source();
        let is_current = |(from, _): &(NodeId, u64)| source == Some(*from) || cluster.is_loading_state();
        self.state_from.filter(is_current).or(source.map(|from| (from, 0)))
    }

    pub fn on_installed(&mut self, index: LogIndex) {
        let from = self.state_from.take().map_or("another node".to_string(), |(from, _)| format!("node {from}"));
        log::info!("the data from {from} are complete up to entry {index}; the log after it follows");
    }

    /// Adds the wait for another node's snapshot or for a cluster, and the space that snapshots lack.
    pub fn add_problems(&self, cluster: &ClusterState, problems: &mut Vec<Problem>) {
        let source = self.data_source(cluster);
        problems.extend(source.map(Problem::AwaitsData));
        // A snapshot from a member shows that the cluster has taken this node in, although the node knows no members yet.
        if cluster.awaits_a_cluster() && !matches!(source, Some(DataSource::Transfer { .. })) {
            problems.push(Problem::AwaitsCluster(why_no_leader(cluster)));
        }
        problems.extend(self.reclaimer.problems());
    }

    /// `None`: this node has its data.
    fn data_source(&self, cluster: &ClusterState) -> Option<DataSource> {
        if let Some((from, percent)) = self.install_progress(cluster) {
            Some(DataSource::Transfer { from, percent, is_loading: cluster.is_loading_state() })
        } else if cluster.lacks_snapshot() {
            Some(DataSource::NoSnapshot)
        } else if self.reclaimer.is_fetching() {
            Some(DataSource::NoSpaceForLog)
        } else {
            (cluster.raft().needs_snapshot() && cluster.raft().diverged().is_none()).then_some(DataSource::LogTruncated)
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext, request_timeout: std::time::Duration) {
        let applied = turn.state.applied();
        assert!(!self.owes_snapshot || !turn.state.is_settled(), "a snapshot is owed for the settled entry {applied}");
        self.requests.check_invariants(turn, request_timeout);
        if let Some(postponed) = &self.postponed {
            postponed.check_invariants(turn);
        }
        self.staggering.check_invariants(turn);
        self.reclaimer.check_invariants(turn);
        assert_eq!(
            self.staggering.is_writing(),
            self.reclaimer.is_writing(),
            "only the staggering or only the reclaimer knows of a snapshot in progress"
        );
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.requests.request_count()
    }
}
