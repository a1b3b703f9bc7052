//! Decides which entries are committed, and hands them to the state machine: in order, without gaps, each entry once.
//!
//! Most committed entries are still in memory. After a restart, or for a slow state machine, this file requests older
//! ones from the segments, one chunk at a time. It uses an entry from the segments only if the entry's term is the one
//! in the log.

use std::collections::BTreeSet;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::FETCH_BYTES_MAX;
use raftkv_base::{Entry, LogIndex, Moment, Step, lowered};

use super::{Fetch, LeaderState, Outputs, Raft, RoleState, quorum};

/// Most bytes of entries that one step hands out, so that the consensus thread soon returns to its inbox. The next
/// steps continue.
const DELIVER_BYTES_MAX: usize = 4 * FETCH_BYTES_MAX;

/// The progress of the state machine, and the reads from the segments in progress.
#[derive(Default)]
pub(super) struct Delivery {
    /// The paper's lastApplied: the last entry that the state machine has received.
    pub delivered: LogIndex,
    /// The first index of each read in progress. The state machine and all peers that need the same entries wait for
    /// the same read.
    asked: BTreeSet<LogIndex>,
    /// Reads that failed. The next tick allows another attempt.
    failed: BTreeSet<LogIndex>,
}

impl Delivery {
    /// The state machine includes the entries up to `applied`.
    pub fn new(applied: LogIndex) -> Delivery {
        Delivery { delivered: applied, ..Delivery::default() }
    }

    pub fn retry_failed(&mut self) {
        self.failed.clear();
    }

    /// Requests entries `lo..=hi`, unless a read from `lo` is in progress or has just failed. Returns whether a read is
    /// in progress.
    pub fn fetch(&mut self, lo: LogIndex, hi: LogIndex, out: &mut Outputs) -> bool {
        if self.failed.contains(&lo) {
            return false;
        }
        if self.asked.insert(lo) {
            out.fetches.push(Fetch { lo, hi });
        }
        true
    }

    /// Whether a read from `lo` is in progress.
    pub fn is_asked(&self, lo: LogIndex) -> bool {
        self.asked.contains(&lo)
    }
}

impl Raft {
    /// On a leader: commits the last entry of its own term that a majority holds durably, and all entries before it.
    /// Counting copies never commits an entry of an earlier term (paper, section 5.4.2 and figure 8).
    pub(super) fn maybe_advance_commit(&mut self, out: &mut Outputs) {
        let RoleState::Leader(leading) = &self.state else { return };
        let own = self.held_index();
        #[cfg(feature = "mutants")]
        let own = self.mutant_end_of_log(Guard::LeaderCountsSynced, own);
        if let Some(durable) = self.held_by_majority(leading, own)
            && durable > self.commit
            && (self.log.matches(durable, self.hard_state.term) || mutant(Guard::CommitOwnTermOnly))
        {
            self.commit = durable;
            Step::Committed.pass(format_args!("up to entry {durable}"));
        }
        self.maybe_settle();
        self.maybe_finish_reads(out);
    }

    /// The last entry that a majority holds durably, if this leader's disk has the log up to `own`.
    fn held_by_majority(&self, leading: &LeaderState, own: LogIndex) -> Option<LogIndex> {
        quorum::reached(self.membership.current(), |member| {
            if member.id == self.config.id {
                return Some(own);
            }
            leading.peers.get(&member.id).filter(|progress| progress.counts(member)).map(|progress| progress.matched)
        })
    }

    /// Whether a completed persist could commit an entry or decide an election. Otherwise the driver may report the
    /// completion with the next input. A follower never waits: its acknowledgements leave with the persist itself.
    pub fn awaits_disk(&self) -> bool {
        match &self.state {
            RoleState::Follower => false,
            RoleState::PreCandidate { .. } | RoleState::Candidate(_) => true,
            RoleState::Leader(leading) => self.held_by_majority(leading, self.log.last_index()) > Some(self.commit),
        }
    }

    /// Entries up to here are committed, and durable on this node. Memory may drop them, because the segments have
    /// them.
    pub(super) fn settled(&self) -> LogIndex {
        self.commit.min(self.durability.durable_index())
    }

    /// Whether memory holds committed entries that no step has handed out yet. Any next step, even a tick, continues.
    pub fn has_undelivered(&self) -> bool {
        self.may_apply()
            && self.delivery.delivered < self.commit
            && self.log.get(self.delivery.delivered.next()).is_some()
    }

    /// The driver had no time for the entries after `applied`, and has dropped them. Later steps hand them out again. The
    /// driver must not call this while [`Outputs::adopted`] is set.
    pub fn take_back(&mut self, applied: LogIndex) {
        assert!(applied <= self.delivery.delivered, "only entries that were handed out come back");
        self.delivery.delivered = applied;
    }

    /// Whether the state machine has a state that the next entry can change.
    fn may_apply(&self) -> bool {
        !self.lacks_state() && !self.pauses_for_right_state()
    }

    /// Hands out committed entries from memory, and requests the others from the segments.
    pub(super) fn deliver_committed(&mut self, out: &mut Outputs) {
        let mut bytes = 0;
        while self.may_apply() && self.delivery.delivered < self.commit && bytes < lowered!(DELIVER_BYTES_MAX) {
            let next = self.delivery.delivered.next();
            let Some(entry) = self.log.get(next) else {
                if !self.repair.is_missing(next) {
                    let hi = self.commit.min(self.log.first_held().prev());
                    self.delivery.fetch(next, hi, out);
                }
                return;
            };
            bytes += entry.cost_bytes();
            out.committed.push(entry.clone());
            self.delivery.delivered = next;
        }
    }

    /// The segments have answered. The entries go to the state machine, and to peers that wait for them.
    pub(super) fn on_fetched(&mut self, now: Moment, lo: LogIndex, mut entries: Vec<Entry>, out: &mut Outputs) {
        if !self.delivery.asked.remove(&lo) {
            return;
        }
        let is_ours = |(index, entry): &(u64, &Entry)| {
            entry.index == LogIndex(*index) && self.log.matches(entry.index, entry.term)
        };
        let intact = (lo.0..).zip(&entries).take_while(is_ours).count();
        entries.truncate(intact);
        self.send_refilled(lo, &entries, out);
        if entries.is_empty() {
            self.delivery.failed.insert(lo);
            return;
        }
        for entry in &entries {
            if self.may_apply() && entry.index == self.delivery.delivered.next() && entry.index <= self.commit {
                out.committed.push(entry.clone());
                self.delivery.delivered = entry.index;
            }
        }
        self.send_fetched(now, &entries, out);
    }
}
