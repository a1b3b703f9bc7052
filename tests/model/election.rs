//! Who may campaign, who votes for whom, and which votes make a leader. See `election.rs`, `membership.rs` and `quorum.rs`
//! of the product.

use crate::log::Entries;
use crate::members::{Directory, Members, Set};
use crate::scenario::{Guard, Scenario};
use crate::state::State;

impl Scenario {
    /// Whether `agreeing` can elect a leader or commit an entry.
    pub(crate) fn is_quorum(&self, members: Members, agreeing: Set) -> bool {
        let mut outgoing = agreeing;
        if !self.mutant(Guard::ReplacedDirectoryUncounted) {
            outgoing = outgoing - members.replaced();
        }
        if self.mutant(Guard::RejoinerCountsOnce) {
            outgoing = outgoing | (agreeing & members.rejoining()).namesakes();
        }
        let needs_outgoing = members.is_joint() && !self.mutant(Guard::BothMajorities);
        agreeing.is_majority_of(members.voters) && (!needs_outgoing || outgoing.is_majority_of(members.outgoing))
    }

    /// The directories for which the messages of `senders` count. Without `guard`, only the sender's id matters.
    pub(crate) fn counted(&self, senders: Set, guard: Guard) -> Set {
        if self.mutant(guard) { senders.namesakes() } else { senders }
    }

    fn is_foreign(&self, members: Members, directory: Directory) -> bool {
        members.is_foreign(directory) && !self.mutant(Guard::OtherInstanceUncounted)
    }

    /// A directory that the latest members leave out may campaign, because it does not know that they are committed.
    pub(crate) fn may_campaign(&self, state: &State, candidate: Directory) -> bool {
        let log = state.log(candidate);
        let own = self.counted(Set::from_directory(candidate), Guard::OtherInstanceUncounted);
        let awaits_change = log.members().rejoining().contains(candidate) && !self.mutant(Guard::RejoinerAwaitsChange);
        state.node(candidate).missing.is_none()
            && !self.is_foreign(log.members(), candidate)
            && !awaits_change
            && log.iter().any(|entry| entry.members.voting().intersects(own))
    }

    /// Whether `voter` grants the request of `candidate`, if it has not voted in the term.
    fn grants(&self, state: &State, voter: Directory, candidate: Directory) -> bool {
        let members = state.log(voter).members();
        let is_uncounted = self.is_foreign(members, voter);
        if state.node(voter).missing.is_some() || is_uncounted && self.mutant(Guard::RejoinerVotes) {
            return false;
        }
        let (own, offered) = (state.node(voter).last, state.node(candidate).last);
        if is_uncounted || self.is_foreign(members, candidate) { offered > own } else { offered >= own }
    }

    /// All votes that `candidate` can get. A node ignores messages from its own id.
    pub(crate) fn ballot(&self, state: &State, candidate: Directory) -> Set {
        let mut asking = Set::from_directory(candidate);
        if self.mutant(Guard::VoteNamesCandidate) {
            asking = (state.running & candidate.namesakes()).filter(|namesake| self.may_campaign(state, namesake));
        }
        let voters = state.running - candidate.namesakes();
        Set::from_directory(candidate)
            | voters.filter(|voter| asking.iter().any(|asker| self.grants(state, voter, asker)))
    }

    pub(crate) fn wins(&self, state: &State, candidate: Directory, ballot: Set) -> bool {
        self.wins_by_majority(state, candidate, ballot) || self.wins_unanimously(state, candidate, ballot)
    }

    pub(crate) fn wins_by_majority(&self, state: &State, candidate: Directory, ballot: Set) -> bool {
        let intact = ballot.filter(|voter| !state.node(voter).is_suspect() || self.mutant(Guard::SuspectVoteApart));
        self.is_quorum(state.log(candidate).members(), self.counted(intact, Guard::FormationByAll))
    }

    fn wins_unanimously(&self, state: &State, candidate: Directory, ballot: Set) -> bool {
        let members = state.log(candidate).members();
        (members.replaced().is_empty() || self.mutant(Guard::UnanimityIncludesReplaced))
            && ballot.includes(members.voting() - members.replaced())
            && members.voters.iter().any(|voter| !state.node(voter).is_suspect())
    }

    /// The directories that can win the next election. The set is empty until the current term has ended.
    pub(crate) fn winners(&self, state: &State) -> Set {
        if state.leader.is_some() {
            return Set::EMPTY;
        }
        let can_win = |candidate| self.wins(state, candidate, self.ballot(state, candidate));
        state.running.filter(|candidate| self.may_campaign(state, candidate) && can_win(candidate))
    }

    /// Whether two of the [`Scenario::winners`] can win in the same term.
    pub(crate) fn can_both_win(&self, state: &State, first: Directory, second: Directory) -> bool {
        if first.namesakes().contains(second) && self.mutant(Guard::VoteForOneDirectory) {
            return true; // the stored vote names only an id, so each voter grants both requests
        }
        let for_first = self.ballot(state, first) - Set::from_directory(second);
        let for_second = self.ballot(state, second) - Set::from_directory(first);
        let undecided = for_first & for_second;
        undecided.subsets().any(|to_first| {
            let to_second = undecided - to_first;
            self.wins(state, first, for_first - to_second) && self.wins(state, second, for_second - to_first)
        })
    }
}
