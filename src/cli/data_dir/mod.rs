//! The commands that work on the data directory of a stopped node.

pub(crate) mod inspect;
pub(crate) mod recover;
