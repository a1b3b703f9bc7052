//! Builds the log from its batches, in the order of writing, and keeps what a start needs. Pure.
//!
//! Lost log records are still entries, because their index and term are known. Records that a later batch replaced no
//! longer matter. Mostly, that batch has a later term. Then the replaced entries were never committed. If the batch has
//! the same term, consensus had *cut* the log before the missing entries, and begun to fetch them again. The cut may
//! have removed entries that a leader counts as acknowledged.

use std::collections::VecDeque;
use std::sync::Arc;

use raftkv_api::protobuf::trim_of_envelope;
use raftkv_base::{Entry, EntryId, EntryKind, LogIndex, Members, Revision};

use super::map::{DamagedBatch, LogMap, LogOrigin};
use super::salvage::{Lost, Salvaged};
use super::walk::WalkedBatch;

/// The log so far. It keeps the terms, the membership entries, a sparse index, and the last entries up to a limit.
pub(crate) struct Replay {
    pub map: LogMap,
    /// Ascending, without lost entries.
    pub members: Vec<(LogIndex, Arc<Members>)>,
    /// The last entries. They are consecutive, and come after the last lost one.
    pub entries: VecDeque<Entry>,
    pub batches: u64,
    pub records: u64,
    /// The last incarnation that wrote a batch over a missing entry in the same term; 0 if none did. Such a batch shows
    /// that the log was cut before the missing entry.
    pub cut_in: u32,
    /// The largest trim of the history that the log asks for, and its entry.
    trim: Option<(Revision, LogIndex)>,
    /// Whole batches that contain placeholders.
    replaced: Vec<u64>,
    entries_bytes: usize,
    entries_bytes_max: usize,
}

/// An entry that can't be at its position in the log, and the reason.
pub(crate) struct BadEntry {
    pub index: LogIndex,
    pub what: String,
}

impl Replay {
    pub fn new(origin: LogOrigin, entries_bytes_max: usize) -> Replay {
        Replay {
            map: LogMap::new(origin),
            members: Vec::new(),
            entries: VecDeque::new(),
            batches: 0,
            records: 0,
            cut_in: 0,
            trim: None,
            replaced: Vec::new(),
            entries_bytes: 0,
            entries_bytes_max,
        }
    }

    /// Adds the next batch. After an error, nothing more may be read.
    pub fn take(&mut self, batch: WalkedBatch) -> Result<(), BadEntry> {
        let WalkedBatch { location, written, previous, records, is_whole } = batch;
        let run = &written.run;
        if location.batch < self.map.origin().counted_from {
            self.map.pass(location, written);
            if !is_whole {
                // Nobody needs the lost records, so the batch can be made whole again.
                let lost = records.into_iter().filter_map(Salvaged::lost).collect();
                let (live_after, live_until) = (LogIndex::ZERO, LogIndex::ZERO);
                self.map.note_damage(DamagedBatch { location, written, previous, lost, live_after, live_until });
            }
            return Ok(());
        }
        self.map.check(run.first, run.term).map_err(|what| BadEntry { index: run.first, what })?;
        self.drop_from(run.first);
        if self.map.is_cut_by(run) {
            self.cut_in = written.incarnation;
        }
        self.map.push(run);
        self.map.locate(location, written);
        self.batches += 1;
        self.records += records.len() as u64;
        let mut lost = Vec::new();
        for record in records {
            match record {
                Salvaged::Intact(record) => match (record.index, record.entry(run)) {
                    (_, Some(entry)) => self.push(entry)?,
                    (index, None) => lost.push(self.gap(Lost::placeholder(index))),
                },
                Salvaged::Lost(record) => lost.push(self.gap(record)),
            }
        }
        if !is_whole || !lost.is_empty() {
            self.replaced.extend(is_whole.then_some(location.batch));
            let (live_after, live_until) = (LogIndex::ZERO, run.last().next());
            self.map.note_damage(DamagedBatch { location, written, previous, lost, live_after, live_until });
        }
        Ok(())
    }

    /// Call this after the last batch. Placeholders in place of replaced entries are no damage.
    pub fn end(&mut self) {
        for batch in self.replaced.drain(..) {
            if self.map.damaged().get(&batch).is_some_and(|batch| batch.live().next().is_none()) {
                self.map.forget_damage(batch);
            }
        }
    }

    /// The log trims the history up to this revision, unless a later leader replaces that entry.
    pub fn trimmed_revision(&self) -> Revision {
        self.trim.map_or(Revision::ZERO, |(oldest, _)| oldest)
    }

    /// Lets the log begin after `last`, on disk at `origin`.
    pub fn begin_after(&mut self, last: EntryId, origin: LogOrigin) {
        self.map.begin_after(last, origin);
        let dropped = self.entries.partition_point(|entry| entry.index <= last.index);
        self.entries_bytes -= self.entries.drain(..dropped).map(|entry| entry.cost_bytes()).sum::<usize>();
    }

    /// Replaces the whole log by an empty one that begins at `origin`.
    pub fn begin_anew(&mut self, origin: LogOrigin) {
        self.map.begin_anew(origin);
        self.members.clear();
        self.trim = None;
        self.entries.clear();
        self.entries_bytes = 0;
    }

    fn push(&mut self, entry: Entry) -> Result<(), BadEntry> {
        if entry.kind == EntryKind::Members {
            let members = Members::decode(&entry.data).map_err(|what| BadEntry { index: entry.index, what })?;
            self.members.push((entry.index, Arc::new(members)));
        }
        if entry.kind == EntryKind::Commands {
            self.trim = self.trim.max(trim_of_envelope(&entry.data).map(|oldest| (oldest, entry.index)));
        }
        self.entries_bytes += entry.cost_bytes();
        self.entries.push_back(entry);
        while self.entries_bytes > self.entries_bytes_max {
            let first = self.entries.pop_front().expect("bytes are those of entries");
            self.entries_bytes -= first.cost_bytes();
        }
        Ok(())
    }

    /// Empties the list of entries in memory, because it must begin after the lost one.
    fn gap(&mut self, lost: Lost) -> Lost {
        self.entries.clear();
        self.entries_bytes = 0;
        lost
    }

    fn drop_from(&mut self, index: LogIndex) {
        let kept = self.entries.partition_point(|entry| entry.index < index);
        for dropped in self.entries.drain(kept..) {
            self.entries_bytes -= dropped.cost_bytes();
        }
        self.trim.take_if(|(_, at)| *at >= index);
        self.members.truncate(self.members.partition_point(|(at, _)| *at < index));
    }
}
