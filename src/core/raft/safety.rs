//! The assertions that every build checks after each step. Each takes constant time, and guards a rule of safety. A failed assertion
//! stops the node before the outputs of that step reach a peer, a client or the disk.
//!
//! Only a bug or faulty memory may fail one, and never bytes from a peer or from a disk. So each assertion repeats a condition that
//! the step itself enforces for any input. An assertion that relies on correct peers or on a consistent disk belongs into
//! `invariants`. For example, a forged snapshot can leave the commit index beyond the log, so only a rise of that index is checked here.

use raftkv_base::{HardState, LogIndex, Moment, NodeId};

use super::{Body, DiskEvent, Input, Message, Raft, RoleState};

/// An input to which one of the rules does not apply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Exemption {
    /// A transfer of the leadership ends promises.
    TransferVote,
    /// The snapshot's file decides which entries count as handed out.
    StateLoaded,
}

impl Exemption {
    #[inline]
    pub fn from_input(input: &Input) -> Option<Exemption> {
        match input {
            Input::Message(Message { body: Body::Vote { transfer: true, .. }, .. }) => Some(Exemption::TransferVote),
            Input::Disk(DiskEvent::StateLoaded { .. }) => Some(Exemption::StateLoaded),
            _ => None,
        }
    }
}

/// The parts of a node's state that the assertions read.
#[derive(Clone, Copy)]
pub(super) struct SafetyState {
    id: NodeId,
    hard_state: HardState,
    queued_hard_state: HardState,
    leader: Option<NodeId>,
    is_candidate: bool,
    /// The first entry of this node's term, if the node leads.
    leads_from: Option<LogIndex>,
    last_index: LogIndex,
    commit: LogIndex,
    delivered: LogIndex,
    promised_until: Moment,
}

impl SafetyState {
    #[inline]
    pub fn from_raft(raft: &Raft) -> SafetyState {
        SafetyState {
            id: raft.config.id,
            hard_state: raft.hard_state,
            queued_hard_state: raft.durability.queued_hard_state(),
            leader: raft.leader,
            is_candidate: matches!(raft.state, RoleState::Candidate(_)),
            leads_from: if let RoleState::Leader(leading) = &raft.state { Some(leading.first_index) } else { None },
            last_index: raft.log.last_index(),
            commit: raft.commit,
            delivered: raft.delivery.delivered,
            promised_until: raft.promised_until,
        }
    }

    /// Compares the state after a step with the state before it.
    #[inline]
    pub fn check_step(&self, now: Moment, before: &SafetyState, exemption: Option<Exemption>) {
        self.check_election(before);
        self.check_commit(before);
        assert!(self.promised_until >= before.promised_until, "a promise was taken back");
        if self.hard_state != before.hard_state && self.hard_state.vote.is_some_and(|vote| vote != self.id) {
            let is_free = now >= before.promised_until || exemption == Some(Exemption::TransferVote);
            assert!(is_free, "it voted for another node during its promise");
        }
        if self.delivered != before.delivered && exemption != Some(Exemption::StateLoaded) {
            assert!(self.delivered > before.delivered, "entries are handed out twice");
            assert!(self.delivered <= self.commit, "an entry was handed out before it was committed");
        }
    }

    #[inline]
    fn check_election(&self, before: &SafetyState) {
        let HardState { term, vote } = self.hard_state;
        assert!(term >= before.hard_state.term, "the term went back");
        if term == before.hard_state.term {
            assert!(
                before.hard_state.vote.is_none() || vote == before.hard_state.vote,
                "the vote changed within a term"
            );
            assert!(before.leader.zip(self.leader).is_none_or(|(old, new)| old == new), "a term has two leaders");
        }
        if self.is_candidate || self.leads_from.is_some() {
            assert!(vote == Some(self.id), "a candidate or a leader has not voted for itself");
        }
        assert!(self.queued_hard_state == self.hard_state, "the current term or vote is not queued for the disk");
    }

    #[inline]
    fn check_commit(&self, before: &SafetyState) {
        assert!(self.commit >= before.commit, "the commit index went back");
        let is_unchanged = self.commit == before.commit;
        assert!(is_unchanged || self.commit <= self.last_index, "the commit index rose beyond the log");
        if let Some(first_index) = before.leads_from.and(self.leads_from) {
            assert!(self.last_index >= before.last_index, "a leader's log became shorter");
            assert!(
                is_unchanged || self.commit >= first_index,
                "a leader committed an entry of an earlier term by counting"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::Term;

    use super::*;

    type Change = fn(&mut SafetyState);

    /// The message of the assertion that fails if a step changes a leader's state in this way.
    fn failure(change: Change, exemption: Option<Exemption>) -> Option<&'static str> {
        let id = NodeId::new(1).unwrap();
        let hard_state = HardState { term: Term(5), vote: Some(id) };
        let before = SafetyState {
            id,
            hard_state,
            queued_hard_state: hard_state,
            leader: Some(id),
            is_candidate: false,
            leads_from: Some(LogIndex(8)),
            last_index: LogIndex(9),
            commit: LogIndex(6),
            delivered: LogIndex(4),
            promised_until: Moment(20),
        };
        let mut after = before;
        change(&mut after);
        let panic = std::panic::catch_unwind(|| after.check_step(Moment(10), &before, exemption)).err()?;
        Some(*panic.downcast().unwrap())
    }

    fn vote_for_peer(state: &mut SafetyState) {
        state.hard_state = HardState { term: Term(6), vote: NodeId::new(2) };
        state.queued_hard_state = state.hard_state;
        state.leads_from = None;
    }

    #[test]
    fn each_unsafe_step_stops_the_node() {
        let steps: [(Change, &str); 13] = [
            (|state| state.hard_state.term = Term(4), "term went back"),
            (|state| state.hard_state.vote = None, "vote changed"),
            (|state| state.leader = NodeId::new(2), "two leaders"),
            (|state| state.hard_state = HardState { term: Term(6), vote: None }, "voted for itself"),
            (|state| state.hard_state.term = Term(6), "not queued"),
            (|state| state.commit = LogIndex(5), "index went back"),
            (|state| state.commit = LogIndex(10), "beyond the log"),
            (|state| state.commit = LogIndex(7), "by counting"),
            (|state| state.last_index = LogIndex(8), "shorter"),
            (|state| state.delivered = LogIndex(3), "twice"),
            (|state| state.delivered = LogIndex(7), "before it was committed"),
            (|state| state.promised_until = Moment(19), "taken back"),
            (vote_for_peer, "during its promise"),
        ];
        for (change, part) in steps {
            assert!(failure(change, None).is_some_and(|message| message.contains(part)), "{part}");
        }
    }

    #[test]
    fn a_commit_a_transfer_and_a_loaded_state_pass() {
        assert_eq!(failure(|state| state.commit = LogIndex(8), None), None);
        assert_eq!(failure(vote_for_peer, Some(Exemption::TransferVote)), None);
        assert_eq!(failure(|state| state.delivered = LogIndex(3), Some(Exemption::StateLoaded)), None);
    }
}
