//! The background thread does slow file work. It prepares segments, and reads old entries for followers and for the
//! state after a start. It writes snapshots, and gets those of other nodes. It also records the cluster id, checks the
//! disk for damage, restores entries that a damaged disk has lost, watches the memory of the process, and answers some
//! requests of clients about this node.
//!
//! | file | content |
//! |---|---|
//! | `snapshotting`, `installing` | writes snapshots of this node's state; installs the snapshots of other nodes |
//! | `snapshot_pace`, `sending` | the pace of this node's snapshots; the pace of the snapshots that other nodes get |
//! | `disk_space`, `segment_pace` | prepares segments, and reports a full disk; the pace of that preparation |
//! | `log_activity` | tells the jobs for snapshots, images and segments whether the log needs the disk |
//! | `reclaiming`, `space_needs`, `unsaved_history` | frees space on a full disk; the space that a snapshot needs; a history for which the disk had no space |
//! | `scrubbing`, `repairing` | the schedule of the scrub; restores lost entries |
//! | `recording` | records the cluster id, the commit index, and that two histories exist |
//! | `failure` | the errors that end the node |
//! | `slow_log` | the slow requests of this node, and their causes |
//! | `storage`, `report` | which data this node stores; facts for a support archive |

mod disk_space;
pub mod failure;
pub mod images;
pub mod installing;
mod log_activity;
mod reclaiming;
mod recording;
mod repairing;
pub mod report;
pub mod scrubbing;
mod segment_pace;
mod sending;
pub mod slow_log;
mod snapshot_pace;
pub mod snapshotting;
mod space_needs;
pub mod storage;
#[cfg(test)]
mod tests;
mod unsaved_history;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use failure::TaskFailure;
use images::Images;
use installing::SnapshotInstaller;
use raftkv_api::{Outcome, SlowList};
use raftkv_base::limits::FETCH_BYTES_MAX;
use raftkv_base::{ClusterId, Entry, EntryId, LogIndex, Moment, NodeId, Revision, Space, SpaceShortage, lowered};
use raftkv_disk::{DataDir, Disk, LogReader, Pace, Repairer, SegmentJob, Snapshot};
use raftkv_kv::Frozen;
use raftkv_raft::{CommitRecord, DiskEvent, Fetch, HistoryConflict, SnapshotPart, SnapshotRead};
use raftkv_replica::jobs::{FrozenState, NodeRequest, ReclaimTask};
use raftkv_threads::Inbox;
use repairing::report_unrequested_repair;
use report::Reporter;
use scrubbing::Scrubber;
use segment_pace::SegmentPace;
use sending::{SnapshotSender, WantedPart};
use slow_log::SlowLog;
use snapshot_pace::AWAITED_PAUSE_FACTOR;
use snapshotting::Snapshotter;

use super::consensus::ConsensusEvent;
use super::end::ShutdownHandle;
use super::host::load_budget::ProcessBudget;
use super::host::memory_watch::MemoryWatch;
use super::wal::WalEvent;
use crate::event_sink::{Channels, EventSink};
use crate::limits::PROBLEMS_REPORT_INTERVAL;

/// The time between two attempts at a write for which the full disk had no space.
pub const FULL_RETRY: Duration = Duration::from_secs(1);

/// The inbox of the background thread.
pub enum BackgroundEvent {
    PrepareSegment(SegmentJob),
    Fetch(Fetch),
    /// Only learners wait for these entries, so the read may wait behind other work.
    FetchForLearners(Fetch),
    /// Record the cluster id in the data directory. The entry with this id is committed, and durable on this node.
    RecordCluster {
        cluster: ClusterId,
    },
    /// Record how far the log is committed.
    RecordCommit(CommitRecord),
    /// Record that two histories exist.
    RecordConflict(HistoryConflict),
    /// Write lost entries back to their old offsets.
    Repair {
        entries: Vec<Entry>,
    },
    /// From the wal: a damaged batch needs fewer lost entries than before. The other entries may be in memory already.
    RetryRepair,
    /// From the wal: the full disk refused a write. The wal waits for [`WalEvent::WriteAgain`].
    WriteInterrupted {
        error: io::Error,
    },
    /// From the wal: the refused write has succeeded.
    WriteResumed,
    /// Remove the suspect file, because no entry is lost any more.
    RemoveSuspectFile,
    /// Check the log and the snapshots for damage, as fast as the disk reads.
    Scrub,
    /// Clients wait for a snapshot that includes the entry `at_least`.
    SnapshotWanted {
        at_least: LogIndex,
    },
    /// Write a snapshot of this state.
    WriteSnapshot(Box<FrozenState>),
    /// Another node waits for the end of this node's snapshot.
    SnapshotAwaited,
    /// During a snapshot: the state after the entry `applied` has no history before the revision `trimmed`.
    HistoryTrimmed {
        applied: EntryId,
        trimmed: Revision,
    },
    /// The frozen copies of the state take much memory.
    CopiesCostly,
    /// Write the history files again.
    HistoryRefilled,
    /// Remove the log up to `last`, and the snapshots that end before it.
    DropLog {
        last: EntryId,
    },
    /// Remove the snapshots that end after this entry.
    StateIsWrong {
        right_until: LogIndex,
    },
    /// A step by which the node frees its disk.
    Reclaim(ReclaimTask),
    /// A transfer to `peer` begins, whose disk has this much space.
    ReceiverSpace {
        peer: NodeId,
        space: Space,
    },
    /// Read a part of a snapshot for another node.
    ReadSnapshot(SnapshotRead),
    /// Write a part of another node's snapshot to the disk.
    StorePart {
        /// A new transfer replaces the one before.
        transfer: u64,
        part: SnapshotPart,
    },
    /// Remove the parts of this transfer, and the snapshot that they make.
    ForgetParts {
        transfer: u64,
    },
    /// Free this state, because a snapshot replaces it.
    FreeState(Frozen),
    /// From the wal: this snapshot is installed. Load its state.
    Installed(Snapshot),
    /// Answer a client with [`ConsensusEvent::Replied`], which repeats the `number` of the request.
    Request {
        number: u64,
        request: NodeRequest,
    },
    Stop,
}

/// The state of the thread without its inbox and its clock.
pub struct Background {
    disk: Arc<dyn Disk>,
    data_dir: DataDir,
    reader: LogReader,
    repairer: Repairer,
    scrubber: Scrubber,
    snapshotter: Snapshotter,
    sender: SnapshotSender,
    installer: SnapshotInstaller,
    images: Images,
    reporter: Reporter,
    memory: MemoryWatch,
    /// `None`: the node does not measure.
    slow_log: Option<SlowLog>,
    pace: Pace,
    /// The next segment, and the time of the next step.
    segment: Option<(SegmentJob, Moment)>,
    segment_pace: SegmentPace,
    /// The pace of the segments alone.
    preparation_pace: Pace,
    /// Why the last attempt to create a segment failed.
    segment_shortage: Option<SpaceShortage>,
    /// Why the disk refused the wal's write, and the time of the next attempt.
    write_shortage: Option<(SpaceShortage, Moment)>,
    /// The last report to consensus.
    shortage: Option<SpaceShortage>,
    /// The time at which an interrupted repair continues.
    repairs_at: Option<Moment>,
    /// Until then, this thread logs no more warnings about unreadable entries.
    silent_until: Moment,
    /// Until then, this thread logs no more warnings about refused writes.
    silent_on_space_until: Moment,
    /// Until then, this thread begins no segment, so that a refused write gets the free space.
    no_segments_until: Moment,
    /// A cluster id that the full disk could not record, and the time of the next attempt.
    unrecorded: Option<(ClusterId, Moment)>,
    /// The same for a conflict.
    unmarked: Option<(HistoryConflict, Moment)>,
}

impl Background {
    /// The struct holds the lock of the data directory until it is dropped.
    pub fn new(
        data_dir: DataDir,
        reader: LogReader,
        repairer: Repairer,
        scrubber: Scrubber,
        snapshotter: Snapshotter,
        pace: Pace,
    ) -> Background {
        Background {
            disk: data_dir.disk(),
            data_dir,
            reader,
            repairer,
            scrubber,
            snapshotter,
            sender: SnapshotSender::default(),
            installer: SnapshotInstaller::default(),
            images: Images::default(),
            reporter: Reporter::default(),
            memory: MemoryWatch::default(),
            slow_log: None,
            pace,
            preparation_pace: pace,
            segment: None,
            segment_pace: SegmentPace::default(),
            segment_shortage: None,
            write_shortage: None,
            shortage: None,
            repairs_at: None,
            silent_until: Moment::ZERO,
            silent_on_space_until: Moment::ZERO,
            no_segments_until: Moment::ZERO,
            unrecorded: None,
            unmarked: None,
        }
    }

    /// Watches the memory of this process.
    pub fn watching(self, memory: MemoryWatch) -> Background {
        Background { memory, ..self }
    }

    /// Loads the snapshots of other nodes within `budget`.
    pub fn loading_within(self, budget: Option<Arc<ProcessBudget>>) -> Background {
        Background { installer: SnapshotInstaller::within(budget), ..self }
    }

    /// `images` has a random first number, and `reporter` knows the settings.
    pub fn with_images_and_reporter(self, images: Images, reporter: Reporter) -> Background {
        Background { images, reporter, ..self }
    }

    /// For the simulator. The wal may block until a begun segment is complete, which would deadlock on a single thread.
    pub fn preparing_segments_at_once(self) -> Background {
        Background { preparation_pace: Pace::AtOnce, ..self }
    }

    pub fn explaining(self, slow_log: Option<SlowLog>) -> Background {
        Background { slow_log, ..self }
    }

    /// Returns an error if the node must end.
    pub fn on_event(
        &mut self,
        now: Moment,
        event: BackgroundEvent,
        outbox: &mut impl EventSink,
    ) -> Result<(), TaskFailure> {
        match event {
            BackgroundEvent::PrepareSegment(job) => {
                self.segment = Some((job, now));
                self.prepare(now, outbox);
                // The wal wants a segment each time it has begun another one. That is often enough for this check.
                self.snapshotter.on_growth(outbox);
                self.report_free_space(outbox);
            }
            BackgroundEvent::Fetch(fetch) => self.fetch(now, fetch, lowered!(FETCH_BYTES_MAX), outbox),
            BackgroundEvent::FetchForLearners(fetch) => self.send(now, WantedPart::Log(fetch), outbox),
            BackgroundEvent::RecordCluster { cluster } => self.record_cluster(now, cluster)?,
            BackgroundEvent::RecordCommit(record) => self.record_commit(now, record),
            BackgroundEvent::RecordConflict(conflict) => self.record_conflict(now, conflict)?,
            BackgroundEvent::Repair { entries } => self.repair(&entries, outbox)?,
            BackgroundEvent::RetryRepair => {
                report_unrequested_repair(self.repairer.repair_given_up(), outbox)?;
            }
            BackgroundEvent::WriteInterrupted { error } => self.on_write_interrupted(now, &error, outbox),
            BackgroundEvent::WriteResumed => {
                self.write_shortage = None;
                self.report_shortage(outbox);
            }
            BackgroundEvent::RemoveSuspectFile => self.maybe_remove_suspect_file()?,
            BackgroundEvent::Scrub => self.scrubber.begin_now(now),
            BackgroundEvent::SnapshotWanted { at_least } => self.snapshotter.on_wanted(now, at_least, outbox)?,
            BackgroundEvent::WriteSnapshot(state) => self.snapshotter.begin(now, *state),
            BackgroundEvent::SnapshotAwaited => self.snapshotter.limit_pause_factor(AWAITED_PAUSE_FACTOR),
            BackgroundEvent::HistoryTrimmed { applied, trimmed } => self.snapshotter.on_trimmed(applied, trimmed),
            BackgroundEvent::HistoryRefilled => self.snapshotter.on_history_refilled(),
            BackgroundEvent::CopiesCostly => self.images.give_up_abandoned(now, outbox),
            BackgroundEvent::DropLog { last } => self.snapshotter.drop_before(now, last)?,
            BackgroundEvent::Reclaim(task) => self.reclaim(task, outbox)?,
            BackgroundEvent::ReceiverSpace { peer, space } => self.snapshotter.snapshots.on_receiver_space(peer, space),
            BackgroundEvent::ReadSnapshot(wanted) => self.send(now, WantedPart::Snapshot(wanted), outbox),
            BackgroundEvent::StorePart { transfer, part } => {
                self.installer.store(now, transfer, &part, &self.snapshotter.snapshots, outbox)?;
            }
            BackgroundEvent::ForgetParts { transfer } => self.installer.forget(transfer),
            BackgroundEvent::FreeState(old) => self.installer.free(now, old),
            BackgroundEvent::Installed(snapshot) => {
                if let Some(state) = self.snapshotter.on_installed(snapshot.last(), outbox) {
                    self.installer.free(now, state);
                }
                self.installer.on_installed(now, snapshot, &mut self.snapshotter.snapshots)?;
                if self.installer.is_memory_tight() {
                    // An image keeps the old state.
                    self.images.on_memory(true, outbox);
                }
            }
            BackgroundEvent::StateIsWrong { right_until } => {
                if let Some(state) = self.snapshotter.on_wrong_state(right_until)? {
                    self.installer.free(now, state);
                }
                self.images.on_wrong_state(right_until, outbox);
            }
            BackgroundEvent::Request { number, request } => self.reply(now, number, request, outbox)?,
            BackgroundEvent::Stop => {}
        }
        self.plan_repair(now);
        self.free_images(now);
        Ok(())
    }

    fn reply(
        &mut self,
        now: Moment,
        number: u64,
        request: NodeRequest,
        outbox: &mut impl EventSink,
    ) -> Result<(), TaskFailure> {
        let outcome = match request {
            NodeRequest::Image(start) => {
                self.images.begin(now, number, *start, outbox);
                return Ok(());
            }
            NodeRequest::ImageChunk { image, chunk } => {
                return match self.images.on_request(now, number, (image, chunk), outbox) {
                    Some((index, revision)) => storage::note_backup(&*self.disk, index, revision),
                    None => Ok(()),
                };
            }
            NodeRequest::Storage(known) => {
                let mut stored = storage::describe(now, *known, &*self.disk, &mut self.snapshotter, outbox)?;
                stored.progress.backup = self.images.percent(now);
                storage::include_directory_format(&mut stored, &self.data_dir);
                Outcome::Storage(Box::new(stored))
            }
            NodeRequest::Log(read) => {
                Outcome::Log(read.run(|lo, hi, bytes_max| self.reader.read(lo, hi, bytes_max).ok()))
            }
            NodeRequest::Slow { command, caller } => {
                let list = self.slow_log.as_mut().map(|slow_log| slow_log.reply(command, caller));
                Outcome::Slow(Box::new(list.unwrap_or_else(|| SlowList::new(self.data_dir.node(), None, Vec::new()))))
            }
            NodeRequest::Report => Outcome::Report(Box::new(self.reporter.report(&self.data_dir, now))),
        };
        outbox.to_consensus(ConsensusEvent::Replied { request: number, result: Ok(outcome) });
        Ok(())
    }

    fn free_images(&mut self, now: Moment) {
        for state in self.images.take_unneeded() {
            self.installer.free(now, state);
        }
    }

    /// The time for the next call of [`Background::on_time`].
    pub fn sleeps_until(&self) -> Option<Moment> {
        let segment = self.segment.as_ref().map(|(_, at)| *at);
        let unrecorded = self.unrecorded.map(|(_, at)| at);
        let write = self.write_shortage.as_ref().map(|(_, at)| *at);
        let jobs = [self.scrubber.due_at(), self.snapshotter.due_at(), self.installer.due_at(), self.images.due_at()];
        let others = [
            segment,
            unrecorded,
            self.unmarked.map(|(_, at)| at),
            write,
            self.repairs_at,
            self.sender.due_at(),
            self.memory.due_at(),
            self.slow_log.as_ref().map(SlowLog::due_at),
        ];
        jobs.into_iter().chain(others).flatten().min()
    }

    /// Does all work whose time has come: repeated attempts, and the next step of each job.
    pub fn on_time(&mut self, now: Moment, outbox: &mut impl EventSink) -> Result<(), TaskFailure> {
        self.snapshotter.snapshots.obsolete.check_space_for_spares();
        self.prepare(now, outbox);
        if let Some((conflict, _)) = self.unmarked.take_if(|(_, at)| *at <= now) {
            self.record_conflict(now, conflict)?;
        }
        if let Some((cluster, _)) = self.unrecorded.take_if(|(_, at)| *at <= now) {
            self.record_cluster(now, cluster)?;
        }
        if let Some((_, at)) = self.write_shortage.as_mut().filter(|(_, at)| *at <= now) {
            *at = now + FULL_RETRY;
            outbox.to_wal(WalEvent::WriteAgain);
        }
        if self.repairs_at.take_if(|at| *at <= now).is_some() {
            report_unrequested_repair(self.repairer.resume(), outbox)?;
        }
        if self.scrubber.due_at().is_some_and(|at| at <= now) {
            self.scrubber.step(now, &self.reader, &mut self.repairer, &mut self.snapshotter, outbox)?;
        }
        if self.snapshotter.due_at().is_some_and(|at| at <= now) {
            let writing_since = self.snapshotter.writing_since();
            self.snapshotter.step(now, outbox)?;
            if let Some((slow_log, since)) = self.slow_log.as_ref().zip(writing_since) {
                slow_log.on_snapshot_step(since);
            }
        }
        if let Some(slow_log) = self.slow_log.as_mut().filter(|slow_log| slow_log.due_at() <= now) {
            slow_log.step();
        }
        if self.sender.due_at().is_some()
            && let Some((wanted, bytes_max)) = self.sender.take_due(now, self.snapshotter.snapshots.log_bytes_written())
        {
            self.read_part(now, wanted, bytes_max, outbox);
        }
        if self.installer.due_at().is_some_and(|at| at <= now) {
            self.installer.step(now, self.pace, outbox)?;
        }
        if self.memory.due_at().is_some_and(|at| at <= now) {
            let disk_free_bytes = self.report_free_space(outbox);
            self.memory.step(now, disk_free_bytes, outbox);
            self.images.on_memory(self.memory.is_short(), outbox);
            if self.memory.is_tight() {
                self.snapshotter.limit_pause_factor(0);
            }
        }
        if self.images.due_at().is_some_and(|at| at <= now) {
            self.images.step(now, self.pace, self.snapshotter.snapshots.log_bytes_written(), outbox);
        }
        self.free_images(now);
        self.plan_repair(now);
        self.snapshotter.report_writing(outbox);
        Ok(())
    }

    fn send(&mut self, now: Moment, wanted: WantedPart, outbox: &mut impl EventSink) {
        match self.pace {
            Pace::AtOnce => self.read_part(now, wanted, u64::MAX, outbox),
            Pace::WithRests => self.sender.ask(wanted),
        }
    }

    fn read_part(&mut self, now: Moment, wanted: WantedPart, bytes_max: u64, outbox: &mut impl EventSink) {
        match wanted {
            WantedPart::Snapshot(read) => self.snapshotter.read(&read, bytes_max, outbox),
            WantedPart::Log(fetch) => self.fetch(now, fetch, lowered!(FETCH_BYTES_MAX).min(bytes_max as usize), outbox),
        }
    }

    fn fetch(&mut self, now: Moment, Fetch { lo, hi }: Fetch, bytes_max: usize, outbox: &mut impl EventSink) {
        let entries = self.reader.read(lo, hi, bytes_max).unwrap_or_else(|error| {
            // Consensus repeats the request with each tick.
            if now >= self.silent_until {
                log::warn!("entries {lo} to {hi} can't be read from the log: {error}");
                self.silent_until = now + PROBLEMS_REPORT_INTERVAL;
            }
            if error.kind() == io::ErrorKind::InvalidData {
                self.scrubber.on_unreadable(now);
            }
            Vec::new()
        });
        outbox.to_consensus(ConsensusEvent::FromDisk(DiskEvent::Fetched { lo, entries }));
    }
}

pub struct BackgroundLoop {
    pub background: Background,
    pub inbox: Inbox<BackgroundEvent>,
    pub outbox: Channels,
    pub shutdown: ShutdownHandle,
}

impl BackgroundLoop {
    /// Runs until [`BackgroundEvent::Stop`].
    pub fn run(mut self) {
        while let Ok(event) = self.inbox.receive(self.background.sleeps_until()) {
            let now = raftkv_clock::now();
            let done = match event {
                Some(BackgroundEvent::Stop) => return,
                Some(event) => self.background.on_event(now, event, &mut self.outbox),
                None => Ok(()),
            };
            // Events must not keep the thread from the work that is due.
            if let Err(failure) = done.and_then(|()| self.background.on_time(now, &mut self.outbox)) {
                return self.shutdown.end(failure.into());
            }
        }
    }
}
