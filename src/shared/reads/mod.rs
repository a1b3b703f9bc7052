//! Reads of the applied state. `answer` answers one read from a view of the store. Consensus uses it, and
//! `served` lets other threads use it while this node holds a lease. `permit` puts the check of permissions before
//! both. `refusals` has the sentences for the store's errors. `samples` notes which keys clients read. `watched_sets` finds
//! the sets of watches that a change concerns. `sharded_lock` is the lock of the state. `users` tells whether
//! the node may lack a user.
//! `conditions` has the flags that probes and connections follow. `refusal_counts` counts the refusals at the node's limits.

mod answer;
mod conditions;
mod permit;
mod refusal_counts;
mod refusals;
mod samples;
mod served;
mod sharded_lock;
mod users;

pub use answer::answer;
pub use conditions::{NodeCondition, NodeConditions};
pub use permit::{CallerView, Permit};
pub use refusal_counts::RefusalCounts;
pub use refusals::{of_refusal, of_routine, revision_error, routine_error};
pub use samples::ReadSamples;
pub use served::{AccessCounters, AppliedState, Served, Unconfirmed};
pub use sharded_lock::{ShardKey, WriteGuard};
pub use users::{UnmatchedCertificate, UsersState, check_users_confirmed, may_lack_users};
