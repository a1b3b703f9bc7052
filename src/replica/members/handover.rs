//! How this node hands over the lead: at an operator's request, and before its process stops. `raft::transfer` does the work;
//! `requests::leaderless` keeps the requests that come meanwhile.

use raftkv_api::{ErrorCode, Reply};
use raftkv_base::limits::MEMBER_CHANGES_LEVEL;
use raftkv_base::{Moment, NodeId};
use raftkv_raft::Input;

use crate::requests::in_progress::Waiter;
use crate::requests::reply;
use crate::{Effects, Replica};

/// What a node does after it was told to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopping {
    No,
    /// It led, and waits until another node leads. Then it drains.
    HandingOver,
    /// It refuses new requests, and answers the accepted ones.
    Draining,
}

/// A client that waits until another node leads, which was to be `to`.
#[derive(Debug)]
pub struct PendingTransfer {
    waiter: Waiter,
    to: NodeId,
    deadline: Moment,
}

impl Replica {
    /// The node is about to stop. If it leads, it hands over first, so that no client has to wait for an election timeout.
    pub fn stop(&mut self, now: Moment, effects: &mut Effects) {
        self.stopping = match self.successor(now) {
            Some(to) => {
                self.hand_over(now, to, effects);
                Stopping::HandingOver
            }
            None => Stopping::Draining,
        };
    }

    /// Whether this node refuses new requests, because it is about to stop.
    pub fn is_draining(&self) -> bool {
        match self.stopping {
            Stopping::No => false,
            Stopping::HandingOver => !self.raft.is_handing_over(),
            Stopping::Draining => true,
        }
    }

    /// Whether another node may still need this one to become the leader.
    pub fn awaits_successor(&self) -> bool {
        self.raft.is_handing_over() || (self.stopping == Stopping::HandingOver && !self.has_leader())
    }

    fn hand_over(&mut self, now: Moment, to: NodeId, effects: &mut Effects) {
        self.propose_writes(now, effects); // the successor needs those that this node has accepted
        self.raft.step(now, Input::Transfer { to }, &mut effects.raft);
    }

    fn successor(&self, now: Moment) -> Option<NodeId> {
        self.raft.successor(now, |id| self.why_no_successor(now, id).is_none())
    }

    fn why_no_successor(&self, now: Moment, id: NodeId) -> Option<&'static str> {
        let members = self.raft.view().members;
        let is_older = || !self.levels.below(MEMBER_CHANGES_LEVEL, self.id, members.get(id)).is_empty();
        self.raft.why_unfit(now, id).or_else(|| is_older().then_some("its version of raftkv is too old for that"))
    }

    /// A client asks this leader to hand over the lead to `to`, or to any node.
    pub fn on_transfer_request(&mut self, now: Moment, waiter: Waiter, to: Option<NodeId>, effects: &mut Effects) {
        if to == Some(self.id) {
            return self.answer_with_status(now, waiter, effects);
        }
        let members = self.raft.view().members;
        let asked: Vec<NodeId> = match to {
            Some(id) => vec![id],
            None => members.voters.iter().map(|voter| voter.id).filter(|id| *id != self.id).collect(),
        };
        match self.raft.successor(now, |id| asked.contains(&id) && self.why_no_successor(now, id).is_none()) {
            Some(to) => {
                self.hand_over(now, to, effects);
                self.transfers.push(PendingTransfer { waiter, to, deadline: now + self.request_timeout });
            }
            None => {
                let why = |id: &NodeId| Some(format!("node {id}: {}", self.why_no_successor(now, *id)?));
                let why: Vec<String> = asked.iter().filter_map(why).collect();
                let message = match to {
                    Some(_) => format!("the lead stays with node {}; {}", self.id, why.join("; ")),
                    None if why.is_empty() => format!("node {} is the only voter, so no other node can lead", self.id),
                    None => format!("no other node can take over from node {} now; {}", self.id, why.join("; ")),
                };
                let reply = Reply::refused(ErrorCode::BadArguments, message, self.leader());
                reply::answer(waiter, reply, &mut effects.net);
            }
        }
    }

    /// A client asks for a transfer while this leader hands over.
    pub fn join_transfer(&mut self, now: Moment, waiter: Waiter, to: Option<NodeId>, effects: &mut Effects) {
        let deadline = now + self.request_timeout;
        match to.or(self.raft.hands_over_to()) {
            Some(to) => self.transfers.push(PendingTransfer { waiter, to, deadline }),
            None => self.answer_with_status(now, waiter, effects),
        }
    }

    /// With each tick: answers the clients whose transfer has ended.
    pub fn tend_transfers(&mut self, now: Moment, effects: &mut Effects) {
        let Some(leader) = self.raft.term_and_leader().1 else {
            let late: Vec<PendingTransfer> = self.transfers.extract_if(.., |pending| now >= pending.deadline).collect();
            return Self::give_up_transfers(late, "no node leads yet", effects);
        };
        for PendingTransfer { waiter, to, .. } in std::mem::take(&mut self.transfers) {
            if leader != self.id {
                self.answer_with_status(now, waiter, effects);
                continue;
            }
            let message = format!("node {to} did not take over in time, and node {leader} still leads; try again");
            reply::answer(waiter, Reply::refused(ErrorCode::Busy, message, self.leader()), &mut effects.net);
        }
    }

    pub fn give_up_transfers(transfers: Vec<PendingTransfer>, why: &str, effects: &mut Effects) {
        for PendingTransfer { waiter, to, .. } in transfers {
            let message = format!("node {to} was told to take over the lead, and {why}; raftkv status shows who leads");
            reply::answer(waiter, Reply::refused(ErrorCode::OutcomeUnknown, message, None), &mut effects.net);
        }
    }
}
