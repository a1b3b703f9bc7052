//! The log in memory: the term of every entry, and the last entries themselves.
//!
//! The log stores terms as runs, because terms rarely change. So it can compare itself with another node's log without
//! reading the disk. It drops old entries from memory once they are durable and committed; `commit.rs` and
//! `replication.rs` then read them back from the segments. This file does not know which entries are durable: see
//! `durability.rs`.
//!
//! The log begins after a committed entry. A snapshot replaces that entry and the ones before it.

use std::iter;

use raftkv_base::guard::asserting;
use raftkv_base::{ChunkedQueue, Entry, EntryId, LogIndex, Term};

use super::LogTail;

pub(super) struct Log {
    /// (first index of the run, term), ascending in both. The first run begins with the last entry before the log.
    term_runs: Vec<(LogIndex, Term)>,
    last_index: LogIndex,
    /// Consecutive up to `last_index`.
    entries: ChunkedQueue<Entry>,
    entries_bytes: usize,
}

impl Log {
    pub fn new(tail: LogTail) -> Log {
        let entries_bytes = tail.entries.iter().map(Entry::cost_bytes).sum();
        let start = tail.start;
        let later = tail.term_runs.into_iter().filter(|(_, term)| *term > start.term);
        Log {
            term_runs: iter::once((start.index, start.term)).chain(later).collect(),
            last_index: tail.last_index,
            entries: tail.entries.into_iter().collect(),
            entries_bytes,
        }
    }

    /// The last entry before the beginning of the log.
    pub fn start(&self) -> EntryId {
        let (index, term) = self.term_runs[0];
        EntryId { index, term }
    }

    /// Whether this node has never had an entry.
    pub fn is_empty(&self) -> bool {
        self.last_index == LogIndex::ZERO
    }

    pub fn last_index(&self) -> LogIndex {
        self.last_index
    }

    pub fn last_term(&self) -> Term {
        self.term_runs[self.term_runs.len() - 1].1
    }

    pub fn term_runs(&self) -> &[(LogIndex, Term)] {
        &self.term_runs
    }

    pub fn entries_bytes(&self) -> usize {
        self.entries_bytes
    }

    /// `None` after the end of the log, and before [`Log::start`]. Index 0, before the very first entry, has term 0.
    pub fn term(&self, index: LogIndex) -> Option<Term> {
        if index > self.last_index {
            return None;
        }
        let runs = self.term_runs.partition_point(|(first, _)| *first <= index);
        runs.checked_sub(1).map(|run| self.term_runs[run].1)
    }

    /// Whether this log has an entry of `term` at `index`. If so, all entries before it are equal, too (Log Matching,
    /// paper, section 5.3).
    pub fn matches(&self, index: LogIndex, term: Term) -> bool {
        self.term(index) == Some(term)
    }

    /// The last position at or below `index` whose term is at most `term`. If it lies before the beginning of the log,
    /// this is the beginning.
    pub fn last_at_or_below(&self, index: LogIndex, term: Term) -> (LogIndex, Term) {
        let index = index.min(self.last_index);
        let runs = self.term_runs.partition_point(|(first, run)| *first <= index && *run <= term);
        let Some(run) = runs.checked_sub(1) else { return self.term_runs[0] };
        let run_end = self.term_runs.get(runs).map_or(self.last_index, |(next_first, _)| next_first.prev());
        (index.min(run_end), self.term_runs[run].1)
    }

    /// Whether a log that ends in (`last_term`, `last_index`) is at least as up-to-date as this one (paper, section
    /// 5.4.1).
    pub fn is_covered_by(&self, last_index: LogIndex, last_term: Term) -> bool {
        (last_term, last_index) >= (self.last_term(), self.last_index)
    }

    /// The index of the first entry in memory. If there is none, the index after the end of the log.
    pub fn first_held(&self) -> LogIndex {
        LogIndex(self.last_index.0 + 1 - self.entries.len() as u64)
    }

    /// `None` if the entry is not in memory.
    pub fn get(&self, index: LogIndex) -> Option<&Entry> {
        let offset = index.0.checked_sub(self.first_held().0)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    /// Entries in memory from `lo` on, up to `bytes_max` in total. A larger entry comes alone.
    pub fn slice(&self, lo: LogIndex, bytes_max: usize) -> Vec<Entry> {
        let Some(offset) = lo.0.checked_sub(self.first_held().0) else { return Vec::new() };
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        cut(self.entries.iter_from(offset), bytes_max).cloned().collect()
    }

    /// The total cost of those entries in `lo..=hi` that are in memory.
    pub fn cost_bytes(&self, lo: LogIndex, hi: LogIndex) -> usize {
        (lo.0..=hi.0).filter_map(|index| self.get(LogIndex(index))).map(Entry::cost_bytes).sum()
    }

    pub fn append(&mut self, entry: Entry) {
        let in_order = entry.index == self.last_index.next();
        assert!(in_order || !asserting(), "entry {} was appended after entry {}", entry.index, self.last_index);
        let rises = entry.term >= self.last_term();
        assert!(rises || !asserting(), "the term of an appended entry is earlier than the term of the last entry");
        if entry.term > self.last_term() {
            self.term_runs.push((entry.index, entry.term));
        }
        self.last_index = entry.index;
        self.entries_bytes += entry.cost_bytes();
        self.entries.push_back(entry);
    }

    /// Removes all entries from `from` on. The caller guarantees that none of them is committed.
    pub fn truncate(&mut self, from: LogIndex) {
        assert!(from > self.start().index, "entry {from} is before the beginning of the log");
        while self.entries.back().is_some_and(|last| last.index >= from) {
            let dropped = self.entries.pop_back().expect("there is a last entry");
            self.entries_bytes -= dropped.cost_bytes();
        }
        self.term_runs.truncate(self.term_runs.partition_point(|(first, _)| *first < from));
        self.last_index = from.prev();
    }

    /// Lets the log begin after `start`, which is committed.
    pub fn begin_after(&mut self, start: EntryId) {
        assert_eq!(
            self.term(start.index),
            Some(start.term),
            "the log can't begin after an entry that it does not have"
        );
        while self.entries.front().is_some_and(|first| first.index <= start.index) {
            let dropped = self.entries.pop_front().expect("there is a first entry");
            self.entries_bytes -= dropped.cost_bytes();
        }
        let before = self.term_runs.partition_point(|(first, _)| *first <= start.index);
        self.term_runs.splice(..before, [(start.index, start.term)]);
    }

    /// Replaces the whole log by an empty one that begins after `start`.
    pub fn begin_anew(&mut self, start: EntryId) {
        *self = Log::new(LogTail { start, last_index: start.index, ..LogTail::default() });
    }

    /// Drops the oldest entries from memory, at most up to `up_to`, until the rest fits into `bytes_max`.
    pub fn forget(&mut self, up_to: LogIndex, bytes_max: usize) {
        while self.entries_bytes > bytes_max && self.entries.front().is_some_and(|first| first.index <= up_to) {
            let dropped = self.entries.pop_front().expect("there is a first entry");
            self.entries_bytes -= dropped.cost_bytes();
        }
    }
}

/// The first entries, up to `bytes_max` in total. A larger entry comes alone.
pub(super) fn cut<'a>(entries: impl Iterator<Item = &'a Entry>, bytes_max: usize) -> impl Iterator<Item = &'a Entry> {
    let mut bytes = 0;
    entries.enumerate().map_while(move |(position, entry)| {
        bytes += entry.cost_bytes();
        (position == 0 || bytes <= bytes_max).then_some(entry)
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftkv_base::EntryKind;

    use super::*;

    fn log(terms: &[u64]) -> Log {
        let mut log = Log::new(LogTail::default());
        for (position, term) in terms.iter().enumerate() {
            log.append(entry(position as u64 + 1, *term));
        }
        log
    }

    fn entry(index: u64, term: u64) -> Entry {
        Entry { index: LogIndex(index), term: Term(term), kind: EntryKind::Noop, data: Bytes::new() }
    }

    #[test]
    fn every_index_has_its_term_and_none_lies_behind_the_end() {
        let log = log(&[1, 1, 3, 3, 4]);
        let terms: Vec<_> = (0..=6).map(|index| log.term(LogIndex(index)).map(|term| term.0)).collect();
        assert_eq!(terms, [Some(0), Some(1), Some(1), Some(3), Some(3), Some(4), None]);
        assert_eq!(log.term(LogIndex(u64::MAX)), None);
    }

    #[test]
    fn the_last_position_at_or_below_a_term_agrees_with_a_linear_scan() {
        let log = log(&[1, 1, 3, 3, 6, 8, 8]);
        for index in 0..10 {
            for term in 0..10 {
                let scanned = (0..=index.min(7)).rev().find(|i| log.term(LogIndex(*i)).unwrap().0 <= term).unwrap();
                let (found, found_term) = log.last_at_or_below(LogIndex(index), Term(term));
                assert_eq!((found, Some(found_term)), (LogIndex(scanned), log.term(LogIndex(scanned))));
            }
        }
    }

    #[test]
    fn a_log_that_begins_later_knows_only_the_entries_after_its_beginning() {
        for first_term in [3, 4] {
            let start = EntryId { index: LogIndex(5), term: Term(3) };
            let mut log = Log::new(LogTail { start, last_index: LogIndex(5), ..LogTail::default() });
            assert_eq!((log.start(), log.last_index(), log.last_term()), (start, LogIndex(5), Term(3)));
            assert!(!log.is_empty(), "a node with a log that it has dropped is not new");
            log.append(entry(6, first_term));
            log.append(entry(7, 6));
            let terms: Vec<_> = (4..=8).map(|index| log.term(LogIndex(index)).map(|term| term.0)).collect();
            assert_eq!(terms, [None, Some(3), Some(first_term), Some(6), None]);
            let position = |index, term| log.last_at_or_below(LogIndex(index), Term(term));
            assert_eq!(position(7, 5), (LogIndex(6), Term(first_term)));
            assert_eq!([position(2, 3), position(7, 2)], [(LogIndex(5), Term(3)); 2], "nothing before it is known");
            log.truncate(LogIndex(6));
            assert_eq!((log.start(), log.last_index(), log.last_term()), (start, LogIndex(5), Term(3)));
        }
    }

    #[test]
    fn a_truncation_below_the_held_entries_leaves_a_log_that_can_be_appended_to() {
        let mut log = log(&[1, 1, 2, 3]);
        log.forget(LogIndex(3), 0);
        assert_eq!(log.first_held(), LogIndex(4));
        log.truncate(LogIndex(2));
        assert_eq!((log.last_index(), log.last_term(), log.entries_bytes()), (LogIndex(1), Term(1), 0));
        log.append(entry(2, 5));
        assert_eq!((log.get(LogIndex(1)), log.term(LogIndex(2))), (None, Some(Term(5))));
    }

    #[test]
    fn a_slice_is_cut_at_its_bytes_and_one_larger_entry_comes_alone() {
        let log = log(&[1, 1, 1, 1]);
        assert_eq!(log.slice(LogIndex(2), 64), [entry(2, 1), entry(3, 1)]);
        assert_eq!(log.slice(LogIndex(2), 1), [entry(2, 1)]);
        assert_eq!(log.slice(LogIndex(5), 64), []);
    }
}
