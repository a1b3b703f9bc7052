//! Durable data. It consists of the log in its segments, the snapshots of the state, the term and vote in their
//! slots, and the identity of the data directory.
//!
//! Disks fail in more ways than they report:
//!
//! - A loss of power loses writes that were not synced, in any order and sector by sector.
//! - A killed process leaves bytes in the page cache that look durable but are not on disk.
//! - After a failed fsync, the next fsync can succeed although the data was never written.
//! - Bits flip.
//!
//! The code here keeps two promises in spite of these failures:
//!
//! 1. Data for which [`Wal::persist`] returned `Ok` is never lost silently. Every later start finds it, or reports the
//!    missing entries by index and term, or fails with an error. If the log's end is damaged, the start reports that
//!    more entries may have followed.
//! 2. The log never contains data that nobody asked to write.
//!
//! The files, from the bottom up:
//!
//! | file | content |
//! |---|---|
//! | `disk`, `real`, `memory` | the two traits, the operating system's files, and a disk that fails on demand |
//! | `files_in_memory` | limits the size of files on tmpfs or ramfs |
//! | `sector` | the 512-byte sector and its trailer: whole, never written, half written, or damaged |
//! | `record` | the batch: log records that one write and one fsync make durable, and a description of the batch before |
//! | `salvage` | decodes a batch into its log records, even if some of its sectors are lost |
//! | `segment`, `window` | a file of batches, zeroed and made durable before its first use; and a way to read it |
//! | `prepare/`, `allocator` | new segments, made ahead of need; the location of the next batch, and the free space |
//! | `reuse/` | dropped segments in place of zeroed ones, and how their old sectors count as never written |
//! | `scan` | examines one location of a segment, and tells a torn write from damage |
//! | `walk/` | reads the log batch by batch, and identifies damaged batches and unused segments |
//! | `replay`, `map` | build the log from its batches, and know where entries lie and which are missing |
//! | `slots` | term and vote |
//! | `mark` | the durable mark of a node that is suspect |
//! | `recovery` | reads and checks everything at start, and makes it durable again before the node uses it |
//! | `wal/` | group commit: term and vote first, then all queued entries as one batch; the settings of the log |
//! | `snapshot/` | snapshots of the state, which replace the beginning of the log; the history files that they share |
//! | `obsolete` | frees the space of dropped snapshots and segments in steps |
//! | `image/` | the format of a backup |
//! | `new_directory`, `replaced_directory` | put the files of a restore or of a recovery in place, safely across a crash |
//! | `etcd_directory/` | the files of a node that runs as etcd: their location in `member`, a takeover, and the fence against etcd |
//! | `inspect/`, `read_only` | says what a directory holds, without changing it |
//! | `repair` | remakes damaged batches from entries that peers still have |
//! | `scrub` | reads all durable data again while the node runs |
//! | `load_budget` | the memory that the load of a snapshot may take |
//! | `conflict_mark` | keeps a node out of a cluster that has another history |
//! | `usage`, `last_backup` | the size of the log, and the last backup, for `raftkv status` |
//! | `reader` | reads entries that memory no longer holds, on another thread |
//! | `owner` | the id of a node whose options name none |
//! | `ownership/` | root works as the Unix user of the directory; the explanation of a denied access |
//! | `identity`, `lock`, `data_dir` | the owner of the data; the lock of a running node; the directory and its mode |
//! | `error` | why storage does not open, and why it stops |
//! | `mutants` | planted bugs, only with the feature `mutants` |
//! | `limits` | the limits of this crate |
//!
//! The wal runs on the `wal` thread. [`SegmentJob`], [`LogReader`], [`Repairer`], [`Scrub`] and [`Snapshots`] run on a
//! background thread at the same time.
//!
//! This layer decides only when a snapshot is due. Consensus decides what to persist, when a message may leave, what a
//! suspect node may do, when to remove the mark, and when the log may drop its beginning. This layer also does not ask
//! peers for missing entries, or watch for a disk that hangs.
//!
//! Two failures stay undetected. A disk can report a sync as done and lose the data. The whole last batch, or the whole
//! last segment, can be replaced by its earlier content.

mod allocator;
mod conflict_mark;
mod data_dir;
#[allow(clippy::module_inception)]
mod disk;
mod error;
mod etcd_directory;
mod files_in_memory;
mod identity;
mod image;
mod inspect;
mod last_backup;
#[doc(hidden)]
pub mod limits;
mod load_budget;
mod lock;
mod map;
mod mark;
mod memory;
#[cfg(feature = "mutants")]
mod mutants;
mod new_directory;
mod obsolete;
mod owner;
mod ownership;
mod prepare;
mod read_only;
mod reader;
mod real;
mod record;
mod recovery;
mod repair;
mod replaced_directory;
mod replay;
mod reuse;
mod salvage;
mod scan;
mod scrub;
mod sector;
mod segment;
mod slots;
mod snapshot;
mod usage;
mod wal;
mod walk;
mod window;

pub use conflict_mark::has_conflict_mark;
pub use data_dir::{DataDir, Wanted, random_u128};
pub use disk::{Disk, DiskFile, is_full, may_lose_names, may_write_again};
pub use error::{Damage, OpenError, WalError};
pub use etcd_directory::{
    LOG_FENCE, Layout, TakeoverDirectory, fence_log, is_etcd_log_file, is_fenced_against_etcd, node_folder, relocate,
};
pub use files_in_memory::FilesInMemory;
pub use identity::Identity;
pub use image::{ImageChunks, ImageError, ImageHead, ImageKind, packed_with, records_of_chunk};
pub use inspect::{
    InspectedEntry, InspectedLog, InspectedSegment, Inspection, Scope, SegmentState, Segments, StoppedDir, inspect,
};
pub use last_backup::{read_last_backup, write_last_backup};
pub use load_budget::LoadBudget;
pub use mark::{Mark, MarkedRange};
pub use memory::{Crash, DiskFault, DiskOperation, DiskRates, Fate, HeldSyncs, MemoryDisk};
pub use new_directory::NewDirectory;
pub use obsolete::{OBSOLETE_ENDING, ObsoleteFiles};
pub use owner::DirectoryOwner;
#[doc(hidden)]
pub use ownership::{OwnerRights, as_root, explain_denial};
pub use prepare::{Pace, PreparedSegment, SegmentJob};
pub use raftkv_base::Space;
pub use reader::LogReader;
pub use real::{RealDisk, is_same_file, sync_directory};
pub use recovery::{Cut, ReadSoFar, RecoveryReport, StoredLog};
pub use repair::{Offered, RepairProgress, Repairer};
pub use replaced_directory::ReplacedDirectory;
pub use scrub::{Scrub, ScrubStep};
pub use sector::BLOCK_BYTES;
pub use snapshot::{
    ChunkContent, ChunkMaker, ChunkSink, ExaminedHistory, ExaminedSnapshot, HISTORY_FILE_BYTES, HistoryFile, Incoming,
    IncomingStep, LoadedHistory, LoadedState, Loading, LoadingStep, SNAPSHOT_DIR, Snapshot, SnapshotAbout, SnapshotJob,
    SnapshotScrub, SnapshotStep, Snapshots, WRONG_DIGEST, about_chunk,
};
pub use usage::log_bytes;
pub use wal::{OpenedLog, SyncTimer, Wal, WalSettings};
