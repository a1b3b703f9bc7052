//! The state and the events that the threads of a node share. `replica` and `net` know each other only through this crate.
//!
//! | module | content |
//! |---|---|
//! | [`events`] | the events between consensus and the event loops |
//! | [`reads`] | the applied state, as other threads read it |
//! | [`audit`] | the events of the audit log |

pub mod audit;
pub mod events;
pub mod reads;
