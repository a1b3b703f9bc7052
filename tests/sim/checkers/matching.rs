//! Log matching (Raft paper, figure 3): an entry with a given index and term is the same on all nodes, and so is the
//! entry before it. By induction, so are all earlier entries.
//!
//! The checker looks at every entry that a node hands to its disk, however the node got it. It keeps all entries that
//! ever existed.

use crate::prelude::*;

struct Known {
    before: Term,
    entry: Entry,
}

#[derive(Default)]
pub struct Matching {
    /// By index, which begins at 1. Each index has entries of a few terms.
    entries: Vec<Vec<Known>>,
}

impl Matching {
    /// `before` is the term of the previous entry in that node's log.
    pub fn on_entry(&mut self, entry: &Entry, before: Term) -> Verdict {
        let position = entry.index.0 as usize - 1;
        if self.entries.len() <= position {
            self.entries.resize_with(position + 1, Vec::new);
        }
        let Some(known) = self.entries[position].iter().find(|known| known.entry.term == entry.term) else {
            self.entries[position].push(Known { before, entry: entry.clone() });
            return Ok(());
        };
        ensure("log matching", known.before == before && known.entry == *entry, || {
            let describe = |before: Term, entry: &Entry| format!("after term {before} ({} bytes)", entry.data.len());
            let (first, second) = (describe(known.before, &known.entry), describe(before, entry));
            format!("entry {} of term {} exists twice: {first} and {second}", entry.index, entry.term)
        })
    }

    /// The highest index that any log has had.
    pub fn last_index(&self) -> LogIndex {
        LogIndex(self.entries.len() as u64)
    }

    /// All entries after `index` that ever existed.
    pub fn after(&self, index: LogIndex) -> impl Iterator<Item = &Entry> {
        self.entries.iter().skip(index.0 as usize).flatten().map(|known| &known.entry)
    }

    pub fn entry(&self, index: LogIndex, term: Term) -> Option<&Entry> {
        let known = self.entries.get((index.0 as usize).checked_sub(1)?)?;
        known.iter().map(|known| &known.entry).find(|entry| entry.term == term)
    }
}
