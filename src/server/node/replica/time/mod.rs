//! Cluster time, and the commands that the leader proposes as it passes.
//!
//! | file | content |
//! |---|---|
//! | `cluster_clock` | the time in log entries |
//! | `expiry` | when keys and leases end |
//! | `trimming` | how much history stays |

pub(crate) mod cluster_clock;
pub(crate) mod expiry;
pub(crate) mod trimming;
