//! The steps that a state allows, and their results.

use crate::log::{Entries, Kind};
use crate::members::Directory;
use crate::scenario::{Change, Scenario};
use crate::state::State;
use crate::{changes, repair, replication};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Elect(Directory),
    /// The leader stops, or no further message of its term has an effect.
    EndTerm,
    /// The leader appends a client's write.
    Write,
    /// The directory stores the leader's next entry.
    Store(Directory),
    BeginRejoin(Directory),
    BeginChange(Change),
    EndChange,
    /// The directories of [`Scenario::lost_together`] stop for good.
    LoseVolumes,
    /// The disk loses the content of the entry at this index.
    LoseEntry(Directory, u8),
    /// The disk loses the entries from this index on.
    LoseEnd(Directory, u8),
    Refill(Directory),
    /// The directory cuts its log before its missing entry, which has this index.
    Cut(Directory, u8),
}

impl Scenario {
    pub(crate) fn list_steps(&self, state: &State, steps: &mut Vec<Step>) {
        match state.leader {
            Some(leader) => self.list_steps_of_term(state, leader, steps),
            None if state.term < self.terms_max => steps.extend(self.winners(state).iter().map(Step::Elect)),
            None => {}
        }
        for directory in state.running.iter() {
            self.list_steps_of_disk(state, directory, steps);
        }
    }

    fn list_steps_of_term(&self, state: &State, leader: Directory, steps: &mut Vec<Step>) {
        steps.push(Step::EndTerm);
        steps.extend(replication::receivers(state, leader).iter().map(Step::Store));
        steps.extend(self.rejoiners(state, leader).iter().map(Step::BeginRejoin));
        let changes = self.changes.iter().filter(|change| self.may_begin_change(state, leader, **change));
        steps.extend(changes.copied().map(Step::BeginChange));
        if changes::may_end_change(state) {
            steps.push(Step::EndChange);
        }
        if state.leader_log().count(Kind::Write) < self.writes_max {
            steps.push(Step::Write);
        }
        if self.may_lose_volumes(state, leader) {
            steps.push(Step::LoseVolumes);
        }
    }

    fn may_lose_volumes(&self, state: &State, leader: Directory) -> bool {
        let is_unchanged = |directory| state.log(directory).count(Kind::Rejoin) == 0;
        !self.lost_together.is_empty()
            && !self.lost_together.contains(&leader)
            && state.lost_at.is_none()
            && state.leader_log().count(Kind::Rejoin) == 0
            && state.running.iter().all(is_unchanged)
    }

    fn list_steps_of_disk(&self, state: &State, directory: Directory, steps: &mut Vec<Step>) {
        let node = state.node(directory);
        if state.damages < self.damages_max {
            // The first entry stands for a snapshot.
            for index in 2..=node.last.index {
                steps.push(Step::LoseEnd(directory, index));
                if node.missing.is_none() {
                    steps.push(Step::LoseEntry(directory, index));
                }
            }
        }
        let Some(index) = node.missing else { return };
        if repair::can_refill(state, directory, index) {
            steps.push(Step::Refill(directory));
        }
        if self.may_cut(state, directory, index) {
            steps.push(Step::Cut(directory, index));
        }
    }

    pub(crate) fn take_step(&self, state: &mut State, step: Step) {
        match step {
            Step::Elect(directory) => state.begin_term(directory),
            Step::EndTerm => state.end_term(),
            Step::Write => state.append(Kind::Write, state.leader_log().members()),
            Step::Store(directory) => replication::store_next(state, directory),
            Step::BeginRejoin(directory) => self.begin_rejoin(state, directory),
            Step::BeginChange(change) => changes::begin_change(state, change),
            Step::EndChange => changes::end_change(state),
            Step::LoseVolumes => state.lose(self.lost_together.iter().copied().collect()),
            Step::LoseEntry(directory, index) => repair::lose_entry(state, directory, index),
            Step::LoseEnd(directory, from) => repair::lose_end(state, directory, from),
            Step::Refill(directory) => state.node_mut(directory).missing = None,
            Step::Cut(directory, from) => repair::cut(state, directory, from),
        }
        if state.leader.is_some() {
            self.advance_commit(state);
            self.settle_ends(state);
        }
        repair::excuse_destroyed_entries(state);
        state.drop_unreachable_entries();
    }
}
