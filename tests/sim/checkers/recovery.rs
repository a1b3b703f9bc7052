//! Each start finds everything that was durable, and nothing that was not written. Damage excuses only the entries that it has hit
//! (`disk_record`).
//!
//! A node that has lost acknowledged entries must know it. Otherwise it could vote for a candidate that lacks a committed entry.

use raftkv_raft::Recovered;

use super::commit::Commit;
use super::durable::{Shadow, replace_from, term_at};
use super::matching::Matching;
use crate::prelude::*;

const PROPERTY: &str = "a start finds what was durable";
const SUSPECT: &str = "a node that has lost entries is suspect";

/// The result of a start.
pub struct Start<'a> {
    pub id: NodeId,
    pub recovered: &'a Recovered,
    /// The term of each index from 1 on.
    pub log: &'a [Term],
    /// Whether any damage has ever hit the directory.
    pub is_damaged: bool,
}

impl Start<'_> {
    pub fn check(&self, shadow: &mut Shadow, commit: &Commit) -> Verdict {
        let Start { id, recovered, .. } = *self;
        let (before, found) = (shadow.hard_state, recovered.hard_state);
        let vote_kept = found.term > before.term || before.vote.is_none() || found.vote == before.vote;
        ensure(PROPERTY, found.term >= before.term && vote_kept, || {
            format!("node {id} had {before:?} on its disk, and its start finds {found:?}")
        })?;
        let may_lack_state = shadow.disk.has_damaged_snapshot() || shadow.disk.has_dropped_snapshots;
        ensure(PROPERTY, !recovered.lacks_state() || may_lack_state, || {
            format!("node {id} finds no state, although no damage has hit its snapshots")
        })?;
        ensure("only damage makes a node suspect", !recovered.damage.suspect || self.is_damaged, || {
            format!("node {id} has an intact disk, and finds {:?}", recovered.damage)
        })?;
        self.check_missing(shadow)?;
        if !self.is_complete(shadow) {
            self.check_lost_end(shadow, commit)?;
        }
        shadow.forgotten.take_if(|(index, term)| term_at(self.log, *index) == Some(*term));
        ensure(SUSPECT, shadow.forgotten.is_none() || self.doubts_end(), || {
            let forgotten = shadow.forgotten;
            format!("node {id} still lacks the committed entry {forgotten:?}, and finds {:?}", recovered.damage)
        })
    }

    /// Compares recovered entries with those that were written.
    pub fn check_content(&self, entries: &[Entry], matching: &Matching) -> Verdict {
        let written = |index| matching.entry(index, term_at(self.log, index)?);
        let changed = entries.iter().find(|entry| written(entry.index) != Some(entry));
        ensure(PROPERTY, changed.is_none(), || format!("node {} finds {changed:?}, which it never wrote", self.id))
    }

    /// Reads and compares the entries that the start has left on the disk. `read` returns the entries of a range, up to a missing one.
    pub fn check_older_content(&self, read: impl Fn(LogIndex, LogIndex) -> Vec<Entry>, matching: &Matching) -> Verdict {
        let Recovered { log, damage, .. } = self.recovered;
        let last = log.entries.first().map_or(log.last_index, |entry| entry.index.prev());
        let mut next = log.start.index.next();
        while next <= last {
            let entries = read(next, last);
            let is_accounted_for = !entries.is_empty() || damage.missing.iter().any(|missing| missing.index == next);
            ensure(PROPERTY, is_accounted_for, || {
                format!("node {} can't read entry {next}, and does not report it as missing", self.id)
            })?;
            self.check_content(&entries, matching)?;
            next = entries.last().map_or(next, |entry| entry.index).next();
        }
        Ok(())
    }

    fn check_missing(&self, shadow: &Shadow) -> Verdict {
        let (id, damage) = (self.id, &self.recovered.damage);
        if damage.missing.is_empty() {
            return Ok(());
        }
        ensure(SUSPECT, damage.suspect, || format!("node {id} finds {damage:?}"))?;
        // Beside damage, a torn write can look like a damaged batch. Its entries were never durable.
        let mut durable = damage.missing.iter().filter(|lost| term_at(&shadow.durable, lost.index) == Some(lost.term));
        let intact = durable.find(|lost| !shadow.disk.may_lack(lost.index, lost.term));
        ensure(PROPERTY, intact.is_none(), || format!("node {id} lacks {intact:?}; its faults: {:?}", shadow.disk))?;
        excuse(PROPERTY)
    }

    /// Writes that were unfinished when the process ended may be there as well, at least in part.
    fn is_complete(&self, shadow: &Shadow) -> bool {
        let mut state = shadow.durable.clone();
        state == self.log
            || shadow.pending.iter().any(|(index, term)| {
                replace_from(&mut state, *index, *term);
                state == self.log
            })
    }

    /// The entries that a lost batch had replaced may be back, so the log need not be a prefix of the durable one.
    fn check_lost_end(&self, shadow: &mut Shadow, commit: &Commit) -> Verdict {
        let common = self.log.iter().zip(&shadow.durable).take_while(|(found, durable)| found == durable).count();
        let lost: Vec<_> = (1..).map(LogIndex).zip(shadow.durable.iter().copied()).skip(common).collect();
        let describe = || {
            let (id, durable, unfinished) = (self.id, shadow.durable.len(), shadow.pending.len());
            let had = format!("node {id} had {durable} durable entries and {unfinished} unfinished ones");
            let finds = format!("it finds {}, of which {common} are unchanged", self.log.len());
            format!("{had}; {finds}, and {:?}; its faults: {:?}", self.recovered.damage, shadow.disk)
        };
        let are_all_hit = !lost.is_empty() && lost.iter().all(|(index, term)| shadow.disk.may_lack(*index, *term));
        ensure(PROPERTY, are_all_hit, describe)?;
        excuse(PROPERTY)?;
        if shadow.disk.may_lose_silently && !self.doubts_end() {
            return excuse(SUSPECT);
        }
        ensure(SUSPECT, self.doubts_end(), describe)?;
        let committed = lost.into_iter().rfind(|(index, term)| commit.term(*index) == Some(*term));
        shadow.forgotten = shadow.forgotten.max(committed);
        Ok(())
    }

    fn doubts_end(&self) -> bool {
        self.recovered.damage.suspect && self.recovered.damage.end_uncertain
    }
}

/// Consensus has ended its suspicion, and wants to remove the suspect file.
pub fn on_suspect_file_removed(id: NodeId, shadow: &mut Shadow) -> Verdict {
    let Some((index, term)) = shadow.forgotten.take() else { return Ok(()) };
    ensure(SUSPECT, term_at(&shadow.durable, index) == Some(term), || {
        format!("node {id} removes its mark of damage before it has the committed entry {index} again")
    })
}
