//! Imitates the conditions under which real clusters run.

pub mod cgroup;
pub mod security;
pub mod slow_sync;

use std::time::Duration;

/// The volume of [`Conditions::Production`] adds this time to each fsync.
pub const SYNC_DELAY: Duration = Duration::from_millis(2);

/// The conditions of each member of a cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Conditions {
    Plain,
    /// TLS for clients and peers, a user with a role, and a volume on a network.
    Production,
    Limited(cgroup::Limit),
}
