//! Leadership transfers: at an operator's request, and before the process stops. `raft::transfer` does the work, and
//! `forwarding` holds the requests that come meanwhile.

use raftkv_api::{Error, ErrorCode, Reply};
use raftkv_base::{Moment, NodeId};

use crate::context::TurnContext;
use crate::effects::{Effects, Recipient};

/// A client that waits until another node leads, which was to be `to`.
#[derive(Debug)]
struct PendingTransfer {
    recipient: Recipient,
    to: NodeId,
    deadline: Moment,
}

#[derive(Debug, Default)]
pub struct Transfers {
    pending: Vec<PendingTransfer>,
}

impl Transfers {
    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    pub fn add(&mut self, recipient: Recipient, to: NodeId, deadline: Moment) {
        self.pending.push(PendingTransfer { recipient, to, deadline });
    }

    /// Answers the clients whose transfer has failed. Returns the clients whose transfer has succeeded.
    pub fn tick(&mut self, turn: &TurnContext, effects: &mut Effects) -> Vec<Recipient> {
        match turn.cluster.raft().term_and_leader().1 {
            None => reply_outcome_unknown(
                self.pending.extract_if(.., |pending| turn.now >= pending.deadline),
                "no node leads yet",
                effects,
            ),
            Some(leader) if leader == turn.cluster.id() => {
                for PendingTransfer { recipient, to, .. } in self.pending.drain(..) {
                    let message =
                        format!("node {to} did not take over in time, and node {leader} still leads; try again");
                    effects.reply(recipient, Reply::refused(ErrorCode::Busy, message, turn.cluster.leader()));
                }
            }
            Some(_) => return self.pending.drain(..).map(|pending| pending.recipient).collect(),
        }
        Vec::new()
    }

    pub fn give_up(&mut self, effects: &mut Effects) {
        reply_outcome_unknown(self.pending.drain(..), "this node is stopping", effects);
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext, request_timeout: std::time::Duration) {
        for pending in &self.pending {
            turn.check_deadline("a transfer", pending.deadline, request_timeout);
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.pending.len()
    }
}

fn reply_outcome_unknown(transfers: impl Iterator<Item = PendingTransfer>, why: &str, effects: &mut Effects) {
    for PendingTransfer { recipient, to, .. } in transfers {
        let message = format!("node {to} was told to take over the lead, and {why}; raftkv status shows who leads");
        effects.reply(recipient, Reply::refused(ErrorCode::OutcomeUnknown, message, None));
    }
}

///
/// It has the highest `priority` among the fit voters, because the lead would otherwise move a second time.
pub fn any_successor(turn: &TurnContext, priority: impl Fn(NodeId) -> u32) -> Option<NodeId> {
    let is_fit = |id| turn.cluster.raft().why_unfit(turn.now, id).is_none();
    let highest = turn
        .cluster
        .raft()
        .view()
        .members
        .voters
        .iter()
        .filter(|voter| is_fit(voter.id))
        .map(|voter| priority(voter.id))
        .max()?;
    turn.cluster.raft().successor(turn.now, |id| is_fit(id) && priority(id) == highest)
}

/// The successor for a client that asks this leader to hand over to `to`, or to any node.
pub fn choose_successor(turn: &TurnContext, to: Option<NodeId>) -> Result<NodeId, Error> {
    let (me, members) = (turn.cluster.id(), turn.cluster.raft().view().members);
    let asked: Vec<NodeId> = match to {
        Some(id) => vec![id],
        None => members.voters.iter().map(|voter| voter.id).filter(|id| *id != me).collect(),
    };
    let is_fit = |id| asked.contains(&id) && turn.cluster.raft().why_unfit(turn.now, id).is_none();
    if let Some(successor) = turn.cluster.raft().successor(turn.now, is_fit) {
        return Ok(successor);
    }
    let why = |id: &NodeId| Some(format!("node {id}: {}", turn.cluster.raft().why_unfit(turn.now, *id)?));
    let why: Vec<String> = asked.iter().filter_map(why).collect();
    let message = match to {
        Some(_) => format!("the lead stays with node {me}; {}", why.join("; ")),
        None if why.is_empty() => format!("node {me} is the only voter, so no other node can lead"),
        None => format!("no other node can take over from node {me} now; {}", why.join("; ")),
    };
    Err(Error::new(ErrorCode::BadArguments, message))
}
