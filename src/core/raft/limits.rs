//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate `base`.

use std::time::Duration;

/// Most entries that a node reads from its segments at the same time for damaged peers. Reached: the peers ask again.
pub const REFILL_WAITING_MAX: usize = 1024;
/// Number of heartbeat rounds whose send time the leader remembers. An answer to an older round does not extend the
/// lease.
pub const LEASE_ROUNDS_MAX: usize = 32;
/// How often a node asks its leader how far to apply for the same reads, once per heartbeat interval. Reached: the
/// reads fail with `no_leader`.
pub const READ_INDEX_ATTEMPTS_MAX: u32 = 64;
/// The longest time for which a node waits because it has learned that others are often late. Longer: another leader is
/// elected although the old one may still work.
pub const ADAPTIVE_TIMEOUT_MAX: Duration = Duration::from_secs(2);
/// After the connection to the leader broke, each node leaves the first attempt to the nodes with lower ids for this long
/// each. Without it, all nodes would campaign in the same moment, and none would get a majority.
pub const CAMPAIGN_STAGGER: Duration = Duration::from_millis(10);
/// A node that gave up the lead for want of disk space, and leads again, keeps the lead for this long.
pub const HAND_OVER_PAUSE: Duration = Duration::from_secs(60);
/// Number of applied entries whose state digest a node remembers, to compare its state with the other nodes. Reached:
/// the node forgets the oldest digests. A node that is further behind is not compared.
pub const DIGESTS_REMEMBERED: usize = 4096;
