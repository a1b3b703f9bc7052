//! The content of each segment of the log, in the order of writing.

use std::collections::BTreeMap;
use std::io;
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use raftkv_base::{Entry, EntryId, EntryKind, LogIndex};

use crate::disk::Disk;
use crate::error::{Damage, OpenError};
use crate::snapshot::{FoundSnapshots, segments_on_disk};
use crate::wal::map::{DamagedBatch, LogMap, LogOrigin};
use crate::wal::record::RecordKind;
use crate::wal::repair;
use crate::wal::salvage::Salvaged;
use crate::wal::scan::{read_head, rest_is_zero};
use crate::wal::segment::{SEGMENT_HEADER_BYTES, Segment, segment_name};
use crate::wal::walk::{LogEnd, Walk, WalkStep, WalkedBatch};
use crate::wal::window::Window;

/// A segment file.
#[derive(Clone, Debug, Default)]
pub struct InspectedSegment {
    /// Relative to the data directory.
    pub name: String,
    /// The size of the file.
    pub bytes: u64,
    /// How far its batches reach.
    pub used_bytes: u64,
    pub batches: u64,
    /// The first and the last entry that were written. `None`: there is none, or a snapshot has replaced all of them.
    pub entries: Option<(EntryId, EntryId)>,
    pub state: SegmentState,
    /// Where to begin to read it.
    origin: Option<LogOrigin>,
    lowest: LogIndex,
    highest: LogIndex,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SegmentState {
    /// Its entries are unknown, because it is damaged.
    #[default]
    Unreadable,
    InLog,
    /// A snapshot replaces it, and the next start removes it.
    BeforeLog,
    /// It waits for its first batch.
    Unused,
}

/// An entry in a segment.
#[derive(Clone, Debug)]
pub struct InspectedEntry<'a> {
    /// The name of the segment.
    pub file: &'a str,
    pub id: EntryId,
    /// `None`: the entry is lost.
    pub content: Option<(EntryKind, Bytes)>,
    /// Another entry has replaced it in the log.
    pub is_replaced: bool,
}

/// All segments, by their sequence numbers.
#[derive(Debug, Default)]
pub struct Segments {
    rows: BTreeMap<u64, InspectedSegment>,
    /// The first segment of the log.
    first: u64,
    /// Batches before this number belong to an old log, which a snapshot has replaced.
    counted_from: u64,
    /// The entries on which a cluster agrees about itself: its members and its feature level. Ascending.
    agreed: Vec<Entry>,
    /// Knows which entries count. `None`: the log can't be read to its end.
    map: Option<LogMap>,
}

impl Segments {
    pub(super) fn list(disk: &dyn Disk) -> io::Result<Segments> {
        let mut segments = Segments::default();
        for sequence in segments_on_disk(disk)? {
            let name = segment_name(sequence);
            let bytes = disk.open(&name)?.len()?;
            segments.rows.insert(sequence, InspectedSegment { name, bytes, ..InspectedSegment::default() });
        }
        Ok(segments)
    }

    pub fn iter(&self) -> impl Iterator<Item = &InspectedSegment> {
        self.rows.values()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The size of all files.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes_before(u64::MAX)
    }

    pub(super) fn bytes_before(&self, sequence: u64) -> u64 {
        self.rows.range(..sequence).map(|(_, row)| row.bytes).sum()
    }

    pub(super) fn set_map(&mut self, map: LogMap) {
        self.map = Some(map);
    }

    /// The log certainly ends in segment `active`. The later segments hold no batch, even if they are damaged.
    pub(super) fn set_unused_after(&mut self, active: u64) {
        self.rows.range_mut(active + 1..).for_each(|(_, row)| row.state = SegmentState::Unused);
    }

    /// The log is read from the oldest of `snapshots` on. Forgets an earlier attempt.
    pub(super) fn begin(&mut self, snapshots: &FoundSnapshots) {
        self.first = snapshots.first_segment();
        self.counted_from = snapshots.origin().1.counted_from;
        self.forget();
    }

    /// Adds the next batch.
    pub(super) fn note(&mut self, batch: &WalkedBatch) {
        let WalkedBatch { location, written, previous, records, .. } = batch;
        let Some(row) = self.rows.get_mut(&location.segment) else { return };
        let run = &written.run;
        let origin = LogOrigin {
            segment: location.segment,
            batch: location.batch,
            previous: *previous,
            counted_from: location.batch,
            ..LogOrigin::default()
        };
        row.origin.get_or_insert(origin);
        row.state = SegmentState::InLog;
        row.lowest = if row.batches == 0 { run.first } else { row.lowest.min(run.first) };
        row.highest = row.highest.max(run.last());
        row.batches += 1;
        row.used_bytes = location.offset + location.extent;
        if location.batch < self.counted_from {
            return;
        }
        let id = |index| EntryId { index, term: run.term };
        let first = row.entries.map_or(id(run.first), |(first, _)| first);
        row.entries = Some((first, id(run.last())));
        self.agreed.truncate(self.agreed.partition_point(|entry| entry.index < run.first));
        self.agreed.extend(records.iter().filter_map(|record| match record {
            Salvaged::Intact(record)
                if matches!(record.kind, RecordKind::Entry(EntryKind::Members | EntryKind::Level)) =>
            {
                record.clone().entry(run)
            }
            _ => None,
        }));
    }

    /// The data of the last entry of this kind after entry `after`.
    pub(super) fn last_of(&self, kind: EntryKind, after: LogIndex) -> Option<Bytes> {
        let found = self.agreed.iter().rfind(|entry| entry.kind == kind && entry.index > after);
        found.map(|entry| entry.data.clone())
    }

    /// Reads the segments that a start does not read, because they lie before the log, or are not used yet.
    pub(super) fn read_others(&mut self, disk: &Arc<dyn Disk>) -> Result<(), OpenError> {
        self.read_unread(disk)?;
        let before_log = self.rows.range_mut(..self.first).map(|(_, row)| row);
        before_log.filter(|row| row.batches > 0).for_each(|row| row.state = SegmentState::BeforeLog);
        Ok(())
    }

    /// Reads all segments, past damage that ends a start. Returns all damage.
    pub(super) fn read_all(&mut self, disk: &Arc<dyn Disk>) -> Result<Vec<Damage>, OpenError> {
        self.forget();
        self.read_unread(disk)
    }

    fn forget(&mut self) {
        self.agreed.clear();
        for row in self.rows.values_mut() {
            let (name, bytes) = (std::mem::take(&mut row.name), row.bytes);
            *row = InspectedSegment { name, bytes, ..InspectedSegment::default() };
        }
    }

    fn read_unread(&mut self, disk: &Arc<dyn Disk>) -> Result<Vec<Damage>, OpenError> {
        let mut damage = Vec::new();
        let unread: Vec<u64> = self.unread_from(0).collect();
        for sequence in unread {
            if self.rows[&sequence].batches == 0
                && let Err(error) = self.read_from(disk, sequence, &mut damage)
            {
                damage.push(error.damage()?);
            }
        }
        Ok(damage)
    }

    fn unread_from(&self, first: u64) -> impl Iterator<Item = u64> {
        self.rows.range(first..).filter(|(_, row)| row.state == SegmentState::Unreadable).map(|(sequence, _)| *sequence)
    }

    /// Reads segment `first` and those that follow it without a gap, until the first one that is known.
    fn read_from(&mut self, disk: &Arc<dyn Disk>, first: u64, damage: &mut Vec<Damage>) -> Result<(), OpenError> {
        let mut window = Window::new(Segment::open(&**disk, first)?, u64::MAX);
        let head = read_head(&mut window, SEGMENT_HEADER_BYTES)?;
        if head.is_none() && rest_is_zero(&mut window, SEGMENT_HEADER_BYTES)? {
            self.rows.entry(first).or_default().state = SegmentState::Unused;
            return Ok(());
        }
        let (batch, previous) = head.map_or((0, None), |head| (head.tag.batch, head.header.previous));
        let origin = LogOrigin { segment: first, batch, previous, counted_from: batch, ..LogOrigin::default() };
        let unread = (first..).zip(self.unread_from(first)).take_while(|(expected, found)| expected == found);
        let last = unread.last().map_or(first, |(last, _)| last);
        let mut walk = Walk::new(disk.clone(), origin, last, None);
        if head.is_none() {
            let what = "the segment's first batch is damaged, so its entries are unknown";
            damage.push(Damage::at(segment_name(first), SEGMENT_HEADER_BYTES, what));
            if !walk.skip_damage()? {
                return Ok(());
            }
        }
        loop {
            match walk.next() {
                Ok(WalkStep::Batch(batch)) => {
                    damage.extend(damage_of(&batch));
                    self.note(&batch);
                }
                Ok(WalkStep::End(LogEnd::Uncertain(corruption))) => {
                    damage.push(Damage::at(
                        segment_name(corruption.location.segment),
                        corruption.location.offset,
                        corruption.what,
                    ));
                    break;
                }
                Ok(WalkStep::End(_)) => break,
                Err(error) => {
                    damage.push(error.damage()?);
                    if !walk.skip_damage()? {
                        break;
                    }
                }
            }
        }
        damage.extend(damage_beside_batches(&walk));
        Ok(())
    }

    /// Passes on the entries with an index in `range`, in the order in which they were written, until `on_entry` returns
    /// `Break`. Leaves out those whose index is unknown.
    pub fn entries(
        &self,
        disk: &Arc<dyn Disk>,
        range: &RangeInclusive<LogIndex>,
        on_entry: &mut dyn FnMut(InspectedEntry<'_>) -> ControlFlow<()>,
    ) -> Result<(), OpenError> {
        for (sequence, row) in &self.rows {
            let overlaps = row.lowest <= *range.end() && *range.start() <= row.highest;
            let Some(origin) = row.origin.filter(|_| overlaps) else { continue };
            let last = (*sequence..).take_while(|sequence| self.rows.contains_key(sequence)).last();
            let mut walk = Walk::new(disk.clone(), origin, last.unwrap_or(*sequence), None);
            loop {
                let batch = match walk.next() {
                    Ok(WalkStep::Batch(batch)) if batch.location.segment == *sequence => batch,
                    Err(OpenError::Damaged(_)) if walk.skip_damage()? => continue,
                    Ok(_) | Err(OpenError::Damaged(_)) => break,
                    Err(error) => return Err(error),
                };
                if self.visit_entries(&row.name, batch, range, on_entry).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn visit_entries(
        &self,
        file: &str,
        batch: WalkedBatch,
        range: &RangeInclusive<LogIndex>,
        on_entry: &mut dyn FnMut(InspectedEntry<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let run = batch.written.run;
        let is_replaced =
            |id: EntryId| self.map.as_ref().is_some_and(|map| id.index > map.start().index && !map.holds(id));
        for record in batch.records {
            let (index, entry) = match record {
                Salvaged::Intact(record) => (record.index, record.entry(&run)),
                Salvaged::Lost(lost) => (lost.index, None),
            };
            let id = EntryId { index, term: run.term };
            let content = entry.map(|entry| (entry.kind, entry.data));
            if range.contains(&index) {
                on_entry(InspectedEntry { file, id, content, is_replaced: is_replaced(id) })?;
            }
        }
        ControlFlow::Continue(())
    }
}

/// Damaged headers of segments, and bytes that belong to no batch.
pub(super) fn damage_beside_batches(walk: &Walk) -> Vec<Damage> {
    let headers = walk.headers.iter().filter_map(|segment| {
        let what = segment.header_damage.as_ref()?;
        Some(Damage::at(segment.name(), 0, format!("{what}; no entry is lost")))
    });
    let stray_bytes = walk.stray_bytes.iter().map(|(segment, corruption)| {
        let what = format!("{}; it belongs to no batch, and no entry is lost", corruption.what);
        Damage::at(segment.name(), corruption.location.offset, what)
    });
    headers.chain(stray_bytes).collect()
}

/// Whether and where a batch is damaged, if nothing is known about the log around it.
fn damage_of(batch: &WalkedBatch) -> Option<Damage> {
    let WalkedBatch { location, written, previous, records, is_whole } = batch;
    if *is_whole {
        return None;
    }
    let lost = records.iter().cloned().filter_map(Salvaged::lost).collect();
    let (live_after, live_until) = (LogIndex::ZERO, written.run.last().next());
    let damaged =
        DamagedBatch { location: *location, written: *written, previous: *previous, lost, live_after, live_until };
    Some(repair::damage_of(&damaged))
}
