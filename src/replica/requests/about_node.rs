//! Requests of clients that the background thread answers: for images of the state, and about this node.
//!
//! An image must include every write that was acknowledged before the request. So the request first waits like a read
//! (see `reads`), and the replica freezes the state when it could answer that read. The state is that of this node, so
//! no other node can answer in its place.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raftkv_api::access::Caller;
use raftkv_api::{Error, ErrorCode, OperationProgress, Outcome, Reply, Request, StoredData};
use raftkv_base::Moment;
use raftkv_shared::events::ConnectionId;

use super::in_progress::Waiter;
use super::of_members::MemberQuestions;
use super::reply;
use crate::jobs::{FrozenState, ImageStart, NodeRequest};
use crate::{Effects, Replica};

/// The requests that the background thread has not answered yet. The net thread limits their number.
#[derive(Debug, Default)]
pub struct NodeRequests {
    waiting: BTreeMap<u64, (Waiter, Moment)>,
    last_number: u64,
    pub(super) of_members: MemberQuestions,
    /// The last connections that have read the log. The audit log names each of them once.
    pub log_readers: VecDeque<ConnectionId>,
}

impl Replica {
    /// Returns what the background thread needs for the request. `None`: another thread answers it.
    pub fn for_background(&self, now: Moment, request: &Request, caller: Caller) -> Option<NodeRequest> {
        match *request {
            Request::ImageChunk { image, chunk } => Some(NodeRequest::ImageChunk { image, chunk }),
            Request::Storage => Some(NodeRequest::Storage(Box::new(self.data_in_memory(now)))),
            Request::Report => Some(NodeRequest::Report),
            Request::Slow(command) => Some(NodeRequest::Slow { command, caller }),
            _ => None,
        }
    }

    fn data_in_memory(&self, now: Moment) -> StoredData {
        let mut stored = StoredData::default();
        stored.data_bytes = self.data_bytes();
        stored.data_bytes_max = self.data_bytes_max();
        stored.progress.install = self.incomplete_state().map(|(_, percent)| OperationProgress::percent(percent, 100));
        stored.progress.defragmentation = self.defragmented_percent();
        stored.continuous_backup = self.served.continuous_backup(now);
        stored
    }

    pub fn ask_background(&mut self, now: Moment, waiter: Waiter, request: NodeRequest, effects: &mut Effects) {
        self.node_requests.last_number += 1;
        let number = self.node_requests.last_number;
        self.node_requests.waiting.insert(number, (waiter, now + self.request_timeout));
        effects.node_requests.push((number, request));
    }

    /// Why this node can give no image until somebody changes something.
    pub fn why_no_image(&self) -> Option<String> {
        self.why_no_snapshot().or_else(|| self.awaits_data().then(|| self.why_incomplete()))
    }

    /// See [`Request::is_for_backup`]. The state includes all writes that the answer must include.
    pub fn serve_backup(&mut self, now: Moment, waiter: Waiter, request: Request, effects: &mut Effects) {
        match request {
            Request::Image { prefix } => self.begin_image(now, waiter, prefix, Replica::freeze_for_image, effects),
            Request::WholeImage => self.begin_image(now, waiter, Bytes::new(), Replica::freeze_for_log, effects),
            Request::Log(poll) => self.on_log_poll(now, waiter, &poll, effects),
            _ => unreachable!("no other request is for a backup"),
        }
    }

    fn begin_image(
        &mut self,
        now: Moment,
        waiter: Waiter,
        prefix: Bytes,
        freeze: fn(&Replica) -> Option<FrozenState>,
        effects: &mut Effects,
    ) {
        // Even a copy that the background thread refuses at once could make the leader refuse all puts: see `budget`.
        if self.is_short_of_memory() {
            let reply = reply::busy("the memory of this node is nearly full, so it begins no image", self.leader());
            return reply::answer(waiter, reply, &mut effects.net);
        }
        if let Some(state) = freeze(self) {
            self.audit_image(waiter, &prefix);
            let start = ImageStart { prefix, state, data_bytes: self.data_bytes() };
            return self.ask_background(now, waiter, NodeRequest::Image(Box::new(start)), effects);
        }
        let reply = match self.why_no_image() {
            Some(why) => Reply::refused(ErrorCode::NoSnapshot, why, self.leader()),
            None => reply::busy("the cluster is still agreeing on the format of images", self.leader()),
        };
        reply::answer(waiter, reply, &mut effects.net);
    }

    /// The background thread has answered a request. Its client may have got another answer already.
    pub fn on_answered(&mut self, number: u64, result: Result<Outcome, Error>, effects: &mut Effects) {
        if let Some((waiter, _)) = self.node_requests.waiting.remove(&number) {
            reply::answer(waiter, Reply { result, leader: self.leader() }, &mut effects.net);
        }
    }

    pub fn expire_node_requests(&mut self, now: Moment, effects: &mut Effects) {
        if self.node_requests.waiting.is_empty() && self.node_requests.of_members.is_empty() {
            return;
        }
        let why = format!("the disk of node {} keeps it busy; ask again", self.id);
        self.refuse_node_requests(ErrorCode::Timeout, &why, |deadline| deadline <= now, effects);
    }

    pub fn refuse_node_requests(
        &mut self,
        code: ErrorCode,
        why: &str,
        is_over: impl Fn(Moment) -> bool,
        effects: &mut Effects,
    ) {
        self.give_up_on_members(&is_over, effects);
        let leader = self.leader();
        for (_, (waiter, _)) in self.node_requests.waiting.extract_if(.., |_, (_, deadline)| is_over(*deadline)) {
            reply::answer(waiter, Reply::refused(code, why, leader.clone()), &mut effects.net);
        }
    }
}
