//! The state of the whole cluster.

use std::fmt;
use std::hash::{Hash, Hasher};

use crate::log::{Entries, Entry, EntryId, Kind, Log};
use crate::members::{DIRECTORIES, Directory, Members, Set};
use crate::scenario::Scenario;

const TERMS_MAX: usize = 5;

/// The durable state of a directory, and its part in the current term.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Node {
    /// The end of the log on disk. It identifies the whole log (Log Matching).
    pub last: EntryId,
    /// The last entry of the current term that the directory has acknowledged, or 0. The disk may have lost it since.
    pub acknowledged: u8,
    /// The index of an entry whose content is lost.
    pub missing: Option<u8>,
    pub end_uncertain: bool,
    /// The end of the current leader's log when the end of this log became uncertain. No real target is lower.
    pub catch_up_target: u8,
}

impl Node {
    pub fn is_suspect(&self) -> bool {
        self.missing.is_some() || self.end_uncertain
    }

    /// The disk holds all entries up to here.
    pub fn held_index(&self) -> u8 {
        self.missing.map_or(self.last.index, |missing| missing - 1)
    }
}

/// The directories of a cluster, their logs, and the history that the properties need.
#[derive(Clone, PartialEq, Eq)]
pub struct State {
    /// The directories that exist, and were not lost for good.
    pub(crate) running: Set,
    interchangeable: Set,
    nodes: [Node; DIRECTORIES],
    /// The log of each term's leader, as far as it has sent it. Its own disk may have less.
    written: [Log; TERMS_MAX + 1],
    pub(crate) term: u8,
    /// `None` between two terms.
    pub(crate) leader: Option<Directory>,
    /// The last entry that any leader has committed.
    pub(crate) committed: EntryId,
    pub(crate) damages: u8,
    /// The end of the leader's log when [`Scenario::lost_together`] were lost.
    pub(crate) lost_at: Option<u8>,
}

impl State {
    pub(crate) fn formed(scenario: &Scenario, leader: Directory) -> State {
        let voters = Set::first(scenario.voters);
        let first = EntryId { term: 1, index: 1 };
        let mut state = State {
            running: scenario.directories(),
            interchangeable: scenario.interchangeable(),
            nodes: Default::default(),
            written: Default::default(),
            term: 1,
            leader: Some(leader),
            committed: first,
            damages: 0,
            lost_at: None,
        };
        state.append(Kind::Members, Members::new(voters));
        for voter in voters.iter() {
            *state.node_mut(voter) = Node { last: first, acknowledged: 1, ..Node::default() };
        }
        state
    }

    pub(crate) fn node(&self, directory: Directory) -> &Node {
        &self.nodes[directory.number()]
    }

    pub(crate) fn node_mut(&mut self, directory: Directory) -> &mut Node {
        &mut self.nodes[directory.number()]
    }

    fn log_until(&self, last: EntryId) -> &[Entry] {
        &self.written[usize::from(last.term)][..last.index.into()]
    }

    pub(crate) fn log(&self, directory: Directory) -> &[Entry] {
        self.log_until(self.node(directory).last)
    }

    pub(crate) fn committed_log(&self) -> &[Entry] {
        self.log_until(self.committed)
    }

    pub(crate) fn leader_log(&self) -> &[Entry] {
        &self.written[usize::from(self.term)]
    }

    pub(crate) fn has_committed_in_term(&self) -> bool {
        self.committed.term == self.term
    }

    pub(crate) fn has_committed_log(&self, directory: Directory) -> bool {
        self.log(directory).shared_with(self.committed_log()) == self.committed.index
    }

    /// The leader appends an entry in its memory.
    pub(crate) fn append(&mut self, kind: Kind, members: Members) {
        self.written[usize::from(self.term)].push(Entry { term: self.term, kind, members });
    }

    pub(crate) fn begin_term(&mut self, leader: Directory) {
        self.term += 1;
        self.leader = Some(leader);
        self.written[usize::from(self.term)] = Log::from_entries(self.log(leader));
        self.append(Kind::Noop, self.leader_log().members());
    }

    pub(crate) fn end_term(&mut self) {
        self.leader = None;
        for node in &mut self.nodes {
            node.acknowledged = 0;
            node.catch_up_target = 0;
        }
    }

    pub(crate) fn lose(&mut self, directories: Set) {
        self.lost_at = Some(self.leader_log().last_index());
        self.running = self.running - directories;
        for directory in directories.iter() {
            *self.node_mut(directory) = Node::default();
        }
    }

    /// Drops the entries that nobody can get any more, so that states which differ only in them are equal. If the last
    /// term has left no entry, the next leader reuses its number.
    pub(crate) fn drop_unreachable_entries(&mut self) {
        let mut needed = [0; TERMS_MAX + 1];
        let sent = self.leader.map(|_| EntryId { term: self.term, index: self.leader_log().last_index() });
        for last in self.nodes.iter().map(|node| node.last).chain([self.committed]).chain(sent) {
            keep(&mut needed, last);
        }
        for term in (1..=self.term).rev() {
            let log = &mut self.written[usize::from(term)];
            log.truncate(needed[usize::from(term)]);
            if let Some(position) = log.iter().rposition(|entry| entry.term < term) {
                keep(&mut needed, log.id_at(position as u8 + 1));
            }
        }
        while self.leader_log().is_empty() {
            self.term -= 1;
        }
    }

    /// All that distinguishes `directory` from an interchangeable one.
    fn summary(&self, directory: Directory) -> u64 {
        let Node { last, acknowledged, missing, end_uncertain, catch_up_target } = *self.node(directory);
        let leads = self.leader == Some(directory);
        let missing = missing.unwrap_or(0);
        let bytes =
            [last.term, last.index, acknowledged, missing, end_uncertain.into(), catch_up_target, leads.into(), 0];
        u64::from_le_bytes(bytes)
    }
}

/// `needed` has the last needed index of each term.
fn keep(needed: &mut [u8], entry: EntryId) {
    let index = &mut needed[usize::from(entry.term)];
    *index = entry.index.max(*index);
}

/// The checker knows a state by its hash. States that differ only in the order of the interchangeable voters get the same
/// hash, so the checker visits one of them. The symmetry option of `stateright` would rule out the breadth-first search,
/// which finds short counterexamples.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let mut summaries = [0; DIRECTORIES];
        let ordered = self.interchangeable.iter().chain((self.running - self.interchangeable).iter());
        for (summary, directory) in summaries.iter_mut().zip(ordered) {
            *summary = self.summary(directory);
        }
        summaries[..self.interchangeable.len()].sort_unstable();
        summaries[..self.running.len()].hash(hasher);
        for log in &self.written[1..=self.term.into()] {
            log[..].hash(hasher);
        }
        (self.committed, self.damages, self.lost_at).hash(hasher);
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "committed: {:?}", self.committed_log())?;
        if let Some(leader) = self.leader {
            writeln!(f, "leader {leader:?}: {:?}", self.leader_log())?;
        }
        for directory in self.running.iter() {
            write!(f, "{directory:?}: {:?}", self.log(directory))?;
            let node = self.node(directory);
            if let Some(index) = node.missing {
                write!(f, ", entry {index} is missing")?;
            }
            writeln!(f, "{}", if node.end_uncertain { ", the end is uncertain" } else { "" })?;
        }
        Ok(())
    }
}
