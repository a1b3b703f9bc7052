//! A leader's log contradicts an entry that this node knows to be committed: *two histories* exist.
//!
//! Raft rules this out, unless a majority has forgotten its promises, as on old disk images. Each history may then hold the only copy of
//! acknowledged writes, so only the operator can choose. This node keeps its log and its state. It ignores all peers from then on, and
//! neither votes nor campaigns. The driver records the conflict, because a restart forgets the commit index that has revealed it.
//!
//! This is no protection against old images. A node notices nothing after a restart, if it gets a later snapshot, or if the same node
//! has led the same term in both histories.

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{EntryId, LogIndex, Moment, NodeId, Term};

use super::{Agreement, Outputs, Raft};

/// This node's log when it met the other history. The default stands for a record whose content is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryConflict {
    /// The histories differ here, and perhaps earlier.
    pub index: LogIndex,
    /// The last entry that this node knew to be committed.
    pub committed: EntryId,
    /// The term of the log's last entry.
    pub last_term: Term,
}

impl Raft {
    #[inline]
    pub fn history_conflict(&self) -> Option<HistoryConflict> {
        self.conflict
    }

    /// Whether a log with `entry` lacks one of this node's committed entries. The terms before the log's beginning are unknown, but
    /// none is later than the term there.
    pub(super) fn contradicts_committed(&self, entry: EntryId) -> bool {
        (LogIndex(1)..=self.commit).contains(&entry.index)
            && self.log.term(entry.index).map_or(entry.term > self.log.start().term, |own| own != entry.term)
            && !mutant(Guard::CommittedKept)
    }

    /// The first entry of this term in the log, if it is committed, and another node than `leader` has written it. Both histories have
    /// then used this term, so the terms of their entries can't tell them apart.
    pub(super) fn committed_under_other_leader(&self, leader: NodeId) -> Option<LogIndex> {
        let (term, _) = self.last_leader.filter(|&(term, known)| term == self.hard_state.term && known != leader)?;
        let &(first, last_term) = self.log.term_runs().last()?;
        (last_term == term && (LogIndex(1)..=self.commit).contains(&first) && !mutant(Guard::CommittedKept))
            .then_some(first)
    }

    #[cold]
    pub(super) fn on_conflict(&mut self, now: Moment, index: LogIndex, out: &mut Outputs) {
        let committed = EntryId { index: self.commit, term: self.log.term(self.commit).unwrap_or_default() };
        self.conflict = Some(HistoryConflict { index, committed, last_term: self.log.last_term() });
        out.conflict = self.conflict;
        self.membership.withdraw();
        // A heartbeat may have brought the digest of the other history already. That proves no mistake in this state.
        self.agreement = Agreement::default();
        self.cancel_transfer(out);
        let why = format!("another node's log contradicts its committed entry {index}");
        self.become_follower(now, self.hard_state.term, None, why, out);
    }

    /// After a start, the node applies its committed entries again. So its status shows their revision, and its users can log in.
    pub(super) fn restore_commit_of_conflict(&mut self) {
        if let Some(HistoryConflict { committed, .. }) = self.conflict
            && self.log.matches(committed.index, committed.term)
        {
            self.commit = self.commit.max(committed.index);
        }
    }
}
