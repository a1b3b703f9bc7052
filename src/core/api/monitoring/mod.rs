//! The reports of a node for its operator.
//!
//! | file | content |
//! |---|---|
//! | `reports`, `capacity`, `close_reason` | reports about a node, its limits and its connections |
//! | `health`, `sentences` | the problems of a node; the facts in released fields that hold only a sentence |
//! | `latency`, `load`, `slow`, `incident`, `timeline` | the timing of requests |

pub(crate) mod capacity;
pub mod close_reason;
pub mod health;
pub mod incident;
pub(crate) mod latency;
pub(crate) mod load;
pub(crate) mod reports;
pub mod sentences;
pub(crate) mod slow;
pub(crate) mod timeline;
