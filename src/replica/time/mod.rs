//! Cluster time, and the commands that the leader proposes as it passes.
//!
//! | file | content |
//! |---|---|
//! | `cluster_clock` | the time in log entries |
//! | `expiry` | when keys and leases end |
//! | `outage` | more time for leases after a time without a leader |
//! | `trimming` | how much history stays |

pub(crate) mod calendar;
pub(crate) mod cluster_clock;
pub(crate) mod expiry;
pub(crate) mod outage;
pub(crate) mod trimming;
