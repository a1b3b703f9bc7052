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
//! | module | content |
//! |---|---|
//! | `disk/` | the traits through which all files are used, and their implementations |
//! | `wal/` | the log: its format, its writer, its recovery and its repair; term and vote |
//! | `snapshot/` | snapshots of the state, which replace the beginning of the log; the format of a backup |
//! | `directory/` | the data directory as a whole: its identity, its owner, its replacement and its inspection |
//! | `error` | why storage does not open, and why it stops |
//! | `mutants` | planted bugs, only with the feature `mutants` |
//! | `limits` | the limits of this crate |
//!
//! The wal runs on the `wal` thread. [`SegmentJob`], [`LogReader`], [`Repairer`], [`Scrub`] and [`Snapshots`] run on a
//! background thread at the same time.
//!
//! This layer decides only when a snapshot is due. Consensus decides what to persist, when a message may leave, what a
//! suspect node may do, when to remove the suspect file, and when the log may drop its beginning. This layer also does not ask
//! peers for missing entries, or watch for a disk that hangs.
//!
//! Two failures stay undetected. A disk can report a sync as done and lose the data. The whole last batch, or the whole
//! last segment, can be replaced by its earlier content.

mod directory;
mod disk;
mod error;
#[doc(hidden)]
pub mod limits;
#[cfg(feature = "mutants")]
mod mutants;
mod snapshot;
mod wal;

pub use directory::address_file::AddressRecord;
pub use directory::conflict_file::has_conflict_file;
pub use directory::data_dir::{DataDir, Wanted, random_u128};
pub use directory::etcd_directory::{
    LOG_FENCE, TakeoverDirectory, fence_log, is_etcd_log_file, is_fenced_against_etcd, node_folder, relocate,
};
pub use directory::identity::Identity;
pub use directory::inspect::{
    InspectedEntry, InspectedLog, InspectedSegment, Inspection, Scope, SegmentState, Segments, StoppedDir, inspect,
};
pub use directory::last_backup::{read_last_backup, write_last_backup};
pub use directory::new_directory::NewDirectory;
pub use directory::obsolete::{OBSOLETE_ENDING, ObsoleteFiles};
pub use directory::owner::DirectoryOwner;
#[doc(hidden)]
pub use directory::ownership::{OwnerRights, as_root, explain_denial};
pub use directory::replaced_directory::ReplacedDirectory;
pub use disk::files_in_memory::FilesInMemory;
pub use disk::memory::{Crash, DiskFault, DiskOperation, DiskRates, Fate, HeldSyncs, MemoryDisk};
pub use disk::real::{RealDisk, is_same_file, sync_directory};
pub use disk::{Disk, DiskFile, is_full, may_lose_names, may_write_again};
pub use error::{Damage, OpenError, WalError};
pub use raftkv_base::Space;
pub use snapshot::image::{
    ImageChunks, ImageError, ImageHead, ImageKind, auxiliary_of_image, packed_with, records_of_chunk,
};
pub use snapshot::load_budget::LoadBudget;
pub use snapshot::{
    ChunkContent, ChunkMaker, ChunkSink, ExaminedHistory, ExaminedSnapshot, HISTORY_FILE_BYTES, HistoryFile, Incoming,
    IncomingStep, LoadedHistory, LoadedState, Loading, LoadingStep, SNAPSHOT_DIR, Snapshot, SnapshotAbout, SnapshotJob,
    SnapshotScrub, SnapshotStep, Snapshots, WRONG_DIGEST, about_chunk, auxiliary_chunk,
};
pub use wal::prepare::{Pace, PreparedSegment, SegmentJob};
pub use wal::reader::LogReader;
pub use wal::recovery::{Cut, ReadSoFar, RecoveryReport, StoredLog};
pub use wal::repair::{Offered, RepairProgress, Repairer};
pub use wal::scrub::{Scrub, ScrubStep};
pub use wal::sector::BLOCK_BYTES;
pub use wal::suspect_file::{DamagedRange, SuspectFile};
pub use wal::usage::log_bytes;
pub use wal::{OpenedLog, SyncTimer, Wal, WalSettings};
