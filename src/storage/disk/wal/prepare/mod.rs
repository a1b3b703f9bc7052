//! Prepares segments before the wal needs them: on the background thread with a [`SegmentJob`], or at once while a caller
//! waits. Nothing here touches a segment that holds batches.
//!
//! The node reuses a spare if it has one, and otherwise zeroes a new file (`draft`). It makes the file durable under a `.new`
//! name, and then renames it. So a `.seg` is always whole.

mod draft;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::DISK_LOW_WATER_BYTES;
use raftkv_base::mebibytes;

use self::draft::SegmentDraft;
use super::reuse::{Spare, SpareSegments};
use super::segment::{Segment, segment_name};
use crate::disk::Disk;
use crate::limits::SLOW_FREEING_SPACE_BYTES_MIN;

/// A durable segment that waits for its first batch.
pub struct PreparedSegment {
    /// `None` if the wal has taken over the job.
    pub(crate) segment: Option<Segment>,
}

/// Whether a job on the background thread leaves time of the disk to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// The job rests after each step.
    WithRests,
    /// For a caller that waits, and for tests.
    AtOnce,
}

impl Pace {
    /// A step seems long if the disk has hung, or the process was stopped. Without this limit, the job would then stand
    /// still for a multiple of that time.
    const REST_MAX: Duration = Duration::from_secs(1);

    /// The time from the beginning of a step to the beginning of the next one. The job rests `rests` times as long as the
    /// step `took`, but at most for `REST_MAX`.
    pub fn interval(self, took: Duration, rests: u32) -> Duration {
        match self {
            Pace::AtOnce => Duration::ZERO,
            Pace::WithRests if mutant(Guard::RestCapped) => took + rests * took,
            Pace::WithRests => took + (rests * took).min(Pace::REST_MAX),
        }
    }
}

/// Decides who gives the next segment its name: the background job or the wal, whichever comes first. Without the
/// preparation, a late job could rename its zeros over a segment that already holds entries.
///
/// If entries arrive faster than a job that rests prepares segments, the wal catches up with the job. The job then
/// hurries: it only reserves the rest of its space where the file system can, and the wal waits for it. If the wal
/// began a segment of its own instead, writes would wait for a whole segment each time.
#[derive(Debug, Default)]
pub(crate) struct SegmentPreparation {
    status: Mutex<PreparationStatus>,
    /// Notified when the job is no longer under way.
    ended: Condvar,
    is_hurried: AtomicBool,
}

#[derive(Debug, Default)]
struct PreparationStatus {
    state: PreparationState,
    is_under_way: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum PreparationState {
    #[default]
    Open,
    /// The job failed, and may be tried again.
    Failing,
    /// The job has made the segment.
    Made,
    /// The wal makes the segment itself, or the job was dropped.
    Placeholder,
}

impl SegmentPreparation {
    /// The preparation of the next job. If the `earlier` job failed, the next one counts as failing until it succeeds.
    pub fn after(earlier: Option<&SegmentPreparation>) -> SegmentPreparation {
        let failing = earlier.is_some_and(SegmentPreparation::is_failing);
        SegmentPreparation::at(if failing { PreparationState::Failing } else { PreparationState::Open })
    }

    /// A preparation without a job, for a disk that has no space.
    pub fn placeholder() -> SegmentPreparation {
        SegmentPreparation::at(PreparationState::Placeholder)
    }

    fn at(state: PreparationState) -> SegmentPreparation {
        SegmentPreparation {
            status: Mutex::new(PreparationStatus { state, is_under_way: false }),
            ..SegmentPreparation::default()
        }
    }

    /// Tells the job to rest no more.
    pub fn hurry(&self) {
        self.is_hurried.store(true, Ordering::Relaxed);
    }

    fn is_hurried(&self) -> bool {
        self.is_hurried.load(Ordering::Relaxed)
    }

    /// The wal needs the segment now. If the job is under way, this waits for it, because a new attempt would take
    /// longer. After `Made`, the wal must use the job's segment.
    pub fn take_over(&self) -> TakenOver {
        let mut status = self.status.lock();
        self.hurry();
        while status.is_under_way {
            self.ended.wait(&mut status);
        }
        if status.state == PreparationState::Made {
            return TakenOver::Made;
        }
        status.state = PreparationState::Placeholder;
        TakenOver::Nothing
    }

    pub fn is_placeholder(&self) -> bool {
        self.status.lock().state == PreparationState::Placeholder
    }

    /// Whether the next segment could not be made so far.
    pub fn is_failing(&self) -> bool {
        matches!(self.status.lock().state, PreparationState::Failing | PreparationState::Placeholder)
    }

    /// Returns false if the wal makes the segment itself.
    fn begin(&self) -> bool {
        let mut status = self.status.lock();
        status.is_under_way = status.state != PreparationState::Placeholder;
        status.is_under_way
    }

    fn end(&self, has_failed: bool) {
        let mut status = self.status.lock();
        status.is_under_way = false;
        if has_failed && status.state == PreparationState::Open {
            status.state = PreparationState::Failing;
        }
        self.ended.notify_all();
    }

    /// Ends the wait for a job that is dropped, also by a panic.
    fn give_up(&self) {
        let mut status = self.status.lock();
        status.is_under_way = false;
        if status.state != PreparationState::Made {
            status.state = PreparationState::Placeholder;
        }
        self.ended.notify_all();
    }
}

pub(crate) enum TakenOver {
    Made,
    Nothing,
}

/// Prepares the next segment on a background thread, in steps. The result goes to [`crate::Wal::add_segment`]. If the job
/// fails for lack of space, it can begin again after a while. If the job is dropped, [`crate::Wal::wants_segment`] offers
/// another one.
pub struct SegmentJob {
    sequence: u64,
    bytes: u64,
    preparation: Arc<SegmentPreparation>,
    spares: Arc<SpareSegments>,
    draft: Option<SegmentDraft>,
}

impl SegmentJob {
    pub(crate) fn new(
        sequence: u64,
        bytes: u64,
        preparation: Arc<SegmentPreparation>,
        spares: Arc<SpareSegments>,
    ) -> SegmentJob {
        SegmentJob { sequence, bytes, preparation, spares, draft: None }
    }

    /// Prepares the whole segment, without a rest.
    pub fn run(&mut self, disk: &dyn Disk) -> io::Result<PreparedSegment> {
        loop {
            if let Some(prepared) = self.step(disk, Pace::AtOnce)? {
                return Ok(prepared);
            }
        }
    }

    /// Prepares the next piece of the segment. Returns the segment after the last one. After an error, the next step begins
    /// anew.
    pub fn step(&mut self, disk: &dyn Disk, pace: Pace) -> io::Result<Option<PreparedSegment>> {
        let mut stepped = self.try_step(disk, pace);
        while let Err(error) = &stepped
            && let Some(draft) = self.draft.take()
        {
            draft.discard(disk, error);
            // A bad spare is no shortage. Another file takes its place at once.
            if draft.is_unchecked() {
                stepped = self.begin(disk, pace);
            }
        }
        if !matches!(stepped, Ok(None)) {
            self.preparation.end(stepped.is_err());
        }
        stepped
    }

    /// Whether the job must not rest, whatever its pace, because no segment is ready after the active one.
    pub fn is_hurried(&self) -> bool {
        self.preparation.is_hurried()
    }

    /// Whether the job may take seconds. After a failure, clients' writes wait for its segment. And on a disk with little free
    /// space, other files would count on the space that the job has not taken yet.
    pub fn may_take_long(&self, disk: &dyn Disk) -> bool {
        !self.preparation.is_failing() && disk.free_bytes().is_ok_and(|bytes| bytes >= SLOW_FREEING_SPACE_BYTES_MIN)
    }

    pub fn prepared_bytes(&self) -> u64 {
        self.draft.as_ref().map_or(0, SegmentDraft::prepared_bytes)
    }

    pub fn is_begun(&self) -> bool {
        self.draft.is_some()
    }

    fn try_step(&mut self, disk: &dyn Disk, pace: Pace) -> io::Result<Option<PreparedSegment>> {
        let Some(draft) = &mut self.draft else { return self.begin(disk, pace) };
        if self.preparation.is_hurried() {
            draft.hurry()?;
        }
        draft.step(disk, pace)?;
        if !draft.is_durable() {
            return Ok(None);
        }
        // The wal can't take over while the job is under way. It asks for the status after each batch, so the lock must be
        // free during the sync.
        let segment = draft.publish(disk)?;
        self.preparation.status.lock().state = PreparationState::Made;
        self.draft = None;
        Ok(Some(PreparedSegment { segment: Some(segment) }))
    }

    fn begin(&mut self, disk: &dyn Disk, pace: Pace) -> io::Result<Option<PreparedSegment>> {
        if !self.preparation.begin() {
            return Ok(Some(PreparedSegment { segment: None }));
        }
        let draft = match self.spares.take() {
            Some(spare) => SegmentDraft::from_spare(spare, self.sequence, self.bytes),
            None => {
                check_space(disk, self.bytes)?;
                SegmentDraft::zeroed(".background.new", self.sequence, self.bytes)
            }
        };
        self.draft.insert(draft).step(disk, pace)?;
        Ok(None)
    }
}

impl Drop for SegmentJob {
    fn drop(&mut self) {
        self.preparation.give_up();
    }
}

/// Fails if another segment would leave too little space for other files.
pub(crate) fn check_space(disk: &dyn Disk, bytes: u64) -> io::Result<()> {
    let (free, needed) = (disk.free_bytes()?, bytes.saturating_add(DISK_LOW_WATER_BYTES));
    if free >= needed {
        return Ok(());
    }
    let (free, needed) = (mebibytes(free), mebibytes(needed));
    let message = match disk.describe_limit() {
        Some(limit) => format!("{free} are free, but another log segment needs {needed}; {limit}"),
        None => format!("the file system has {free} free, but another log segment is made only if {needed} are free"),
    };
    Err(io::Error::new(io::ErrorKind::StorageFull, message))
}

/// Prepares a segment while the caller waits.
pub(super) fn prepare_at_once(disk: &dyn Disk, sequence: u64, bytes: u64) -> io::Result<Segment> {
    complete(disk, SegmentDraft::zeroed(".new", sequence, bytes))?.publish(disk)
}

/// Reuses a spare while the caller waits. `None`: the spare has failed its check.
pub(super) fn reuse_at_once(disk: &dyn Disk, spare: Spare, sequence: u64, bytes: u64) -> io::Result<Option<Segment>> {
    let checked = complete(disk, SegmentDraft::from_spare(spare, sequence, bytes)).ok();
    checked.map(|draft| draft.publish(disk)).transpose()
}

/// Makes the draft durable, or removes it.
fn complete(disk: &dyn Disk, mut draft: SegmentDraft) -> io::Result<SegmentDraft> {
    while !draft.is_durable() {
        draft.step(disk, Pace::AtOnce).inspect_err(|error| draft.discard(disk, error))?;
    }
    Ok(draft)
}

/// Removes the last segment, which was never used, to free its space. The file may stay, or come back after a loss of
/// power. Then it is an unused segment again, and the next one with its number replaces it.
pub(super) fn remove_prepared(disk: &dyn Disk, sequence: u64) {
    let name = segment_name(sequence);
    match disk.remove(&name) {
        Ok(()) => {
            log::info!("{name} was prepared for later; it is removed, since the disk is full")
        }
        Err(error) => {
            log::warn!("{name} was prepared for later, and can't be removed to make room: {error}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryDisk;
    use crate::wal::map::{LogMap, LogOrigin};
    use crate::wal::segment::{SEGMENT_HEADER_BYTES, WAL_DIR};

    fn no_spares() -> Arc<SpareSegments> {
        let map = Arc::new(Mutex::new(LogMap::new(LogOrigin::default())));
        Arc::new(SpareSegments::new(MemoryDisk::new().attach(), map, 0))
    }

    #[test]
    fn a_rest_follows_the_time_of_its_step_but_not_a_hang_of_the_disk() {
        let interval_ms = |took_ms| Pace::WithRests.interval(Duration::from_millis(took_ms), 7).as_millis();
        assert_eq!([1, 100, 40_000].map(interval_ms), [8, 800, 41_000]);
    }

    #[test]
    fn the_wal_waits_for_a_job_that_is_under_way_and_hurries_it() {
        let preparation = Arc::new(SegmentPreparation::default());
        preparation.begin();
        let wal = std::thread::spawn({
            let preparation = preparation.clone();
            move || preparation.take_over()
        });
        while !preparation.is_hurried() {
            std::thread::yield_now();
        }
        {
            let mut status = preparation.status.lock();
            assert_eq!(status.state, PreparationState::Open, "the job keeps its preparation");
            status.state = PreparationState::Made;
        }
        preparation.end(false);
        assert!(matches!(wal.join().unwrap(), TakenOver::Made));
    }

    #[test]
    fn a_job_that_hurries_halfway_still_makes_a_whole_segment_of_zeros() {
        const BYTES: u64 = 8 << 20;
        let folder = tempfile::tempdir().unwrap();
        let disk = crate::RealDisk::open(folder.path()).unwrap();
        disk.create_dir(WAL_DIR).unwrap();
        let mut job = SegmentJob::new(1, BYTES, Arc::default(), no_spares());
        (0..2).for_each(|_| assert!(job.step(&disk, Pace::WithRests).unwrap().is_none()));
        job.preparation.hurry();
        assert!(job.run(&disk).unwrap().segment.is_some());
        let content = std::fs::read(folder.path().join(segment_name(1))).unwrap();
        assert_eq!(content.len() as u64, BYTES);
        assert!(content[SEGMENT_HEADER_BYTES as usize..].iter().all(|byte| *byte == 0));
        assert_eq!(Segment::open(&disk, 1).unwrap().bytes, BYTES);
    }

    #[test]
    fn a_job_may_take_long_only_with_ample_space_and_without_an_earlier_failure() {
        let job = SegmentJob::new(1, 1 << 20, Arc::default(), no_spares());
        let may_take_long_with = |capacity_bytes| {
            let disk = MemoryDisk::new();
            disk.set_capacity(capacity_bytes);
            job.may_take_long(&*disk.attach())
        };
        assert!(may_take_long_with(2 << 30) && !may_take_long_with(500 << 20));
        job.preparation.end(true);
        assert!(!may_take_long_with(2 << 30));
    }

    /// After a panic of the job, the wal would wait for it, and the node could not stop.
    #[test]
    fn a_job_that_is_dropped_in_the_middle_is_waited_for_no_longer() {
        let preparation = Arc::new(SegmentPreparation::default());
        let job = SegmentJob::new(1, 1 << 20, Arc::clone(&preparation), no_spares());
        preparation.begin();
        drop(job);
        assert!(!preparation.status.lock().is_under_way);
        assert!(matches!(preparation.take_over(), TakenOver::Nothing));
    }

    #[test]
    fn the_wal_takes_over_the_preparation_of_a_failed_job() {
        let preparation = SegmentPreparation::default();
        preparation.begin();
        preparation.end(true);
        assert!(preparation.is_failing());
        assert!(matches!(preparation.take_over(), TakenOver::Nothing));
        assert!(preparation.is_placeholder(), "a late job makes nothing");
    }
}
