//! The commands for leases, watches, locks and elections.
//!
//! | file | content |
//! |---|---|
//! | `lease`, `watch`, `lock` | the commands with these names, `raftkv expiry` and `raftkv elect` |
//! | `lease_list`, `register` | `raftkv lease list` and `raftkv lease register` |
//! | `lock_holder` | `--holder` of `raftkv lock` and `raftkv elect` |
//! | `retries` | the reaction of a waiting command to a failed call |
//! | `watch_event` | the variables and the input for the command of a watch |
//! | `supervision` | runs the command of a watch, a lock or a registration, and ends it |
//! | `user_command` | starts that command, and converts its exit status |

pub(crate) mod lease;
mod lease_list;
pub(crate) mod lock;
mod lock_holder;
mod register;
mod retries;
pub(crate) mod supervision;
pub(crate) mod user_command;
pub(crate) mod watch;
mod watch_event;

use std::time::Duration;

/// The shortest TTL of a lock or a registration. A shorter lease would not outlast even a quick election.
const HELD_TTL_MIN: Duration = Duration::from_secs(1);
