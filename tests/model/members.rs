//! Ids, data directories, sets of directories, and the members that a log entry names.

use std::fmt;
use std::ops::{BitAnd, BitOr, Sub};

const IDS: u8 = 5;
/// The most directories of one id.
const GENERATIONS: u8 = 3;
pub(crate) const DIRECTORIES: usize = (IDS * GENERATIONS) as usize;

/// The id of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Id {
    A,
    B,
    C,
    D,
    E,
}

/// A data directory. The first directories of all ids have the lowest numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Directory(u8);

impl Directory {
    /// Generation 0 is the first directory of `id`.
    pub const fn new(id: Id, generation: u8) -> Directory {
        assert!(generation < GENERATIONS);
        Directory(generation * IDS + id as u8)
    }

    pub(crate) fn number(self) -> usize {
        self.0.into()
    }

    pub(crate) fn is_first(self) -> bool {
        self.0 < IDS
    }

    /// All directories with the id of this one.
    pub(crate) fn namesakes(self) -> Set {
        Set::from_directory(self).namesakes()
    }
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", char::from(b'a' + self.0 % IDS), self.0 / IDS)
    }
}

/// A set of directories, with one bit for each.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Set(u16);

impl Set {
    pub const EMPTY: Set = Set(0);

    pub fn from_directory(directory: Directory) -> Set {
        Set(1 << directory.0)
    }

    /// The first directories of the first `count` ids.
    pub fn first(count: u8) -> Set {
        Set((1 << count) - 1)
    }

    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub fn is_empty(self) -> bool {
        self == Set::EMPTY
    }

    pub fn contains(self, directory: Directory) -> bool {
        self.intersects(Set::from_directory(directory))
    }

    pub fn intersects(self, other: Set) -> bool {
        !(self & other).is_empty()
    }

    pub fn includes(self, other: Set) -> bool {
        (other - self).is_empty()
    }

    /// All directories that have the id of a directory in this set.
    pub fn namesakes(self) -> Set {
        let shifts = (0..GENERATIONS).map(|generation| generation * IDS);
        let ids = shifts.clone().fold(0, |ids, shift| ids | self.0 >> shift) & Set::first(IDS).0;
        Set(shifts.fold(0, |all, shift| all | ids << shift))
    }

    pub fn iter(self) -> impl Iterator<Item = Directory> {
        let mut rest = self;
        std::iter::from_fn(move || {
            let lowest = (!rest.is_empty()).then(|| Directory(rest.0.trailing_zeros() as u8))?;
            rest = rest - Set::from_directory(lowest);
            Some(lowest)
        })
    }

    pub fn filter(self, keep: impl Fn(Directory) -> bool) -> Set {
        self.iter().filter(|directory| keep(*directory)).collect()
    }

    pub fn subsets(self) -> impl Iterator<Item = Set> {
        std::iter::successors(Some(self), move |subset| Some(Set(subset.0.checked_sub(1)?) & self))
    }

    pub fn is_majority_of(self, voters: Set) -> bool {
        2 * (self & voters).len() > voters.len()
    }
}

impl FromIterator<Directory> for Set {
    fn from_iter<I: IntoIterator<Item = Directory>>(directories: I) -> Set {
        directories.into_iter().map(Set::from_directory).fold(Set::EMPTY, Set::bitor)
    }
}

impl BitOr for Set {
    type Output = Set;
    fn bitor(self, other: Set) -> Set {
        Set(self.0 | other.0)
    }
}

impl BitAnd for Set {
    type Output = Set;
    fn bitand(self, other: Set) -> Set {
        Set(self.0 & other.0)
    }
}

impl Sub for Set {
    type Output = Set;
    fn sub(self, other: Set) -> Set {
        Set(self.0 & !other.0)
    }
}

impl fmt::Debug for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// A configuration. It is joint while `outgoing` is not empty.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Members {
    pub voters: Set,
    pub outgoing: Set,
}

impl Members {
    pub fn new(voters: Set) -> Members {
        Members { voters, outgoing: Set::EMPTY }
    }

    pub fn is_joint(self) -> bool {
        !self.outgoing.is_empty()
    }

    pub fn voting(self) -> Set {
        self.voters | self.outgoing
    }

    /// The outgoing directories whose ids stay, with other directories.
    pub fn replaced(self) -> Set {
        (self.outgoing & self.voters.namesakes()) - self.voters
    }

    /// The directories that take the places of [`Members::replaced`].
    pub fn rejoining(self) -> Set {
        self.voters & self.replaced().namesakes()
    }

    /// Whether these members assign the id of `directory` to another directory.
    pub fn is_foreign(self, directory: Directory) -> bool {
        let recorded = self.voting() - self.replaced();
        (recorded.namesakes() - recorded).contains(directory)
    }
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.voters)?;
        if self.is_joint() {
            write!(f, " outgoing {:?}", self.outgoing)?;
        }
        Ok(())
    }
}
