//! The tools with which the threads of a node pass events to each other, and wait for them.
//!
//! | file | content |
//! |---|---|
//! | `inbox` | the way into a thread |
//! | `sleeper` | the flag that saves the wake of a thread that is awake |
//! | `spin` | polling for a short time before a thread sleeps |
//! | `spin_policy` | whether polling pays at the present load |
//! | `time_slice` | a short time slice, with which a thread runs soon after its wake |
//! | `write_rate` | whether the node applies so many writes that throughput counts most |
//! | `wake_cost` | measures a wake on this machine, and chooses the time for polling |
//! | `limits` | the limits of this crate |

mod inbox;
#[doc(hidden)]
pub mod limits;
mod sleeper;
mod spin;
mod spin_policy;
pub mod time_slice;
pub mod wake_cost;
mod write_rate;

// `sleeper` imports `atomic` and `guard` from its parent module, because `tests/library/sleeping_flag.rs` replaces
// `atomic`.
use std::sync::atomic;

pub use inbox::{Gone, Inbox, InboxSender, Parked, Wake, WokenBy, inbox, inbox_with};
#[cfg(feature = "mutants")]
use raftkv_base::guard;
pub use raftkv_clock as clock;
pub use sleeper::Sleeper;
pub use spin::{Spin, Spinner};
pub use time_slice::TimeSlice;
pub use write_rate::WriteRateSampler;

/// Gives the calling thread a low priority. Each busy thread of the usual priority leaves it a tenth of a core, so its work
/// still ends under load. Only Linux has a priority for each thread. After an error, the thread keeps its priority.
pub fn yield_to_others() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::nice(10);
}
