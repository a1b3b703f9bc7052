//! Reuses the files of dropped segments, so that the node need not write zeros before each byte of the log. This begins once
//! the directory has data format 13.
//!
//! | step | name of the file | after a crash |
//! |---|---|---|
//! | the log drops segment *n* | *n*`.seg` | a start removes it, because it lies before the log |
//! | the new name is durable, and the file becomes a *spare* | *n*`.seg.obsolete.new` | a start removes it |
//! | a job checks each sector, writes the header of segment *m*, and syncs | the same | a start removes it |
//! | the job renames the file, and syncs the folder | *m*`.seg` | it is a prepared segment |
//!
//! | file | content |
//! |---|---|
//! | `previous_use` | the record of a file's previous use, and how it tells unwritten sectors from torn and damaged ones |
//! | `inference` | finds the previous use again if a damaged header has lost its record |
//! | `spares` | which dropped segments wait for reuse, and when the node frees them |
//! | `check` | reads a spare, and zeroes everything that the record does not explain |
//!
//! The readers of a running node share the thread that drops segments, and never go back before the log's beginning. The commands
//! that read a directory refuse a running node. The node can't see other programs that have a file open, such as `cp`. They may
//! read sectors of the next use, which are invalid under the old name.

mod check;
mod inference;
mod previous_use;
mod spares;
#[cfg(test)]
mod tests;

pub(crate) use check::{CheckStep, SpareCheck};
pub(crate) use inference::infer_previous_use;
pub(crate) use previous_use::PreviousUse;
pub(crate) use spares::{Spare, SpareSegments};
