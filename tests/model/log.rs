//! Entries and logs.

use std::fmt;
use std::ops::Deref;

use crate::members::Members;

const ENTRIES_MAX: usize = 12;

/// The order of the fields makes the greater id the end of the more up-to-date log. The default is the end of an empty log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct EntryId {
    pub term: u8,
    pub index: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    /// The first entry of a term.
    #[default]
    Noop,
    Write,
    /// The entry that forms the cluster, or ends a joint change.
    Members,
    /// The first entry of a rejoin.
    Rejoin,
    /// The first entry of an operator's change.
    Change,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Entry {
    pub term: u8,
    pub kind: Kind,
    /// The members from this entry on. A no-op and a write repeat the members before them.
    pub members: Members,
}

impl Entry {
    pub fn names_members(&self) -> bool {
        !matches!(self.kind, Kind::Noop | Kind::Write)
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:?}", self.term, self.kind)?;
        if self.names_members() {
            write!(f, " {:?}", self.members)?;
        }
        Ok(())
    }
}

/// Questions about a log. Its first entry has index 1.
pub(crate) trait Entries {
    /// The id of the entry at `index`.
    fn id_at(&self, index: u8) -> EntryId;
    fn last_index(&self) -> u8;
    /// The latest members count, whether they are committed or not. An empty log has none.
    fn members(&self) -> Members;
    fn count(&self, kind: Kind) -> usize;
    /// The last index up to which both logs are equal.
    fn shared_with(&self, other: &[Entry]) -> u8;
}

impl Entries for [Entry] {
    fn id_at(&self, index: u8) -> EntryId {
        EntryId { term: self[usize::from(index) - 1].term, index }
    }

    fn last_index(&self) -> u8 {
        self.len() as u8
    }

    fn members(&self) -> Members {
        self.last().map(|entry| entry.members).unwrap_or_default()
    }

    fn count(&self, kind: Kind) -> usize {
        self.iter().filter(|entry| entry.kind == kind).count()
    }

    fn shared_with(&self, other: &[Entry]) -> u8 {
        self.iter().zip(other).take_while(|(ours, theirs)| ours.term == theirs.term).count() as u8
    }
}

/// A log that needs no allocation, because the checker copies a state for each step.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Log {
    entries: [Entry; ENTRIES_MAX],
    length: u8,
}

impl Log {
    pub fn from_entries(entries: &[Entry]) -> Log {
        let mut log = Log::default();
        entries.iter().for_each(|entry| log.push(*entry));
        log
    }

    pub fn push(&mut self, entry: Entry) {
        self.entries[usize::from(self.length)] = entry;
        self.length += 1;
    }

    pub fn truncate(&mut self, length: u8) {
        self.entries[length.into()..self.length.into()].fill(Entry::default());
        self.length = length;
    }
}

impl Deref for Log {
    type Target = [Entry];
    fn deref(&self) -> &[Entry] {
        &self.entries[..self.length.into()]
    }
}
