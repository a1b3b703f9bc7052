//! Writes a snapshot of the state, in small steps, while the node goes on. It runs on the background thread, and the
//! caller sets the pace.
//!
//! 1. The records go to a file under a temporary name. Each chunk frees its part of the frozen copy, because the copy
//!    keeps the old value of each key that changes. The history's copy is freed last, also in steps.
//! 2. The log must be durable up to the snapshot's last entry. The head of the file then says where the log goes on.
//! 3. The file is synced, and read back. The digest of the records in it must be the digest of the state. The state's
//!    own digest is kept up to date with each write, so a record that changed in memory by itself shows here.
//! 4. The file gets its name, and the folder is synced.
//!
//! An unfinished file has no effect, and the next start removes it.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use raftkv_api::OperationProgress;
use raftkv_base::LogIndex;
use raftkv_base::limits::FREED_NODES_MAX;
use raftkv_kv::Frozen;

use super::chunks::ChunkMaker;
use super::format::{HEAD_BYTES, Head, SnapshotAbout};
use super::read::{Check, ChunkReader};
use super::{SNAPSHOT_DIR, Snapshot, create_folder, sync_names, write_head};
use crate::disk::{Disk, DiskFile};
use crate::map::LogMap;
use crate::sector::AlignedBuffer;

/// The result of a step.
#[derive(Debug, PartialEq, Eq)]
pub enum SnapshotStep {
    More,
    /// The log is not durable up to the snapshot's last entry. Go on a little later.
    Waits,
    /// The snapshot is durable.
    Done(Snapshot),
    /// The file holds what was written, but not the state with the right digest: the state in memory is damaged.
    StateIsDamaged,
}

/// A snapshot that is being written.
pub struct SnapshotJob {
    disk: Arc<dyn Disk>,
    map: Arc<Mutex<LogMap>>,
    about: SnapshotAbout,
    stage: Stage,
    /// There is a file under the temporary name.
    is_unfinished: bool,
    /// See [`LogMap::bytes_written`], at the time when the state was frozen.
    log_bytes: u64,
    /// The growth of the log since then, at the last call of [`SnapshotJob::may_hurry`].
    log_grown: u64,
}

enum Stage {
    Begin(Frozen),
    Write(Writer),
    Free(Frozen, Written),
    Place(Written),
    Check(Snapshot, Check),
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
    pub(in super::super) fn new(
        disk: Arc<dyn Disk>,
        map: Arc<Mutex<LogMap>>,
        about: SnapshotAbout,
        frozen: Frozen,
    ) -> SnapshotJob {
        let log_bytes = map.lock().bytes_written();
        SnapshotJob { disk, map, about, stage: Stage::Begin(frozen), is_unfinished: false, log_bytes, log_grown: 0 }
    }

    pub fn about(&self) -> &SnapshotAbout {
        &self.about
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
                let is_free = frozen.free_some(FREED_NODES_MAX);
                self.stage = if is_free { Stage::Place(written) } else { Stage::Free(frozen, written) };
            }
            Stage::Place(written) => return self.place(written),
            Stage::Check(snapshot, check) => return self.check(snapshot, check),
            Stage::Over => panic!("a snapshot that is over has no next step"),
        }
        Ok(SnapshotStep::More)
    }

    /// Whether the job may use much of the disk's time: nobody writes, or the log would otherwise become larger than the
    /// snapshot before the job is done.
    pub fn may_hurry(&mut self) -> bool {
        // Every byte is written and read back.
        let done = match &self.stage {
            Stage::Begin(_) | Stage::Over => 0,
            Stage::Write(Writer { written, .. }) | Stage::Free(_, written) | Stage::Place(written) => written.bytes,
            Stage::Check(snapshot, check) => snapshot.bytes + check.bytes_read(),
        };
        let grown = self.map.lock().bytes_written() - self.log_bytes;
        let is_idle = std::mem::replace(&mut self.log_grown, grown) == grown;
        is_idle || grown > done / 2
    }

    /// How far the job is. To write the records is the first half, and to read the file back is the second.
    pub fn percent(&self) -> u32 {
        match &self.stage {
            Stage::Begin(_) => 0,
            Stage::Write(writer) => OperationProgress::percent(writer.chunks.records(), self.about.records) / 2,
            Stage::Free(..) | Stage::Place(_) => 50,
            Stage::Check(snapshot, check) => 50 + OperationProgress::percent(check.bytes_read(), snapshot.bytes) / 2,
            Stage::Over => 100,
        }
    }

    /// Ends the job early. Returns the state if the job still holds it.
    pub fn give_up(mut self) -> Option<Frozen> {
        match std::mem::replace(&mut self.stage, Stage::Over) {
            Stage::Begin(frozen) | Stage::Free(frozen, _) => Some(frozen),
            Stage::Write(Writer { chunks, .. }) => Some(chunks.into_state()),
            Stage::Place(_) | Stage::Check(..) | Stage::Over => None,
        }
    }

    fn unfinished_name(&self) -> String {
        format!("{SNAPSHOT_DIR}/{:016x}.snap.new", self.about.last.index.0)
    }

    fn begin(&mut self, frozen: Frozen) -> io::Result<()> {
        self.is_unfinished = true;
        create_folder(&*self.disk)?;
        let file = self.disk.create(&self.unfinished_name())?;
        let (chunks, written) = (ChunkMaker::new(frozen), Written { file, bytes: HEAD_BYTES });
        self.write(Writer { chunks, written, copy: AlignedBuffer::default() })
    }

    fn write(&mut self, mut writer: Writer) -> io::Result<()> {
        let chunk = writer.chunks.next(&self.about);
        let Written { file, bytes } = &mut writer.written;
        // An aligned write never makes the wal wait.
        file.write_blocks(*bytes, writer.copy.of(&chunk))?;
        *bytes += chunk.len() as u64;
        self.stage = match writer.chunks.is_complete() {
            true => Stage::Free(writer.chunks.into_state(), writer.written),
            false => Stage::Write(writer),
        };
        Ok(())
    }

    /// Writes the place in the log, and makes the file durable.
    fn place(&mut self, written: Written) -> io::Result<SnapshotStep> {
        let last = self.about.last;
        let origin = {
            let map = self.map.lock();
            map.holds(last).then(|| (map.origin_after(last.index), map.start().index > LogIndex::ZERO))
        };
        let Some((origin, follows_another)) = origin else {
            self.stage = Stage::Place(written);
            return Ok(SnapshotStep::Waits);
        };
        let head = Head { last, origin, replaces_log: false, follows_another };
        write_head(&*written.file, &head)?;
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
            Some(true) => {
                self.disk.rename(&self.unfinished_name(), &snapshot.name())?;
                self.is_unfinished = false;
                sync_names(&*self.disk)?;
                Ok(SnapshotStep::Done(snapshot))
            }
        }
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
