//! How entries reach the disks, and when they are committed. See `follow.rs` and `commit.rs` of the product.

use crate::log::{Entries, EntryId};
use crate::members::{Directory, Set};
use crate::scenario::{Guard, Scenario};
use crate::state::State;

/// The directories that can store a further entry of the leader. An append for an id may reach each directory of that id.
/// The leader writes to its own disk in parallel, so a crash may leave that disk without entries that others have.
pub(crate) fn receivers(state: &State, leader: Directory) -> Set {
    let peers = state.leader_log().members().voting().namesakes() - leader.namesakes();
    let last = state.leader_log().id_at(state.leader_log().last_index());
    (state.running & (peers | Set::from_directory(leader))).filter(|directory| state.node(directory).last != last)
}

/// `directory` stores the first entry of the leader that it lacks, and drops the entries that conflict with it.
pub(crate) fn store_next(state: &mut State, directory: Directory) {
    let index = state.log(directory).shared_with(state.leader_log()) + 1;
    let last = state.leader_log().id_at(index);
    let node = state.node_mut(directory);
    node.last = last;
    node.missing.take_if(|missing| *missing >= index);
}

impl Scenario {
    /// Each directory acknowledges the entries that it holds. The leader commits the last entry of its own term that a
    /// quorum of its latest members has acknowledged.
    pub(crate) fn advance_commit(&self, state: &mut State) {
        for directory in state.running.iter() {
            let held = state.node(directory).held_index();
            if held > 0 && state.log(directory).id_at(held).term == state.term {
                let node = state.node_mut(directory);
                node.acknowledged = node.acknowledged.max(held);
            }
        }
        let log = state.leader_log();
        let has_quorum = |index: &u8| {
            let holders = state.running.filter(|directory| state.node(directory).acknowledged >= *index);
            self.is_quorum(log.members(), self.counted(holders, Guard::OtherInstanceUncounted))
        };
        if let Some(index) = (state.committed.index + 1..=log.last_index()).rev().find(has_quorum) {
            state.committed = EntryId { term: state.term, index };
        }
    }
}
