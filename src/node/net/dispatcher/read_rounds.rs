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
    #[cfg(any(test, feature = "mutants"))]
    history: RoundHistory,
}

impl<Reads> ReadRounds<Reads> {
    pub fn new(loop_id: LoopId) -> ReadRounds<Reads> {
        ReadRounds {
            address: ReplyAddress::Confirmation(loop_id),
            open: Vec::new(),
            closed: VecDeque::new(),
            first_number: 0,
            #[cfg(any(test, feature = "mutants"))]
            history: RoundHistory::default(),
        }
    }

    pub fn add(&mut self, held: Reads) {
        #[cfg(any(test, feature = "mutants"))]
        self.history.arrivals.push_back(self.history.requests_sent);
        self.open.push(held);
    }

    /// Closes the open round, and returns its confirmation request for consensus. Returns `None` if the round is empty.
    #[inline]
    pub fn close_round(&mut self) -> Option<FromNet> {
        if self.open.is_empty() {
            return None;
        }
        let number = self.first_number + self.closed.len() as u64;
        #[cfg(any(test, feature = "mutants"))]
        self.history.on_request(number);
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
            debug_assert!(awaited.is_none(), "a round gets a second confirmation, from {origin:?}");
            *awaited = Some(confirmation);
            #[cfg(any(test, feature = "mutants"))]
            self.history.replies.push(origin.sequence);
        }
    }

    /// Removes the oldest round, if consensus has answered its confirmation request.
    pub fn take_replied(&mut self) -> Option<(Vec<Reads>, Confirmation)> {
        let confirmation = self.closed.front_mut()?.1.take()?;
        #[cfg(any(test, feature = "mutants"))]
        self.history.on_served(self.closed[0].0.len());
        self.first_number += 1;
        self.closed.pop_front().map(|(held, _)| (held, confirmation))
    }

    /// Removes the reads of all closed rounds, because the node stops. Later replies for these rounds are ignored.
    pub fn take_all(&mut self) -> Vec<Reads> {
        #[cfg(any(test, feature = "mutants"))]
        self.history.on_refused(self.closed.iter().map(|(held, _)| held.len()).sum());
        self.first_number += self.closed.len() as u64;
        self.closed.drain(..).flat_map(|(held, _)| held).collect()
    }
}

/// Checks that a read is served only on a confirmation that began after the read's arrival, and that was made for the read.
#[cfg(any(test, feature = "mutants"))]
#[derive(Debug, Default)]
struct RoundHistory {
    requests_sent: u64,
    /// For each held entry, oldest first: the number of the first confirmation request after its arrival.
    arrivals: VecDeque<u64>,
    /// The numbers of the answered confirmation requests whose rounds have not ended.
    replies: Vec<u64>,
}

#[cfg(any(test, feature = "mutants"))]
impl RoundHistory {
    fn on_request(&mut self, number: u64) {
        debug_assert_eq!(number, self.requests_sent, "the number of a new confirmation request");
        self.requests_sent += 1;
    }

    /// The oldest `entries` are served as one round.
    fn on_served(&mut self, entries: usize) {
        let number = self.arrivals[0];
        debug_assert!(
            self.replies.contains(&number),
            "reads need confirmation {number}, but only {:?} have come",
            self.replies
        );
        self.replies.retain(|replied| *replied != number);
        for needed in self.arrivals.drain(..entries) {
            debug_assert_eq!(needed, number, "a read is served on the confirmation of other reads");
        }
    }

    fn on_refused(&mut self, entries: usize) {
        self.arrivals.drain(..entries);
        self.replies.clear();
    }
}

#[cfg(any(test, feature = "mutants"))]
impl<Reads> ReadRounds<Reads> {
    /// The entries of the closed rounds.
    pub fn held(&self) -> impl Iterator<Item = &Reads> {
        self.closed.iter().flat_map(|(held, _)| held)
    }

    /// `awaited` are the numbers of the confirmation requests without a reply, in ascending order.
    pub fn check_invariants(&self, awaited: impl Iterator<Item = u64> + Clone) {
        assert!(self.open.is_empty(), "{} entries have not asked for their confirmation", self.open.len());
        let first = self.first_number;
        assert!(
            self.closed.front().is_none_or(|(_, reply)| reply.is_none()),
            "round {first} has its reply, but has not ended"
        );
        let unanswered =
            (first..).zip(&self.closed).filter(|(_, (_, reply))| reply.is_none()).map(|(number, _)| number);
        assert!(
            unanswered.clone().eq(awaited.clone()),
            "the rounds {:?} wait, but consensus has the requests {:?}",
            Vec::from_iter(unanswered),
            Vec::from_iter(awaited)
        );
        assert_eq!(self.held().count(), self.history.arrivals.len(), "the entries in read rounds");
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
