//! Log compaction: decides when the log may drop its beginning, which a snapshot replaces.
//!
//! A snapshot that was taken of a wrong state would make the mistake permanent. So the log stays until a majority has
//! agreed with this node's digest at the snapshot's last entry or later (see `agreement`). Even then, the node keeps the
//! snapshot before that, and the log after it, unless its disk is short of space.

use std::collections::VecDeque;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{Entry, EntryId, LogIndex, Moment};

use super::progress::Progress;
use super::{Outputs, Raft, RoleState};

/// The log stays for peers that answer until this many later snapshots have been taken. Each of them stands for at least
/// as much log as the data has bytes, unless somebody has asked for it. Reached: the peers get a snapshot.
const KEPT_FOR_PEERS: usize = 4;

#[derive(Default)]
pub(super) struct Compaction {
    /// The end of this node's newest snapshot.
    newest: Option<EntryId>,
    /// Snapshots that no majority has confirmed yet, ascending.
    unconfirmed: VecDeque<Unconfirmed>,
}

struct Unconfirmed {
    last: LogIndex,
    /// The last entry of the snapshot before this one. After the confirmation, the log may begin there.
    before: EntryId,
}

impl Compaction {
    /// After a start, with the end of the snapshot that was loaded.
    pub fn new(newest: Option<EntryId>) -> Compaction {
        Compaction { newest, ..Compaction::default() }
    }

    pub fn newest(&self) -> Option<EntryId> {
        self.newest
    }

    /// The newest intact snapshot is another one than before.
    pub fn on_damaged(&mut self, newest: Option<EntryId>) {
        self.newest = newest;
    }

    /// The state is wrong, and so may be the snapshots that end after `right_until`.
    pub fn on_wrong_state(&mut self, right_until: LogIndex) {
        self.newest = self.newest.filter(|newest| newest.index <= right_until);
        self.unconfirmed.retain(|taken| taken.last <= right_until);
    }

    /// A snapshot of another node has replaced all earlier ones, and the log up to its end.
    pub fn on_replaced(&mut self) {
        *self = Compaction::default();
    }
}

impl Raft {
    /// A snapshot that ends with `last` is durable. `before` is the end of the snapshot before it.
    pub(super) fn on_snapshot_taken(&mut self, now: Moment, last: EntryId, before: Option<EntryId>) {
        self.hurry_replacement(now);
        self.compaction.newest = self.compaction.newest.max(Some(last));
        if let Some(before) = before {
            self.compaction.unconfirmed.push_back(Unconfirmed { last: last.index, before });
        }
    }

    /// The first entry in memory, or the index after the end of the log. Only the disk has the earlier entries.
    pub fn first_held(&self) -> LogIndex {
        self.log.first_held()
    }

    /// The entries in memory from `lo` on, up to `bytes_max` in total. A larger entry comes alone.
    pub fn held_entries(&self, lo: LogIndex, bytes_max: usize) -> Vec<Entry> {
        self.log.slice(lo, bytes_max)
    }

    /// Drops the beginning of the log, as far as a confirmed snapshot replaces it.
    pub(super) fn maybe_drop_log(&mut self, now: Moment, out: &mut Outputs) {
        let Some(first) = self.compaction.unconfirmed.front() else { return };
        if !self.is_confirmed(first.last) {
            return;
        }
        let begin = first.before;
        if self.is_needed_after(now, begin.index) {
            return;
        }
        self.compaction.unconfirmed.pop_front();
        self.begin_log_after(begin, out);
    }

    /// Drops everything before the newest snapshot, to free space. Returns false if that snapshot ends before `at_least`, or if no
    /// majority has confirmed it yet.
    pub fn drop_log_before_newest_snapshot(&mut self, at_least: LogIndex, out: &mut Outputs) -> bool {
        let is_usable = |newest: &EntryId| newest.index >= at_least && self.is_confirmed(newest.index);
        if let Some(newest) = self.compaction.newest.filter(is_usable) {
            self.compaction.unconfirmed.retain(|taken| taken.before > newest);
            self.begin_log_after(newest, out);
        }
        self.log.start().index >= at_least
    }

    /// Drops the log up to `begin`, which is the end of a snapshot of this node.
    pub(super) fn begin_log_after(&mut self, begin: EntryId, out: &mut Outputs) {
        if begin.index <= self.log.start().index {
            return;
        }
        self.log.begin_after(begin);
        self.membership.on_dropped(begin.index);
        self.repair.on_replaced(begin.index, false);
        out.log_begins_after = Some(begin);
        let RoleState::Leader(leading) = &mut self.state else { return };
        let lagging = leading.peers.values_mut().filter(|progress| progress.next.prev() < begin.index);
        lagging.for_each(|progress| progress.needs_snapshot(begin.index.next()));
    }

    /// Whether a peer that answers this leader still needs an entry up to `begin`, and the log is not too long.
    fn is_needed_after(&self, now: Moment, begin: LogIndex) -> bool {
        let is_long = self.compaction.unconfirmed.len() > KEPT_FOR_PEERS;
        !is_long && !mutant(Guard::LogKeptForPeers) && self.is_log_needed_by_peer(now, begin)
    }

    /// Whether a peer that answers this leader still needs an entry up to `index`.
    pub fn is_log_needed_by_peer(&self, now: Moment, index: LogIndex) -> bool {
        let needs = |progress: &Progress| progress.snapshot.unwrap_or(progress.matched) < index;
        self.followers().any(|(_, progress)| self.hears(now, progress) && needs(progress))
    }

    /// Whether a majority has the same state as this node after the entry at `index` or a later one. A node that is alone
    /// has nobody to compare with.
    pub fn is_confirmed(&self, index: LogIndex) -> bool {
        let confirmed = self.membership.is_alone() || self.confirmed_until() >= index;
        (confirmed || mutant(Guard::SnapshotConfirmed)) && self.agreement.diverged().is_none()
    }

    /// A majority has had the same state as this node up to here. The log was dropped only after that.
    pub(super) fn confirmed_until(&self) -> LogIndex {
        self.agreement.confirmed().max(self.log.start().index)
    }
}
