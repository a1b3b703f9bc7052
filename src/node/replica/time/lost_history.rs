//! Finds out whether this node has lost past versions that the cluster still keeps. Pure.
//!
//! A snapshot omits the versions that were trimmed while it was written. So a loaded state may lack versions without any damage.
//! They count as lost only if they are still untrimmed when the node has caught up.
//!
//! A node also lacks the versions that it has evicted for lack of memory. It fetches those only after it has got more memory.
//! A node that is alone gets them back only from its files, at a start.

use std::time::Duration;

use raftkv_base::{LogIndex, Moment, Revision};
use raftkv_health::{HistoryLoss, Problem};
use raftkv_kv::{History, View};

use crate::cluster::ClusterState;
use crate::context::TurnContext;

/// Only an append tells the leader's commit index. If no entry follows the snapshot within this time, the cluster is idle.
const APPEND_WAIT_MAX: Duration = Duration::from_secs(2);

/// The revisions between the cluster's last trim and the oldest revision of this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct HistoryGap {
    oldest: Revision,
    /// The cluster time of the snapshot or the eviction. No missing version was replaced later.
    time_ms: u64,
    phase: Phase,
    /// The memory is too small for the missing versions.
    /// This flag implies `is_evicted`.
    awaits_memory: bool,
    is_evicted: bool,
    is_alone: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Loaded { last: LogIndex, at: Moment },
    CatchingUp { until: LogIndex },
    Lost,
}

impl HistoryGap {
    /// `None`: the state has the whole history.
    pub fn from_turn(turn: &TurnContext) -> Option<HistoryGap> {
        let store = turn.state.store();
        let is_evicted = store.view().history().is_some_and(History::has_evicted);
        let gap = HistoryGap {
            oldest: store.view().oldest_revision(),
            time_ms: turn.state.applied_time_ms(),
            phase: Phase::Loaded { last: turn.state.applied(), at: turn.now },
            awaits_memory: is_evicted,
            is_evicted,
            is_alone: false,
        };
        (!gap.is_closed(store.view())).then_some(gap)
    }

    /// A trim or a refill closes the gap.
    pub fn is_closed(&self, view: View<'_>) -> bool {
        view.trimmed_revision() >= self.oldest.min(view.oldest_revision())
    }

    pub fn needs_refill(&self) -> bool {
        self.phase == Phase::Lost && !self.awaits_memory
    }

    pub fn on_more_memory(&mut self) {
        self.awaits_memory = false;
    }

    /// Whether all missing versions were replaced before the cluster time `time_ms`.
    pub fn is_before(&self, time_ms: u64) -> bool {
        self.time_ms < time_ms
    }

    /// Returns true once, when the gap turns out to be a loss.
    pub fn try_confirm(&mut self, turn: &TurnContext) -> bool {
        self.is_alone = is_alone(&turn.cluster);
        let (raft, applied) = (turn.cluster.raft(), turn.state.applied());
        if turn.state.is_replaying() || raft.term_at(applied) != Some(raft.term_and_leader().0) {
            return false;
        }
        if matches!(self.phase, Phase::Loaded { last, at } if applied > last || turn.now.since(at) >= APPEND_WAIT_MAX) {
            self.phase = Phase::CatchingUp { until: raft.leader_commit() };
        }
        let has_caught_up = matches!(self.phase, Phase::CatchingUp { until } if applied >= until);
        if has_caught_up {
            self.phase = Phase::Lost;
        }
        has_caught_up
    }

    pub fn problem(&self) -> Option<Problem> {
        let loss = if self.is_evicted && self.is_alone {
            HistoryLoss::EvictedAlone
        } else if self.awaits_memory {
            HistoryLoss::AwaitsMemory
        } else {
            HistoryLoss::AwaitsPeer
        };
        (self.phase == Phase::Lost).then_some(Problem::HistoryLost { before: self.oldest, loss })
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self) {
        assert!(self.is_evicted || !self.awaits_memory, "a gap without an eviction waits for memory: {self:?}");
    }
}

pub(super) fn is_alone(cluster: &ClusterState) -> bool {
    cluster.raft().view().members.all().all(|member| member.id == cluster.id())
}
