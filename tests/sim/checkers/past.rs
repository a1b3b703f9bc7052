//! A read of a past revision finds the model's state at that revision. Only a committed trim makes a revision
//! unreadable, a damaged or full disk that costs a node its history files, or a shortage of memory. A crash or an install alone loses no
//! history, with one exception: to save memory, a start anticipates the trims in its log, and one of them may never be committed.

use raftkv_api::{ErrorCode, Request};
use raftkv_base::Revision;
use raftkv_replica::Replica;

use super::{Verdict, ensure};
use crate::model::{Answer, Model};

const PROPERTY: &str = "a past revision reads as it was, until an entry trims it";

#[derive(Default)]
pub struct Past {
    /// For the start of the history and each trim: the revision at that time, and the oldest revision left.
    trims: Vec<(Revision, Revision)>,
    /// Some disk was damaged or full, or some memory was short. That node may pass a loss on to others with a snapshot.
    may_have_loss: bool,
    /// Some node has lost the history before this revision.
    lost_before: Revision,
    /// The highest trim in any log, whether it is committed or not.
    proposed_trim: Revision,
    /// A start has left out the history before this revision.
    skipped_before: Revision,
}

/// The revision that a read asks for.
pub fn asked_revision(request: &Request) -> Option<Revision> {
    match request {
        Request::GetAt { revision, .. } => Some(*revision),
        Request::Get { revision, .. } | Request::List { revision, .. } | Request::Scan { revision, .. } => *revision,
        _ => None,
    }
}

impl Past {
    /// The feature level with the history is committed at `revision`.
    pub fn begin(&mut self, revision: Revision) {
        if !self.has_begun() {
            self.trims.push((revision, revision));
        }
    }

    pub fn has_begun(&self) -> bool {
        !self.trims.is_empty()
    }

    pub fn on_trim(&mut self, revision: Revision, oldest: Revision) {
        self.trims.push((revision, oldest.max(self.oldest(revision))));
    }

    pub fn on_trim_proposed(&mut self, oldest: Revision) {
        self.proposed_trim = self.proposed_trim.max(oldest);
    }

    /// A start does not load the versions that a trim in its log will drop. It can't know yet whether that trim is committed.
    pub fn on_start(&mut self, replica: &Replica) {
        let oldest = replica.store().view().oldest_revision();
        if oldest < self.proposed_trim {
            self.skipped_before = self.skipped_before.max(oldest);
        }
    }

    pub fn trims(&self) -> u64 {
        self.trims.len().saturating_sub(1) as u64
    }

    /// The oldest readable revision after all trims that were committed while the store was at `revision` or before.
    /// Without a history, only the current revision is readable.
    pub fn oldest(&self, revision: Revision) -> Revision {
        let count = self.trims.partition_point(|(at, _)| *at <= revision);
        self.trims[..count].last().map_or(revision, |(_, oldest)| *oldest)
    }

    /// Like [`Past::oldest`], without the revisions that any node has lost.
    pub fn oldest_on_all_nodes(&self, revision: Revision) -> Revision {
        self.oldest(revision).max(self.lost_before)
    }

    pub fn on_disk_fault(&mut self) {
        self.may_have_loss = true;
    }

    pub fn on_memory_short(&mut self) {
        self.may_have_loss = true;
    }

    /// A cluster that keeps its history as etcd does trims up to `oldest`.
    pub fn check_retention(&self, oldest: Revision, compacted: Option<Revision>) -> Verdict {
        ensure("etcd's history stays until a compaction", self.may_have_loss || Some(oldest) <= compacted, || {
            format!("the history is trimmed up to revision {oldest}, and the last compaction is {compacted:?}")
        })
    }

    pub fn has_loss(&self) -> bool {
        self.lost_before > Revision::ZERO
    }

    /// A node has loaded a state, or ended a turn. It may lack revisions whose committed trim it has not applied yet.
    pub fn on_state(&mut self, model: &Model, replica: &Replica) -> Verdict {
        let store = replica.store();
        let oldest = store.view().oldest_revision();
        let trimmed = self.oldest(model.revision()).max(store.view().trimmed_revision());
        if oldest <= trimmed {
            return Ok(());
        }
        self.lost_before = self.lost_before.max(oldest);
        ensure(
            "only a bad disk or little memory loses history",
            self.may_have_loss || oldest <= self.skipped_before,
            || format!("the history of node {} begins at {oldest}, and that of the cluster at {trimmed}", replica.id()),
        )
    }

    /// `floor`: the highest revision that any client knew when the read began.
    pub fn on_answer(&self, model: &Model, request: &Request, floor: Revision, answer: &Answer) -> Verdict {
        let at = asked_revision(request).expect("the read names a revision");
        let oldest = self.oldest_on_all_nodes(model.revision());
        let holds = match answer {
            Ok(outcome) => {
                // A plain get needs no history for a value that has not changed since.
                let is_kept =
                    matches!(request, Request::Get { .. }) || at >= self.oldest(Revision(floor.0.saturating_sub(1)));
                is_kept && at <= model.revision() && *outcome == model.read(request, at)
            }
            Err(ErrorCode::RevisionCompacted) => at < oldest,
            Err(ErrorCode::RevisionFuture) => at > floor,
            Err(_) => false,
        };
        ensure(PROPERTY, holds, || {
            format!(
                "{request:?} was answered {answer:?}; a client knew revision {floor}, the history begins at {oldest}, \
                 and the model has {:?}",
                model.read(request, at)
            )
        })
    }
}
