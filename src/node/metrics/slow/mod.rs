//! Why a request was slow.
//!
//! The node works like a flight recorder. A thread notes an *incident* only when something took long, with clock readings
//! that it has anyway. A client's loop notes a *sighting* only when a request took long. The background thread later lays
//! the incidents over each sighting, and names the cause.
//!
//! ```text
//! wal, consensus, background --incidents--> Recorder <--incidents-- the peers, through consensus
//! the loops of clients -------sightings--->    |
//!                                              +--> background: attribution --> the list of slow requests
//! ```
//!
//! | file | content |
//! |---|---|
//! | `recorder` | the memory that the threads share |
//! | `request_timing` | the facts about one slow request |
//! | `attribution`, `sentences` | find the main cause, and describe it |
//! | `threshold` | the default for "slow" |
//!
//! `net/clients/in_flight.rs` makes the sightings, `workers/consensus/incidents.rs` notes most incidents, and
//! `workers/background/slow_log` keeps the list.

mod attribution;
mod recorder;
mod request_timing;
mod sentences;
#[cfg(test)]
mod tests;
mod threshold;

pub use attribution::{Attribution, Evidence, SETTLING_TIME, attribute};
pub use recorder::{Recorder, Unsettled};
pub use request_timing::{RequestSummary, RequestTiming, SocketWait};
pub use threshold::AdaptiveThreshold;

/// A log entry or a request from this size on counts as large. No batch of small writes reaches it.
pub const LARGE_BYTES: usize = 2 * raftkv_base::limits::BATCH_BYTES_MAX;
