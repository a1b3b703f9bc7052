//! The facts about a node that its probes, replies and connections follow. Consensus writes them, except for the load.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raftkv_api::fitness::ProcessLoad;
use raftkv_api::{ContinuousBackup, LogPoll};
use raftkv_base::{Moment, Term, whole_ms};

use crate::defragment_calls::DefragmentCalls;
use crate::quota::SharedQuota;
use crate::users::PublishedUsersState;

#[derive(Debug, Default)]
pub struct NodeStatus {
    /// The node's current term. Each reply of etcd's gateway names it.
    term: AtomicU64,
    /// The last term in which the node has known a leader, and the number of such terms since its start.
    last_led_term: AtomicU64,
    leader_changes: AtomicU64,
    /// The node refuses new requests, because it is about to stop.
    is_stopping: AtomicBool,
    /// The time in nanoseconds since which this node knows no leader, or 0.
    leaderless_since: AtomicU64,
    /// The shortest election timeout, in milliseconds.
    election_timeout_ms: AtomicU64,
    /// The cluster time, in whole seconds.
    cluster_second: AtomicU64,
    /// The time of the last poll of a continuous backup, and the state of the backup then.
    backup_poll: Mutex<Option<(Moment, ContinuousBackup)>>,
    /// The monitor thread writes it.
    process_load: Mutex<ProcessLoad>,
    /// The time for which the CPU quota has stopped this process. The monitor thread adds to it, and consensus takes it.
    throttled_ns: AtomicU64,
    pub conditions: NodeConditions,
    pub quota: SharedQuota,
    pub defragment_calls: DefragmentCalls,
    pub users_state: PublishedUsersState,
}

impl NodeStatus {
    pub fn publish_term(&self, term: Term) {
        if self.term() != term {
            self.term.store(term.0, Ordering::Relaxed);
        }
    }

    /// The node knows the leader of `term`. A term counts once, so an abandoned hand-over is no change of the leader.
    #[inline]
    pub fn note_leader(&self, term: Term) {
        if self.last_led_term.load(Ordering::Relaxed) != term.0 {
            self.last_led_term.store(term.0, Ordering::Relaxed);
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    pub fn term(&self) -> Term {
        Term(self.term.load(Ordering::Relaxed))
    }

    #[inline]
    pub fn publish_cluster_time(&self, time_ms: u64) {
        let second = time_ms / 1000;
        // Each timestamp sets a follower's clock back a little. That must not begin the same second twice.
        if !(second..=second + 1).contains(&self.cluster_second()) {
            self.cluster_second.store(second, Ordering::Relaxed);
        }
    }

    #[inline]
    pub fn cluster_second(&self) -> u64 {
        self.cluster_second.load(Ordering::Relaxed)
    }

    /// The inbox of a reader orders this store before the replies of the turn.
    pub fn publish_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    pub fn publish_leaderless(&self, since: Option<Moment>) {
        if self.leaderless_since() != since {
            self.leaderless_since.store(since.unwrap_or(Moment::ZERO).0, Ordering::Relaxed);
        }
    }

    pub fn leaderless_since(&self) -> Option<Moment> {
        Some(Moment(self.leaderless_since.load(Ordering::Relaxed))).filter(|since| *since != Moment::ZERO)
    }

    pub fn publish_election_timeout(&self, timeout: Duration) {
        self.election_timeout_ms.store(whole_ms(timeout), Ordering::Relaxed);
    }

    pub fn election_timeout(&self) -> Duration {
        Duration::from_millis(self.election_timeout_ms.load(Ordering::Relaxed))
    }

    pub fn publish_process_load(&self, load: ProcessLoad) {
        *self.process_load.lock() = load;
    }

    pub fn process_load(&self) -> ProcessLoad {
        *self.process_load.lock()
    }

    pub fn add_throttled_time(&self, time: Duration) {
        self.throttled_ns.fetch_add(time.as_nanos() as u64, Ordering::Relaxed);
    }

    pub fn take_throttled_time(&self) -> Duration {
        Duration::from_nanos(self.throttled_ns.swap(0, Ordering::Relaxed))
    }

    pub fn publish_backup_poll(&self, now: Moment, poll: &LogPoll) {
        let mut backup = ContinuousBackup::new(Duration::ZERO, poll.lag);
        backup.is_stopped = poll.is_last;
        *self.backup_poll.lock() = Some((now, backup));
    }

    /// `None`: no continuous backup has polled this node since its start.
    pub fn continuous_backup(&self, now: Moment) -> Option<ContinuousBackup> {
        let (polled_at, mut backup) = (*self.backup_poll.lock())?;
        backup.since_poll = now.since(polled_at);
        backup.lag = backup.lag.saturating_add(backup.since_poll);
        Some(backup)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeCondition {
    /// Writes get `no_space`.
    Full,
    /// The node's state differs from the majority's.
    Diverged,
    /// The node has had no leader for longer than an election takes.
    LeaderLost,
    /// The node has had no leader for some seconds.
    Isolated,
    /// The node still knows a leader, but has not heard it for an election timeout, or has no link to it. A leader has not heard a
    /// majority for that time.
    QuorumSilent,
    /// The node has had no leader, and has heard no majority, for longer than an election takes.
    CutOff,
    /// The cluster has removed the node.
    Removed,
    /// A committed entry proves the removal. `Removed` also holds for a new node that is cut off before its log names it.
    RemovalConfirmed,
    /// No problem keeps the node out of majorities. An empty node lacks this condition.
    Counted,
    /// The node has each vote that it is meant to have. Otherwise the cluster tolerates fewer failures than its operator assumes.
    Voting,
    /// The node gets its data from another node, or waits for that.
    AwaitsData,
    /// The node's pending log entries have made no progress for several seconds.
    Stalled,
    /// The node is the leader, as far as it knows. This proves nothing for a read.
    Leading,
}

/// One flag for each [`NodeCondition`].
#[derive(Debug, Default)]
pub struct NodeConditions([AtomicBool; 13]);

impl NodeConditions {
    #[inline]
    pub fn has(&self, condition: NodeCondition) -> bool {
        self.0[condition as usize].load(Ordering::Relaxed)
    }

    pub fn awaits_vote(&self) -> bool {
        !self.has(NodeCondition::Voting)
    }

    pub fn publish(&self, condition: NodeCondition, holds: bool) {
        if self.has(condition) != holds {
            self.0[condition as usize].store(holds, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_term_with_a_leader_counts_as_a_change_of_the_leader() {
        let status = NodeStatus::default();
        for term in [7, 7, 12, 12] {
            status.note_leader(Term(term));
        }
        status.publish_term(Term(13));
        assert_eq!(status.leader_changes(), 2);
    }
}
