//! Clients' requests for a snapshot of this node's state.
//!
//! | step | file |
//! |---|---|
//! | a request waits until this node has applied the entry that the snapshot must include | this file |
//! | the background thread checks such a snapshot if it has one, or asks for a frozen state | `snapshotting.rs` |
//! | it reports the sound and durable snapshot, and all requests that it satisfies get their answer | this file |
//!
//! A large snapshot takes longer than a request may wait. The client then gets `timeout`, and sends the request again. So
//! a client that gives up leaves nothing behind for longer than that time.

pub(crate) mod catching_up;
pub(crate) mod freeze;
pub(super) mod turns;

use raftkv_api::{ErrorCode, Reply};
use raftkv_base::limits::SNAPSHOTS_LEVEL;
use raftkv_base::{LogIndex, Moment};

use super::problems::without_snapshot;
use super::requests::in_progress::Waiter;
use super::requests::reply;
use super::{Effects, Replica};
use crate::jobs::EndedSnapshot;

/// The net thread limits the number of requests.
#[derive(Debug, Default)]
pub(super) struct SnapshotRequests(Vec<SnapshotRequest>);

#[derive(Debug)]
struct SnapshotRequest {
    waiter: Waiter,
    /// The snapshot must include this entry.
    at_least: LogIndex,
    deadline: Moment,
    /// The background thread knows about the request.
    is_passed_on: bool,
}

impl Replica {
    pub(super) fn on_snapshot_request(
        &mut self,
        now: Moment,
        waiter: Waiter,
        at_least: LogIndex,
        effects: &mut Effects,
    ) {
        if let Some(why) = self.why_no_snapshot() {
            return reply::answer(waiter, Reply::refused(ErrorCode::NoSnapshot, why, self.leader()), &mut effects.net);
        }
        let at_least = if at_least == LogIndex::ZERO { self.applied } else { at_least };
        let deadline = now + self.request_timeout;
        self.snapshot_requests.0.push(SnapshotRequest { waiter, at_least, deadline, is_passed_on: false });
    }

    /// Passes on the requests whose entry is applied.
    pub(super) fn pass_on_snapshot_requests(&mut self, effects: &mut Effects) {
        if self.snapshot_requests.0.is_empty() || self.level() < SNAPSHOTS_LEVEL {
            return;
        }
        let applied = self.applied;
        let is_ready = |request: &&mut SnapshotRequest| !request.is_passed_on && request.at_least <= applied;
        for request in self.snapshot_requests.0.iter_mut().filter(is_ready) {
            request.is_passed_on = true;
            effects.snapshot_wanted = effects.snapshot_wanted.max(Some(request.at_least));
        }
    }

    /// Freezes the state for the background thread. If that is impossible, no request gets a snapshot.
    pub fn on_snapshot_due(&mut self, effects: &mut Effects) {
        if self.unsettled.is_some() {
            self.owes_snapshot = true;
            return;
        }
        effects.frozen = self.freeze();
        if effects.frozen.is_none()
            && let Some(why) = self.why_no_snapshot()
        {
            self.refuse_snapshots(ErrorCode::NoSnapshot, &why, effects);
        }
    }

    /// Answers the requests that the snapshot satisfies. If the snapshot has failed, the next one would fail too.
    pub fn on_snapshot_ended(&mut self, ended: &EndedSnapshot, effects: &mut Effects) {
        let leader = self.leader();
        let is_over = |request: &mut SnapshotRequest| {
            request.is_passed_on && (ended.result.is_err() || request.at_least <= ended.index)
        };
        for request in self.snapshot_requests.0.extract_if(.., is_over) {
            let reply = Reply { result: ended.result.clone(), leader: leader.clone() };
            reply::answer(request.waiter, reply, &mut effects.net);
        }
    }

    pub fn on_snapshot_damaged(&mut self, is_damaged: bool) {
        self.snapshot_is_damaged = is_damaged;
    }

    pub fn on_snapshot_refused(&mut self, why: Option<String>) {
        self.snapshot_refused = why;
    }

    /// Refuses all waiting requests.
    pub fn refuse_snapshots(&mut self, code: ErrorCode, why: &str, effects: &mut Effects) {
        let leader = self.leader();
        for request in self.snapshot_requests.0.drain(..) {
            reply::answer(request.waiter, Reply::refused(code, why, leader.clone()), &mut effects.net);
        }
    }

    pub(super) fn expire_snapshot_requests(&mut self, now: Moment, effects: &mut Effects) {
        let expired = self.snapshot_requests.0.extract_if(.., |request| request.deadline <= now);
        let expired: Vec<SnapshotRequest> = expired.collect();
        for request in expired {
            let (code, why) = self.why_late(&request);
            reply::answer(request.waiter, Reply::refused(code, why, self.leader()), &mut effects.net);
        }
    }

    fn why_late(&self, request: &SnapshotRequest) -> (ErrorCode, String) {
        let id = self.id;
        if let Some(shortage) = &self.shortage {
            // The log must be durable up to the end of the snapshot.
            let way_out = if shortage.is_full { "make room" } else { "fix that" };
            let why = format!("the snapshot of node {id} waits for its disk: {}; {way_out}", shortage.what);
            return (ErrorCode::NoSpace, why);
        }
        if request.is_passed_on {
            let why = format!("node {id} is still writing or checking its snapshot; ask again to wait for it");
            return (ErrorCode::Timeout, why);
        }
        let why = if self.level() < SNAPSHOTS_LEVEL {
            format!(
                "the cluster has not agreed on the format of snapshots yet, which needs a leader: {}",
                self.who_is_missing()
            )
        } else {
            format!(
                "node {id} has applied the log up to entry {}, and the snapshot is to include entry {}; ask again",
                self.applied, request.at_least
            )
        };
        (ErrorCode::NoSnapshot, why)
    }

    /// Why this node can take no snapshot until somebody changes something.
    pub(super) fn why_no_snapshot(&self) -> Option<String> {
        let id = self.id;
        if let Some(index) = self.raft.diverged() {
            return Some(format!(
                "the state of node {id} is damaged: it differs from the majority's after log entry {index}; ask another \
                 node, and restart this one"
            ));
        }
        if self.lacks_snapshot() {
            return Some(without_snapshot(&format!("the disk of node {id}")));
        }
        if self.raft.lacks_state() {
            return Some(self.why_incomplete());
        }
        self.why_no_level()
    }

    /// The state comes from another node, and is not there yet.
    pub(super) fn why_incomplete(&self) -> String {
        let id = self.id;
        format!("node {id} gets its data from another node; ask again when raftkv status says no more of it")
    }
}
