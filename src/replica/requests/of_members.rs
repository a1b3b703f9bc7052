//! Asks another member about itself, in the name of a client. The question travels like a forwarded request, but to any node, and
//! only once.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::{ErrorCode, MemberQuestion, Reply};
use raftkv_base::limits::LABELS_LEVEL;
use raftkv_base::{Moment, NodeId};
use raftkv_shared::events::ToNet;

use super::in_progress::Waiter;
use super::reply;
use crate::{Effects, Replica};

/// A page must not wait long for a node that hangs.
const ANSWER_DEADLINE: Duration = Duration::from_secs(1);

/// The open questions by member and id, each with its deadline. The client loops limit their number.
pub type MemberQuestions = BTreeMap<(NodeId, u64), (Waiter, Moment)>;

impl Replica {
    pub(super) fn ask_member(
        &mut self,
        now: Moment,
        waiter: Waiter,
        to: NodeId,
        question: MemberQuestion,
        effects: &mut Effects,
    ) {
        let refusal = match self.peers.get(&to) {
            None => Some((ErrorCode::BadArguments, format!("node {to} is no other member of this cluster"))),
            Some(_) if self.has_no_link(to) => {
                Some((ErrorCode::Timeout, format!("node {} has no link to node {to}", self.id)))
            }
            Some(_) if question != MemberQuestion::Status && self.level() < LABELS_LEVEL => {
                Some((ErrorCode::UpgradeNeeded, "some members run an older version".to_string()))
            }
            Some(_) => None,
        };
        if let Some((code, why)) = refusal {
            return reply::answer(waiter, Reply::refused(code, why, self.leader()), &mut effects.net);
        }
        let (id, term) = (self.waiting.new_forward_id(), self.raft.term_and_leader().0);
        self.node_requests.of_members.insert((to, id), (waiter, now + ANSWER_DEADLINE));
        effects.net.push(ToNet::Forward { to, id, term, caller: waiter.caller(), request: question.request() });
    }

    /// Ignores an answer that nobody waits for.
    pub(super) fn on_member_answer(&mut self, question: (NodeId, u64), reply: Reply, effects: &mut Effects) {
        if let Some((waiter, _)) = self.node_requests.of_members.remove(&question) {
            reply::answer(waiter, Reply { leader: self.leader(), ..reply }, &mut effects.net);
        }
    }

    pub(super) fn give_up_on_members(&mut self, is_over: impl Fn(Moment) -> bool, effects: &mut Effects) {
        let leader = self.leader();
        for ((node, _), (waiter, _)) in
            self.node_requests.of_members.extract_if(.., |_, (_, deadline)| is_over(*deadline))
        {
            let reply = Reply::refused(ErrorCode::Timeout, format!("node {node} has not answered"), leader.clone());
            reply::answer(waiter, reply, &mut effects.net);
        }
    }
}
