//! When a leader changes the members. See `changes.rs` of the product.
//!
//! A learner counts in no quorum, so the model has none: a new voter joins with an empty log.

use crate::log::{Entries, Kind};
use crate::members::{Directory, Members, Set};
use crate::scenario::{Change, Guard, Scenario};
use crate::state::State;

/// The index of the leader's latest entry that names members.
fn members_index(state: &State) -> u8 {
    let position = state.leader_log().iter().rposition(|entry| entry.names_members());
    position.expect("the first entry names members") as u8 + 1
}

fn are_members_committed(state: &State) -> bool {
    members_index(state) <= state.committed.index
}

pub(crate) fn may_end_change(state: &State) -> bool {
    state.leader_log().members().is_joint() && are_members_committed(state) && state.has_committed_in_term()
}

pub(crate) fn end_change(state: &mut State) {
    state.append(Kind::Members, Members::new(state.leader_log().members().voters));
}

pub(crate) fn begin_change(state: &mut State, change: Change) {
    let outgoing = state.leader_log().members().voters;
    let voters = (outgoing - change.leaving().namesakes()) | change.joining();
    state.append(Kind::Change, Members { voters, outgoing });
}

impl Scenario {
    fn may_change_members(&self, state: &State, leader: Directory) -> bool {
        let members = state.leader_log().members();
        let is_done = !members.is_joint() && are_members_committed(state);
        members.voting().intersects(leader.namesakes())
            && (is_done || self.mutant(Guard::OneChangeAtOnce))
            && (state.has_committed_in_term() || self.mutant(Guard::ChangeAfterOwnEntry))
    }

    pub(crate) fn may_begin_change(&self, state: &State, leader: Directory, change: Change) -> bool {
        let ids = state.leader_log().members().voters.namesakes();
        state.leader_log().count(Kind::Change) < self.changes_max
            && self.may_change_members(state, leader)
            && ids.includes(change.leaving())
            && !ids.intersects(change.joining())
    }

    /// The directories whose rejoin the leader may begin. The old directory need not be silent.
    pub(crate) fn rejoiners(&self, state: &State, leader: Directory) -> Set {
        if state.leader_log().count(Kind::Rejoin) >= self.rejoins_max || !self.may_change_members(state, leader) {
            return Set::EMPTY;
        }
        let voters = state.leader_log().members().voters;
        let uncounted = (state.running & voters.namesakes()) - voters - leader.namesakes();
        uncounted.filter(|directory| {
            let is_current = state.log(directory).shared_with(state.leader_log()) >= members_index(state);
            let others_suffice = (voters - directory.namesakes()).is_majority_of(voters);
            self.asks_for_rejoin(state, directory)
                && (is_current || self.mutant(Guard::RejoinWhenCurrent))
                && (others_suffice || self.mutant(Guard::RejoinNeedsMajority))
        })
    }

    /// A directory knows only the entries in its own log.
    fn asks_for_rejoin(&self, state: &State, directory: Directory) -> bool {
        let log = state.log(directory);
        let committed = &log[..log.shared_with(state.committed_log()).into()];
        let was_member = committed.iter().any(|entry| entry.members.voters.contains(directory));
        !was_member || self.mutant(Guard::OnlyNewDirectoryRejoins)
    }

    pub(crate) fn begin_rejoin(&self, state: &mut State, directory: Directory) {
        let before = state.leader_log().members().voters;
        let voters = (before - directory.namesakes()) | Set::from_directory(directory);
        let outgoing = if self.mutant(Guard::RejoinIsJoint) { Set::EMPTY } else { before };
        state.append(Kind::Rejoin, Members { voters, outgoing });
    }
}
