//! Remembers how much of an ordered connection's input is confirmed. The code does no I/O and reads no clock.
//!
//! A *confirmation* proves that this node's state includes every write that was acknowledged before the confirmation began. That
//! proof never expires. So one confirmation covers all reads that the connection has received by then, decoded or not. The loop
//! executes each of these reads only when its reply can be encoded.
//!
//! ```text
//! input:  | answered                 | requested: a read round is open | the next read here needs a new confirmation |
//!         0                    answered_bytes                   requested_bytes                            received bytes
//! ```
//!
//! A reply from consensus *voids* all earlier confirmations of its connection. That reply may come from the leader's state, which
//! is newer than the state of this node. A later read of the connection must not show an older state.
//!
//! The error of a failed round answers only one batch of reads. The cluster may recover before the client has read a long pipeline.

use super::read_rounds::Confirmation;

/// The most read rounds that one connection awaits. Further input joins a round when one of them has ended.
pub const OPEN_ROUNDS_MAX: u8 = 16;

/// The part of a connection's input that one confirmation covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoveredInput {
    /// The number of bytes that the connection had received when the confirmation began.
    bytes: u64,
    /// See [`InputConfirmation::generation`].
    generation: u64,
}

#[derive(Debug, Default)]
pub(super) struct InputConfirmation {
    /// The end of the input that the newest confirmation covers. It is never before `answered_bytes`.
    requested_bytes: u64,
    /// The end of the input for which `answer` holds.
    answered_bytes: u64,
    answer: Confirmation,
    /// Counts the calls of [`InputConfirmation::void`].
    generation: u64,
    /// The connection's entries in read rounds, also the voided ones.
    open_rounds: u8,
    /// The entry whose wait the loop measures. One entry at a time is enough, and keeps a slow read from being reported twice.
    timed: Option<CoveredInput>,
}

impl InputConfirmation {
    /// The answer for a request that ends at this position of the input. `None`: the request needs a confirmation, or awaits it.
    #[inline]
    pub fn answer_for(&self, input_end: u64) -> Option<&Confirmation> {
        (input_end <= self.answered_bytes).then_some(&self.answer)
    }

    #[inline]
    pub fn answered_bytes(&self) -> u64 {
        self.answered_bytes
    }

    /// Whether the connection should join the open read round.
    pub fn needs_round(&self, received_bytes: u64) -> bool {
        self.requested_bytes < received_bytes && self.open_rounds < OPEN_ROUNDS_MAX
    }

    pub fn has_open_round(&self) -> bool {
        self.open_rounds > 0
    }

    /// Notes that the connection joins a read round after it has got `received_bytes`.
    pub fn join_round(&mut self, received_bytes: u64) -> CoveredInput {
        self.requested_bytes = received_bytes;
        self.open_rounds += 1;
        let input = CoveredInput { bytes: received_bytes, generation: self.generation };
        self.timed.get_or_insert(input);
        input
    }

    pub fn is_timed(&self, input: CoveredInput) -> bool {
        self.timed == Some(input)
    }

    /// A later round covers the earlier input too, so its answer replaces the earlier answers.
    pub fn on_round_ended(&mut self, input: CoveredInput, answer: &Confirmation) {
        self.open_rounds -= 1;
        self.timed.take_if(|timed| *timed == input);
        if input.generation == self.generation && input.bytes > self.answered_bytes {
            self.answered_bytes = input.bytes;
            self.answer = answer.clone();
        }
    }

    /// The leader lease has given this `answer` after the connection had got `received_bytes`.
    #[inline]
    pub fn on_lease(&mut self, received_bytes: u64, answer: Confirmation) {
        self.requested_bytes = received_bytes;
        self.answered_bytes = received_bytes;
        self.answer = answer;
    }

    /// Drops the answer of a failed round. A newer open round still counts, or its reads would wait for two timeouts.
    pub fn forget_answer(&mut self) {
        if self.requested_bytes == self.answered_bytes {
            self.void();
        }
        self.answered_bytes = 0;
    }

    #[inline]
    pub fn void(&mut self) {
        self.requested_bytes = 0;
        self.answered_bytes = 0;
        self.generation += 1;
    }

    /// `in_rounds` has the connection's entries in the read rounds.
    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, received_bytes: u64, in_rounds: &[CoveredInput]) {
        assert_eq!(usize::from(self.open_rounds), in_rounds.len(), "the open rounds of {self:?}");
        assert!(self.timed.is_none_or(|timed| in_rounds.contains(&timed)), "no round is timed for {self:?}");
        assert!(
            self.answered_bytes <= self.requested_bytes && self.requested_bytes <= received_bytes,
            "{received_bytes} bytes have arrived, but {self:?}"
        );
        let newest = CoveredInput { bytes: self.requested_bytes, generation: self.generation };
        assert!(
            self.answered_bytes == self.requested_bytes || in_rounds.contains(&newest),
            "no read round will answer {self:?}"
        );
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::Revision;

    use super::*;

    fn given(revision: u64) -> Confirmation {
        Confirmation::Given { revision: Revision(revision), leader: None, by_leader: false }
    }

    fn revision_for(confirmation: &InputConfirmation, input_end: u64) -> Option<u64> {
        let Confirmation::Given { revision, .. } = confirmation.answer_for(input_end)? else { panic!("it is given") };
        Some(revision.0)
    }

    #[test]
    fn an_answer_covers_only_the_input_before_its_request_and_a_late_one_takes_nothing_back() {
        let mut confirmation = InputConfirmation::default();
        let [first, second, third] = [10, 20, 30].map(|bytes| confirmation.join_round(bytes));
        confirmation.on_round_ended(first, &given(1));
        assert_eq!([10, 11].map(|end| revision_for(&confirmation, end)), [Some(1), None]);
        confirmation.on_round_ended(third, &given(3));
        confirmation.on_round_ended(second, &Confirmation::Declined);
        assert_eq!([10, 30, 31].map(|end| revision_for(&confirmation, end)), [Some(3), Some(3), None]);
    }

    #[test]
    fn a_reply_from_consensus_voids_the_answered_and_the_open_confirmations() {
        let mut confirmation = InputConfirmation::default();
        let [answered, open] = [10, 20].map(|bytes| confirmation.join_round(bytes));
        confirmation.on_round_ended(answered, &given(1));
        confirmation.void();
        confirmation.on_round_ended(open, &given(2));
        assert_eq!((revision_for(&confirmation, 1), confirmation.needs_round(20)), (None, true));
    }

    #[test]
    fn trickling_input_joins_a_bounded_number_of_rounds_of_which_one_is_timed() {
        let mut confirmation = InputConfirmation::default();
        let mut joined = Vec::new();
        for bytes in 1..1000 {
            if confirmation.needs_round(bytes) {
                joined.push(confirmation.join_round(bytes));
            }
        }
        assert_eq!(joined.len(), OPEN_ROUNDS_MAX.into());
        assert_eq!(joined.iter().filter(|input| confirmation.is_timed(**input)).count(), 1);
        confirmation.on_round_ended(joined[0], &given(1));
        assert!(confirmation.needs_round(1000));
        let next = confirmation.join_round(1000);
        assert!(confirmation.is_timed(next));
    }
}
