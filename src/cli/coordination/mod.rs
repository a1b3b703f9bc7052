//! The commands for leases, watches and locks.

pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod user_command;
pub(crate) mod watch;
