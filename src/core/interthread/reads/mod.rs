//! Reads of the applied state.
//!
//! | file | content |
//! |---|---|
//! | `served` | the applied state, which other threads may read under a lease, or after a confirmation |
//! | `sharded_lock` | the lock of that state |
//! | `permit` | the check of permissions before each read |
//! | `reply` | answers one read from a view of the store |
//! | `refusals` | the sentences for the store's errors |
//! | `samples` | the keys of some recent reads |

mod permit;
mod refusals;
mod reply;
mod samples;
mod served;
mod sharded_lock;

pub use permit::{CallerView, Permit};
pub use refusals::{check_watch_start, revision_error, routine_error, routine_outcome, transaction_error};
pub use reply::reply;
pub use samples::ReadSamples;
pub use served::{AppliedState, Served, Unconfirmed};
pub use sharded_lock::{ShardKey, WriteGuard};
