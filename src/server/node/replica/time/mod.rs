//! Cluster time, and the commands that the leader proposes as it passes.

pub(crate) mod cluster_clock;
pub(crate) mod expiry;
pub(crate) mod trimming;
