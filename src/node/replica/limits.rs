//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate `base`.

use std::time::Duration;

/// Most trims that one tick proposes. Reached: the next tick goes on.
pub const TICK_TRIMS_MAX: usize = 4;
/// The bounds for the time between two timestamps in the log, while anything can expire. A restart loses the time since the
/// last timestamp. Within the bounds, the interval is an eighth of the time until the next expiry.
pub const TIMESTAMP_INTERVAL_MIN: Duration = Duration::from_millis(250);
pub const TIMESTAMP_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The memory of all sets of watches in one node. Reached: a request that adds more gets `busy`.
pub const WATCH_SETS_BYTES_MAX: usize = 256 * 1024 * 1024;
/// On a small node, the sets get only this share of its limit on the data, but at least `WATCH_SETS_BYTES_MIN`.
pub const WATCH_SETS_DATA_PERCENT: u64 = 20;
/// The leader counts the memory of each write only while the data are within this distance of their limit. All writes in
/// the log that are not applied yet need less: `UNCOMMITTED_BYTES_MAX`, and ten times as much for the shortest keys.
pub const DATA_NEAR_BYTES: u64 = 512 * 1024 * 1024;
/// A full store still grants leases while they take less than this share of its limit, in percent, and are fewer than `LEASES_MAX`.
pub const LEASES_RESERVE_PERCENT: u64 = 5;
/// The keys of locks and elections may exceed the limit on the data by this share of it, in percent. Reached: `no_space`.
pub const LOCKS_RESERVE_PERCENT: u64 = 5;
/// That reserve has at most this size.
pub const LOCKS_RESERVE_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Beyond that reserve, a leader still admits so many keys of locks at a time. Reached: `no_space`.
pub const LOCK_KEYS_ASSURED: usize = 16;
/// A key with a longer value counts as ordinary data.
pub const LOCK_VALUE_BYTES_MAX: usize = 4 * 1024;
/// From this share of the budget for data on, `status` warns, in percent.
pub const DATA_WARNING_PERCENT: u64 = 80;
/// From this share of its memory limit on, a node hurries with its snapshot and defragments for small gains, in percent.
pub const MEMORY_TIGHT_PERCENT: u64 = 80;
/// From this share of its memory limit on, a node refuses all puts, in percent.
pub const MEMORY_FULL_PERCENT: u64 = 95;
/// Smaller holes in a node's memory are worth no defragmentation, unless the memory is tight.
pub const HOLES_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// After applying this many bytes of entries, consensus lets the readers on other threads read the store.
pub const APPLY_SLICE_BYTES: usize = 256 * 1024;
/// The size of an entry does not show the work for its ranges, or for large stored values. A turn applies entries until this
/// work equals so many keys. Reached: the next turn goes on, after the heartbeats.
pub const TURN_APPLIED_KEYS_MAX: u64 = 8192;
/// Longest time for which a node holds a request because it knows no leader. Reached: the client gets `no_leader` with the
/// known reasons. Clients should wait longer for a reply.
pub const LEADER_AWAITED_MAX: Duration = Duration::from_secs(1);
/// A connected peer that has not answered its leader for this long is reported.
pub const SILENCE_REPORT_AFTER: Duration = Duration::from_secs(2);
/// A new data directory gets a member's vote only after the old directory has been silent for this long. A volume that is mounted
/// late, and a second process that was started by mistake, show within this time.
pub const REJOIN_SILENCE_MIN: Duration = Duration::from_secs(20);
