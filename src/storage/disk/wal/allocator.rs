//! Allocates the log's space: the rest of the active segment, and the prepared segments after it. It runs on the `wal`
//! thread. It writes no batch, and does not decide which entries the node accepts.
//!
//! If the file system overwrites in place, an append needs no space outside prepared segments. The allocator keeps two
//! segments ready. So it notices a full disk long before an append could fail: it can't prepare the next segment. The
//! state `Low` means that only the reserve is left. The node then accepts only entries that do not make the data grow:
//! deletes and the cluster's own entries. They have a whole segment to themselves:
//!
//! ```text
//!   in use:  |#######.......|   ready: |..............| |..............|    Plenty
//!   in use:  |####..........|   ready: |..............|  + can't be made    Plenty
//!   in use:  |##########....|   ready: |..............|  + can't be made    Low: only the reserve is left
//!   in use:  |####..........|          + can't be made                      Low
//!   in use:  |##########....|          + can't be made                      Exhausted
//! ```
//!
//! `Exhausted` leaves half a segment for entries that are under way, and the node accepts no more. If the half is not
//! enough, [`crate::Wal::fitting`] says which entries must wait. A full disk is not an error, and the wal never begins
//! an append that does not fit. While entries wait, the state is `Exhausted` whatever is left, because later entries
//! must wait too. The background thread keeps trying to prepare a segment. Its first success ends the shortage.
//!
//! A short log that reuses segments keeps only one segment ready, because a second one would be a fifth of its files. Spares and
//! the free space are its reserve. It keeps two if it has a spare, if the disk is getting full, or after the wal has waited. A quota
//! does not show in the free space, and can leave deletes only half a segment.
//!
//! A node that starts with an exhausted reserve could not commit the first entry of a term. It would never apply its deletes, and
//! so never free its disk. Each start therefore grants a further reserve: a quarter of the free space in the active segment.
//!
//! A start needs no space, unless it finds damage. Then it writes the small suspect file. Prepared segments
//! leave some space for it.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use raftkv_base::Space;

use super::prepare::{
    PreparedSegment, SegmentJob, SegmentPreparation, TakenOver, check_space, prepare_at_once, remove_prepared,
    reuse_at_once,
};
use super::reuse::SpareSegments;
use super::sector::{BLOCK_BYTES, SectorLocation};
use super::segment::{SEGMENT_HEADER_BYTES, Segment};
use crate::disk::{Disk, is_full};
use crate::limits::SEGMENTS_READY;

/// A log with more full segments always keeps [`SEGMENTS_READY`] segments ready.
const SHORT_LOG_SEGMENTS_MAX: u64 = 4;
/// After the wal has waited for a segment, a short log keeps [`SEGMENTS_READY`] segments ready until it has used this many.
const SEGMENTS_AFTER_WAIT: u64 = 16;

pub(super) struct SegmentAllocator {
    disk: Arc<dyn Disk>,
    /// The size of new segments.
    segment_bytes: u64,
    active: Segment,
    /// Where the next batch goes in the active segment.
    offset: u64,
    /// The end of the reserve that the start has granted in the active segment; 0 in later segments.
    granted_until: u64,
    /// Prepared segments after the active one, ascending.
    ready: VecDeque<Segment>,
    /// The preparation of the job that prepares the next segment.
    preparation: Option<Arc<SegmentPreparation>>,
    /// Some entries do not fit, and wait for space.
    is_waiting: bool,
    spares: Arc<SpareSegments>,
    /// How many segments should be ready while the disk has space.
    ready_wanted: usize,
    /// The segment that was active when the wal last waited for the next one.
    waited_in: Option<u64>,
    /// The active segment has changed, and the background thread has got no job since.
    owes_job: bool,
}

impl SegmentAllocator {
    /// The next batch goes to `offset` in `active`. `ready` holds the prepared segments after it.
    pub fn new(
        disk: Arc<dyn Disk>,
        segment_bytes: u64,
        (active, offset): (Segment, u64),
        ready: VecDeque<Segment>,
        spares: Arc<SpareSegments>,
    ) -> SegmentAllocator {
        // If the disk is full at start, the node must know it before the background thread has tried to prepare a
        // segment.
        let is_full = check_space(&*disk, segment_bytes).is_err();
        let preparation = is_full.then(|| Arc::new(SegmentPreparation::placeholder()));
        let granted_until = offset + (active.bytes - offset) / BLOCK_BYTES / 4 * BLOCK_BYTES;
        SegmentAllocator {
            disk,
            segment_bytes,
            active,
            offset,
            granted_until,
            ready,
            preparation,
            is_waiting: false,
            spares,
            ready_wanted: SEGMENTS_READY,
            waited_in: None,
            owes_job: false,
        }
    }

    // ---- space for batches -----------------------------------------------------------------------------------

    /// Returns the segment and the location for a batch of `extent` bytes. If the active segment is too short, the next
    /// one becomes active. This needs no fsync, because both segments are durable.
    ///
    /// The location stays free until [`SegmentAllocator::advance`]. So a refused write can be repeated at the same location.
    pub fn allocate(&mut self, extent: u64) -> io::Result<(&Segment, SectorLocation)> {
        if extent > self.active.bytes - self.offset {
            self.roll_over()?;
        }
        Ok((&self.active, SectorLocation { segment: self.active.sequence, offset: self.offset }))
    }

    /// The batch at the allocated location is durable, and takes `extent` bytes.
    pub fn advance(&mut self, extent: u64) {
        self.offset += extent;
    }

    fn roll_over(&mut self) -> io::Result<()> {
        let sequence = self.active.sequence + 1;
        self.active = match self.ready.pop_front() {
            Some(segment) => segment,
            None => self.make_segment(sequence)?,
        };
        assert_eq!(self.active.sequence, sequence, "segments are used in order");
        self.offset = SEGMENT_HEADER_BYTES;
        self.granted_until = 0;
        self.ready_wanted = if self.is_one_ready_enough() { 1 } else { SEGMENTS_READY };
        self.owes_job = self.ready_wanted < SEGMENTS_READY;
        Ok(())
    }

    fn is_one_ready_enough(&self) -> bool {
        self.waited_in.is_none_or(|waited| self.active.sequence > waited + SEGMENTS_AFTER_WAIT)
            && self.spares.full_segments() <= SHORT_LOG_SEGMENTS_MAX
            && self.spares.are_kept()
    }

    /// Whether the active and the prepared segments hold batches of these extents, in this order.
    pub fn fits(&self, extents: impl Iterator<Item = u64>) -> bool {
        let (mut left, mut ready) = (self.active_free_bytes(), self.ready.iter());
        for extent in extents {
            if extent > left {
                let Some(segment) = ready.next() else { return false };
                left = segment.bytes - SEGMENT_HEADER_BYTES;
            }
            left = left.saturating_sub(extent);
        }
        true
    }

    /// The space that the active segment has left.
    pub fn active_free_bytes(&self) -> u64 {
        self.active.bytes - self.offset
    }

    /// `is_waiting`: some entries do not fit, and wait for space.
    pub fn set_waiting(&mut self, is_waiting: bool) {
        self.is_waiting = is_waiting;
    }

    pub fn space(&self) -> Space {
        match (self.ready.len(), self.is_half_full()) {
            _ if self.is_waiting => Space::Exhausted,
            _ if !self.is_short() => Space::Plenty,
            (SEGMENTS_READY.., _) | (1, false) => Space::Plenty,
            (0, true) if self.offset >= self.granted_until => Space::Exhausted,
            _ => Space::Low,
        }
    }

    fn is_half_full(&self) -> bool {
        self.offset > self.active.bytes / 2
    }

    /// Whether the latest attempts to prepare the next segment have failed.
    pub fn is_short(&self) -> bool {
        self.preparation.as_ref().is_some_and(|preparation| preparation.is_failing())
    }

    // ---- preparing segments ----------------------------------------------------------------------------------

    /// Prepares one more segment while the caller waits. If the disk is full, the allocator is short afterwards.
    pub fn grow(&mut self) -> io::Result<()> {
        match self.make_segment(self.last_sequence() + 1) {
            Ok(segment) => self.ready.push_back(segment),
            Err(error) if is_full(&error) => {
                log::warn!("{error}; new entries wait for room");
                self.preparation = Some(Arc::new(SegmentPreparation::placeholder()));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Prepares the next segment here. If the background job is already preparing it, the wal waits for that job
    /// instead.
    fn make_segment(&mut self, sequence: u64) -> io::Result<Segment> {
        self.waited_in = Some(self.active.sequence);
        if let Some(preparation) = self.preparation.take()
            && let TakenOver::Made = preparation.take_over()
        {
            return Ok(Segment::open(&*self.disk, sequence)?);
        }
        if let Some(spare) = self.spares.take()
            && let Some(segment) = reuse_at_once(&*self.disk, spare, sequence, self.segment_bytes)?
        {
            log::warn!("no segment was ready; segment {sequence:016x} was made from a spare while writes waited");
            return Ok(segment);
        }
        check_space(&*self.disk, self.segment_bytes)?;
        log::warn!("no segment was ready; segment {sequence:016x} is made while writes wait");
        prepare_at_once(&*self.disk, sequence, self.segment_bytes)
    }

    /// Returns the next job for the background thread, so that later segment changes need not wait. `None`: enough
    /// segments are ready, or a job is under way.
    pub fn wants_segment(&mut self) -> Option<SegmentJob> {
        let job = self.next_job();
        if self.needs_segment_soon()
            && let Some(preparation) = &self.preparation
        {
            preparation.hurry();
        }
        job
    }

    fn next_job(&mut self) -> Option<SegmentJob> {
        let on_its_way = self.preparation.as_ref().is_some_and(|preparation| !preparation.is_placeholder());
        // While entries wait, one more segment shows that there is space again. `Wal::fitting` then prepares as many as
        // it needs.
        let enough = self.ready.len() >= SEGMENTS_READY && !(self.is_waiting && self.is_short());
        if on_its_way || enough {
            return None;
        }
        let owes_job = std::mem::take(&mut self.owes_job);
        // A spare takes its space anyway, and an early check need not hurry.
        if self.ready.len() >= self.ready_wanted && !self.is_short() && self.spares.is_empty() {
            // Each job also makes the background thread look whether a snapshot is due. This one prepares nothing.
            return owes_job.then(|| self.job(Arc::new(SegmentPreparation::placeholder())));
        }
        let preparation = Arc::new(SegmentPreparation::after(self.preparation.take().as_deref()));
        self.preparation = Some(preparation.clone());
        Some(self.job(preparation))
    }

    fn job(&self, preparation: Arc<SegmentPreparation>) -> SegmentJob {
        SegmentJob::new(self.last_sequence() + 1, self.segment_bytes, preparation, Arc::clone(&self.spares))
    }

    pub fn spares(&self) -> &SpareSegments {
        &self.spares
    }

    /// The active segment is more than half full, and no other is ready: entries arrive faster than a job that rests
    /// prepares segments. The job must then hurry, or writes would wait while the wal prepares a segment itself.
    fn needs_segment_soon(&self) -> bool {
        self.ready.is_empty() && self.is_half_full()
    }

    /// Takes the segment that a [`SegmentJob`] prepared. If the job came too late, there is no segment, or the wal uses
    /// it already.
    pub fn add_segment(&mut self, prepared: PreparedSegment) {
        let Some(segment) = prepared.segment else { return };
        if segment.sequence == self.last_sequence() + 1 {
            self.ready.push_back(segment);
            self.preparation = None;
        }
    }

    /// Removes the last prepared segment, to free its space. The disk counts as full until another segment can be
    /// prepared.
    pub fn give_up_segment(&mut self) {
        if let Some(preparation) = &self.preparation
            && let TakenOver::Made = preparation.take_over()
        {
            return; // the segment is on its way here, and the next call can remove it
        }
        self.preparation = Some(Arc::new(SegmentPreparation::placeholder()));
        if let Some(segment) = self.ready.pop_back() {
            remove_prepared(&*self.disk, segment.sequence);
        }
    }

    /// The sequence number of the last prepared segment, or of the active one if none is ready.
    pub fn last_sequence(&self) -> u64 {
        self.ready.back().map_or(self.active.sequence, |segment| segment.sequence)
    }
}
