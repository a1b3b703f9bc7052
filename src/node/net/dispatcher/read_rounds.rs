//! Lets an event loop answer short reads, such as gets, on a node without a leader lease. A follower is such a node.
//!
//! The loop collects the reads that arrive together in a *read round*. The loop then sends consensus one linearizable
//! read for the whole round, the *confirmation request*. The reply, a [`Confirmation`], names a revision. This
//! revision includes every write that was acknowledged before the round. The loop then executes the reads itself.
//!
//! The state normally only moves forward, but a snapshot can replace it. So `local_reads` checks that the state still
//! includes the confirmed revision.
//!
//! A port uses read rounds only if several event loops serve it. The code does no I/O and reads no clock.

use std::collections::VecDeque;

use raftkv_api::access::Caller;
use raftkv_api::{ErrorCode, IfNotLeading, Leader, Outcome, Reply, Request};
#[cfg(feature = "mutants")]
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{Moment, Revision};
use raftkv_interthread::events::{FromNet, LoopId, Origin, ReplyAddress, Requester};

/// The reply of consensus for one round.
#[derive(Debug)]
pub enum Confirmation {
    /// A state with at least this revision may answer the reads.
    Given { revision: Revision, leader: Option<Leader> },
    /// The confirmation request has failed. Each read gets this error, because consensus would have refused the read
    /// with the same error.
    Failed(Reply),
    /// This node's state can't serve reads. The reads go to consensus, which forwards them.
    Declined,
}

impl Confirmation {
    /// The leader that the replies to the reads must name.
    pub fn leader(&self) -> Option<&Leader> {
        if let Confirmation::Given { leader, .. } = self { leader.as_ref() } else { None }
    }
}

/// A test build can remove the safety rule [`Guard::RoundConfirmed`]. The build then treats a failed confirmation
/// request as a success.
#[cfg(feature = "mutants")]
fn forged_confirmation() -> Confirmation {
    Confirmation::Given { revision: Revision::ZERO, leader: None }
}

/// The read rounds of one event loop. `Reads` is the type of a round's entries. Each entry contains reads of one
/// connection.
#[derive(Debug)]
pub struct ReadRounds<Reads> {
    address: ReplyAddress,
    /// The round that new reads join.
    open: Vec<Reads>,
    /// The rounds whose confirmation request has been sent, oldest first. Each round stores its reply when the reply
    /// arrives. The rounds end in this order, so that the reads of a connection keep their order.
    closed: VecDeque<(Vec<Reads>, Option<Confirmation>)>,
    /// The number of the first closed round. A confirmation request carries the number of its round as its sequence
    /// number.
    first_number: u64,
}

impl<Reads> ReadRounds<Reads> {
    pub fn new(loop_id: LoopId) -> ReadRounds<Reads> {
        ReadRounds {
            address: ReplyAddress::Confirmation(loop_id),
            open: Vec::new(),
            closed: VecDeque::new(),
            first_number: 0,
        }
    }

    pub fn add(&mut self, held: Reads) {
        self.open.push(held);
    }

    /// Closes the open round, and returns its confirmation request for consensus. Returns `None` if the round is empty.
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
            delivered_at: Moment::ZERO,
        })
    }

    /// Stores the reply to a confirmation request in the request's round.
    pub fn on_reply(&mut self, origin: &Origin, reply: Reply) {
        let confirmation = match &reply.result {
            Ok(Outcome::Value { revision, .. }) => Confirmation::Given { revision: *revision, leader: reply.leader },
            #[cfg(feature = "mutants")]
            Err(_) if mutant(Guard::RoundConfirmed) => forged_confirmation(),
            Err(error) if error.code != ErrorCode::NotLeader => Confirmation::Failed(reply),
            _ => Confirmation::Declined,
        };
        let index = origin.sequence.checked_sub(self.first_number).and_then(|index| usize::try_from(index).ok());
        if let Some((_, awaited)) = index.and_then(|index| self.closed.get_mut(index)) {
            *awaited = Some(confirmation);
        }
    }

    /// Removes the oldest round, if consensus has answered its confirmation request.
    pub fn take_replied(&mut self) -> Option<(Vec<Reads>, Confirmation)> {
        let confirmation = self.closed.front_mut()?.1.take()?;
        self.first_number += 1;
        self.closed.pop_front().map(|(held, _)| (held, confirmation))
    }

    /// Removes the reads of all closed rounds, because the node stops. Later replies for these rounds are ignored.
    pub fn take_all(&mut self) -> Vec<Reads> {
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
        assert!(rounds.take_replied().is_none());
        rounds.on_reply(&first, Reply::refused(ErrorCode::Timeout, "no leader answers", None));
        let (held, results): (Vec<_>, Vec<_>) = std::iter::from_fn(|| rounds.take_replied()).unzip();
        assert_eq!(held, [[1], [2], [3]]);
        use Confirmation::{Declined, Failed, Given};
        assert!(matches!(results[..], [Failed(_), Declined, Given { revision: Revision(7), .. }]), "{results:?}");
    }
}
