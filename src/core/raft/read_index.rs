//! Linearizable reads on a node that does not lead (dissertation, section 6.4).
//!
//! The node answers such reads from its own state. It only sends its leader a *ReadIndex request*: up to which index
//! must this node apply the log first? The leader answers as soon as it could answer a read of its own (see `reads`).
//! The index covers every write that was acknowledged before the request left. So the reads are linearizable once the
//! node has applied the log up to there.
//!
//! ```text
//! waiting --a request may leave------> asked --answer--> ready, once the index in the answer is applied
//!    ^                                 |   | no answer for a while: the same request again
//!    +----------- new term ------------+   +-- no leader, too many attempts, or a wrong state: failed
//! ```
//!
//! If this node becomes the leader while reads wait, it confirms them like its own reads.
//!
//! A request covers all reads that waited when it left. Later reads need a later request, because the leader may have
//! answered the earlier one before they arrived. Several requests may be in progress, and the answer to one also confirms all
//! earlier ones.
//!
//! An answer counts only if three things match the request:
//! - Its token. After each start, tokens begin at a random number. So an answer from before a restart matches no later
//!   request.
//! - Its term. In a new term, the node asks again for all waiting reads, including later ones. An answer from the old
//!   leader may be older than these.
//! - Its sender, which must be the leader of that term.
//!
//! Any node may ask, because a request changes nothing on the leader. This includes learners and nodes that count in
//! no quorum. It also includes nodes that have lost log entries. Such a node has applied only committed entries, in
//! order, and applies nothing after a missing entry. So its reads wait or fail, but are never wrong. Only a node whose
//! state is wrong ([`Raft::diverged`]) must not ask.
//!
//! The answer also raises this node's commit index, as far as its log is known to equal the leader's. So a read just
//! after a write need not wait for the next heartbeat. Entries that arrive later are committed on arrival.
//!
//! A *commit index update* is an answer without a request, and has only this last effect. The leader sends it before the results
//! of forwarded writes, so that the follower can apply them before it acknowledges them.

use std::collections::VecDeque;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LogIndex, Moment, NodeId, Term};

use super::reads::Reader;
use super::{Body, Message, Outputs, Raft, ReadId, ReadReady, RoleState};
use crate::limits::READ_INDEX_ATTEMPTS_MAX;

/// The token of a commit index update. The tokens of requests begin in the lower half of the range.
const NOTICE_TOKEN: u64 = u64::MAX;

/// The most requests of one node that are in progress. Reached: further reads wait for the next answer.
pub(super) const READ_INDEX_REQUESTS_MAX: usize = 32;

/// The reads of a node that does not lead, oldest first.
pub(super) struct ReadIndexRequests {
    /// The token of the oldest request in progress, or of the next one. Later requests have the following tokens.
    token: u64,
    /// The requests in progress. They all have the same term and the same leader.
    asked: VecDeque<ReadIndexRequest>,
    /// Reads that came after the newest request had left.
    waiting: Vec<ReadId>,
    /// The index in the last answer, and the answer's term.
    named: (Term, LogIndex),
    /// The term and the token of the newest request. No further request may have these, or earlier ones.
    #[cfg(debug_assertions)]
    newest: Option<(Term, u64)>,
}

struct ReadIndexRequest {
    term: Term,
    leader: NodeId,
    reads: Vec<ReadId>,
    asked_at: Moment,
    /// How often the node has asked for these reads.
    asks: u32,
}

impl ReadIndexRequests {
    pub fn new(first_token: u64) -> ReadIndexRequests {
        ReadIndexRequests {
            token: if mutant(Guard::ReadIndexNumberedOn) { 0 } else { first_token >> 1 },
            asked: VecDeque::new(),
            waiting: Vec::new(),
            named: (Term::ZERO, LogIndex::ZERO),
            #[cfg(debug_assertions)]
            newest: None,
        }
    }

    fn is_idle(&self) -> bool {
        self.asked.is_empty() && self.waiting.is_empty()
    }

    /// The term and the receiver of the requests in progress.
    pub fn asks(&self) -> Option<(Term, NodeId)> {
        self.asked.front().map(|request| (request.term, request.leader))
    }

    /// The last index that the leader of `term` has named as committed.
    pub fn named_in(&self, term: Term) -> LogIndex {
        if self.named.0 == term { self.named.1 } else { LogIndex::ZERO }
    }

    /// Whether reads wait although a further request may leave.
    pub fn needs_request(&self) -> bool {
        !self.waiting.is_empty() && self.asked.len() < READ_INDEX_REQUESTS_MAX
    }

    fn newest_token(&self) -> u64 {
        self.token + self.asked.len().saturating_sub(1) as u64
    }

    /// The answer to an earlier request with the same token would confirm reads that arrived after that request.
    #[cfg(debug_assertions)]
    fn check_new_token(&mut self, term: Term) {
        let new = Some((term, self.newest_token()));
        let earlier = std::mem::replace(&mut self.newest, new);
        raftkv_base::assert_rule!(new > earlier, "the ReadIndex request {new:?} follows {earlier:?}");
    }

    /// The requests in progress have become useless. Their reads wait again, before later ones. Only a later term may reuse the
    /// newest token.
    fn take_back(&mut self) {
        self.token = self.newest_token();
        self.waiting.splice(..0, self.asked.drain(..).flat_map(|request| request.reads));
    }

    /// Ends the oldest requests, and returns their reads.
    fn close(&mut self, count: usize) -> impl Iterator<Item = ReadId> {
        self.token += count as u64;
        self.asked.drain(..count).flat_map(|request| request.reads)
    }
}

impl Raft {
    /// Whether a read waits for the leader's answer.
    pub fn has_read_index_request(&self) -> bool {
        !self.read_index_requests.is_idle()
    }

    /// A read that this node must answer even if it does not lead.
    pub(super) fn on_read_here(&mut self, id: ReadId) {
        self.read_index_requests.waiting.push(id);
        #[cfg(feature = "mutants")]
        self.mutant_join_earlier_request();
    }

    /// Lets the newest read use a request that was sent before the read arrived.
    #[cfg(feature = "mutants")]
    fn mutant_join_earlier_request(&mut self) {
        let requests = &mut self.read_index_requests;
        if let Some(request) = requests.asked.back_mut()
            && mutant(Guard::ReadAsksAnew)
        {
            request.reads.extend(requests.waiting.pop());
        }
    }

    /// Runs after each step, because the term or the leader may have changed. Sends the next ReadIndex request if reads
    /// wait for one.
    pub(super) fn advance_read_index_requests(&mut self, now: Moment, out: &mut Outputs) {
        if self.read_index_requests.is_idle() {
            return;
        }
        let leader = self.leader.filter(|_| self.diverged().is_none());
        let (term, requests) = (self.hard_state.term, &mut self.read_index_requests);
        if requests.asks().is_some_and(|(asked_in, asked)| (asked_in, Some(asked)) != (term, leader)) {
            requests.take_back();
        }
        if !requests.needs_request() {
            return;
        }
        let reads = std::mem::take(&mut requests.waiting);
        match leader {
            None => {
                requests.token += 1;
                out.reads_failed.extend(reads);
            }
            Some(leader) if leader == self.config.id => {
                requests.token += 1;
                self.open_round(reads.into_iter().map(Reader::Own), out);
            }
            Some(leader) => {
                requests.asked.push_back(ReadIndexRequest { term, leader, reads, asked_at: now, asks: 1 });
                #[cfg(debug_assertions)]
                requests.check_new_token(term);
                self.send_read_index_request(leader, out);
            }
        }
    }

    fn send_read_index_request(&self, leader: NodeId, out: &mut Outputs) {
        out.send
            .push(self.header().message(leader, Body::ReadIndex { token: self.read_index_requests.newest_token() }));
    }

    /// Repeats the newest request with a tick, because a request or its answer may have been lost. The leader may answer
    /// either copy: both left after the reads had arrived.
    pub(super) fn maybe_ask_again(&mut self, now: Moment, out: &mut Outputs) {
        let requests = &mut self.read_index_requests;
        let is_due = |request: &ReadIndexRequest| now.since(request.asked_at) >= self.config.heartbeat;
        let has_failed = |request: &&ReadIndexRequest| is_due(request) && request.asks >= READ_INDEX_ATTEMPTS_MAX;
        let failed = requests.asked.iter().take_while(has_failed).count();
        out.reads_failed.extend(requests.close(failed));
        let mut receiver = None;
        for request in requests.asked.iter_mut().filter(|request| is_due(request)) {
            request.asked_at = now;
            request.asks += 1;
            receiver = Some(request.leader);
        }
        if let Some(leader) = receiver {
            self.send_read_index_request(leader, out);
        }
    }

    /// The commit index update for `peer`. `None`: this node does not lead, or has sent the same notice before.
    pub fn commit_update(&mut self, peer: NodeId) -> Option<Message> {
        let RoleState::Leader(leading) = &mut self.state else { return None };
        let progress = leading.peers.get_mut(&peer).filter(|progress| progress.noticed_commit < self.commit)?;
        progress.noticed_commit = self.commit;
        Some(self.header().message(peer, Body::ReadIndexReply { token: NOTICE_TOKEN, index: self.commit }))
    }

    fn on_commit_named(&mut self, term: Term, index: LogIndex) {
        self.read_index_requests.named = self.read_index_requests.named.max((term, index));
        self.commit = self.commit.max(index.min(self.verified));
    }

    /// The leader has answered. The reads of the request, and those of all earlier ones, are ready at `index`.
    pub(super) fn on_read_index_reply(
        &mut self,
        (from, term): (NodeId, Term),
        (token, index): (u64, LogIndex),
        out: &mut Outputs,
    ) {
        if token == NOTICE_TOKEN && (term, Some(from)) == (self.hard_state.term, self.leader) {
            return self.on_commit_named(term, index);
        }
        let requests = &self.read_index_requests;
        let is_of_now = requests.asks() == Some((term, from)) || mutant(Guard::ReadIndexOfThisTerm);
        let position = token.wrapping_sub(requests.token);
        if position >= requests.asked.len() as u64 || !is_of_now {
            return;
        }
        self.on_commit_named(term, index);
        #[cfg(feature = "mutants")]
        let index = crate::mutants::ignore_read_index(index);
        out.reads_ready.extend(self.read_index_requests.close(position as usize + 1).map(|id| ReadReady { id, index }));
    }
}
