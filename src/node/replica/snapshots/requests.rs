//! Clients' requests for a snapshot of this node's state.
//!
//! | step | file |
//! |---|---|
//! | a request waits until this node has applied the entry that the snapshot must include | this file |
//! | the background thread checks such a snapshot if it has one, or asks for a frozen state | `snapshotting/mod.rs` |
//! | it reports the intact and durable snapshot, and all requests that it satisfies get their reply | this file |
//!
//! A large snapshot takes longer than a request may wait. The client then gets `timeout`, and sends the request again. So
//! a client that gives up leaves nothing behind for longer than that time.

use raftkv_api::{ErrorCode, Reply};
use raftkv_base::limits::SNAPSHOTS_LEVEL;
use raftkv_base::{LogIndex, Moment};

use crate::cluster::ClusterState;
use crate::cluster::availability::describe_missing_peers;
use crate::context::TurnContext;
use crate::effects::{Effects, Recipient};
use crate::jobs::EndedSnapshot;
use crate::snapshots::freeze::why_no_snapshot;

/// The net thread limits the number of requests.
#[derive(Debug, Default)]
pub struct SnapshotRequests(Vec<PendingSnapshot>);

#[derive(Debug)]
struct PendingSnapshot {
    recipient: Recipient,
    /// The snapshot must include this entry.
    at_least: LogIndex,
    deadline: Moment,
    /// The background thread knows about the request.
    /// Between turns, it is set if `at_least` is applied and the feature level allows snapshots.
    is_dispatched: bool,
}

impl SnapshotRequests {
    pub fn add(
        &mut self,
        turn: &TurnContext,
        recipient: Recipient,
        at_least: LogIndex,
        deadline: Moment,
        effects: &mut Effects,
    ) {
        if let Some(why) = why_no_snapshot(&turn.cluster) {
            return effects.reply(recipient, Reply::refused(ErrorCode::NoSnapshot, why, turn.cluster.leader()));
        }
        let at_least = if at_least == LogIndex::ZERO { turn.state.applied() } else { at_least };
        self.0.push(PendingSnapshot { recipient, at_least, deadline, is_dispatched: false });
    }

    /// Passes on the requests whose entry is applied.
    pub fn dispatch(&mut self, turn: &TurnContext, effects: &mut Effects) {
        if self.0.is_empty() || turn.cluster.level() < SNAPSHOTS_LEVEL {
            return;
        }
        let applied = turn.state.applied();
        let is_ready = |request: &&mut PendingSnapshot| !request.is_dispatched && request.at_least <= applied;
        for request in self.0.iter_mut().filter(is_ready) {
            request.is_dispatched = true;
            effects.snapshot_wanted = effects.snapshot_wanted.max(Some(request.at_least));
        }
    }

    /// Answers the requests that the snapshot satisfies. If the snapshot has failed, the next one would fail too.
    pub fn on_snapshot_ended(&mut self, cluster: &ClusterState, ended: &EndedSnapshot, effects: &mut Effects) {
        let leader = cluster.leader();
        let is_over = |request: &mut PendingSnapshot| {
            request.is_dispatched && (ended.result.is_err() || request.at_least <= ended.index)
        };
        for request in self.0.extract_if(.., is_over) {
            let reply = Reply { result: ended.result.clone(), leader: leader.clone() };
            effects.reply(request.recipient, reply);
        }
    }

    /// Refuses all waiting requests.
    pub fn refuse_all(&mut self, cluster: &ClusterState, code: ErrorCode, why: &str, effects: &mut Effects) {
        let leader = cluster.leader();
        for request in self.0.drain(..) {
            effects.reply(request.recipient, Reply::refused(code, why, leader.clone()));
        }
    }

    pub fn expire(&mut self, turn: &TurnContext, effects: &mut Effects) {
        let expired = self.0.extract_if(.., |request| request.deadline <= turn.now);
        let expired: Vec<PendingSnapshot> = expired.collect();
        for request in expired {
            let (code, why) = why_late(turn, &request);
            effects.reply(request.recipient, Reply::refused(code, why, turn.cluster.leader()));
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext, request_timeout: std::time::Duration) {
        let applied = turn.state.applied();
        if turn.cluster.level() >= SNAPSHOTS_LEVEL {
            let ready = self.0.iter().find(|request| !request.is_dispatched && request.at_least <= applied);
            assert!(ready.is_none(), "{ready:?} is not dispatched, although entry {applied} is applied");
        }
        for request in &self.0 {
            turn.check_deadline("a request for a snapshot", request.deadline, request_timeout);
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.0.len()
    }
}

fn why_late(turn: &TurnContext, request: &PendingSnapshot) -> (ErrorCode, String) {
    let id = turn.cluster.id();
    if let Some(shortage) = turn.cluster.shortage() {
        // The log must be durable up to the end of the snapshot.
        let way_out = if shortage.is_full { "make room" } else { "fix that" };
        let why = format!("the snapshot of node {id} waits for its disk: {}; {way_out}", shortage.what);
        return (ErrorCode::NoSpace, why);
    }
    if request.is_dispatched {
        let why = format!("node {id} is still writing or checking its snapshot; ask again to wait for it");
        return (ErrorCode::Timeout, why);
    }
    let why = if turn.cluster.level() < SNAPSHOTS_LEVEL {
        format!(
            "the cluster has not agreed on the format of snapshots yet, which needs a leader: {}",
            describe_missing_peers(turn)
        )
    } else {
        format!(
            "node {id} has applied the log up to entry {}, and the snapshot is to include entry {}; ask again",
            turn.state.applied(),
            request.at_least
        )
    };
    (ErrorCode::NoSnapshot, why)
}
