//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate `base`.

use std::time::Duration;

/// Lines in the log about one connection between nodes that comes and goes, in each `WARNING_PAUSE`.
pub const LINK_LINES_MAX: u32 = 10;
/// Most events of all kinds that one turn takes from the consensus inbox. Reached: the turn ends, and its results are
/// persisted, sent and answered. The next turn takes the other events.
pub const TURN_INBOX_EVENTS_MAX: usize = 16 * 1024;
/// The share of a node's memory that the data may take, in percent. While a node writes a snapshot, it keeps the old value
/// of each key that changes before the snapshot has reached it. The node itself needs memory, too.
pub const DATA_MEMORY_PERCENT: u64 = 60;
/// The default limit on the data leaves this much memory free, unless the data would then get less than
/// [`SMALL_DATA_MEMORY_PERCENT`]. A full node of 256 MiB needs about 100 MiB beside its data while it catches up.
pub const MEMORY_RESERVE_BYTES: u64 = 256 * 1024 * 1024;
/// The share of the data on a node that is too small for [`MEMORY_RESERVE_BYTES`], in percent.
pub const SMALL_DATA_MEMORY_PERCENT: u64 = 40;
/// How often a node compares its memory with its limit, unless it has ample memory and disk space.
pub const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Bytes of committed entries that a follower collects while no request waits for them. Reached: the follower applies
/// them. Each tick and each heartbeat applies them, too.
/// A larger batch would hardly raise the rate of writes.
pub const APPLY_DEFERRED_BYTES_MAX: usize = 32 * 1024;
/// How long a clean stop waits for another leader and for unfinished requests. Reached: each request gets the reply that is known at that
/// time.
pub const DRAIN_DEADLINE: Duration = Duration::from_secs(1);
/// How often the log reports that there is still no leader, and which nodes are missing.
pub const NO_LEADER_REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Bytes that one step of a scrub reads. Between two steps, the background thread does other work.
pub const SCRUB_STEP_BYTES: u64 = 256 * 1024;
/// Longest pause between two steps. It makes the scrub of a small log finish soon after a start.
pub const SCRUB_PAUSE_MAX: Duration = Duration::from_secs(60);
/// If a full disk has no space to record new damage, the next scrub begins after this time at the earliest.
pub const SCRUB_ROOM_RETRY: Duration = Duration::from_secs(5);
/// When a part of the log can't be read, a scrub begins at once. If the part still can't be read, the next scrub waits
/// for this many times the duration of the last one, but at most for [`SCRUB_PAUSE_MAX`].
pub const SUSPICION_REST_FACTOR: u32 = 9;
/// How often the log reports the progress of the repair of a damaged disk.
pub const PROBLEMS_REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Most images of its data that a node holds for clients at the same time, because each one costs memory while keys
/// change. Reached: the image that has been idle longest gives way. If none is idle, the client gets `busy`.
pub const IMAGES_MAX: usize = 4;
