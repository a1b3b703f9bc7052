//! Writes a snapshot of the state, in small steps, while the node goes on. It runs on the background thread, and the
//! caller sets the pace.
//!
//! 1. The records go to a file under a temporary name. Each chunk frees its part of the frozen copy, because the copy
//!    keeps the old value of each key that changes. The history's copy is freed last, also in steps.
//! 2. The log must be durable up to the snapshot's last entry. The head of the file then says where the log goes on.
//! 3. The file is synced, and read back. The digest of the records in it must be the digest of the state. The state's
//!    own digest is kept up to date with each write, so a record that changed in memory by itself shows here.
//! 4. From data format 13 on, the new past versions go to history files. Those are durable before the next step.
//! 5. The file gets its name, and the folder is synced.
//!
//! An unfinished file has no effect, and the next start removes it.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use raftkv_api::OperationProgress;
use raftkv_base::limits::FREED_NODES_MAX;
use raftkv_base::{EntryId, LogIndex, Revision, lowered};
use raftkv_kv::Frozen;

use super::chunks::ChunkMaker;
use super::format::{HEAD_BYTES, Head, SnapshotAbout};
use super::history::{HistoryFiles, HistoryStep, HistoryWriter, PendingHistory};
use super::read::{Check, ChunkReader};
use super::{SNAPSHOT_DIR, Snapshot, Snapshots, create_folder, sync_names, write_head};
use crate::disk::{Disk, DiskFile, may_write_again};
use crate::wal::map::LogMap;
use crate::wal::sector::AlignedBuffer;

/// The result of a step.
#[derive(Debug, PartialEq, Eq)]
pub enum SnapshotStep {
    More,
    /// The log is not durable up to the snapshot's last entry, or the job waits for trims. Go on a little later.
    Waits,
    /// The snapshot is durable.
    Done(Snapshot),
    /// The state had its snapshot already. [`Snapshots::needs_history_repair`] says whether the disk had space for the history.
    HistoryRepairEnded,
    /// The file holds what was written, but not the state with the right digest: the state in memory is damaged.
    StateIsDamaged,
}

/// A snapshot that is being written.
pub struct SnapshotJob {
    disk: Arc<dyn Disk>,
    map: Arc<Mutex<LogMap>>,
    about: SnapshotAbout,
    history_files: Arc<Mutex<HistoryFiles>>,
    /// `None`: the snapshot's own file holds the history, or the stage has taken it.
    history: Option<PendingHistory>,
    /// See [`SnapshotJob::allow_waiting`].
    waiting_bytes_max: u64,
    /// See [`SnapshotJob::leave_free`].
    free_bytes_min: u64,
    /// The size of the snapshot before this one.
    expected_bytes: u64,
    stage: Stage,
    /// There is a file under the temporary name.
    is_unfinished: bool,
    /// See [`LogMap::bytes_written`], at the time when the state was frozen.
    log_bytes: u64,
}

enum Stage {
    Begin(Frozen),
    Write(Writer),
    Free(Frozen, Written),
    WriteHead(Written),
    Check(Snapshot, Check),
    AwaitTrims(Snapshot),
    /// Frees the records, which a repair of the history does not need.
    BeginRepair(Frozen),
    /// A repair has no new snapshot.
    History(Option<Snapshot>, Box<HistoryWriter>),
    /// The job has reported its end.
    Over,
}

struct Writer {
    chunks: ChunkMaker,
    written: Written,
    copy: AlignedBuffer,
}

/// The file so far.
struct Written {
    file: Arc<dyn DiskFile>,
    bytes: u64,
}

impl SnapshotJob {
    pub(super) fn new(snapshots: &Snapshots, about: SnapshotAbout, mut frozen: Frozen) -> SnapshotJob {
        let mut history = frozen.take_history();
        if let Some(history) = &mut history {
            HistoryWriter::release_written(&snapshots.history.lock(), history);
        }
        let is_repair = history.is_some() && snapshots.newest() == Some(about.last);
        SnapshotJob {
            disk: Arc::clone(&snapshots.disk),
            map: Arc::clone(&snapshots.map),
            history_files: Arc::clone(&snapshots.history),
            history: history.map(PendingHistory::new),
            waiting_bytes_max: 0,
            free_bytes_min: 0,
            about,
            stage: if is_repair { Stage::BeginRepair(frozen) } else { Stage::Begin(frozen) },
            is_unfinished: is_repair,
            expected_bytes: snapshots.last_bytes(),
            log_bytes: snapshots.log_bytes_written(),
        }
    }

    pub fn about(&self) -> &SnapshotAbout {
        &self.about
    }

    /// The state after the entry `applied` has no history before the revision `trimmed`.
    pub fn on_trimmed(&mut self, applied: EntryId, trimmed: Revision) {
        if let Some(history) = &mut self.history {
            history.on_trimmed(&self.map, applied, trimmed);
        }
    }

    /// The job may wait for trims until the log has grown by `log_bytes`.
    pub fn allow_waiting(&mut self, log_bytes: u64) {
        self.waiting_bytes_max = log_bytes;
    }

    /// The job gives up the history files if less than `bytes` are free before one of them.
    pub fn leave_free(&mut self, bytes: u64) {
        self.free_bytes_min = bytes;
    }

    /// Whether the snapshot's own file has not reached its size yet.
    pub fn is_growing(&self) -> bool {
        matches!(self.stage, Stage::Begin(_) | Stage::Write(_))
    }

    /// Whether nobody needs the file yet. After an error, the node can then go on, and take another snapshot later.
    pub fn is_unfinished(&self) -> bool {
        self.is_unfinished
    }

    /// Does the next part of the work: reads or writes one chunk, or frees some memory. After an error the snapshot is
    /// lost.
    pub fn step(&mut self) -> io::Result<SnapshotStep> {
        match std::mem::replace(&mut self.stage, Stage::Over) {
            Stage::Begin(frozen) => self.begin(frozen)?,
            Stage::Write(writer) => self.write(writer)?,
            Stage::Free(mut frozen, written) => {
                let is_free = frozen.free_some(lowered!(FREED_NODES_MAX));
                self.stage = if is_free { Stage::WriteHead(written) } else { Stage::Free(frozen, written) };
            }
            Stage::WriteHead(written) => return self.write_head(written),
            Stage::Check(snapshot, check) => return self.check(snapshot, check),
            Stage::AwaitTrims(snapshot) => return self.await_trims(snapshot),
            Stage::BeginRepair(mut frozen) => {
                if frozen.free_some(lowered!(FREED_NODES_MAX)) {
                    return self.begin_history(None);
                }
                self.stage = Stage::BeginRepair(frozen);
            }
            Stage::History(snapshot, writer) => return self.write_history(snapshot, writer),
            Stage::Over => panic!("a snapshot that is over has no next step"),
        }
        Ok(SnapshotStep::More)
    }

    /// Whether the log grows so fast that it would become larger than the snapshot before the job is done.
    pub fn is_behind(&self) -> bool {
        // Every byte is written and read back.
        let done = match &self.stage {
            Stage::Begin(_) | Stage::BeginRepair(_) | Stage::Over => 0,
            Stage::Write(Writer { written, .. }) | Stage::Free(_, written) | Stage::WriteHead(written) => written.bytes,
            Stage::Check(snapshot, check) => snapshot.bytes + check.bytes_read(),
            Stage::AwaitTrims(snapshot) => 2 * snapshot.bytes,
            Stage::History(snapshot, writer) => snapshot.map_or(0, |snapshot| 2 * snapshot.bytes) + writer.bytes_done(),
        };
        let grown = self.map.lock().bytes_written() - self.log_bytes;
        grown > done / 2
    }

    /// How far the job is. To write the records is the first half, and to read the file back is the second.
    pub fn percent(&self) -> u32 {
        match &self.stage {
            Stage::Begin(_) | Stage::BeginRepair(_) => 0,
            Stage::Write(writer) => OperationProgress::percent(writer.chunks.records(), self.about.records) / 2,
            Stage::Free(..) | Stage::WriteHead(_) => 50,
            Stage::Check(snapshot, check) => 50 + OperationProgress::percent(check.bytes_read(), snapshot.bytes) / 2,
            Stage::AwaitTrims(_) | Stage::History(..) => 99,
            Stage::Over => 100,
        }
    }

    /// Ends the job early. Returns the state if the job still holds it.
    pub fn give_up(mut self) -> Option<Frozen> {
        match std::mem::replace(&mut self.stage, Stage::Over) {
            Stage::Begin(frozen) | Stage::BeginRepair(frozen) | Stage::Free(frozen, _) => Some(frozen),
            Stage::Write(Writer { chunks, .. }) => Some(chunks.into_state()),
            Stage::WriteHead(_) | Stage::Check(..) | Stage::AwaitTrims(_) | Stage::History(..) | Stage::Over => None,
        }
    }

    fn unfinished_name(&self) -> String {
        format!("{SNAPSHOT_DIR}/{:016x}.snap.new", self.about.last.index.0)
    }

    fn begin(&mut self, mut frozen: Frozen) -> io::Result<()> {
        /// The past versions that one step visits.
        const VERSIONS_MAX: usize = 64 * 1024;
        if !frozen.extract_index(VERSIONS_MAX) {
            self.stage = Stage::Begin(frozen);
            return Ok(());
        }
        self.is_unfinished = true;
        create_folder(&*self.disk)?;
        let file = self.with_space(0, || self.disk.create(&self.unfinished_name()))?;
        let (chunks, written) = (ChunkMaker::new(frozen), Written { file, bytes: HEAD_BYTES });
        self.write(Writer { chunks, written, copy: AlignedBuffer::default() })
    }

    fn write(&mut self, mut writer: Writer) -> io::Result<()> {
        let chunk = writer.chunks.next(&self.about);
        let Written { file, bytes } = &mut writer.written;
        // An aligned write never makes the wal wait.
        self.with_space(*bytes, || file.write_blocks(*bytes, writer.copy.copy_from(&chunk)))?;
        *bytes += chunk.len() as u64;
        self.stage = match writer.chunks.is_complete() {
            true => Stage::Free(writer.chunks.into_state(), writer.written),
            false => Stage::Write(writer),
        };
        Ok(())
    }

    /// Writes the head with the position in the log, and makes the file durable.
    fn write_head(&mut self, written: Written) -> io::Result<SnapshotStep> {
        let last = self.about.last;
        let origin = {
            let map = self.map.lock();
            map.holds(last).then(|| (map.origin_after(last.index), map.start().index > LogIndex::ZERO))
        };
        let Some((origin, follows_another)) = origin else {
            self.stage = Stage::WriteHead(written);
            return Ok(SnapshotStep::Waits);
        };
        let head = Head { last, origin, replaces_log: false, follows_another };
        self.with_space(written.bytes, || write_head(&*written.file, &head))?;
        let reader = ChunkReader::new(Arc::clone(&written.file), self.unfinished_name(), written.bytes);
        let snapshot = Snapshot { head, bytes: written.bytes, log_bytes: self.log_bytes };
        self.stage = Stage::Check(snapshot, Check::begin(reader, last)?);
        Ok(SnapshotStep::More)
    }

    fn check(&mut self, snapshot: Snapshot, mut check: Check) -> io::Result<SnapshotStep> {
        match check.step()? {
            None => {
                self.stage = Stage::Check(snapshot, check);
                Ok(SnapshotStep::More)
            }
            Some(false) => Ok(SnapshotStep::StateIsDamaged),
            Some(true) => self.await_trims(snapshot),
        }
    }

    fn await_trims(&mut self, snapshot: Snapshot) -> io::Result<SnapshotStep> {
        let grown = self.map.lock().bytes_written() - self.log_bytes;
        if grown < self.waiting_bytes_max && self.history.as_mut().is_some_and(|history| history.try_pause(&self.map)) {
            self.stage = Stage::AwaitTrims(snapshot);
            return Ok(SnapshotStep::Waits);
        }
        self.begin_history(Some(snapshot))
    }

    fn begin_history(&mut self, snapshot: Option<Snapshot>) -> io::Result<SnapshotStep> {
        let Some(history) = self.history.take() else { return self.publish(snapshot) };
        let history = history.finish(&self.map);
        let mut writer = HistoryWriter::begin(Arc::clone(&self.disk), &mut self.history_files.lock(), history);
        writer.leave_free(self.free_bytes_min);
        self.stage = Stage::History(snapshot, Box::new(writer));
        Ok(SnapshotStep::More)
    }

    fn write_history(
        &mut self,
        snapshot: Option<Snapshot>,
        mut writer: Box<HistoryWriter>,
    ) -> io::Result<SnapshotStep> {
        match writer.step()? {
            HistoryStep::More => {
                self.stage = Stage::History(snapshot, writer);
                Ok(SnapshotStep::More)
            }
            HistoryStep::StateIsDamaged => Ok(SnapshotStep::StateIsDamaged),
            HistoryStep::Done => {
                let has_new_names = writer.give_names(&mut self.history_files.lock())?;
                if has_new_names {
                    // The node must not go on after a failed sync of the folder.
                    sync_names(&*self.disk).inspect_err(|_| self.is_unfinished = false)?;
                }
                let step = self.publish(snapshot)?;
                writer.commit(&mut self.history_files.lock());
                Ok(step)
            }
        }
    }

    fn publish(&mut self, snapshot: Option<Snapshot>) -> io::Result<SnapshotStep> {
        let Some(snapshot) = snapshot else {
            self.is_unfinished = false;
            return Ok(SnapshotStep::HistoryRepairEnded);
        };
        self.disk.rename(&self.unfinished_name(), &snapshot.name())?;
        self.is_unfinished = false;
        sync_names(&*self.disk)?;
        Ok(SnapshotStep::Done(snapshot))
    }

    /// Runs `write` on a file that has `written_bytes`. If the disk is full, and the history files take the space that the snapshot
    /// lacks, removes them and runs `write` again.
    fn with_space<T>(&self, written_bytes: u64, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let error = match write() {
            Err(error) if may_write_again(&error) => error,
            result => return result,
        };
        let mut files = self.history_files.lock();
        if files.bytes() == 0 || written_bytes + files.bytes() < self.expected_bytes {
            return Err(error);
        }
        log::warn!("the history files give way to a snapshot, so a restart would lose the history: {error}; make room");
        files.remove_all(&*self.disk)?;
        write()
    }
}

impl Drop for SnapshotJob {
    /// Removes the unfinished file, which takes space that others need. If that fails, the next start removes it.
    fn drop(&mut self) {
        if self.is_unfinished {
            let _ = self.disk.remove(&self.unfinished_name());
        }
    }
}
