//! Where entries lie: the terms of the log, and a sparse index into its segments. The wal adds each batch once it is
//! durable. Readers on other threads share the map.
//!
//! The log on disk is a sequence of log records in the order of writing. If the index of a record is not the next one, the
//! record replaces all entries from its index on. A *point* stores the location of a batch and the lowest index in it. A
//! new batch removes all points whose index is not below its own lowest index. So points ascend in location and in index.
//!
//! To find entry *x*, a reader begins at the last point whose index is at most *x*. The batch at this point replaced
//! any older entry *x*, so the valid one can't lie before it. From there, the reader takes the entries with the right
//! index and term. By Raft's log matching property, these two identify the content.
//!
//! The map also knows the damaged batches: what they held, and which records are lost. A batch that replaces lost
//! records makes them *dead*: nobody needs their content any more. So the wal's appends alone tell the map which
//! entries are still missing.

use std::collections::BTreeMap;

use raftkv_base::{EntryId, LogIndex, Term, lowered};
use raftkv_raft::MissingEntry;

use super::record::{BatchSummary, EntryRange};
use super::salvage::Lost;
use super::segment::FIRST_SEQUENCE;

/// The distance between two points. Each point takes 40 bytes of memory.
const POINT_BYTES: u64 = 256 * 1024;

/// The location of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchLocation {
    pub segment: u64,
    pub offset: u64,
    pub batch: u64,
    /// The size in the segment, in bytes.
    pub extent: u64,
}

/// A damaged batch.
#[derive(Clone, Debug)]
pub(crate) struct DamagedBatch {
    pub location: BatchLocation,
    pub written: BatchSummary,
    /// The batch before it, as described in this batch's header.
    pub previous: Option<BatchSummary>,
    /// The lost records, ascending.
    pub lost: Vec<Lost>,
    /// Records up to this index are dead, because the log begins after them.
    pub live_after: LogIndex,
    /// Records from this index on are dead, because a later batch replaced them.
    pub live_until: LogIndex,
}

impl DamagedBatch {
    pub fn live(&self) -> impl Iterator<Item = &Lost> {
        self.lost.iter().filter(|lost| self.is_live(lost.index))
    }

    /// Whether the log still needs the record at `index`.
    pub fn is_live(&self, index: LogIndex) -> bool {
        self.live_after < index && index < self.live_until
    }

    /// Returns the batch with the `lost` records of a new read added. `None`: all of them were known.
    pub fn with_lost(&self, lost: Vec<Lost>) -> Option<DamagedBatch> {
        let mut all: BTreeMap<LogIndex, Lost> = lost.into_iter().map(|lost| (lost.index, lost)).collect();
        all.extend(self.lost.iter().map(|lost| (lost.index, *lost)));
        let is_more = all.len() > self.lost.len();
        is_more.then(|| DamagedBatch { lost: all.into_values().collect(), ..self.clone() })
    }
}

/// Where the log begins on disk, and what was before. The default is the beginning of a new log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogOrigin {
    /// The first segment.
    pub segment: u64,
    /// The number of its first batch.
    pub batch: u64,
    /// The batch before it.
    pub previous: Option<BatchSummary>,
    /// The last entry before it.
    pub entry: EntryId,
    /// Batches before this number belong to an old log, which a snapshot has replaced.
    pub counted_from: u64,
}

impl Default for LogOrigin {
    fn default() -> LogOrigin {
        LogOrigin { segment: FIRST_SEQUENCE, batch: 1, previous: None, entry: EntryId::default(), counted_from: 1 }
    }
}

/// The beginning of a segment in the log.
#[derive(Clone, Copy, Debug)]
struct Beginning {
    origin: LogOrigin,
    /// The bytes of all batches before it, as [`LogMap::bytes_written`] counts them.
    bytes_before: u64,
}

#[derive(Clone, Copy, Debug)]
struct Point {
    location: BatchLocation,
    lowest: LogIndex,
}

#[derive(Clone, Debug)]
pub(crate) struct LogMap {
    origin: LogOrigin,
    /// One for each segment with a batch, ascending.
    beginnings: Vec<Beginning>,
    points: Vec<Point>,
    /// The first index and the term of each run, ascending in both. The first run begins with the last entry before the
    /// log.
    term_runs: Vec<(LogIndex, Term)>,
    last: LogIndex,
    /// The last entry after `tail`.
    end: EntryId,
    /// The last batch.
    tail: Option<(BatchLocation, BatchSummary)>,
    bytes_since_point: u64,
    bytes_written: u64,
    /// By batch number.
    damaged: BTreeMap<u64, DamagedBatch>,
    has_given_up: bool,
}

/// Everything that a reader needs to fetch entries without a lock on the map.
pub(crate) struct ReadPlan {
    pub start: BatchLocation,
    /// The last durable batch. A reader must not look at anything after it.
    pub tail: BatchLocation,
    pub lo: LogIndex,
    pub hi: LogIndex,
    term_runs: Vec<(LogIndex, Term)>,
    /// Batches that must be read record by record.
    pub damaged: BTreeMap<u64, DamagedBatch>,
}

impl ReadPlan {
    /// The term of the entry at `index`, which must be within `lo..=hi`.
    pub fn term(&self, index: LogIndex) -> Term {
        term_in(&self.term_runs, index)
    }
}

/// Returns term 0 before the first run, where the terms are unknown.
fn term_in(runs: &[(LogIndex, Term)], index: LogIndex) -> Term {
    match runs.partition_point(|(first, _)| *first <= index) {
        0 => Term::ZERO,
        n => runs[n - 1].1,
    }
}

impl LogMap {
    /// A log without entries after `origin`.
    pub fn new(origin: LogOrigin) -> LogMap {
        LogMap {
            origin,
            beginnings: Vec::new(),
            points: Vec::new(),
            term_runs: vec![(origin.entry.index, origin.entry.term)],
            last: origin.entry.index,
            end: origin.entry,
            tail: None,
            bytes_since_point: 0,
            bytes_written: 0,
            damaged: BTreeMap::new(),
            has_given_up: false,
        }
    }

    pub fn origin(&self) -> LogOrigin {
        self.origin
    }

    /// The last entry before the log.
    pub fn start(&self) -> EntryId {
        let (index, term) = self.term_runs[0];
        EntryId { index, term }
    }

    pub fn last(&self) -> LogIndex {
        self.last
    }

    pub fn last_term(&self) -> Term {
        self.term(self.last)
    }

    /// The runs after [`LogMap::start`].
    pub fn term_runs(&self) -> &[(LogIndex, Term)] {
        &self.term_runs[1..]
    }

    fn term(&self, index: LogIndex) -> Term {
        term_in(&self.term_runs, index)
    }

    /// The size of all batches in their segments.
    pub fn bytes(&self) -> u64 {
        self.bytes_written - self.beginnings.first().map_or(self.bytes_written, |first| first.bytes_before)
    }

    /// The size of all batches that this map has ever had, also of those that the log has dropped.
    pub fn bytes_written(&self) -> u64 {
        self.bytes_written
    }

    /// The part of [`LogMap::bytes_written`] before `segment`.
    pub fn bytes_written_before(&self, segment: u64) -> u64 {
        let is_it = |beginning: &&Beginning| beginning.origin.segment >= segment;
        self.beginnings.iter().find(is_it).map_or(self.bytes_written, |beginning| beginning.bytes_before)
    }

    /// Whether the log is durable up to this entry.
    pub fn holds(&self, id: EntryId) -> bool {
        (self.start().index..=self.last).contains(&id.index) && self.term(id.index) == id.term
    }

    pub fn tail(&self) -> Option<(BatchLocation, BatchSummary)> {
        self.tail
    }

    /// Whether entries from `first` on, of `term`, may follow or replace the entries of the log. An error says why not.
    pub fn check(&self, first: LogIndex, term: Term) -> Result<(), String> {
        if first == LogIndex::ZERO || first.prev() > self.last {
            return Err(format!("entry {first} does not follow entry {}", self.last));
        }
        let before = self.term(first.prev());
        if term < before || term == Term::ZERO {
            return Err(format!("entry {first} has term {term}, but the entry before it has term {before}"));
        }
        Ok(())
    }

    /// Adds entries of one term, which [`LogMap::check`] has accepted.
    pub fn push(&mut self, run: &EntryRange) {
        let kept = self.term_runs.partition_point(|(first, _)| *first < run.first);
        self.term_runs.truncate(kept);
        if kept == 0 {
            // These entries replace some from before the origin. The term of the entry before them is unknown.
            let term = self.origin.entry.term.min(run.term);
            self.term_runs.push((run.first.prev(), term));
        }
        if self.term_runs.last().is_none_or(|(_, term)| *term != run.term) {
            self.term_runs.push((run.first, run.term));
        }
        self.last = run.last();
        self.give_up(run.first);
    }

    /// Declares lost records dead from index `from` on.
    pub fn give_up(&mut self, from: LogIndex) {
        for damaged in self.damaged.values_mut() {
            let before = damaged.live().count();
            damaged.live_until = damaged.live_until.min(from);
            self.has_given_up |= damaged.live().count() < before;
        }
    }

    /// Whether a damaged batch needs fewer entries than at the last call of this function.
    pub fn take_given_up(&mut self) -> bool {
        std::mem::take(&mut self.has_given_up)
    }

    /// Whether `run`, which is not in the map yet, replaces a missing entry in the same term.
    pub fn is_cut_by(&self, run: &EntryRange) -> bool {
        let lost = |batch: &DamagedBatch| batch.live().any(|lost| lost.index >= run.first);
        self.damaged.values().any(|batch| batch.written.run.term == run.term && lost(batch))
    }

    /// Sets the location of the run that was added last.
    pub fn locate(&mut self, location: BatchLocation, written: BatchSummary) {
        let lowest = written.run.first;
        let kept = self.points.partition_point(|point| point.lowest < lowest);
        let replaces = kept < self.points.len();
        self.points.truncate(kept);
        let new_segment = self.extend(&location, written, location.batch);
        self.end = EntryId { index: written.run.last(), term: written.run.term };
        self.bytes_since_point += location.extent;
        if replaces || new_segment || self.points.is_empty() || self.bytes_since_point >= lowered!(POINT_BYTES) {
            self.points.push(Point { location, lowest });
            self.bytes_since_point = 0;
        }
    }

    /// Adds a batch of an old log, which a snapshot has replaced.
    pub fn pass(&mut self, location: BatchLocation, written: BatchSummary) {
        self.extend(&location, written, self.origin.counted_from);
    }

    /// Takes note of the next batch on disk. Returns whether it begins a segment.
    fn extend(&mut self, location: &BatchLocation, written: BatchSummary, counted_from: u64) -> bool {
        let new_segment = self.tail.is_none_or(|(tail, _)| tail.segment != location.segment);
        if new_segment {
            let previous = self.tail.map_or(self.origin.previous, |(_, tail)| Some(tail));
            let (segment, batch, entry) = (location.segment, location.batch, self.end);
            let origin = LogOrigin { segment, batch, previous, entry, counted_from };
            self.beginnings.push(Beginning { origin, bytes_before: self.bytes_written });
        }
        self.bytes_written += location.extent;
        self.tail = Some((*location, written));
        new_segment
    }

    /// Plans to read `lo..=hi`, up to the log's end or the first missing entry. `None`: not even `lo` can be read.
    pub fn plan(&self, lo: LogIndex, hi: LogIndex) -> Option<ReadPlan> {
        let lo = lo.max(self.start().index.next());
        let live = self.damaged.values().flat_map(DamagedBatch::live);
        let missing = live.map(|lost| lost.index).filter(|index| *index >= lo).min();
        let hi = hi.min(self.last).min(missing.map_or(LogIndex(u64::MAX), LogIndex::prev));
        if lo > hi {
            return None;
        }
        let point = self.points.partition_point(|point| point.lowest <= lo).checked_sub(1)?;
        let runs = self.term_runs.partition_point(|(first, _)| *first <= lo).saturating_sub(1);
        let term_runs = self.term_runs[runs..].iter().take_while(|(first, _)| *first <= hi).copied().collect();
        let (tail, _) = self.tail?;
        let start = self.points[point].location;
        let damaged = self.damaged.range(start.batch..).map(|(number, batch)| (*number, batch.clone())).collect();
        Some(ReadPlan { start, tail, lo, hi, term_runs, damaged })
    }

    // ---- the beginning of the log --------------------------------------------------------------------------

    /// The beginning of the last segment from which on a reader finds all entries after `index`.
    pub fn origin_after(&self, index: LogIndex) -> LogOrigin {
        let found = self.points.iter().rfind(|point| point.lowest <= index.next());
        let is_before =
            |beginning: &&Beginning| found.is_some_and(|point| beginning.origin.segment <= point.location.segment);
        self.beginnings.iter().rfind(is_before).map_or(self.origin, |beginning| beginning.origin)
    }

    /// The location at which a log begins that replaces this one and follows `last`.
    pub fn origin_anew(&self, last: EntryId) -> LogOrigin {
        let origin = self.beginnings.last().map_or(self.origin, |beginning| beginning.origin);
        let counted_from = self.tail.map_or(origin.batch, |(tail, _)| tail.batch + 1);
        LogOrigin { entry: last, counted_from, ..origin }
    }

    /// Replaces the whole log by an empty one that begins at `origin`, which [`LogMap::origin_anew`] has returned.
    pub fn begin_anew(&mut self, origin: LogOrigin) {
        self.beginnings.retain(|beginning| beginning.origin.segment == origin.segment);
        self.beginnings.iter_mut().for_each(|beginning| beginning.origin = origin);
        self.origin = origin;
        self.points.clear();
        self.term_runs = vec![(origin.entry.index, origin.entry.term)];
        (self.last, self.end) = (origin.entry.index, origin.entry);
        self.damaged.retain(|_, batch| batch.location.segment == origin.segment);
        self.give_up(LogIndex::ZERO);
    }

    /// Lets the log begin after `last`, on disk at `origin`. Nobody needs the segments before it any more.
    pub fn begin_after(&mut self, last: EntryId, origin: LogOrigin) {
        self.origin = origin;
        let first = origin.segment;
        self.beginnings.retain(|beginning| beginning.origin.segment >= first);
        self.points.retain(|point| point.location.segment >= first);
        let before = self.term_runs.partition_point(|(index, _)| *index <= last.index);
        self.term_runs.splice(..before, [(last.index, last.term)]);
        self.damaged.retain(|_, batch| batch.location.segment >= first);
        for batch in self.damaged.values_mut() {
            let live = batch.live().count();
            batch.live_after = batch.live_after.max(last.index);
            self.has_given_up |= batch.live().count() < live;
        }
    }

    // ---- damage --------------------------------------------------------------------------------------------

    /// Notes a damaged batch: the one that was added last, or an earlier one whose `live_until` is known.
    pub fn note_damage(&mut self, batch: DamagedBatch) {
        self.damaged.insert(batch.location.batch, batch);
    }

    pub fn damaged(&self) -> &BTreeMap<u64, DamagedBatch> {
        &self.damaged
    }

    /// Returns the index from which on the log has replaced the entries of an older batch. Where the log still has the
    /// batch's term, it also has the batch's content, by Raft's log matching property.
    pub fn live_until(&self, run: &EntryRange) -> LogIndex {
        let replaced = |index: &LogIndex| *index > self.last || self.term(*index) != run.term;
        (run.first.0..=run.last().0).map(LogIndex).find(replaced).unwrap_or(run.last().next())
    }

    /// Removes a batch from the damaged ones, because it is whole again, or has lost only dead records.
    pub fn forget_damage(&mut self, batch: u64) {
        self.damaged.remove(&batch);
    }

    /// Lost entries that the log still needs, ascending.
    pub fn missing(&self) -> Vec<MissingEntry> {
        let of = |batch: &DamagedBatch| {
            let term = batch.written.run.term;
            let entry =
                |lost: &Lost| MissingEntry { index: lost.index, term, checksum: lost.header.map(|h| h.checksum) };
            batch.live().map(entry).collect::<Vec<_>>()
        };
        let mut missing: Vec<MissingEntry> = self.damaged.values().flat_map(of).collect();
        missing.sort_by_key(|entry| entry.index);
        missing.dedup_by_key(|entry| entry.index);
        missing
    }
}
