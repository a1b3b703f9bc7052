//! The names of snapshot files. Pure.
//!
//! ```text
//! <index of the last entry>-<its term>.snap                         all numbers with 16 hex digits
//! <index of the last entry>-<its term>-<first batch that counts>.snap
//! ```
//!
//! If both copies of a file's head are damaged, a start makes the head again from the name and the log (see `remake`). The
//! third number is there only if the log had begun anew: a snapshot had replaced it, and the first segment still has
//! batches of the old log, which don't count.
//!
//! The first programs with format 3 wrote only the index. A start gives such a file its new name.

use raftkv_base::{EntryId, LogIndex, Term};

use super::SNAPSHOT_DIR;
use super::format::Head;

const ENDING: &str = ".snap";

pub(super) fn snapshot_name(head: &Head) -> String {
    let EntryId { index, term } = head.last;
    let began_anew = head.origin.counted_from != head.origin.batch;
    let counted_from = if began_anew { format!("-{:016x}", head.origin.counted_from) } else { String::new() };
    format!("{SNAPSHOT_DIR}/{:016x}-{:016x}{counted_from}{ENDING}", index.0, term.0)
}

pub(super) fn parse_number(digits: &str) -> Option<u64> {
    let number = u64::from_str_radix(digits, 16).ok()?;
    (format!("{number:016x}") == digits).then_some(number)
}

/// The facts about a snapshot in its file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NamedSnapshot {
    pub index: LogIndex,
    /// `None`: the name has only the index.
    pub term: Option<Term>,
    /// The first batch that counts, if the log had begun anew.
    pub counted_from: Option<u64>,
}

impl NamedSnapshot {
    /// `None`: no snapshot has such a name.
    pub fn parse(file_name: &str) -> Option<NamedSnapshot> {
        let numbers = file_name.strip_suffix(ENDING)?.split('-').map(parse_number).collect::<Option<Vec<u64>>>()?;
        let (index, term, counted_from) = match numbers[..] {
            [index] => (index, None, None),
            [index, term] => (index, Some(term), None),
            [index, term, counted_from] => (index, Some(term), Some(counted_from)),
            _ => return None,
        };
        Some(NamedSnapshot { index: LogIndex(index), term: term.map(Term), counted_from })
    }

    /// Whether a snapshot that ends with this entry can have the name.
    pub fn fits(&self, last: EntryId) -> bool {
        self.index == last.index && self.term.is_none_or(|term| term == last.term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::map::LogOrigin;

    #[test]
    fn a_name_says_where_the_snapshot_ends_and_which_batches_count() {
        let last = EntryId { index: LogIndex(0x40b), term: Term(3) };
        let cases = [
            (1, None, "000000000000040b-0000000000000003.snap"),
            (0x1f, Some(0x1f), "000000000000040b-0000000000000003-000000000000001f.snap"),
        ];
        for (first, counted_from, name) in cases {
            let origin = LogOrigin { counted_from: first, ..LogOrigin::default() };
            let head = Head { last, origin, replaces_log: false, follows_another: false };
            assert_eq!(snapshot_name(&head), format!("{SNAPSHOT_DIR}/{name}"));
            let named = NamedSnapshot::parse(name).unwrap();
            assert_eq!(named, NamedSnapshot { index: last.index, term: Some(last.term), counted_from });
            assert!(named.fits(last) && !named.fits(EntryId { term: Term(2), ..last }));
        }
        let early = NamedSnapshot::parse("000000000000040b.snap").unwrap();
        assert_eq!(early, NamedSnapshot { index: last.index, term: None, counted_from: None });
        assert!(early.fits(last));
        for name in ["40b.snap", "000000000000040B.snap", "000000000000040b-3.snap", "000000000000040b-.snap", ".snap"]
        {
            assert_eq!(NamedSnapshot::parse(name), None, "{name}");
        }
        assert_eq!(NamedSnapshot::parse("000000000000040b-0000000000000003.seg"), None);
    }
}
