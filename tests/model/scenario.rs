//! A cluster, the bounds of its runs, and the rules that are switched off.

use crate::members::{Directory, Id, Set};
use crate::properties::Property;

/// A rule that a test can switch off. A rule with a guard in `src/core/base/guard.rs` has the name of that guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// A rejoin begins with a joint entry.
    RejoinIsJoint,
    /// A leader counts acknowledgements by directory, and a directory that its own log does not name is uncounted.
    OtherInstanceUncounted,
    /// A candidate counts votes by directory.
    FormationByAll,
    /// The new directory does not count in the outgoing set of its rejoin. Where the product counts by id, its guard
    /// `ReplacedDirectoryUncounted` ensures this.
    RejoinerCountsOnce,
    /// The old directory does not count in the outgoing set of a rejoin.
    ReplacedDirectoryUncounted,
    /// No election is unanimous during a rejoin, because a ballot can't hold both directories of an id.
    UnanimityIncludesReplaced,
    /// The new directory does not campaign while its latest members are those of its joint entry.
    RejoinerAwaitsChange,
    /// A vote counts only for the directory that has asked for it.
    VoteNamesCandidate,
    /// A voter grants its vote to one directory in a term, and not to each directory of one id.
    VoteForOneDirectory,
    /// An uncounted directory votes for a candidate whose log is later than its own.
    RejoinerVotes,
    /// A directory asks for no rejoin if a committed entry in its log names it.
    OnlyNewDirectoryRejoins,
    /// The new directory has the leader's latest members before its rejoin begins.
    RejoinWhenCurrent,
    /// A rejoin begins only if the other voters are a majority.
    RejoinNeedsMajority,
    /// A change begins only when all earlier ones are complete.
    OneChangeAtOnce,
    /// A change begins only when an entry of the leader's term is committed.
    ChangeAfterOwnEntry,
    /// Joint members need a majority of each set.
    BothMajorities,
    /// The vote of a suspect directory counts only in a unanimous election.
    SuspectVoteApart,
    /// An uncertain end becomes certain only at the catch-up target.
    EndSettledLate,
    /// The denial of a missing entry counts by directory.
    DenialByDirectory,
    /// Under joint members, a missing entry stays if a majority of the new voters may hold it. The entry that ends the
    /// change needs no more.
    NewVotersMayHaveCommitted,
}

/// A change that the operator may ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Add(Id),
    Remove(Id),
    Replace { old: Id, new: Id },
}

impl Change {
    /// The first directory of the id that leaves.
    pub(crate) fn leaving(self) -> Set {
        match self {
            Change::Remove(old) | Change::Replace { old, .. } => Set::from_directory(Directory::new(old, 0)),
            Change::Add(_) => Set::EMPTY,
        }
    }

    pub(crate) fn joining(self) -> Set {
        match self {
            Change::Add(new) | Change::Replace { new, .. } => Set::from_directory(Directory::new(new, 0)),
            Change::Remove(_) => Set::EMPTY,
        }
    }
}

/// Each run begins in term 1, with any voter as the leader. All voters have the entry that formed the cluster.
#[derive(Clone, Default)]
pub struct Scenario {
    /// The first ids are the voters.
    pub voters: u8,
    /// The empty directories that run under the ids of voters.
    pub new_directories: Vec<Directory>,
    /// The operator chooses among these changes.
    pub changes: Vec<Change>,
    /// These directories may be lost for good, all at once, before any change has begun. They must be half of the voters
    /// or more.
    pub lost_together: Vec<Directory>,
    /// The most terms with entries. The properties also cover the election after the last one.
    pub terms_max: u8,
    /// The most rejoins in one log. Each leader may try again if an attempt was overwritten.
    pub rejoins_max: usize,
    /// The most changes of the operator in one log.
    pub changes_max: usize,
    /// The most writes in one log. Each term also has its no-op.
    pub writes_max: usize,
    /// How often a disk may lose an entry or the end of its log.
    pub damages_max: u8,
    /// The situations that some run must reach. Otherwise the bounds are too tight to show anything.
    pub reaches: Vec<Property>,
    /// The rules that are switched off.
    pub removed: Vec<Guard>,
}

impl Scenario {
    #[must_use]
    pub fn without(mut self, guard: Guard) -> Scenario {
        self.removed.push(guard);
        self
    }

    pub(crate) fn mutant(&self, guard: Guard) -> bool {
        self.removed.contains(&guard)
    }

    pub(crate) fn directories(&self) -> Set {
        let joining = self.changes.iter().flat_map(|change| change.joining().iter());
        Set::first(self.voters) | joining.chain(self.new_directories.iter().copied()).collect()
    }

    /// The voters that the scenario does not single out. Swapping two of them turns each run into another run.
    pub(crate) fn interchangeable(&self) -> Set {
        let leaving = self.changes.iter().flat_map(|change| change.leaving().iter());
        let named: Set = leaving.chain(self.new_directories.iter().chain(&self.lost_together).copied()).collect();
        Set::first(self.voters) - named.namesakes()
    }
}
