//! Snapshots of the state, which replace the beginning of the log.
//!
//! A node usually keeps at least two snapshots, and the log after the oldest one. If the newest snapshot is damaged, the node loads
//! the one before it and applies more of the log. Only a node that frees its disk keeps a single snapshot for a while.
//!
//! While a snapshot is written, its name ends with `.snap.new`. While it is received, and until the wal installs it, the name
//! ends with `.received.new`. A start removes both.
//!
//! | file | content |
//! |---|---|
//! | `format` | the bytes of a snapshot file |
//! | `chunks` | makes the chunks of a state, also for the image of a client |
//! | `names` | the names of the files |
//! | `write` | writes a snapshot in steps, reads it back, and gives it its name |
//! | `history/` | the files with the past versions, which the snapshots share |
//! | `interval` | when the next snapshot is due |
//! | `read` | checks a file and loads the state from it |
//! | `send` | reads a snapshot and its history for another node |
//! | `receive` | takes a snapshot from another node, and makes it this node's own |
//! | `scrub` | checks the files while the node runs |
//! | `found` | the snapshots that a start finds, and which of them count |
//! | `remake` | makes a damaged head again |
//! | `load` | makes the state from a file |
//! | `load_budget` | the memory that this load may take |
//! | `image/` | the format of a backup |
//! | `sink` | writes the chunks of a state that is not in memory |
//! | `usage` | the space of the files, for a node that frees its disk |
//! | `examine` | checks one file for `raftkv inspect` |

mod chunks;
mod examine;
mod format;
mod found;
mod history;
pub(crate) mod image;
mod interval;
mod load;
pub(crate) mod load_budget;
mod names;
mod read;
mod receive;
mod remake;
mod scrub;
mod send;
mod sink;
mod usage;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::SystemTime;

pub use chunks::ChunkMaker;
pub use examine::ExaminedSnapshot;
pub(super) use format::{CHUNK_HEADER_BYTES, ChunkSequence, Head, Unreadable, chunk_extent, payload_bytes, read_chunk};
pub use format::{ChunkContent, SnapshotAbout, about_chunk, auxiliary_chunk};
pub(super) use found::FoundSnapshots;
use history::HistoryFiles;
pub use history::{ExaminedHistory, HISTORY_FILE_BYTES, HistoryFile, LoadedHistory};
use interval::SnapshotInterval;
pub use load::{Loading, LoadingStep};
use names::snapshot_name;
use parking_lot::Mutex;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::SNAPSHOT_PART_BYTES;
use raftkv_base::{EntryId, LogIndex, NodeId};
use raftkv_kv::Frozen;
pub use raftkv_kv::LoadedState;
use raftkv_raft::SnapshotPart;
pub use read::WRONG_DIGEST;
use read::{ChunkReader, read_about};
pub use receive::{Incoming, IncomingStep};
pub(super) use receive::{publish, received_level};
pub(super) use remake::segments_on_disk;
pub use scrub::SnapshotScrub;
pub use sink::ChunkSink;
pub use write::{SnapshotJob, SnapshotStep};

use super::disk::{Disk, DiskFile, remove_if_there};
use super::error::OpenError;
use crate::directory::obsolete::ObsoleteFiles;
use crate::limits::SNAPSHOTS_MAX;
use crate::wal::map::LogMap;
use crate::wal::segment::{WAL_DIR, segment_name};

pub const SNAPSHOT_DIR: &str = "snapshot";

/// Creates the folder of the snapshots. Its name is durable when this returns.
fn create_folder(disk: &dyn Disk) -> io::Result<()> {
    disk.create_dir(SNAPSHOT_DIR)?;
    sync_folder(disk, "")
}

/// Makes the names in a folder durable. After an error, the process must end, even if the disk is only full. Otherwise the
/// node would drop the log that belongs to a file of which it does not know. The next start knows both.
fn sync_folder(disk: &dyn Disk, folder: &str) -> io::Result<()> {
    disk.sync_dir(folder).map_err(io::Error::other)
}

/// Makes the names of the snapshots durable, and those that were removed.
fn sync_names(disk: &dyn Disk) -> io::Result<()> {
    if mutant(Guard::SnapshotNamesSynced) { Ok(()) } else { sync_folder(disk, SNAPSHOT_DIR) }
}

/// Writes both copies of the head, and makes the whole file durable.
fn write_head(file: &dyn DiskFile, head: &Head) -> io::Result<()> {
    file.write_blocks(0, &[head.encode(), head.encode()].concat())?;
    file.sync_data()
}

/// The snapshots (checkpoints) of a node's state machine, and the log that they need. It belongs to the background thread.
pub struct Snapshots {
    disk: Arc<dyn Disk>,
    map: Arc<Mutex<LogMap>>,
    /// Ascending.
    kept: Vec<Snapshot>,
    /// Shared with the job in progress, on the same thread.
    history: Arc<Mutex<HistoryFiles>>,
    /// The last entries of those in `kept` that are damaged. The first one still says where the log begins.
    damaged: BTreeSet<EntryId>,
    /// The snapshot of which each other node has got the last part.
    sent: BTreeMap<NodeId, EntryId>,
    /// The nodes that get a snapshot without the history files.
    without_history: BTreeSet<NodeId>,
    /// The start has given up a damaged snapshot.
    has_lost_one: bool,
    /// The first segment that was not removed.
    first_segment: u64,
    /// The files that [`Snapshots::drop_before`] has left to free.
    pub obsolete: ObsoleteFiles,
    /// The size of the parts for other nodes: a multiple of 4 KiB.
    pub part_bytes: usize,
}

/// A durable snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Snapshot {
    head: Head,
    /// The size of its file.
    bytes: u64,
    /// See [`LogMap::bytes_written`], at the time when the state was frozen.
    log_bytes: u64,
}

impl Snapshot {
    /// The last entry that it includes.
    pub fn last(&self) -> EntryId {
        self.head.last
    }

    fn name(&self) -> String {
        snapshot_name(&self.head)
    }

    /// The size of its file.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Snapshots {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        map: Arc<Mutex<LogMap>>,
        found: &FoundSnapshots,
        all_are_damaged: bool,
    ) -> Snapshots {
        let log_bytes = |head: Head| map.lock().bytes_written_before(head.origin.segment);
        let kept: Vec<Snapshot> =
            found.counted().map(|(head, bytes)| Snapshot { head, bytes, log_bytes: log_bytes(head) }).collect();
        let damaged = kept.iter().filter(|_| all_are_damaged).map(Snapshot::last).collect();
        let (first_segment, part_bytes) = (found.first_segment(), SNAPSHOT_PART_BYTES);
        let has_lost_one = !found.damaged.is_empty();
        let obsolete = ObsoleteFiles::new(Arc::clone(&disk));
        let history = Arc::new(Mutex::new(found.history.clone()));
        let sent = BTreeMap::new();
        let without_history = BTreeSet::new();
        Snapshots {
            disk,
            map,
            kept,
            history,
            damaged,
            sent,
            without_history,
            has_lost_one,
            first_segment,
            obsolete,
            part_bytes,
        }
    }

    /// Whether the log after the last snapshot is long enough for the next one, and larger than about `bytes_min`.
    pub fn is_due(&self, bytes_min: u64) -> bool {
        self.log_growth() > self.interval(bytes_min).due_bytes
    }

    /// Whether the next snapshot must no longer wait for those of other nodes.
    pub fn is_overdue(&self, bytes_min: u64) -> bool {
        self.log_growth() > self.interval(bytes_min).overdue_bytes
    }

    fn log_growth(&self) -> u64 {
        self.log_bytes_written() - self.kept.last().map_or(0, |last| last.log_bytes)
    }

    fn interval(&self, bytes_min: u64) -> SnapshotInterval {
        SnapshotInterval::after(self.last_bytes(), self.history.lock().added_bytes(), bytes_min)
    }

    fn last_bytes(&self) -> u64 {
        self.kept.last().map_or(0, Snapshot::bytes)
    }

    /// The size of the history files that the newest snapshot needs.
    pub fn history_bytes(&self) -> u64 {
        self.history.lock().bytes()
    }

    /// Whether a history file is damaged, or a full disk has refused one. The next job writes the history again.
    pub fn needs_history_repair(&self) -> bool {
        self.history.lock().needs_repair()
    }

    /// The state has versions that the files lack. The next job writes the whole history.
    pub fn rewrite_history(&self) {
        self.history.lock().on_refilled();
    }

    /// Passes the history files that nobody needs to [`Snapshots::obsolete`]. Returns whether there were any.
    pub fn drop_obsolete_history(&mut self) -> io::Result<bool> {
        let files = self.history.lock().take_obsolete(|last| self.intact().any(|kept| kept.last() == last));
        if files.is_empty() {
            return Ok(false);
        }
        files.iter().try_for_each(|file| self.obsolete.add(&file.name()))?;
        sync_names(&*self.disk).map(|()| true)
    }

    /// The last entry of the newest intact snapshot. `None`: there is none.
    pub fn newest(&self) -> Option<EntryId> {
        self.intact().next_back().map(Snapshot::last)
    }

    /// Whether the start has given up a damaged snapshot, and no other one has replaced it yet.
    pub fn has_lost_one(&self) -> bool {
        self.has_lost_one
    }

    /// Ascending.
    fn intact(&self) -> impl DoubleEndedIterator<Item = &Snapshot> {
        self.kept.iter().filter(|kept| !self.damaged.contains(&kept.last()))
    }

    /// Reads what the newest snapshot contains. Also returns the size of its file and of the history files.
    pub fn describe_newest(&self) -> Result<(SnapshotAbout, u64), OpenError> {
        let newest = self.intact().next_back().expect("the caller has seen one");
        let mut reader = ChunkReader::open(&*self.disk, newest.name())?;
        Ok((read_about(&mut reader, newest.last())?, newest.bytes + self.history_bytes()))
    }

    /// The time at which the newest snapshot was written. `None`: there is none, or the disk does not note the time.
    pub fn newest_written_at(&self) -> Option<SystemTime> {
        self.disk.written_at(&self.intact().next_back()?.name()).ok()?
    }

    /// The size of everything that was ever written to the log. It grows while clients write.
    pub fn log_bytes_written(&self) -> u64 {
        self.map.lock().bytes_written()
    }

    /// Begins a snapshot of `state`, which must be newer than all others. For the state of the newest snapshot, the job only
    /// repairs the history files.
    pub fn begin(&self, about: SnapshotAbout, state: Frozen) -> SnapshotJob {
        SnapshotJob::new(self, about, state)
    }

    /// Takes note of a snapshot that is durable. Returns the last entry of the intact snapshot before it. Once a majority
    /// agrees with the state of the new one, the node needs neither snapshots before that entry, nor the log.
    pub fn add(&mut self, snapshot: Snapshot) -> io::Result<Option<EntryId>> {
        let before = self.newest();
        // The file of a damaged one with the same last entry is replaced.
        self.kept.retain(|kept| kept.last() != snapshot.last());
        self.damaged.remove(&snapshot.last());
        self.kept.push(snapshot);
        self.has_lost_one = false;
        if self.kept.len() > SNAPSHOTS_MAX {
            self.thin_out()?;
        }
        Ok(before)
    }

    /// The log goes back to the oldest snapshot. So those between it and the newest two are of use only to nodes that are
    /// getting one of them.
    fn thin_out(&mut self) -> io::Result<()> {
        let oldest = self.kept.first().into_iter().chain(self.intact().next());
        let needed = oldest.chain(self.intact().rev().take(2)).map(Snapshot::last);
        let needed: BTreeSet<EntryId> = needed.chain(self.sent.values().copied()).collect();
        let has_removed = self.remove_if(|kept| !needed.contains(&kept.last()))?;
        if has_removed { sync_names(&*self.disk) } else { Ok(()) }
    }

    /// Begins to receive a snapshot from another node.
    pub fn receive(&self, first: &SnapshotPart) -> io::Result<Incoming> {
        // The install would free the spare segments too, but a quota may need their space before that.
        self.obsolete.remove_spares();
        Incoming::begin(Arc::clone(&self.disk), first)
    }

    /// The wal has installed a snapshot from another node. It replaces all others, and the log that only they needed.
    pub fn replace(&mut self, installed: Snapshot) -> io::Result<()> {
        self.remove_if(|kept| kept.name() != installed.name())?;
        self.kept = vec![installed];
        self.damaged.clear();
        self.has_lost_one = false;
        self.drop_before(installed.last())?;
        // The installed file has its own history. The older snapshots are durably gone by now.
        std::mem::take(&mut *self.history.lock()).remove_all(&*self.disk)?;
        self.obsolete.remove_all()
    }

    /// Begins to load the state of the newest snapshot.
    pub fn load(&self) -> Result<Loading, OpenError> {
        let newest = self.kept.last().expect("the caller has installed one");
        Loading::begin(&*self.disk, newest.name(), newest.last())
    }

    /// Removes the snapshots that nobody needs. Returns whether there were any. The caller syncs the folder.
    fn remove_if(&mut self, is_unneeded: impl Fn(&Snapshot) -> bool) -> io::Result<bool> {
        let removed: Vec<Snapshot> = self.kept.extract_if(.., |kept| is_unneeded(kept)).collect();
        for kept in &removed {
            self.damaged.remove(&kept.last());
            remove_if_there(&*self.disk, &kept.name())?;
        }
        Ok(!removed.is_empty())
    }

    /// Removes the snapshots that end after `intact_until`, because their state may be wrong. The log replaces them. If the log
    /// does not go back to the first entry, the first intact snapshot stays, and the damaged ones before it: without a state,
    /// the log is of no use.
    pub fn remove_after(&mut self, intact_until: LogIndex) -> io::Result<()> {
        self.history.lock().on_wrong_state();
        let follows_one = self.map.lock().start().index > LogIndex::ZERO;
        let needed = self.intact().next().or(self.kept.first()).filter(|_| follows_one).map(Snapshot::last);
        let has_removed = self.remove_if(|kept| kept.last().index > intact_until && Some(kept.last()) > needed)?;
        if has_removed { sync_names(&*self.disk) } else { Ok(()) }
    }

    /// Drops the snapshots before the one that ends with `last`, and then the segments that only they needed. If that one
    /// was removed or damaged, the intact one before it stays. A start finishes an interrupted drop.
    pub fn drop_before(&mut self, last: EntryId) -> io::Result<()> {
        let Some(begins) = self.intact().rfind(|kept| kept.last() <= last).map(Snapshot::last) else { return Ok(()) };
        let dropped: Vec<Snapshot> = self.kept.extract_if(.., |kept| kept.last() < begins).collect();
        if !dropped.is_empty() {
            self.obsolete.begin_drop()?;
        }
        for snapshot in dropped {
            self.damaged.remove(&snapshot.last());
            self.obsolete.add(&snapshot.name())?;
        }
        let Some(Snapshot { head, .. }) = self.kept.first() else { return Ok(()) };
        // Without this, a loss of power could bring a snapshot back whose log is gone.
        sync_names(&*self.disk)?;
        self.map.lock().begin_after(head.last, head.origin);
        let before = std::mem::replace(&mut self.first_segment, head.origin.segment);
        for sequence in before..self.first_segment {
            self.obsolete.add(&segment_name(sequence))?;
        }
        if before < self.first_segment { self.disk.sync_dir(WAL_DIR) } else { Ok(()) }
    }
}
