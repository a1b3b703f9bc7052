//! Finds out whether this node has lost past versions that the cluster still keeps. Pure.
//!
//! A snapshot omits the versions that were trimmed while it was written. So a loaded state may lack versions without any damage.
//! They count as lost only if they are still untrimmed when the node has caught up.

use std::time::Duration;

use raftkv_base::{LogIndex, Moment, Revision};
use raftkv_kv::View;

use crate::cluster::ClusterState;
use crate::state_machine::StateMachine;

/// Only an append tells the leader's commit index. If no entry follows the snapshot within this time, the cluster is idle.
const APPEND_WAIT_MAX: Duration = Duration::from_secs(2);

/// The revisions between the cluster's last trim and the oldest revision of this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct HistoryGap {
    oldest: Revision,
    /// The cluster time of the snapshot. No missing version was replaced later.
    time_ms: u64,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Loaded { last: LogIndex, at: Moment },
    CatchingUp { until: LogIndex },
    Lost,
}

impl HistoryGap {
    /// `None`: the state, which was just loaded, has the whole history.
    pub fn of_loaded(state: &StateMachine, now: Moment) -> Option<HistoryGap> {
        let store = state.store();
        let gap = HistoryGap {
            oldest: store.view().oldest_revision(),
            time_ms: state.applied_time_ms(),
            phase: Phase::Loaded { last: state.applied(), at: now },
        };
        (!gap.is_closed(store.view())).then_some(gap)
    }

    /// A trim or a refill closes the gap.
    pub fn is_closed(&self, view: View<'_>) -> bool {
        view.trimmed_revision() >= self.oldest.min(view.oldest_revision())
    }

    pub fn is_lost(&self) -> bool {
        self.phase == Phase::Lost
    }

    /// Whether all missing versions were replaced before the cluster time `time_ms`.
    pub fn is_before(&self, time_ms: u64) -> bool {
        self.time_ms < time_ms
    }

    /// Returns true once, when the gap turns out to be a loss.
    pub fn try_confirm(&mut self, cluster: &ClusterState, state: &StateMachine, now: Moment) -> bool {
        let (raft, applied) = (cluster.raft(), state.applied());
        if state.is_replaying() || raft.term_at(applied) != Some(raft.term_and_leader().0) {
            return false;
        }
        if matches!(self.phase, Phase::Loaded { last, at } if applied > last || now.since(at) >= APPEND_WAIT_MAX) {
            self.phase = Phase::CatchingUp { until: raft.leader_commit() };
        }
        let has_caught_up = matches!(self.phase, Phase::CatchingUp { until } if applied >= until);
        if has_caught_up {
            self.phase = Phase::Lost;
        }
        has_caught_up
    }

    pub fn problem(&self) -> Option<String> {
        self.is_lost().then(|| {
            format!(
                "it has lost the history before revision {}, and answers revision_compacted for it: the current data are \
                 complete, and this ends when it has fetched those revisions from another member, or the cluster trims them",
                self.oldest
            )
        })
    }
}
