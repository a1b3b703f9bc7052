//! A keep-alive without a log entry is linearizable. Its answer fits the state after an entry that was the last committed one at
//! some time between the request and the answer: the lease was marked there, or had ended.
//!
//! Beside a long entry, only the answer's revision may be older: it is the one before that entry.
//!
//! `early` checks the time that such an answer promises.

use crate::model::lifetimes::CountdownState;
use crate::prelude::*;

/// The answer in `state`, if it names `revision`. `None`: the keep-alive needs an entry.
fn answer_in(state: &State, id: LeaseId, revision: Revision) -> Option<Answer> {
    let lease = state.lifetimes.live(id);
    let needs_entry = lease.is_ok_and(|lease| lease.state != CountdownState::Marked);
    (!needs_entry).then(|| lease.map(|lease| Outcome::Lease { revision, result: LeaseResult::Kept { ttl: lease.ttl } }))
}

/// The first revision at which a keep-alive for `id` can get `answer` without an entry. `states` begin with the last committed
/// one when the client sent the request.
pub fn explain(states: &[State], id: LeaseId, answer: &Answer) -> Option<Revision> {
    let explains = |state: &&State| answer_in(state, id, state.revision).as_ref() == Some(answer);
    states.iter().find(explains).map(|state| state.revision)
}

#[derive(Default)]
pub struct KeepAliveHistory {
    /// For the revision before each long entry: the last time at which a leader has left that entry unfinished.
    unfinished_at: BTreeMap<Revision, Time>,
    /// The committed entries that remove some marks, and all marks.
    pub removals: u64,
    pub inheritances: u64,
}

impl KeepAliveHistory {
    pub fn on_routine(&mut self, root: &Instruction) {
        self.removals += u64::from(matches!(root, Instruction::RemoveMarks(_)));
        self.inheritances += u64::from(*root == Instruction::RemoveAllMarks);
    }

    /// A leader's turn has left the entry after `revision` unfinished.
    pub fn on_unfinished_entry(&mut self, now: Time, revision: Revision) {
        self.unfinished_at.insert(revision, now);
    }

    /// Whether a leader in the middle of a long entry may give `answer`. See [`explain`].
    pub fn has_overtaken_long_entry(&self, states: &[State], id: LeaseId, sent_at: Time, answer: &Answer) -> bool {
        let Ok(Outcome::Lease { revision, .. }) = answer else { return false };
        self.unfinished_at.get(revision).is_some_and(|at| *at >= sent_at)
            && states.iter().any(|state| answer_in(state, id, *revision).as_ref() == Some(answer))
    }
}
