//! The commands for leases, watches and locks.
//!
//! | file | content |
//! |---|---|
//! | `lease`, `watch`, `lock` | the commands with these names, and `raftkv expiry` |
//! | `user_command` | starts the command of a watch or a lock |

pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod user_command;
pub(crate) mod watch;
