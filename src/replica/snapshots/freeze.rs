//! Freezes the applied state for a snapshot, and starts from the state of one.

use std::sync::Arc;

use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{ETCD_LEVEL, ROUTINES_LEVEL, SNAPSHOTS_LEVEL};
use raftkv_base::{EntryId, LogIndex, Moment, NodeId, Revision};
use raftkv_disk::{LoadedState, SnapshotAbout};
use raftkv_kv::{Frozen, Store};
use raftkv_raft::{DiskEvent, Input, StateDigest};

use crate::jobs::FrozenState;
use crate::requests::reply;
use crate::writes::StateSummary;
use crate::{Effects, Replica};

impl Replica {
    /// A copy of the applied state. `None`: not all members can read a log that begins with a snapshot, or this node's
    /// state is known to be wrong.
    pub fn freeze(&self) -> Option<FrozenState> {
        self.freeze_with(if holds(Guard::AnnexInSnapshot) { Store::freeze } else { Store::freeze_for_backup })
    }

    /// The state for a client's image. An image has no sessions, so older versions can restore it unless a value is too large,
    /// or the cluster has had users.
    pub fn freeze_for_image(&self) -> Option<FrozenState> {
        let mut state = self.freeze_with(Store::freeze_for_backup)?;
        if !self.access.is_in_use() {
            let needed = if self.served.store().may_exceed_old_limit() { ETCD_LEVEL } else { ROUTINES_LEVEL };
            state.about.level = state.about.level.min(needed);
        }
        Some(state)
    }

    /// The state to which a continuous backup applies later entries.
    pub fn freeze_for_log(&self) -> Option<FrozenState> {
        self.freeze_with(Store::freeze_for_log)
    }

    fn freeze_with(&self, freeze: fn(&Store) -> Frozen) -> Option<FrozenState> {
        if self.level() < SNAPSHOTS_LEVEL
            || self.raft.diverged().is_some()
            || self.raft.lacks_state()
            || self.unsettled.is_some()
        {
            return None;
        }
        let records = freeze(&self.served.store());
        let index = self.applied;
        let last = EntryId { index, term: self.raft.term_at(index)? };
        let members = self.raft.members_at(index)?;
        let about = SnapshotAbout::of(&records, last, self.level(), self.applied_time_ms, members);
        Some(FrozenState { about, records })
    }

    /// Freezes the state if it is time for a snapshot. Gives the state away if another node's snapshot replaces it.
    pub fn replace_state(&mut self, effects: &mut Effects) {
        self.owes_snapshot |= std::mem::take(&mut effects.raft.snapshot_is_due);
        if self.unsettled.is_none() && std::mem::take(&mut self.owes_snapshot) {
            effects.frozen = self.freeze();
        }
        if effects.raft.adopted.take().is_some() {
            self.postponed_snapshot = None;
            let old = self.served.write().store.take_data();
            // A read that is confirmed now must wait for the new state.
            self.applied = LogIndex::ZERO;
            self.polls.on_replaced(Revision::ZERO, &self.served.watched_sets);
            effects.replaced = Some(old.freeze());
        }
    }

    pub fn on_state_progress(&mut self, percent: u64) {
        let from = self.raft.state_source().or(self.state_from.map(|(from, _)| from));
        self.state_from = from.map(|from| (from, percent));
    }

    /// Whether another node's snapshot is installed on the disk, but is not in the memory yet.
    pub fn is_loading_state(&self) -> bool {
        self.raft.lacks_state() && !self.raft.needs_snapshot()
    }

    /// Whether the state comes from another node, and is not there yet.
    pub fn awaits_data(&self) -> bool {
        self.raft.needs_snapshot() || self.raft.lacks_state()
    }

    /// The node whose data this node is getting, and how much of it is installed, in percent.
    pub fn incomplete_state(&self) -> Option<(NodeId, u64)> {
        let source = self.raft.state_source();
        let is_current = |(from, _): &(NodeId, u64)| source == Some(*from) || self.is_loading_state();
        self.state_from.filter(is_current).or(source.map(|from| (from, 0)))
    }

    /// The state of an adopted snapshot was loaded. The log after it follows. The snapshot may include entries with
    /// writes that wait for their answer here, and their results are unknown.
    pub fn on_state_loaded(&mut self, now: Moment, state: LoadedState, effects: &mut Effects) {
        let SnapshotAbout { last: EntryId { index, .. }, digest, .. } = state.about;
        effects.members = Some(Arc::clone(&state.about.members.1));
        self.restore(now, state);
        self.notice_gap(effects);
        let from = self.state_from.take().map_or("another node".to_string(), |(from, _)| format!("node {from}"));
        log::info!("the data from {from} are complete up to entry {index}; the log after it follows");
        for waiter in self.waiting.take_included(index) {
            reply::answer(waiter, reply::write_expired(self.leader()), &mut effects.net);
        }
        self.raft.step(now, Input::Disk(DiskEvent::StateLoaded { index }), &mut effects.raft);
        // Without this, nobody would compare the state before the next write.
        self.raft.note_applied(StateDigest { index, digest });
    }

    /// Takes over the state of a snapshot.
    pub fn restore(&mut self, now: Moment, state: LoadedState) {
        let LoadedState { about, store } = state;
        self.applied = about.last.index;
        self.applied_time_ms = about.cluster_time_ms;
        self.clock.learn(about.cluster_time_ms, now);
        self.take_cluster(about.last.index, &about.members.1);
        if holds(Guard::LevelRestored) {
            self.levels.applied = about.level;
        }
        self.polls.on_replaced(store.view().revision(), &self.served.watched_sets);
        self.settled = StateSummary::of(store.view());
        let served = Arc::clone(&self.served);
        let mut state = served.write();
        state.store = store;
        self.on_access_changed(state.store.view().access());
    }
}
