//! The state and the events that the threads of a node share. `replica` and `net` know each other only through this crate.
//!
//! | module | content |
//! |---|---|
//! | [`events`] | the events between consensus and the event loops |
//! | [`reads`] | the applied state, as other threads read it |
//! | [`watch_index`], [`range_index`] | the watched ranges, and the signals for their changes |
//! | [`audit`] | the events of the audit log |

pub mod audit;
pub mod events;
pub mod range_index;
pub mod reads;
pub mod watch_index;
