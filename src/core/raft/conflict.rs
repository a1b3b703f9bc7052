//! A leader's log contradicts an entry that this node knows to be committed: *two histories* exist.
//!
//! Raft rules this out, unless a majority has forgotten its promises, as on old disk images. Each history may then hold the only copy of
//! acknowledged writes, so only the operator can choose. This node keeps its log and its state. It ignores all peers from then on, and
//! neither votes nor campaigns. The driver records the conflict, so that it outlasts a restart.
//!
//! Raft itself forgets the commit index at a restart. So the driver also keeps a [`CommitRecord`], which may lag. The histories
//! differ from some entry on, so any record after that entry reveals the conflict.
//!
//! This is no protection against old images. A node notices nothing if it gets a later snapshot, or if the same node has led the same
//! term in both histories.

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

/// The facts by which a node notices another history after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitRecord {
    /// A committed entry that the node's disk holds.
    pub committed: EntryId,
    /// The leader of that entry's term, if the node knows it.
    pub leader: Option<NodeId>,
}

impl Raft {
    /// The record for [`Recovered::commit`](super::Recovered::commit). `None`: the last record must stay.
    ///
    /// The present term must be durable. Otherwise a restarted node could meet a leader from before the commit, whose log may
    /// differ without any second history.
    pub fn commit_record(&self) -> Option<CommitRecord> {
        let index = self.commit.min(self.held_index());
        let term = self.log.term(index).filter(|_| index > self.recorded_commit && self.is_hard_state_durable())?;
        let leader = self.last_leader.filter(|(led_term, _)| *led_term == term).map(|(_, leader)| leader);
        Some(CommitRecord { committed: EntryId { index, term }, leader })
    }

    /// Ignores a record whose entry the log lacks, as after damage, or after an older version has replaced the log.
    pub(super) fn restore_commit_record(&mut self, record: Option<CommitRecord>) {
        if let Some(CommitRecord { committed, leader }) = record
            && self.log.matches(committed.index, committed.term)
            && !mutant(Guard::CommitRecorded)
        {
            self.recorded_commit = committed.index;
            self.last_leader = leader.map(|leader| (committed.term, leader));
        }
    }

    /// The last entry that this process or an earlier one has known to be committed.
    fn known_commit(&self) -> LogIndex {
        self.commit.max(self.recorded_commit)
    }

    #[inline]
    pub fn history_conflict(&self) -> Option<HistoryConflict> {
        self.conflict
    }

    /// Whether a log with `entry` lacks one of this node's committed entries. The terms before the log's beginning are unknown, but
    /// none is later than the term there.
    pub(super) fn contradicts_committed(&self, entry: EntryId) -> bool {
        (LogIndex(1)..=self.known_commit()).contains(&entry.index)
            && self.log.term(entry.index).map_or(entry.term > self.log.start().term, |own| own != entry.term)
            && !mutant(Guard::CommittedKept)
    }

    /// The first entry of this term in the log, if it is committed, and another node than `leader` has written it. Both histories have
    /// then used this term, so the terms of their entries can't tell them apart.
    pub(super) fn committed_under_other_leader(&self, leader: NodeId) -> Option<LogIndex> {
        let (term, _) = self.last_leader.filter(|&(term, known)| term == self.hard_state.term && known != leader)?;
        let &(first, last_term) = self.log.term_runs().last()?;
        (last_term == term && (LogIndex(1)..=self.known_commit()).contains(&first) && !mutant(Guard::CommittedKept))
            .then_some(first)
    }

    #[cold]
    pub(super) fn on_conflict(&mut self, now: Moment, index: LogIndex, out: &mut Outputs) {
        self.commit = self.known_commit();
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
