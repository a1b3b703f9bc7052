//! The claims that must hold in every state, and the situations that a scenario must reach to be of any use.

use stateright::Expectation;

use crate::log::{Entries, Entry, Kind};
use crate::members::{Directory, Set};
use crate::scenario::Scenario;
use crate::state::State;

/// A condition on the states of a scenario.
pub type Property = stateright::Property<Scenario>;

const fn always(name: &'static str, condition: fn(&Scenario, &State) -> bool) -> Property {
    Property { expectation: Expectation::Always, name, condition }
}

const fn sometimes(name: &'static str, condition: fn(&Scenario, &State) -> bool) -> Property {
    Property { expectation: Expectation::Sometimes, name, condition }
}

/// Each of these holds in every state.
pub(crate) const INVARIANTS: [Property; 9] = [
    ONE_LEADER_PER_TERM,
    LEADERS_HAVE_COMMITTED_ENTRIES,
    COMMITTED_ENTRIES_SURVIVE,
    CUTS_SPARE_COMMITTED_ENTRIES,
    LOST_MAJORITY_STAYS_STOPPED,
    REJOINS_KEEP_THE_VOTERS,
    REPLACED_DIRECTORIES_NEVER_COUNT,
    EACH_MAJORITY_CAN_ELECT,
    ALL_TOGETHER_CAN_ELECT,
];

pub const ONE_LEADER_PER_TERM: Property = always("no two directories can win the same term", |scenario, state| {
    let winners = scenario.winners(state);
    let has_rival = |first| winners.iter().any(|second| first < second && scenario.can_both_win(state, first, second));
    !winners.iter().any(has_rival)
});

/// Only a leader replaces entries, and only those that it lacks. So no committed entry is replaced either.
pub const LEADERS_HAVE_COMMITTED_ENTRIES: Property =
    always("each directory that can be elected has all committed entries", |scenario, state| {
        scenario.winners(state).iter().all(|winner| state.has_committed_log(winner))
    });

pub const COMMITTED_ENTRIES_SURVIVE: Property = always("a disk has all committed entries", |_, state| {
    let is_excused = state.lost_at.is_some() || state.damages >= 2;
    let holds_all = |directory| state.node(directory).held_index() >= state.committed.index;
    is_excused || state.running.iter().any(|directory| state.has_committed_log(directory) && holds_all(directory))
});

pub const CUTS_SPARE_COMMITTED_ENTRIES: Property =
    always("denials let no directory cut a committed entry", |scenario, state| {
        state.running.iter().all(|directory| {
            let Some(index) = state.node(directory).missing else { return true };
            state.log(directory).shared_with(state.committed_log()) < index
                || !scenario.may_cut(state, directory, index)
        })
    });

pub const LOST_MAJORITY_STAYS_STOPPED: Property = always(
    "after the loss of half of the volumes, nobody is elected and no new entry is committed",
    |scenario, state| {
        state.lost_at.is_none_or(|last| state.committed.index <= last && scenario.winners(state).is_empty())
    },
);

pub const REJOINS_KEEP_THE_VOTERS: Property =
    always("only the operator changes the ids or the number of the voters", |_, state| {
        let seats = |entry: &Entry| (entry.members.voters.namesakes(), entry.members.voters.len());
        state.leader_log().windows(2).all(|pair| pair[1].kind == Kind::Change || seats(&pair[0]) == seats(&pair[1]))
    });

pub const REPLACED_DIRECTORIES_NEVER_COUNT: Property =
    always("no leader is a replaced directory, or counts one", |scenario, state| {
        let replaced = replaced(state);
        let is_clean =
            |leader, log: &[Entry]| !replaced.intersects(Set::from_directory(leader) | log.members().voting());
        match state.leader {
            Some(leader) => is_clean(leader, state.leader_log()),
            None => scenario.winners(state).iter().all(|winner| is_clean(winner, state.log(winner))),
        }
    });

pub const EACH_MAJORITY_CAN_ELECT: Property =
    always("each intact majority can elect a leader, unless a change is in progress", |scenario, state| {
        let members = state.committed_log().members();
        if state.leader.is_some() || members.is_joint() {
            return true;
        }
        let intact = (state.running & members.voters).filter(|voter| !state.node(voter).is_suspect());
        intact.subsets().filter(|subset| subset.len() == members.voters.len() / 2 + 1).all(|majority| {
            let latest = majority.iter().max_by_key(|voter| state.node(*voter).last).expect("a majority is not empty");
            let ballot = scenario.ballot(state, latest) & majority;
            state.log(latest).members() != members
                || scenario.may_campaign(state, latest) && scenario.wins(state, latest, ballot)
        })
    });

pub const ALL_TOGETHER_CAN_ELECT: Property =
    always("a leader can be elected if all directories run and are intact", |scenario, state| {
        state.leader.is_some()
            || state.lost_at.is_some()
            || state.running.iter().any(|directory| state.node(directory).is_suspect())
            || !scenario.winners(state).is_empty()
    });

pub const REJOIN_COMPLETES: Property = sometimes("a rejoin completes", |_, state| !replaced(state).is_empty());

pub const TWO_REJOINS_COMPLETE: Property = sometimes("two rejoins complete", |_, state| replaced(state).len() >= 2);

pub const REJOIN_AND_CHANGE_COMPLETE: Property =
    sometimes("a rejoin and a change of the operator complete", |_, state| {
        let log = state.committed_log();
        log.count(Kind::Rejoin) > 0 && log.count(Kind::Change) > 0 && !log.members().is_joint()
    });

pub const NEW_DIRECTORY_LEADS: Property =
    sometimes("a new directory leads", |_, state| state.leader.is_some_and(|leader| !leader.is_first()));

pub const OLD_DIRECTORY_FOLLOWS: Property = sometimes("a replaced directory returns, and gets the log", |_, state| {
    replaced(state).iter().any(|old| state.has_committed_log(old))
});

pub const OLD_DIRECTORY_UNDOES_REJOIN: Property =
    sometimes("an old directory returns during the rejoin, and leads", |_, state| {
        let is_outgoing =
            |leader| state.running.iter().any(|other| state.log(other).members().replaced().contains(leader));
        state.leader.is_some_and(is_outgoing)
    });

pub const OLD_DIRECTORY_GETS_VOTE: Property = sometimes(
    "a replaced directory returns, and gets the vote of a member that has missed the change",
    |scenario, state| {
        let voters = state.committed_log().members().voters;
        let gets_vote = |old| {
            let counted = voters & state.log(old).members().voters;
            scenario.may_campaign(state, old) && scenario.ballot(state, old).intersects(counted)
        };
        state.leader.is_none() && replaced(state).iter().any(gets_vote)
    },
);

pub const VOLUMES_ARE_LOST: Property = sometimes("half of the volumes are lost", |_, state| state.lost_at.is_some());

pub const REJOIN_BEGINS_AFTER_LOSS: Property =
    sometimes("the last leader begins a rejoin after the loss of half of the volumes", |_, state| {
        state.lost_at.is_some() && state.leader_log().count(Kind::Rejoin) > 0
    });

pub const UNANIMOUS_ELECTION_AFTER_REJOIN: Property =
    sometimes("a directory needs a unanimous election after a rejoin", |scenario, state| {
        let needs_all = |winner| !scenario.wins_by_majority(state, winner, scenario.ballot(state, winner));
        !replaced(state).is_empty() && scenario.winners(state).iter().any(needs_all)
    });

pub const REJOIN_IS_CUT: Property =
    sometimes("denials let a directory cut the entry of a rejoin", |scenario, state| {
        let cuts_rejoin = |directory: Directory, index: u8| {
            state.log(directory)[usize::from(index) - 1].kind == Kind::Rejoin
                && scenario.may_cut(state, directory, index)
        };
        state
            .running
            .iter()
            .any(|directory| state.node(directory).missing.is_some_and(|index| cuts_rejoin(directory, index)))
    });

/// The former voters whose ids a complete and committed change has given to other directories.
fn replaced(state: &State) -> Set {
    let mut named = Set::EMPTY;
    let mut replaced = Set::EMPTY;
    for Entry { members, .. } in state.committed_log().iter().filter(|entry| !entry.members.is_joint()) {
        replaced = replaced | ((named & members.voters.namesakes()) - members.voters);
        named = named | members.voters;
    }
    replaced
}
