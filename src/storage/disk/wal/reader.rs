//! Reads entries that memory no longer holds, on a background thread, while the wal continues to write.
//!
//! A reader looks only at data that was durable when the read began, and verifies every checksum on the way. From a
//! batch that is known to be damaged, it takes the intact records. It stops before a lost entry. If entries are replaced
//! during the read, the result has the old ones. So callers must compare terms.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use raftkv_base::{Entry, LogIndex};

use super::map::{LogMap, ReadPlan};
use super::salvage::Salvaged;
use super::scan::{read_batch, read_payload, rest_is_zero};
use super::scrub::Scrub;
use super::sector::SectorTag;
use super::segment::{SEGMENT_HEADER_BYTES, Segment};
use super::window::Window;
use crate::disk::Disk;

/// Cheap to clone; each clone may read on its own thread.
#[derive(Clone)]
pub struct LogReader {
    disk: Arc<dyn Disk>,
    map: Arc<Mutex<LogMap>>,
}

impl LogReader {
    pub(crate) fn new(disk: Arc<dyn Disk>, map: Arc<Mutex<LogMap>>) -> LogReader {
        LogReader { disk, map }
    }

    /// Begins a pass over everything that is durable now.
    pub fn scrub(&self) -> Scrub {
        Scrub::new(self.disk.clone(), self.map.clone())
    }

    /// Returns durable entries from `lo` to at most `hi`: as many as fit into `bytes_max` (by [`Entry::cost_bytes`]),
    /// but at least one. The result ends before the first missing entry. It is empty if `lo` is missing, or if the
    /// durable log does not reach `lo`. New damage is an error of the kind `io::ErrorKind::InvalidData`; a scrub finds
    /// out what is lost.
    pub fn read(&self, lo: LogIndex, hi: LogIndex, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let Some(plan) = self.map.lock().plan(lo, hi) else {
            return Ok(Vec::new());
        };
        let mut taken = Taken { next: plan.lo, entries: Vec::new(), bytes: 0, bytes_max };
        let mut batch = plan.start.batch;
        for sequence in plan.start.segment..=plan.tail.segment {
            let segment = Segment::open(&*self.disk, sequence)?;
            batch = read_segment(segment, batch, &plan, &mut taken)?;
            if taken.is_complete(&plan) {
                return Ok(taken.entries);
            }
        }
        Err(invalid(format!("entry {} is not in the segments from {} on", taken.next, plan.start.segment)))
    }
}

/// The entries that a read has collected.
struct Taken {
    next: LogIndex,
    entries: Vec<Entry>,
    bytes: usize,
    bytes_max: usize,
}

impl Taken {
    fn is_complete(&self, plan: &ReadPlan) -> bool {
        self.next > plan.hi || self.bytes >= self.bytes_max && !self.entries.is_empty()
    }

    /// Takes the wanted entries of a batch. The others have another index, or were replaced later.
    fn take(&mut self, entries: impl Iterator<Item = Entry>, batch_bytes: usize, plan: &ReadPlan) {
        for mut entry in entries {
            if self.is_complete(plan) {
                return;
            }
            if entry.index != self.next || entry.term != plan.term(self.next) {
                continue;
            }
            if !self.entries.is_empty() && self.bytes + entry.cost_bytes() > self.bytes_max {
                self.bytes = self.bytes_max;
                return;
            }
            // A slice would keep the whole batch in memory, and a leader has several reads in flight to each follower.
            if batch_bytes > self.bytes_max && entry.data.len() < batch_bytes / 4 * 3 {
                entry.data = Bytes::copy_from_slice(&entry.data);
            }
            self.bytes += entry.cost_bytes();
            self.next = self.next.next();
            self.entries.push(entry);
        }
    }
}

/// Reads one segment's part of the plan. `batch` is the number of its first batch. Returns the number after its last
/// batch.
fn read_segment(segment: Segment, mut batch: u64, plan: &ReadPlan, taken: &mut Taken) -> io::Result<u64> {
    let is_last = segment.sequence == plan.tail.segment;
    let end = if is_last { plan.tail.offset + plan.tail.extent } else { segment.bytes };
    let is_first = segment.sequence == plan.start.segment;
    let mut offset = if is_first { plan.start.offset } else { SEGMENT_HEADER_BYTES };
    let name = segment.name();
    let mut window = Window::new(segment, end);
    while offset < window.end() && !taken.is_complete(plan) {
        if let Some(damaged) =
            plan.damaged.get(&batch).filter(|damaged| damaged.location.segment == window.segment.sequence)
        {
            let tag = SectorTag { incarnation: damaged.written.incarnation, batch };
            let run = &damaged.written.run;
            let payload = read_payload(&mut window, offset, run, tag)?;
            let salvaged = payload.map_or(Vec::new(), |(payload, _)| payload.salvage(run));
            let intact = salvaged.into_iter().filter_map(|salvaged| match salvaged {
                Salvaged::Intact(record) => record.entry(run),
                Salvaged::Lost(_) => None,
            });
            taken.take(intact, run.length, plan);
            offset += damaged.location.extent;
        } else if let Some(found) = read_batch(&mut window, offset, batch)? {
            let run = &found.header.run;
            taken.take(found.records.into_iter().filter_map(|record| record.entry(run)), run.length, plan);
            offset += run.extent();
        } else if is_last || !rest_is_zero(&mut window, offset)? {
            return Err(invalid(format!("{name}, byte {offset}: batch {batch} is damaged")));
        } else {
            // The next batch did not fit into the rest of this segment.
            break;
        }
        batch += 1;
    }
    Ok(batch)
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
