//! A keep-alive without a log entry is linearizable. Its answer fits the state after an entry that was the last committed one at
//! some time between the request and the answer: the lease was marked there, or had ended.
//!
//! `early` checks the time that such an answer promises.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::{ErrorCode, Instruction, LeaseResult, Outcome};
use raftkv_base::{LeaseId, LogIndex, Revision};

use super::lifetimes::CountdownState;
use super::model::{Answer, Model};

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

    /// The first revision at which a keep-alive for `id` can get `answer` without an entry. `committed` was the last committed
    /// entry when the client sent the request.
    pub fn explain(&self, id: LeaseId, committed: LogIndex, answer: &Answer) -> Option<Revision> {
        let mut since = self.history.range(committed..).map(|(_, leases)| leases);
        since.find(|leases| leases.answer(id).as_ref() == Some(answer)).map(|leases| leases.revision)
    }
}
