//! Checks that all nodes that have applied the same entries have the same state.
//!
//! After each applied entry, the driver reports a digest of the key-value state. With each heartbeat, the leader asks
//! all nodes for the digest after one entry. Once a majority has answered with the same digest, the leader announces
//! it. A node with another digest after that entry knows that its own state is wrong. Possible causes are a flipped bit
//! in memory, or two versions that apply an entry differently.
//!
//! A node with a wrong state stops serving reads. A leader steps down, and the node does not campaign again. It still
//! follows and keeps the log, which is not affected. A snapshot of another node replaces the state (see `install`). So
//! does a restart, from this node's own disk.
//!
//! The check costs a few bytes in each heartbeat. Each node remembers the digests of its last entries, so that a slower
//! or faster node can answer for the same entry.

use std::collections::{BTreeMap, VecDeque};

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LogIndex, Moment, NodeId, Term};

use super::{Outputs, Raft, RoleState, quorum};
use crate::limits::DIGESTS_REMEMBERED;

/// A digest of the state after the entry at `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateDigest {
    pub index: LogIndex,
    pub digest: u64,
}

/// The leader's part of the check in a heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Check {
    /// The leader asks for the digest after this entry; 0 asks for none.
    pub asked: LogIndex,
    /// The last digest that a majority has agreed on.
    pub agreed: Option<StateDigest>,
}

#[derive(Default)]
pub(super) struct Agreement {
    /// The digests after the last applied entries, ascending.
    known: VecDeque<StateDigest>,
    /// On a leader: the entry that it checks, and the answers so far, including this node's own.
    asked: LogIndex,
    answers: BTreeMap<NodeId, u64>,
    /// Heartbeats since the leader first asked about this entry.
    rounds: u32,
    agreed: Option<StateDigest>,
    /// Nodes whose digest differed from the majority's, and the entry after which it did.
    differing: BTreeMap<NodeId, LogIndex>,
    confirmed: LogIndex,
    /// The last entry on whose digest a majority has agreed, and the term in which this node has learned that. It may not have applied it.
    agreed_index: (Term, LogIndex),
    /// This node's own state is wrong, since this entry at the latest.
    diverged: Option<LogIndex>,
    /// The driver knows that.
    is_reported: bool,
}

/// The leader waits this many heartbeats for slow followers before it asks about a later entry.
const ROUNDS_MAX: u32 = 20;

impl Agreement {
    pub fn digest_of(&self, index: LogIndex) -> Option<u64> {
        let first = self.known.front()?.index;
        let position = usize::try_from(index.0.checked_sub(first.0)?).ok()?;
        self.known.get(position).map(|known| known.digest)
    }

    pub fn diverged(&self) -> Option<LogIndex> {
        self.diverged
    }

    /// The last entry after which this node had the same state as a majority.
    pub fn confirmed(&self) -> LogIndex {
        self.confirmed
    }

    /// The state is that of a snapshot from now on.
    pub fn on_state_replaced(&mut self) {
        self.known.clear();
        self.diverged = None;
        self.is_reported = false;
    }

    /// The next leader reports which nodes differ.
    pub fn on_leadership_lost(&mut self) {
        self.differing.clear();
    }

    /// A new leader starts with a new check.
    pub fn on_leading(&mut self) {
        self.asked = LogIndex::ZERO;
        self.answers.clear();
        self.differing.clear();
        self.agreed = None;
    }
}

impl Raft {
    /// The driver has applied an entry, and reports the digest of the state after it.
    pub fn note_applied(&mut self, digest: StateDigest) {
        let known = &mut self.agreement.known;
        let in_order = known.back().is_none_or(|last| last.index.next() == digest.index);
        raftkv_base::assert_rule!(in_order, "a digest is missing or out of order");
        known.push_back(digest);
        if known.len() > DIGESTS_REMEMBERED {
            known.pop_front();
        }
    }

    /// Tells the driver once that this node's state is wrong. A node that is alone keeps all its snapshots: each had the right
    /// digest when it was written, and no other node has the data.
    pub(super) fn report_wrong_state(&mut self, out: &mut Outputs) {
        let is_wrong = self.agreement.diverged.is_some() && !self.membership.is_alone();
        if is_wrong && !std::mem::replace(&mut self.agreement.is_reported, true) {
            out.right_until = Some(self.agreement.confirmed);
            self.compaction.on_wrong_state(self.agreement.confirmed);
        }
    }

    /// The entry since which this node's state is known to be wrong.
    pub fn diverged(&self) -> Option<LogIndex> {
        self.agreement.diverged
    }

    /// Whether a majority has had the same state as this node since its start, and the state is still right.
    pub fn has_agreed_state(&self) -> bool {
        self.agreement.confirmed > LogIndex::ZERO && self.has_right_state()
    }

    /// The last entry that a majority has applied, according to this term's leader. Unlike the commit index, it also advances while this
    /// node takes no entries. A former leader's word does not count, because a restarted successor may not reach that state without this node.
    pub fn agreed_index(&self) -> LogIndex {
        let (term, index) = self.agreement.agreed_index;
        if term == self.hard_state.term { index } else { LogIndex::ZERO }
    }

    /// On a leader: the nodes whose state differs from the majority's, and the entry after which it did.
    pub fn differing(&self) -> &BTreeMap<NodeId, LogIndex> {
        &self.agreement.differing
    }

    /// Runs with each heartbeat that is due. Asks about the latest entry once all voters have answered or had enough
    /// time.
    pub(super) fn next_check(&mut self) {
        let awaits_learner = self.awaits_learner(self.agreement.asked);
        let agreement = &mut self.agreement;
        // Learners answer, too, but the voters decide.
        let have_answered = !awaits_learner
            && self.membership.current().voters.iter().all(|voter| agreement.answers.contains_key(&voter.id));
        agreement.rounds += 1;
        if !have_answered && agreement.rounds < ROUNDS_MAX && agreement.asked > LogIndex::ZERO {
            return;
        }
        let Some(StateDigest { index, digest }) = agreement.known.back().copied() else { return };
        if index == agreement.asked && have_answered {
            return; // no entry was applied since then
        }
        agreement.asked = index;
        agreement.rounds = 0;
        agreement.answers = BTreeMap::from([(self.config.id, digest)]);
        // The only voter may get no answer that counts. A learner with a new directory still needs an agreed state for its rejoin.
        if self.membership.is_alone() {
            agreement.agreed = Some(StateDigest { index, digest });
        }
    }

    pub(super) fn check(&self) -> Check {
        Check { asked: self.agreement.asked, agreed: self.agreement.agreed }
    }

    /// On a follower: compares its state with the majority's, and returns the digest that the leader asks for.
    pub(super) fn on_check(&mut self, check: Check) -> Option<StateDigest> {
        if let Some(agreed) = check.agreed {
            self.compare(agreed);
        }
        match self.agreement.digest_of(check.asked) {
            Some(digest) => Some(StateDigest { index: check.asked, digest }),
            // This node has forgotten that digest. A later one takes no part in the check, but shows what it has applied.
            None => {
                self.agreement.known.front().copied().filter(|first| (LogIndex(1)..first.index).contains(&check.asked))
            }
        }
    }

    /// The digest of this node's state after `index` is not that of the records in memory.
    pub(super) fn on_state_damaged(&mut self, now: Moment, index: LogIndex, out: &mut Outputs) {
        self.agreement.diverged.get_or_insert(index);
        self.need_right_state();
        if !matches!(self.state, RoleState::Follower) {
            let why = format!("its memory has changed a part of its state before entry {index}");
            self.become_follower(now, self.hard_state.term, None, why, out);
        }
    }

    fn compare(&mut self, agreed: StateDigest) {
        self.agreement.agreed_index = self.agreement.agreed_index.max((self.hard_state.term, agreed.index));
        let own = self.agreement.digest_of(agreed.index);
        if own == Some(agreed.digest) {
            self.agreement.confirmed = self.agreement.confirmed.max(agreed.index);
        }
        let differs = own.is_some_and(|own| own != agreed.digest) && !mutant(Guard::DigestCompared);
        if differs && self.agreement.diverged.is_none() {
            self.agreement.diverged = Some(agreed.index);
            self.need_right_state();
        }
    }

    /// On a leader: records a member's digest. Once a majority agrees on a digest, compares all answers with it.
    pub(super) fn on_digest(&mut self, now: Moment, from: NodeId, answer: StateDigest, out: &mut Outputs) {
        if !matches!(self.state, RoleState::Leader(_)) || answer.index != self.agreement.asked {
            return;
        }
        self.agreement.answers.insert(from, answer.digest);
        let answers = &self.agreement.answers;
        let agree = |digest: u64| {
            let same = |id: NodeId| answers.get(&id).is_some_and(|answer| *answer == digest);
            quorum::reached(self.membership.current(), |member| same(member.id).then_some(())).is_some()
        };
        let Some(digest) = answers.values().copied().find(|digest| agree(*digest)) else { return };
        let agreed = StateDigest { index: answer.index, digest };
        let differs = |(id, answer): (&NodeId, &u64)| (*answer != digest).then_some((*id, agreed.index));
        self.agreement.differing = answers.iter().filter_map(differs).collect();
        self.agreement.agreed = Some(agreed);
        self.compare(agreed);
        if let Some(index) = self.agreement.diverged.filter(|_| !self.leads_without_state()) {
            let why = format!("its state differs from the majority's after entry {index}");
            self.become_follower(now, self.hard_state.term, None, why, out);
        }
    }
}
