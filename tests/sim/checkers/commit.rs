//! The commit index never moves back. A committed entry stays committed, and is the same on all nodes.

use crate::prelude::*;

const PROPERTY: &str = "committed entries stay committed";

#[derive(Clone, Copy)]
struct Committed {
    term: Term,
    /// The term of the node that was the first to know about the commit.
    in_term: Term,
}

#[derive(Default)]
pub struct Commit {
    /// By index, which begins at 1.
    entries: Vec<Committed>,
}

impl Commit {
    pub fn last(&self) -> LogIndex {
        LogIndex(self.entries.len() as u64)
    }

    pub fn term(&self, index: LogIndex) -> Option<Term> {
        Some(self.entries.get((index.0 as usize).checked_sub(1)?)?.term)
    }

    /// Whether an entry of this term is committed.
    pub fn has_term(&self, term: Term) -> bool {
        self.entries.binary_search_by_key(&term, |entry| entry.term).is_ok()
    }

    /// The terms of the entries from 1 to `last`, which must be committed.
    pub fn terms(&self, last: LogIndex) -> Vec<Term> {
        self.entries[..last.0 as usize].iter().map(|entry| entry.term).collect()
    }

    /// The last entry that was committed in a term before `term`, and the term of that entry.
    pub fn last_before(&self, term: Term) -> Option<(LogIndex, Term)> {
        let count = self.entries.partition_point(|entry| entry.in_term < term);
        Some((LogIndex(count as u64), self.entries.get(count.checked_sub(1)?)?.term))
    }

    /// The commit index of a node has moved on from `before`. Returns how many of these commits no node knew before. A
    /// snapshot stands for the entries before the start of the node's log.
    pub fn on_commit(&mut self, replica: &Replica, before: LogIndex) -> Result<u64, Violation> {
        let (id, view) = (replica.id(), replica.view());
        let now = view.commit;
        ensure(PROPERTY, now >= before, || format!("the commit index of node {id} went from {before} to {now}"))?;
        let known = self.last();
        for index in (before.0 + 1..=now.0).map(LogIndex) {
            let found = replica.term_at(index);
            match (self.term(index), found) {
                (Some(_), None) if index < replica.log_start().index => {}
                (Some(committed), _) => ensure(PROPERTY, found == Some(committed), || {
                    format!("entry {index} of term {committed} was committed; node {id} has term {found:?} there")
                })?,
                (None, Some(term)) => self.entries.push(Committed { term, in_term: view.term }),
                (None, None) => ensure(PROPERTY, false, || format!("node {id} commits entry {index} but lacks it"))?,
            }
        }
        Ok(self.last().0 - known.0)
    }
}
