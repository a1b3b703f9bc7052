//! The log lines for the operator.
//!
//! | file | content |
//! |---|---|
//! | `journal`, `link_lines` | the lines about this node; the lines about its links to peers |
//! | `problem_lines` | the lines about its problems |
//! | `latest_lines` | keeps the latest lines, for a support archive |

pub(crate) mod journal;
pub mod latest_lines;
pub(crate) mod link_lines;
mod problem_lines;
