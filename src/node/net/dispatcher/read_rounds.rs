//! Lets an event loop answer short reads, such as gets, on a node without a leader lease.
//!
//! The loop collects the reads that arrive together in a *read round*. The loop then sends consensus one linearizable
//! read for the whole round, the *confirmation request*. The reply, a [`Confirmation`], names a revision. This
//! revision includes every write that was acknowledged before the round. The loop then executes the reads itself.
//!
//! The state normally only moves forward, but a snapshot can replace it. So `local_reads` checks that the state still
//! includes the confirmed revision.
//!
//! The code does no I/O and reads no clock.

use std::collections::BTreeMap;

use raftkv_api::access::Caller;
use raftkv_api::{ErrorCode, IfNotLeading, Leader, Outcome, Reply, Request};
#[cfg(feature = "mutants")]
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{Moment, Revision};
use raftkv_interthread::events::{FromNet, LoopId, Origin, ReplyAddress, Requester};

/// The reply of consensus for one round.
#[derive(Clone, Debug, Default)]
pub enum Confirmation {
    /// A state with at least this revision may answer the reads. With `by_leader`, that includes the reads that demand the leader.
    Given { revision: Revision, leader: Option<Leader>, by_leader: bool },
    /// The confirmation request has failed. Each read gets this error, because consensus would have refused the read
    /// with the same error.
    Failed(Box<Reply>),
    /// This node's state can't serve reads, or the round needs a leader and this node no longer leads. The reads go to consensus,
    /// which forwards or refuses each by its own rule.
    #[default]
    Declined,
}

impl Confirmation {
    /// Whether this is an answer for a read with this rule. Otherwise, consensus must forward or refuse the read.
    #[inline(always)]
    pub fn covers_rule(&self, if_not_leading: IfNotLeading) -> bool {
        if_not_leading == IfNotLeading::Read || !matches!(self, Confirmation::Given { by_leader: false, .. })
    }
}

/// A test build can remove the safety rule [`Guard::RoundConfirmed`]. The build then treats a failed confirmation
/// request as a success.
#[cfg(feature = "mutants")]
fn forged_confirmation() -> Confirmation {
    Confirmation::Given { revision: Revision::ZERO, leader: None, by_leader: true }
}

/// The read rounds of one event loop. `Reads` is the type of a round's entries. Each entry stands for reads of one connection.
#[derive(Debug)]
pub struct ReadRounds<Reads> {
    address: ReplyAddress,
    /// The round that new reads join.
    open: Round<Reads>,
    /// A confirmation request carries the number of its round as its sequence number.
    open_number: u64,
    /// The rounds whose confirmation request has been sent, by their numbers.
    closed: BTreeMap<u64, Round<Reads>>,
}

#[derive(Debug)]
struct Round<Reads> {
    entries: Vec<Reads>,
    /// A client wants its reply from the leader. So the round must not wait for another node's answer.
    needs_leader: bool,
}

impl<Reads> Default for Round<Reads> {
    fn default() -> Self {
        Round { entries: Vec::new(), needs_leader: false }
    }
}

impl<Reads> ReadRounds<Reads> {
    pub fn new(loop_id: LoopId) -> ReadRounds<Reads> {
        let address = ReplyAddress::Confirmation(loop_id);
        ReadRounds { address, open: Round::default(), open_number: 0, closed: BTreeMap::new() }
    }

    /// Returns the origin that the round's confirmation request will have.
    pub fn add(&mut self, reads: Reads, if_not_leading: IfNotLeading) -> Origin {
        self.open.entries.push(reads);
        self.open.needs_leader |= if_not_leading != IfNotLeading::Read;
        Origin::new(self.address, self.open_number)
    }

    /// Closes the open round, and returns its confirmation request for consensus. Returns `None` if the round is empty.
    #[inline]
    pub fn close_round(&mut self) -> Option<FromNet> {
        if self.open.entries.is_empty() {
            return None;
        }
        let round = std::mem::take(&mut self.open);
        let origin = Origin {
            requester: Requester::local(Caller::NODE),
            requests: round.entries.len().try_into().unwrap_or(u16::MAX),
            ..Origin::new(self.address, self.open_number)
        };
        let if_not_leading = if round.needs_leader { IfNotLeading::Refuse } else { IfNotLeading::Read };
        self.closed.insert(self.open_number, round);
        self.open_number += 1;
        Some(FromNet::Request { origin, request: Request::for_revision(), if_not_leading, delivered_at: Moment::ZERO })
    }

    /// Ends the round whose confirmation request has got this reply. `None`: the stop of the node has ended that round.
    pub fn on_reply(&mut self, origin: &Origin, reply: Reply) -> Option<(Vec<Reads>, Confirmation)> {
        let Round { entries, needs_leader } = self.closed.remove(&origin.sequence)?;
        let confirmation = match &reply.result {
            Ok(Outcome::Value { revision, .. }) => {
                Confirmation::Given { revision: *revision, leader: reply.leader, by_leader: needs_leader }
            }
            #[cfg(feature = "mutants")]
            Err(_) if mutant(Guard::RoundConfirmed) => forged_confirmation(),
            Err(error) if error.code == ErrorCode::NoLeader && needs_leader => Confirmation::Declined,
            Err(error) if error.code != ErrorCode::NotLeader => Confirmation::Failed(Box::new(reply)),
            _ => Confirmation::Declined,
        };
        Some((entries, confirmation))
    }

    /// Removes the reads of all closed rounds, because the node stops. Later replies for these rounds are ignored.
    pub fn take_all(&mut self) -> Vec<Reads> {
        std::mem::take(&mut self.closed).into_values().flat_map(|round| round.entries).collect()
    }
}

#[cfg(any(test, feature = "mutants"))]
impl<Reads> ReadRounds<Reads> {
    /// The entries of the closed rounds.
    pub fn held(&self) -> impl Iterator<Item = &Reads> {
        self.closed.values().flat_map(|round| &round.entries)
    }

    /// `awaited` are the numbers of the confirmation requests without a reply, in ascending order.
    pub fn check_invariants(&self, awaited: impl Iterator<Item = u64> + Clone) {
        let unasked = self.open.entries.len();
        assert!(unasked == 0 && !self.open.needs_leader, "{unasked} entries have not asked for their confirmation");
        assert!(
            self.closed.keys().copied().eq(awaited.clone()),
            "the rounds {:?} wait, but consensus has the requests {:?}",
            self.closed.keys(),
            Vec::from_iter(awaited)
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn close(rounds: &mut ReadRounds<u8>, reads: u8, rule: IfNotLeading) -> (Origin, IfNotLeading) {
        rounds.add(reads, rule);
        let Some(FromNet::Request { origin, if_not_leading, .. }) = rounds.close_round() else {
            panic!("it has a read")
        };
        (origin, if_not_leading)
    }

    #[test]
    fn each_round_gets_the_result_of_its_own_confirmation() {
        let mut rounds = ReadRounds::new(LoopId::FIRST);
        let [first, second, third] = [1, 2, 3].map(|reads| close(&mut rounds, reads, IfNotLeading::Read).0);
        let value = Outcome::Value { revision: Revision(7), found: None };
        let replies = [
            (third, Reply { result: Ok(value), leader: None }),
            (second, Reply::refused(ErrorCode::NotLeader, "its state is wrong", None)),
            (first, Reply::refused(ErrorCode::NoLeader, "no leader answers", None)),
        ];
        let (reads, results): (Vec<_>, Vec<_>) =
            replies.into_iter().filter_map(|(origin, reply)| rounds.on_reply(&origin, reply)).unzip();
        assert_eq!(reads, [[3], [2], [1]]);
        use Confirmation::{Declined, Failed, Given};
        assert!(matches!(results[..], [Given { revision: Revision(7), .. }, Declined, Failed(_)]), "{results:?}");
    }

    #[test]
    fn a_round_with_a_read_for_the_leader_waits_for_no_other_leader_and_lets_consensus_decide() {
        let mut rounds = ReadRounds::new(LoopId::FIRST);
        rounds.add(1, IfNotLeading::Forward);
        let (origin, rule) = close(&mut rounds, 2, IfNotLeading::Read);
        assert_eq!((rule, origin.requests), (IfNotLeading::Refuse, 2));
        let ended = rounds.on_reply(&origin, Reply::refused(ErrorCode::NoLeader, "it has stepped down", None));
        assert!(matches!(ended, Some((_, Confirmation::Declined))), "{ended:?}");
        assert_eq!(close(&mut rounds, 3, IfNotLeading::Read).1, IfNotLeading::Read);
    }
}
