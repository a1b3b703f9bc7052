//! The commands that read and write keys.

pub(crate) mod batched_writes;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod list;
pub(crate) mod single;
pub(crate) mod transaction;
pub(crate) mod write_args;
