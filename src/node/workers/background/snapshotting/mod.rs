//! Takes snapshots of the state on the background thread, and drops the log that they replace.
//!
//! When the log has grown enough, this thread asks consensus for a frozen copy of the state. Consensus may first wait for
//! this node's turn, or until the node has caught up. The thread writes the copy in small steps. Between two steps it
//! pauses, and does its other work.
//!
//! A client may ask for a snapshot although nothing has changed since the last one. The thread then reads the snapshots
//! again before it answers, because the disk may have damaged them.

use std::io;
use std::time::Duration;

use raftkv_api::{Error, ErrorCode};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{LEAN_STORAGE_LEVEL, SNAPSHOT_LOG_BYTES};
use raftkv_base::{EntryId, LogIndex, Moment, Revision, brief, lowered, mebibytes};
use raftkv_clock::{instant, step_time};
use raftkv_disk::{Pace, Snapshot, SnapshotAbout, SnapshotJob, SnapshotScrub, SnapshotStep, Snapshots, is_full};
use raftkv_kv::Frozen;
use raftkv_raft::{DiskEvent, SnapshotRead};
use raftkv_replica::LogGrowth;
use raftkv_replica::jobs::{EndedSnapshot, FrozenState, ReclaimEvent};

use super::log_activity::JobUrgency;
use super::snapshot_pace::SnapshotPace;
use super::space_needs::SpaceNeeds;
use crate::background::failure::{Task, TaskFailure};
use crate::consensus::ConsensusEvent;
use crate::event_sink::EventSink;
use crate::limits::SCRUB_STEP_BYTES;

/// The pause before the next check of a log that is not durable far enough yet.
const DURABLE_RETRY: Duration = Duration::from_millis(10);

/// After a step that frees dropped files, the thread pauses this many times as long as the step took.
const FREEING_PAUSE_FACTOR: u32 = 3;

/// The pause between two attempts to replace a damaged snapshot. An attempt fails while the disk is full, or while the log
/// has no entry after the last intact snapshot.
const REPLACE_RETRY: Duration = Duration::from_secs(30);

/// If a check takes longer than this, its result counts for the same time. A client's request may have expired during the
/// check, and the check must not begin anew when the client asks again.
const LONG_CHECK: Duration = Duration::from_secs(1);

struct SnapshotCheck {
    scrub: SnapshotScrub,
    begun: Moment,
    /// The time of the next step.
    due_at: Moment,
}

pub struct Snapshotter {
    pub(crate) snapshots: Snapshots,
    /// See [`Snapshots::is_due`]. `None`: the node takes a snapshot only for a client or another node.
    log_bytes_min: Option<u64>,
    pace: Pace,
    job: Option<SnapshotJob>,
    job_pace: SnapshotPace,
    /// Another node needs the next snapshot.
    is_needed_by_peer: bool,
    /// The history was refilled after the job in progress had frozen it.
    is_job_outdated: bool,
    /// Consensus knows that there is a job.
    is_job_told: bool,
    /// The time at which the job began.
    begun: Moment,
    due_at: Option<Moment>,
    /// A check of the snapshots for the clients that wait for one.
    check: Option<SnapshotCheck>,
    /// The newest snapshot after the last check, if that was a long one, and the time until which it counts as intact.
    checked: Option<(EntryId, Moment)>,
    /// Clients wait for a snapshot that includes this entry.
    wanted: Option<LogIndex>,
    /// A snapshot is damaged, or its history needs a repair. This is the time of the next attempt to replace it.
    replace_at: Option<Moment>,
    /// Damage is a reason for `replace_at`.
    is_replacing_damage: bool,
    /// The time of the next step that frees the dropped files.
    free_at: Option<Moment>,
    space: SpaceNeeds,
    /// The start has found only the snapshot up to this entry, and consensus does not know that yet.
    unreported_single: Option<LogIndex>,
}

impl Snapshotter {
    pub fn new(snapshots: Snapshots, log_bytes_min: Option<u64>, pace: Pace) -> Snapshotter {
        let replace_at = (snapshots.has_lost_one() || snapshots.needs_history_repair()).then_some(Moment::ZERO);
        Snapshotter {
            unreported_single: snapshots.without_fallback().filter(|_| !snapshots.has_lost_one()),
            snapshots,
            log_bytes_min,
            pace,
            job: None,
            job_pace: SnapshotPace::new(Moment::ZERO, 0),
            is_needed_by_peer: false,
            is_job_outdated: false,
            is_job_told: false,
            begun: Moment::ZERO,
            due_at: None,
            check: None,
            checked: None,
            wanted: None,
            replace_at,
            is_replacing_damage: replace_at.is_some(),
            free_at: None,
            space: SpaceNeeds::default(),
        }
    }

    pub(super) fn is_automatic(&self) -> bool {
        self.log_bytes_min.is_some()
    }

    pub(super) fn reserve(&mut self, free_bytes: u64) {
        self.space.reserve(free_bytes);
    }

    /// `None`: no snapshot needs more space. A complete file may wait for the log, and so for the next segment.
    pub(super) fn reserved_bytes(&self) -> Option<u64> {
        self.space.reserved_bytes().filter(|_| self.job.as_ref().is_none_or(SnapshotJob::is_growing))
    }

    /// `fits`: the history would leave `margin_bytes` free.
    pub(super) fn on_space_for_history(&mut self, margin_bytes: u64, fits: bool) {
        if self.space.on_measured(margin_bytes, fits) {
            self.replace_at = Some(Moment::ZERO);
        }
    }

    /// Frees the space of the history files, unless a snapshot builds on them.
    pub(super) fn remove_history(&mut self) -> Result<(), TaskFailure> {
        if self.job.is_none() {
            log::warn!("the history files give way to the log, so a restart would lose the history; free some space");
            self.snapshots.remove_history().map_err(unremoved)?;
            self.space.unsaved_history.on_files(false);
        }
        Ok(())
    }

    /// The time at which the snapshot in progress began.
    pub fn writing_since(&self) -> Option<Moment> {
        self.job.as_ref().map(|_| self.begun)
    }

    /// How far the snapshot in progress is.
    pub fn percent(&self) -> Option<u32> {
        self.job.as_ref().map(SnapshotJob::percent)
    }

    pub fn on_trimmed(&mut self, applied: EntryId, trimmed: Revision) {
        if let Some(job) = &mut self.job {
            job.on_trimmed(applied, trimmed);
        }
    }

    pub fn on_history_refilled(&mut self) {
        self.is_job_outdated = self.job.is_some();
        if self.job.is_none() {
            self.snapshots.rewrite_history();
            self.replace_at = Some(Moment::ZERO);
        }
    }

    /// Hurries the snapshot in progress.
    pub fn limit_pause_factor(&mut self, pause_factor: u32) {
        self.job_pace.limit(pause_factor);
    }

    /// The log lacks space, so it needs the snapshot in progress and the freeing of dropped files.
    pub(super) fn end_rests(&mut self, now: Moment) {
        self.due_at = self.due_at.min(Some(now));
        self.free_at = self.free_at.min(Some(now));
    }

    /// Tells consensus when a snapshot has begun or ended, for whatever reason, and what the disk lacks.
    pub fn report_writing(&mut self, outbox: &mut impl EventSink) {
        self.space.unsaved_history.report(outbox);
        if let Some(index) = self.unreported_single.take() {
            outbox.to_consensus(ConsensusEvent::Reclaim(ReclaimEvent::SingleSnapshot(index)));
        }
        if self.is_job_told != self.job.is_some() {
            self.is_job_told = self.job.is_some();
            outbox.to_consensus(ConsensusEvent::SnapshotWriting(self.is_job_told));
        }
    }

    pub fn due_at(&self) -> Option<Moment> {
        let job = if self.job.is_some() { self.due_at } else { self.replace_at };
        let check = self.check.as_ref().map(|check| check.due_at);
        [job, check, self.free_at].into_iter().flatten().min()
    }

    /// A snapshot may be damaged. If there is an intact one before it, it is removed at once, and a start uses the
    /// intact one. A new snapshot follows.
    pub fn replace_damaged(&mut self, now: Moment, outbox: &mut impl EventSink) -> Result<(), TaskFailure> {
        if !self.snapshots.has_damaged() {
            return Ok(());
        }
        let removed = self.snapshots.remove_damaged();
        removed.map_err(|error| Task::RemoveDamagedSnapshot.failed(error))?;
        self.replace_at = Some(now);
        self.is_replacing_damage = true;
        outbox.to_consensus(ConsensusEvent::SnapshotDamaged(true));
        self.report_newest(outbox);
        Ok(())
    }

    /// Tells consensus which snapshot could replace lost entries, after another one turned out to be damaged.
    fn report_newest(&self, outbox: &mut impl EventSink) {
        let newest = self.snapshots.newest();
        outbox.to_consensus(ConsensusEvent::FromDisk(DiskEvent::SnapshotDamaged { newest }));
    }

    fn on_replaced(&mut self, outbox: &mut impl EventSink) {
        self.is_replacing_damage = false;
        if self.replace_at.take().is_some() {
            outbox.to_consensus(ConsensusEvent::SnapshotDamaged(false));
        }
    }

    /// The wal has installed another node's snapshot, which ends with `last`. An older snapshot in progress is then useless.
    /// Returns its state, for the caller to free.
    pub fn on_installed(&mut self, last: EntryId, outbox: &mut impl EventSink) -> Option<Frozen> {
        self.on_replaced(outbox);
        self.space.unsaved_history.on_files(true);
        outbox.to_consensus(ConsensusEvent::SnapshotRefused(None));
        let outdated = self.job.take_if(|job| job.about().last <= last)?;
        self.due_at = None;
        outdated.give_up()
    }

    /// The state is wrong, and so may be the snapshots that end after `intact_until`. Returns the state of the one that is
    /// being written, for the caller to free.
    pub fn on_wrong_state(&mut self, intact_until: LogIndex) -> Result<Option<Frozen>, TaskFailure> {
        let removed = self.snapshots.remove_after(intact_until);
        removed.map_err(|error| Task::RemoveWrongSnapshot.failed(error))?;
        self.due_at = None;
        Ok(self.job.take().and_then(SnapshotJob::give_up))
    }

    /// The log has taken another segment into use.
    pub fn on_growth(&self, outbox: &mut impl EventSink) {
        let Some(bytes_min) = self.log_bytes_min.filter(|_| self.job.is_none()) else { return };
        if self.snapshots.is_overdue(bytes_min) {
            outbox.to_consensus(ConsensusEvent::LogGrown(LogGrowth::Overdue));
        } else if self.snapshots.is_due(bytes_min) {
            let newest = self.snapshots.newest().unwrap_or_default().index;
            outbox.to_consensus(ConsensusEvent::LogGrown(LogGrowth::Due { newest }));
        }
    }

    /// Clients wait for a snapshot that includes the entry `at_least`, which is applied.
    pub fn on_wanted(
        &mut self,
        now: Moment,
        at_least: LogIndex,
        outbox: &mut impl EventSink,
    ) -> Result<(), TaskFailure> {
        self.wanted = self.wanted.max(Some(at_least));
        let newest = self.snapshots.newest().filter(|newest| newest.index >= at_least);
        let is_checked = |newest: EntryId| self.checked.is_some_and(|(last, until)| last == newest && now < until);
        if newest.is_none_or(is_checked) {
            return self.satisfy(now, at_least, outbox);
        }
        self.check.get_or_insert_with(|| SnapshotCheck { scrub: self.snapshots.scrub(), begun: now, due_at: now });
        Ok(())
    }

    /// Reads the next part of the snapshots. After the last one, answers the clients.
    fn step_check(&mut self, now: Moment, outbox: &mut impl EventSink) -> Result<(), TaskFailure> {
        let Some(mut check) = self.check.take_if(|check| check.due_at <= now) else { return Ok(()) };
        let begun = instant();
        let step = check.scrub.step(&mut self.snapshots, lowered!(SCRUB_STEP_BYTES));
        let step = step.map_err(|error| Task::CheckSnapshot.failed(error))?;
        if !step.damaged.is_empty() {
            step.damaged.iter().for_each(|damaged| log::warn!("{damaged}"));
            self.replace_damaged(now, outbox)?;
        }
        if !step.is_finished {
            self.check = Some(SnapshotCheck { due_at: now + self.pace.interval(step_time(begun), 1), ..check });
            return Ok(());
        }
        let is_long = now.since(check.begun) >= LONG_CHECK;
        self.checked = self.snapshots.newest().filter(|_| is_long).map(|newest| (newest, now + LONG_CHECK));
        self.wanted.map_or(Ok(()), |wanted| self.satisfy(now, wanted, outbox))
    }

    /// Answers the clients if there is a snapshot that includes the entry `at_least`. Otherwise, asks for a new one.
    fn satisfy(&mut self, now: Moment, at_least: LogIndex, outbox: &mut impl EventSink) -> Result<(), TaskFailure> {
        if let Some((about, bytes)) = self.newest(now, at_least, outbox)? {
            self.tell(EndedSnapshot::new(&about, bytes), outbox);
        } else if self.job.is_none() {
            outbox.to_consensus(ConsensusEvent::SnapshotDue);
        }
        Ok(())
    }

    /// Reads the description of the newest snapshot, and its size with the history. `None`: no snapshot includes the entry `at_least`.
    pub fn newest(
        &mut self,
        now: Moment,
        at_least: LogIndex,
        outbox: &mut impl EventSink,
    ) -> Result<Option<(SnapshotAbout, u64)>, TaskFailure> {
        while let Some(newest) = self.snapshots.newest().filter(|newest| newest.index >= at_least) {
            match self.snapshots.describe_newest() {
                Ok(described) => return Ok(Some(described)),
                Err(error) => {
                    let damaged = self.snapshots.on_damaged(newest, error);
                    let damaged = damaged.map_err(|error| Task::ReadSnapshot.failed(error))?;
                    damaged.iter().for_each(|damaged| log::warn!("{damaged}"));
                    self.replace_damaged(now, outbox)?;
                }
            }
        }
        Ok(None)
    }

    /// Answers the clients. If some of them need a newer snapshot, it is the next one.
    fn tell(&mut self, ended: EndedSnapshot, outbox: &mut impl EventSink) {
        let Some(wanted) = self.wanted else { return };
        let is_satisfied = ended.result.is_err() || wanted <= ended.index;
        outbox.to_consensus(ConsensusEvent::SnapshotEnded(Box::new(ended)));
        if is_satisfied {
            self.wanted = None;
        } else if self.job.is_none() {
            outbox.to_consensus(ConsensusEvent::SnapshotDue);
        }
    }

    fn fail(&mut self, code: ErrorCode, why: String, outbox: &mut impl EventSink) {
        self.tell(EndedSnapshot { index: LogIndex::ZERO, result: Err(Error::new(code, why)) }, outbox);
    }

    /// Begins a snapshot, unless another one is being written, or nothing has changed since the last one. In that case, the job
    /// may still repair the history files.
    pub fn begin(&mut self, now: Moment, state: FrozenState) {
        let is_new = self.snapshots.newest().is_none_or(|newest| newest.index < state.about.last.index);
        let repairs_history = self.snapshots.needs_history_repair()
            && self.snapshots.newest() == Some(state.about.last)
            && state.about.level >= LEAN_STORAGE_LEVEL;
        if self.job.is_none() && (is_new || repairs_history) {
            let job = self.job.insert(self.snapshots.begin(state.about, state.records));
            if self.space.reserved_bytes().is_some() || self.snapshots.needs_history_repair() {
                job.leave_free(self.space.history_margin_bytes());
            }
            (self.begun, self.due_at) = (now, Some(now));
            self.job_pace = SnapshotPace::new(now, self.snapshots.log_bytes_written());
        }
    }

    pub fn step(&mut self, now: Moment, outbox: &mut impl EventSink) -> Result<(), TaskFailure> {
        self.step_freeing(now)?;
        self.step_check(now, outbox)?;
        if self.job.is_none() && self.replace_at.is_some_and(|at| at <= now) {
            self.replace_at = Some(now + REPLACE_RETRY);
            if self.is_replacing_damage || !self.space.unsaved_history.lacks_space() {
                outbox.to_consensus(ConsensusEvent::SnapshotDue);
            }
        }
        self.step_job(now, outbox)?;
        if self.is_job_outdated {
            self.on_history_refilled();
        }
        if self.snapshots.needs_history_repair() && self.replace_at.is_none() {
            // Under a quota, the spare segments may hold the space that the history lacks.
            self.snapshots.obsolete.remove_spares();
            self.replace_at = Some(now + REPLACE_RETRY);
        }
        if self.snapshots.drop_obsolete_history().map_err(unremoved)? {
            self.free_at = Some(now);
        }
        Ok(())
    }

    fn step_job(&mut self, now: Moment, outbox: &mut impl EventSink) -> Result<(), TaskFailure> {
        let Some(job) = self.job.as_mut().filter(|_| self.due_at.is_some_and(|at| at <= now)) else { return Ok(()) };
        let begun = instant();
        let last = job.about().last;
        let is_urgent = self.is_needed_by_peer
            || self.wanted.is_some()
            || self.replace_at.is_some()
            || self.job_pace.is_at_full_speed();
        job.allow_waiting(self.log_bytes_min.filter(|_| !is_urgent).map_or(0, waiting_bytes_max));
        let step = match job.step() {
            Ok(step) => step,
            Err(error) if job.is_unfinished() && !mutant(Guard::SnapshotGivenUp) => {
                self.end();
                self.give_up(&error, outbox);
                return Ok(());
            }
            Err(error) => return Err(Task::WriteSnapshot.failed(error)),
        };
        match step {
            SnapshotStep::More => {
                let urgency = if is_urgent { JobUrgency::Awaited } else { JobUrgency::Routine };
                let pause_factor = self.job_pace.pause_factor(now, self.snapshots.log_bytes_written(), urgency);
                let pause_factor = if job.is_behind() { pause_factor.min(1) } else { pause_factor };
                self.due_at = Some(now + self.pace.interval(step_time(begun), pause_factor));
            }
            SnapshotStep::Waits => self.due_at = Some(now + DURABLE_RETRY),
            SnapshotStep::Done(snapshot) => {
                let ended = EndedSnapshot::new(job.about(), snapshot.bytes() + self.snapshots.history_bytes());
                self.on_taken(now, snapshot, outbox)?;
                self.tell(ended, outbox);
            }
            SnapshotStep::HistoryRepairEnded => self.on_history_repair_ended(now, outbox)?,
            SnapshotStep::StateIsDamaged => {
                outbox.to_consensus(ConsensusEvent::FromDisk(DiskEvent::StateDamaged { index: last.index }));
                self.end();
                let why =
                    "the state in this node's memory is damaged; ask another node, and test this machine's memory";
                self.fail(ErrorCode::NoSnapshot, why.to_string(), outbox);
            }
        }
        Ok(())
    }

    fn on_taken(&mut self, now: Moment, snapshot: Snapshot, outbox: &mut impl EventSink) -> Result<(), TaskFailure> {
        let last = snapshot.last();
        let (size, took) = (mebibytes(snapshot.bytes()), brief(now.since(self.begun)));
        log::info!("took a snapshot up to entry {}: {size}, in {took}", last.index);
        let added = self.snapshots.add(snapshot);
        let before = added.map_err(|error| Task::RemoveOldSnapshot.failed(error))?;
        self.on_replaced(outbox);
        outbox.to_consensus(ConsensusEvent::SnapshotRefused(None));
        outbox.to_consensus(ConsensusEvent::FromDisk(DiskEvent::SnapshotTaken { last, before }));
        self.end();
        Ok(())
    }

    fn on_history_repair_ended(&mut self, now: Moment, outbox: &mut impl EventSink) -> Result<(), TaskFailure> {
        self.end();
        if !self.snapshots.needs_history_repair() {
            log::info!("the history files match the history in memory again");
            outbox.to_consensus(ConsensusEvent::SnapshotRefused(None));
        }
        if !self.snapshots.has_damaged() && !self.snapshots.has_lost_one() {
            self.on_replaced(outbox);
        }
        // A client that has asked during the repair still waits for its snapshot.
        self.wanted.filter(|_| self.check.is_none()).map_or(Ok(()), |wanted| self.satisfy(now, wanted, outbox))
    }

    /// The file can't be written. The log stays, and the next snapshot is another attempt.
    fn give_up(&mut self, error: &io::Error, outbox: &mut impl EventSink) {
        if is_full(error) {
            // A quota does not show in the free space.
            self.snapshots.obsolete.remove_spares();
        }
        let (code, way_out) = match is_full(error) {
            true => (ErrorCode::NoSpace, "make room"),
            false => (ErrorCode::NoSnapshot, "fix that"),
        };
        log::warn!("a snapshot can't be written, so the log grows: {error}; {way_out}");
        outbox.to_consensus(ConsensusEvent::SnapshotRefused(Some(format!("{error}; {way_out}"))));
        self.fail(code, format!("a snapshot can't be written: {error}; {way_out}"), outbox);
    }

    /// Reads a part of a snapshot for another node. Without a snapshot that helps the node, asks for a new one.
    pub fn read(&mut self, wanted: &SnapshotRead, bytes_max: u64, outbox: &mut impl EventSink) {
        let (newest, read) = (self.snapshots.newest(), self.snapshots.read_at_most(wanted, bytes_max));
        if self.snapshots.newest() != newest {
            self.report_newest(outbox);
        }
        if self.snapshots.needs_history_repair() {
            self.replace_at.get_or_insert(Moment::ZERO);
        }
        self.is_needed_by_peer |= matches!(read, Ok(None));
        match read {
            Ok(Some(part)) => {
                outbox.to_consensus(ConsensusEvent::FromDisk(DiskEvent::SnapshotRead { to: wanted.to, part }));
            }
            Ok(None) if self.job.is_none() => outbox.to_consensus(ConsensusEvent::SnapshotDue),
            Ok(None) => {}
            Err(error) => log::warn!("a snapshot can't be read for node {}: {error}", wanted.to),
        }
    }

    fn end(&mut self) {
        self.is_needed_by_peer = false;
        (self.job, self.due_at) = (None, None);
        self.space.unsaved_history.on_files(!self.snapshots.needs_history_repair());
    }

    /// Consensus no longer needs the log up to `last`, nor older snapshots.
    pub fn drop_before(&mut self, now: Moment, last: EntryId) -> Result<(), TaskFailure> {
        self.free_at = Some(now);
        self.snapshots.drop_before(last).map_err(unremoved)
    }

    fn step_freeing(&mut self, now: Moment) -> Result<(), TaskFailure> {
        if self.free_at.is_none_or(|at| now < at) {
            return Ok(());
        }
        let (obsolete, begun) = (&mut self.snapshots.obsolete, instant());
        obsolete.step().map_err(unremoved)?;
        let pause_factor = if obsolete.is_overdue() { 0 } else { FREEING_PAUSE_FACTOR };
        self.free_at = (!obsolete.is_empty()).then(|| now + self.pace.interval(step_time(begun), pause_factor));
        Ok(())
    }
}

/// The growth of the log for which a snapshot may wait for trims. It should still end within two of the shortest intervals.
fn waiting_bytes_max(log_bytes_min: u64) -> u64 {
    log_bytes_min.min(SNAPSHOT_LOG_BYTES) / 8 * 13
}

fn unremoved(error: io::Error) -> TaskFailure {
    Task::RemoveOldLog.failed(error)
}

#[cfg(test)]
mod tests;
