//! Lifetimes of keys, and clients' leases. A leader's lease for reads is another matter: see
//! `src/core/raft/leader_lease.rs`.

use std::time::Duration;

use raftkv_base::LeaseId;

/// How long a key stays. A later put without a lifetime makes the key permanent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lifetime {
    /// The cluster deletes the key after this time to live.
    Ttl(Duration),
    /// The cluster deletes the key when this lease expires or is revoked.
    Lease(LeaseId),
}

/// A write that changes a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaseCommand {
    /// Begins a lease that expires `ttl` after its last keep-alive.
    Grant { ttl: Duration },
    /// A keep-alive: the lease's time to live begins again.
    Keep(LeaseId),
    /// Revokes the lease, and deletes its keys.
    End(LeaseId),
}

/// The result of a [`LeaseCommand`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaseResult {
    Granted(LeaseId),
    Kept {
        ttl: Duration,
    },
    /// The lease had this many keys.
    Ended {
        keys: u64,
    },
}

/// The remaining TTL of a key or a lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimeLeft {
    pub time: Duration,
    /// `None`: the key has its own time to live.
    pub lease: Option<LeaseId>,
    /// The number of keys that expire together.
    pub keys: u64,
}

impl TimeLeft {
    #[doc(hidden)]
    pub fn new(time: Duration, lease: Option<LeaseId>, keys: u64) -> TimeLeft {
        TimeLeft { time, lease, keys }
    }
}
