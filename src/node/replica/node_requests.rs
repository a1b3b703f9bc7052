//! Requests about one node, which this node's background thread or another member answers.
//!
//! A question for another member travels like a forwarded request, but to any node, and only once.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::{Error, ErrorCode, MemberRequest, Outcome, Reply};
use raftkv_base::{Moment, NodeId};
use raftkv_interthread::events::{RedisMark, ToNet};

use crate::cluster::ClusterState;
use crate::context::TurnContext;
use crate::effects::{Effects, Recipient};
use crate::forwarding::Forwarder;
use crate::jobs::NodeRequest;

/// The web page must not wait long for a node that hangs.
const REPLY_DEADLINE: Duration = Duration::from_secs(1);

/// Each request has its deadline. The net thread limits the number of requests.
#[derive(Debug, Default)]
pub struct NodeRequests {
    /// The requests at the background thread, by number.
    waiting: BTreeMap<u64, (Recipient, Moment)>,
    last_number: u64,
    /// The questions for other members, by member and id.
    of_members: BTreeMap<(NodeId, u64), (Recipient, Moment)>,
}

impl NodeRequests {
    pub fn ask_background(
        &mut self,
        recipient: Recipient,
        request: NodeRequest,
        deadline: Moment,
        effects: &mut Effects,
    ) {
        self.last_number += 1;
        let number = self.last_number;
        self.waiting.insert(number, (recipient, deadline));
        effects.node_requests.push((number, request));
    }

    /// The background thread has answered a request. Its client may have got another reply already.
    pub fn on_background_reply(
        &mut self,
        cluster: &ClusterState,
        number: u64,
        result: Result<Outcome, Error>,
        effects: &mut Effects,
    ) {
        if let Some((recipient, _)) = self.waiting.remove(&number) {
            effects.reply(recipient, cluster.reply(result));
        }
    }

    pub fn ask_member(
        &mut self,
        turn: &TurnContext,
        forwarder: &mut Forwarder,
        recipient: Recipient,
        (to, question): (NodeId, MemberRequest),
        effects: &mut Effects,
    ) {
        let cluster = &turn.cluster;
        let refusal = match cluster.peers().get(&to) {
            None => Some((ErrorCode::BadArguments, format!("node {to} is no other member of this cluster"))),
            Some(_) if cluster.peers().has_no_link(to) => {
                Some((ErrorCode::Timeout, format!("node {} has no link to node {to}", cluster.id())))
            }
            Some(_) => None,
        };
        if let Some((code, why)) = refusal {
            return effects.reply(recipient, Reply::refused(code, why, cluster.leader()));
        }
        let (id, term) = (forwarder.new_forward_id(), cluster.term());
        self.of_members.insert((to, id), (recipient, turn.now + REPLY_DEADLINE));
        effects.net.push(ToNet::Forward {
            to,
            id,
            term,
            caller: recipient.caller(),
            request: question.request(),
            is_interleaved: false,
            redis_mark: RedisMark::NONE,
        });
    }

    /// Removes the question `id` for the member `to`, and returns its client.
    pub fn take_question(&mut self, to: NodeId, id: u64) -> Option<Recipient> {
        self.of_members.remove(&(to, id)).map(|(recipient, _)| recipient)
    }

    pub fn expire(&mut self, turn: &TurnContext, effects: &mut Effects) {
        if self.waiting.is_empty() && self.of_members.is_empty() {
            return;
        }
        let why = format!("the disk of node {} keeps it busy; ask again", turn.cluster.id());
        self.refuse_if(&turn.cluster, ErrorCode::Timeout, &why, |deadline| deadline <= turn.now, effects);
    }

    pub fn refuse_if(
        &mut self,
        cluster: &ClusterState,
        code: ErrorCode,
        why: &str,
        is_over: impl Fn(Moment) -> bool,
        effects: &mut Effects,
    ) {
        self.give_up_on_members(cluster, &is_over, effects);
        let leader = cluster.leader();
        for (_, (recipient, _)) in self.waiting.extract_if(.., |_, (_, deadline)| is_over(*deadline)) {
            effects.reply(recipient, Reply::refused(code, why, leader.clone()));
        }
    }

    fn give_up_on_members(&mut self, cluster: &ClusterState, is_over: impl Fn(Moment) -> bool, effects: &mut Effects) {
        let leader = cluster.leader();
        for ((node, _), (recipient, _)) in self.of_members.extract_if(.., |_, (_, deadline)| is_over(*deadline)) {
            let reply = Reply::refused(ErrorCode::Timeout, format!("node {node} has not answered"), leader.clone());
            effects.reply(recipient, reply);
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext, request_timeout: Duration) {
        for (number, (_, deadline)) in &self.waiting {
            assert!(*number <= self.last_number, "the number {number} of a waiting request will be used again");
            turn.check_deadline("a request at the background thread", *deadline, request_timeout);
        }
        for (_, deadline) in self.of_members.values() {
            turn.check_deadline("a question for a member", *deadline, REPLY_DEADLINE);
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.waiting.len() + self.of_members.len()
    }
}
