//! A raftkv node: its threads, and the replica that they drive.
//!
//! | module | content | imports |
//! |---|---|---|
//! | `threads` | inboxes, and how a thread sleeps and wakes | |
//! | `metrics` | counters, and the time of each stage | |
//! | `audit` | the events of the audit log | |
//! | `reads` | the applied state, as other threads read it | |
//! | `net` | the net thread | the four above |
//! | [`node`] | the other threads, the replica, the start of a node, and a cluster in one process | all above |
//!
//! `tests/repository/layers.rs` checks these imports.

#[doc(hidden)]
pub mod audit;
#[doc(hidden)]
pub mod metrics;
#[doc(hidden)]
pub mod net;
pub mod node;
#[doc(hidden)]
pub mod reads;
#[doc(hidden)]
pub mod threads;
