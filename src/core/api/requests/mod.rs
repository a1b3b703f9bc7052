//! Requests, their replies, and the writes that they become in the log.
//!
//! | file | content |
//! |---|---|
//! | `request`, `error`, `views` | requests, replies and error codes; exhaustive views of the released enums |
//! | `description`, `check` | the properties of each request, and the check of its limits |
//! | `command/`, `transaction/`, `routine`, `routine_bounds` | the writes in the log, and the cost of a routine |
//! | `simple`, `write_group` | small requests for one key; joined writes |
//! | `redis`, `scan_cursor` | calls of scripts; the cursors of scans |

pub(crate) mod check;
pub(crate) mod command;
pub(crate) mod description;
pub(crate) mod error;
pub mod redis;
pub(crate) mod request;
pub mod routine;
mod routine_bounds;
mod scan_cursor;
pub mod simple;
pub mod transaction;
pub mod views;
pub mod write_group;
