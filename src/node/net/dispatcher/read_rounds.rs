//! Lets a loop answer short reads without a lease, as on a follower. Pure. Only the loops of a group use this.
//!
//! The loop holds the reads of one turn in a *round*, and sends consensus one linearizable read for all of them: the
//! *confirmation*. Its answer proves that the state of this node includes every write that was acknowledged before the round. The
//! state never goes back, unless a snapshot replaces it. So the loop then reads by itself, if the state still has that revision.

use std::collections::VecDeque;

use raftkv_api::access::Caller;
use raftkv_api::{ErrorCode, IfNotLeading, Leader, Outcome, Reply, Request};
#[cfg(feature = "mutants")]
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{Moment, Revision};
use raftkv_interthread::events::{FromNet, LoopId, Origin, ReplyAddress, Requester};

/// The answer of consensus for one round.
#[derive(Debug)]
pub enum Confirmation {
    Given {
        revision: Revision,
        leader: Option<Leader>,
    },
    /// Each read would have got this error too.
    Failed(Reply),
    /// This node's state can't serve reads. The reads go to consensus, which forwards them.
    Declined,
}

impl Confirmation {
    /// The leader that the answers name.
    pub fn leader(&self) -> Option<&Leader> {
        if let Confirmation::Given { leader, .. } = self { leader.as_ref() } else { None }
    }
}

/// The bug for [`Guard::RoundConfirmed`]: a failed confirmation counts as given.
#[cfg(feature = "mutants")]
fn forged_confirmation() -> Confirmation {
    Confirmation::Given { revision: Revision::ZERO, leader: None }
}

#[derive(Debug)]
pub struct ReadRounds<Held> {
    address: ReplyAddress,
    open: Vec<Held>,
    /// The rounds that consensus has, each with its answer. They end in their order.
    closed: VecDeque<(Vec<Held>, Option<Confirmation>)>,
    /// The number of the first closed round.
    first_number: u64,
}

impl<Held> ReadRounds<Held> {
    pub fn new(loop_id: LoopId) -> ReadRounds<Held> {
        ReadRounds {
            address: ReplyAddress::Confirmation(loop_id),
            open: Vec::new(),
            closed: VecDeque::new(),
            first_number: 0,
        }
    }

    pub fn add(&mut self, held: Held) {
        self.open.push(held);
    }

    /// Returns the confirmation for the reads since the last call.
    #[inline]
    pub fn close_round(&mut self) -> Option<FromNet> {
        if self.open.is_empty() {
            return None;
        }
        let number = self.first_number + self.closed.len() as u64;
        self.closed.push_back((std::mem::take(&mut self.open), None));
        Some(FromNet::Request {
            origin: Origin { requester: Requester::local(Caller::NODE), ..Origin::new(self.address, number) },
            request: Request::for_revision(),
            if_not_leading: IfNotLeading::Read,
            handed_on: Moment::ZERO,
        })
    }

    pub fn on_reply(&mut self, origin: &Origin, reply: Reply) {
        let confirmation = match &reply.result {
            Ok(Outcome::Value { revision, .. }) => Confirmation::Given { revision: *revision, leader: reply.leader },
            #[cfg(feature = "mutants")]
            Err(_) if !holds(Guard::RoundConfirmed) => forged_confirmation(),
            Err(error) if error.code != ErrorCode::NotLeader => Confirmation::Failed(reply),
            _ => Confirmation::Declined,
        };
        let index = origin.sequence.checked_sub(self.first_number).and_then(|index| usize::try_from(index).ok());
        if let Some((_, answer)) = index.and_then(|index| self.closed.get_mut(index)) {
            *answer = Some(confirmation);
        }
    }

    /// The oldest round, if it has its answer.
    pub fn take_answered(&mut self) -> Option<(Vec<Held>, Confirmation)> {
        let confirmation = self.closed.front_mut()?.1.take()?;
        self.first_number += 1;
        self.closed.pop_front().map(|(held, _)| (held, confirmation))
    }

    /// The reads of all closed rounds, for a node that stops. Later answers have no effect.
    pub fn take_all(&mut self) -> Vec<Held> {
        self.first_number += self.closed.len() as u64;
        self.closed.drain(..).flat_map(|(held, _)| held).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn close(rounds: &mut ReadRounds<u8>, held: u8) -> Origin {
        rounds.add(held);
        let Some(FromNet::Request { origin, .. }) = rounds.close_round() else { panic!("the round has a read") };
        origin
    }

    #[test]
    fn each_round_gets_the_result_of_its_own_confirmation_and_in_order() {
        let mut rounds = ReadRounds::new(LoopId::FIRST);
        let [first, second, third] = [1, 2, 3].map(|held| close(&mut rounds, held));
        let value = Outcome::Value { revision: Revision(7), found: None };
        rounds.on_reply(&third, Reply { result: Ok(value), leader: None });
        rounds.on_reply(&second, Reply::refused(ErrorCode::NotLeader, "its state is wrong", None));
        assert!(rounds.take_answered().is_none());
        rounds.on_reply(&first, Reply::refused(ErrorCode::Timeout, "no leader answers", None));
        let (held, results): (Vec<_>, Vec<_>) = std::iter::from_fn(|| rounds.take_answered()).unzip();
        assert_eq!(held, [[1], [2], [3]]);
        use Confirmation::{Declined, Failed, Given};
        assert!(matches!(results[..], [Failed(_), Declined, Given { revision: Revision(7), .. }]), "{results:?}");
    }
}
