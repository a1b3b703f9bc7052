//! Damaged logs and their repair. See `repair/` of the product.
//!
//! A cut takes the denials that the peers would give at that moment. Real denials may be older, or come from a later term.
//! A cut after any denials leaves the same state as a lost end, which the model allows at any time. So only the property
//! about the cut itself is limited to simultaneous denials.

use crate::log::Entries;
use crate::members::{Directory, Members};
use crate::scenario::{Guard, Scenario};
use crate::state::State;

/// The node finds the damage at a start, so it leads no longer.
fn note_damage(state: &mut State, directory: Directory) {
    state.damages += 1;
    if state.leader == Some(directory) {
        state.end_term();
    }
}

pub(crate) fn lose_entry(state: &mut State, directory: Directory, index: u8) {
    note_damage(state, directory);
    state.node_mut(directory).missing = Some(index);
}

pub(crate) fn lose_end(state: &mut State, directory: Directory, from: u8) {
    note_damage(state, directory);
    cut(state, directory, from);
}

/// Drops the entries from index `from` on. The end of the log is uncertain then.
pub(crate) fn cut(state: &mut State, directory: Directory, from: u8) {
    let last = state.log(directory).id_at(from - 1);
    let catch_up_target = if state.leader.is_some() { state.leader_log().last_index() } else { 0 };
    let node = state.node_mut(directory);
    node.last = last;
    node.missing.take_if(|missing| *missing >= from);
    node.end_uncertain = true;
    node.catch_up_target = catch_up_target;
}

/// Whether the log of `peer` has the entry that `directory` has at `index`, perhaps without its content.
fn shares(state: &State, peer: Directory, directory: Directory, index: u8) -> bool {
    state.log(peer).shared_with(state.log(directory)) >= index
}

pub(crate) fn can_refill(state: &State, directory: Directory, index: u8) -> bool {
    let mut peers = (state.running - directory.namesakes()).iter();
    peers.any(|peer| shares(state, peer, directory, index) && state.node(peer).missing != Some(index))
}

/// After two disks have lost the ends of their logs, a unanimous election may lose the entries that only these disks held.
/// The product accepts and reports that. So the properties then demand only the entries of a voter whose end is certain.
/// During a change, that voter must be in both sets.
pub(crate) fn excuse_destroyed_entries(state: &mut State) {
    while state.damages >= 2 && state.leader.is_none() && state.committed.index > 1 {
        let Members { voters, outgoing } = state.committed_log().members();
        let staying = if outgoing.is_empty() { voters } else { voters & outgoing };
        if staying.iter().any(|voter| !state.node(voter).end_uncertain && state.has_committed_log(voter)) {
            return;
        }
        state.committed = state.committed_log().id_at(state.committed.index - 1);
    }
}

impl Scenario {
    /// Whether the denials show that the missing entry at `index` is not committed. If that entry names members, the node
    /// knows them after a scrub, but not after a restart.
    pub(crate) fn may_cut(&self, state: &State, directory: Directory, index: u8) -> bool {
        let log = state.log(directory);
        let (before, rest) = log.split_at(usize::from(index) - 1);
        let denies = |peer| !shares(state, peer, directory, index) && !state.node(peer).end_uncertain;
        let deniers = (state.running - directory.namesakes()).filter(denies);
        let may_hold = self.directories() - self.counted(deniers, Guard::DenialByDirectory);
        let may_commit = |members: Members| {
            let needed =
                if self.mutant(Guard::NewVotersMayHaveCommitted) { members } else { Members::new(members.voters) };
            self.is_quorum(needed, may_hold)
        };
        let mut later = rest[1..].iter().filter(|entry| entry.names_members());
        let (after_scrub, after_restart) = (rest[0].members, before.members());
        !later.any(|entry| may_commit(entry.members)) && (!may_commit(after_scrub) || !may_commit(after_restart))
    }

    /// An uncertain end becomes certain when the log has reached the catch-up target, and has a committed entry of the
    /// leader's term.
    pub(crate) fn settle_ends(&self, state: &mut State) {
        if !state.has_committed_in_term() {
            return;
        }
        let term = state.term;
        for directory in state.running.iter() {
            let node = state.node_mut(directory);
            let has_caught_up = node.last.index >= node.catch_up_target || self.mutant(Guard::EndSettledLate);
            if node.missing.is_none() && node.last.term == term && has_caught_up {
                node.end_uncertain = false;
                node.catch_up_target = 0;
            }
        }
    }
}
