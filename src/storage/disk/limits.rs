//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate `base`.

/// A snapshot waits for those of other nodes until the log has this share of the size at which it was due, in percent. Three
/// nodes that begin together need 167 % to spread their snapshots evenly. With history files, the share above 100 % refers to the
/// bytes that the last snapshot has written.
pub const SNAPSHOT_OVERDUE_PERCENT: u64 = 175;
/// Largest payload of one batch of log records, including its header. One write and one fsync make a batch durable. So
/// the limit also bounds how far a torn write can reach. Reached: the rest goes into another batch.
pub const WAL_BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Longest segment that recovery accepts, in bytes. A header with a greater length is damaged.
pub const SEGMENT_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// Number of segments prepared ahead of the current one: the next segment, and the reserve for a full disk (see
/// `disk::Space`). A short log on a disk with much free space prepares only the next segment.
pub const SEGMENTS_READY: usize = 2;
/// Bytes of a dropped snapshot or segment that one step frees. The wal's fsync may wait for one step.
pub const FREED_STEP_BYTES: u64 = 1024 * 1024;
/// Free bytes on the file system with which a node frees dropped files in steps, and reuses segments. Below: it removes them
/// at once.
pub const SLOW_FREEING_SPACE_BYTES_MIN: u64 = 1024 * 1024 * 1024;

/// Most damaged ranges that the suspect file lists. Reached: the suspect file says that there are more, and the next start
/// treats the whole log as damaged.
pub const MARKED_RANGES_MAX: usize = 256;

/// Longest suspect file, in bytes. A longer file is damaged.
pub const SUSPECT_BYTES_MAX: u64 = 32 * 1024;
/// Size of the chunks of a snapshot, in bytes. The background thread writes or reads one chunk in a step. A larger
/// record gets a chunk of its own.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 * 1024;
/// Most snapshots on the disk of a node, except for those that other nodes are getting. Consensus keeps fewer for nodes that
/// lag. Reached: no majority confirms the state, and the node removes all but the oldest and the newest ones.
pub const SNAPSHOTS_MAX: usize = 7;
/// Longest identity file, in bytes. A longer file is damaged.
pub const IDENTITY_BYTES_MAX: u64 = 4 * 1024;
