//! The commands for leases, watches and locks.
//!
//! | file | content |
//! |---|---|
//! | `lease`, `watch`, `lock` | the commands with these names, and `raftkv expiry` |
//! | `lease_list` | `raftkv lease list` |
//! | `supervision` | runs the command of a watch or a lock, and ends it |
//! | `user_command` | starts that command, and converts its exit status |

pub(crate) mod lease;
mod lease_list;
pub(crate) mod lock;
pub(crate) mod supervision;
pub(crate) mod user_command;
pub(crate) mod watch;
