//! Reads all durable data again, in small steps, while the node runs. It finds damage while other nodes still have the
//! lost entries, so that the damage can be repaired. It runs on the background thread, and the caller sets the pace.
//!
//! A pass reads every batch that was durable when the pass began, and both term slots. Of the data that the wal may be
//! writing, it reads only the slots. That does no harm: a slot that is read during a write looks damaged, and is
//! written once more.
//!
//! The scrub records damage first, then hands it to the [`Repairer`], and reports it to the caller. The node is suspect
//! from then on. Two kinds of damage are repaired at once: a damaged segment header, and bytes after a segment's last
//! batch that belong to no batch.
//!
//! The scrub does not read the free space after the log's end, or prepared segments. The next start does. If the page
//! cache holds data, the scrub reads it from there, and does not check the disk. (Batches are written around the cache
//! if the system allows that.)

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use raftkv_raft::MissingEntry;

use super::map::{BatchLocation, DamagedBatch, LogMap};
use super::record::BatchSummary;
use super::repair::{Repairer, describe};
use super::salvage::Salvaged;
use super::segment::Segment;
use super::slots::TermSlots;
use super::suspect_file::DamagedRange;
use super::walk::{Walk, WalkStep, WalkedBatch};
use crate::disk::{Disk, is_full};
use crate::error::OpenError;

/// One pass.
pub struct Scrub {
    disk: Arc<dyn Disk>,
    map: Arc<Mutex<LogMap>>,
    /// `None` after the last batch.
    walk: Option<Walk>,
    bytes_done: u64,
    bytes_total: u64,
}

/// The result of a step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubStep {
    /// The pass is over.
    pub is_finished: bool,
    /// Bytes of the log that were read since the pass began.
    pub bytes_done: u64,
    pub bytes_total: u64,
    /// Entries that are missing since this step, ascending.
    pub missing: Vec<MissingEntry>,
    /// One sentence for each damaged location, for the operator. If there are any, the node is suspect.
    pub damaged: Vec<String>,
    /// [`crate::Wal::rewrite_slots`] must repair them, on the wal's thread.
    pub slots_are_damaged: bool,
    /// The disk is too full for the suspect file. Nothing was repaired, and the pass is over.
    pub full_disk_error: Option<String>,
    /// The content of a part of the log is unknown, and nothing after it was read. The next start refuses this log, unless a
    /// later snapshot replaces that part. The pass is over.
    pub beyond_repair: Option<String>,
}

impl Scrub {
    pub(crate) fn new(disk: Arc<dyn Disk>, map: Arc<Mutex<LogMap>>) -> Scrub {
        let (origin, tail, bytes_total) = {
            let map = map.lock();
            (map.origin(), map.tail(), map.bytes())
        };
        let walk_to = |tail: (BatchLocation, BatchSummary)| Walk::new(disk.clone(), origin, tail.0.segment, Some(tail));
        let walk = tail.map(walk_to);
        Scrub { disk, map, walk, bytes_done: 0, bytes_total }
    }

    /// Goes on with the log's beginning if the log has dropped the location where this pass is.
    fn skip_dropped(&mut self) {
        let origin = self.map.lock().origin();
        if let Some(walk) = self.walk.as_mut().filter(|walk| walk.at().segment < origin.segment) {
            walk.skip_to(origin);
        }
    }

    /// Reads about `bytes` bytes, at least one batch. An error means that a file could not be opened or written: the
    /// process must end.
    pub fn step(&mut self, repairer: &mut Repairer, bytes: u64) -> io::Result<ScrubStep> {
        let until = self.bytes_done.saturating_add(bytes.max(1));
        self.skip_dropped();
        let mut found = Damages::default();
        let mut beyond_repair = None;
        while self.bytes_done < until
            && let Some(walk) = &mut self.walk
        {
            let step = walk.next();
            found.headers.append(&mut walk.headers);
            found
                .stray_bytes
                .extend(walk.stray_bytes.drain(..).map(|(segment, corruption)| (segment, corruption.location.offset)));
            match step {
                Err(OpenError::Damaged(damage)) => {
                    beyond_repair = Some(damage.location_and_cause());
                    self.walk = None;
                }
                Err(error) => return Err(error.into()),
                Ok(WalkStep::Batch(batch)) => {
                    self.bytes_done += batch.location.extent;
                    found.batches.extend(damaged(&self.map, batch));
                }
                Ok(WalkStep::End(_)) => self.walk = None,
            }
        }
        let is_finished = self.walk.is_none();
        let slots_are_damaged = is_finished && !TermSlots::are_intact(&*self.disk)?;
        let mut step = ScrubStep { is_finished, slots_are_damaged, beyond_repair, ..ScrubStep::default() };
        (step.bytes_done, step.bytes_total) = (self.bytes_done, self.bytes_total);
        if !found.is_empty() {
            match repairer.record_damage(found.ranges()) {
                Ok(()) => {}
                Err(error) if is_full(&error) => {
                    let full_disk_error = Some(error.to_string());
                    return Ok(ScrubStep { is_finished: true, full_disk_error, ..step });
                }
                Err(error) => return Err(error),
            }
            let before = repairer.missing();
            step.damaged = found.describe();
            found.repair(repairer)?;
            step.missing = repairer.missing();
            step.missing.retain(|missing| !before.contains(missing));
        }
        Ok(step)
    }
}

/// Returns the batch if it has lost something that was not known to be lost.
fn damaged(map: &Mutex<LogMap>, batch: WalkedBatch) -> Option<DamagedBatch> {
    if batch.is_whole {
        return None;
    }
    let WalkedBatch { location, written, previous, records, .. } = batch;
    let lost = records.into_iter().filter_map(Salvaged::lost).collect();
    let map = map.lock();
    match map.damaged().get(&location.batch) {
        Some(known) => known.with_lost(lost),
        None => {
            let (live_after, live_until) = (map.start().index, map.live_until(&written.run));
            Some(DamagedBatch { location, written, previous, lost, live_after, live_until })
        }
    }
}

#[derive(Default)]
struct Damages {
    batches: Vec<DamagedBatch>,
    headers: Vec<Segment>,
    /// Segments, and the offset from which on each holds bytes that belong to no batch.
    stray_bytes: Vec<(Segment, u64)>,
}

impl Damages {
    fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.headers.is_empty() && self.stray_bytes.is_empty()
    }

    fn describe(&self) -> Vec<String> {
        let headers = self.headers.iter().map(|segment| {
            format!("{}, byte 0: its header is damaged; it is remade, and no entry is lost", segment.name())
        });
        let stray_bytes = self.stray_bytes.iter().map(|(segment, offset)| {
            format!(
                "{}, byte {offset}: bytes after the segment's last batch belong to no batch; they are zeroed",
                segment.name()
            )
        });
        headers.chain(stray_bytes).chain(self.batches.iter().map(describe)).collect()
    }

    fn ranges(&self) -> Vec<DamagedRange> {
        let headers = self.headers.iter().map(DamagedRange::for_header);
        let stray_bytes = self.stray_bytes.iter().map(|(segment, offset)| DamagedRange::for_rest(segment, *offset));
        let batches = self.batches.iter().map(|batch| DamagedRange::for_batch(&batch.location));
        headers.chain(stray_bytes).chain(batches).collect()
    }

    /// Repairs damage that is recorded already.
    fn repair(self, repairer: &mut Repairer) -> io::Result<()> {
        repairer.take(self.batches, self.headers, self.stray_bytes)
    }
}
