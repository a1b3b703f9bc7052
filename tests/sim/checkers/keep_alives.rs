//! A keep-alive without a log entry is linearizable. Its answer fits the state after an entry that was the last committed one at
//! some time between the request and the answer: the lease was marked there, or had ended.
//!
//! Beside a long entry, only the answer's revision may be older: it is the one before that entry.
//!
//! `early` checks the time that such an answer promises.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::{ErrorCode, Instruction, LeaseResult, Outcome};
use raftkv_base::{LeaseId, LogIndex, Revision};

use super::lifetimes::CountdownState;
use super::model::{Answer, Model};
use crate::world::Time;

/// The leases after one entry.
struct LeasesAt {
    revision: Revision,
    /// The live leases. Only a marked one has its time to live here.
    live: Vec<(LeaseId, Option<Duration>)>,
}

impl LeasesAt {
    /// `None`: the keep-alive needs an entry.
    fn answer(&self, id: LeaseId) -> Option<Answer> {
        let Some((_, marked_ttl)) = self.live.iter().find(|(live, _)| *live == id) else {
            return Some(Err(ErrorCode::LeaseExpired));
        };
        marked_ttl.map(|ttl| Ok(Outcome::Lease { revision: self.revision, result: LeaseResult::Kept { ttl } }))
    }
}

#[derive(Default)]
pub struct KeepAliveHistory {
    /// It begins with the feature level that has marks.
    history: BTreeMap<LogIndex, LeasesAt>,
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

    /// `model` has run the entry at `index`.
    pub fn on_committed(&mut self, index: LogIndex, model: &Model) {
        if model.lifetimes.marks_leases {
            let leases = model.lifetimes.live_leases();
            let live = leases.map(|(id, lease)| (id, (lease.state == CountdownState::Marked).then_some(lease.ttl)));
            self.history.insert(index, LeasesAt { revision: model.revision(), live: live.collect() });
        }
    }

    /// A leader's turn has left the entry after `revision` unfinished.
    pub fn on_unfinished_entry(&mut self, now: Time, revision: Revision) {
        self.unfinished_at.insert(revision, now);
    }

    /// Whether a leader in the middle of a long entry may give `answer`. The client sent its keep-alive for `id` at `sent_at`, when
    /// `committed` was the last committed entry.
    pub fn has_overtaken_long_entry(&self, id: LeaseId, committed: LogIndex, sent_at: Time, answer: &Answer) -> bool {
        let Ok(Outcome::Lease { revision, result: LeaseResult::Kept { ttl } }) = answer else { return false };
        self.unfinished_at.get(revision).is_some_and(|at| *at >= sent_at)
            && self.history.range(committed..).any(|(_, leases)| leases.live.contains(&(id, Some(*ttl))))
    }

    /// The first revision at which a keep-alive for `id` can get `answer` without an entry. `committed` was the last committed
    /// entry when the client sent the request.
    pub fn explain(&self, id: LeaseId, committed: LogIndex, answer: &Answer) -> Option<Revision> {
        let mut since = self.history.range(committed..).map(|(_, leases)| leases);
        since.find(|leases| leases.answer(id).as_ref() == Some(answer)).map(|leases| leases.revision)
    }
}
