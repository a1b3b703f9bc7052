//! The log lines for the operator.

pub(crate) mod journal;
#[doc(hidden)]
pub mod latest_lines;
pub(crate) mod link_lines;
