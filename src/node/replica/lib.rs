//! A node without threads. It takes events and returns [`Effects`].
//!
//! The replica owns the Raft state and all waiting requests. Only the replica writes the key-value state, and other
//! threads read it through `SharedState`. The replica runs on the consensus thread of a real or embedded node. It uses no
//! clock, socket, file or thread, so the simulator runs it too.
//!
//! A turn consists of [`Replica::begin_turn`], any number of events, and [`Replica::end_turn`]. `end_turn` proposes the
//! collected writes, applies committed entries, and answers requests.
//!
//! The module `control_flow` defines [`Replica`], orders the steps of a turn, and routes the requests. The logic is in
//! components with private fields. The components share one `TurnContext`, and a component that only reads gets no write access to it.
//!
//! The comments of the components' fields state the invariants that hold between two turns. The simulator and the unit tests assert
//! them after each turn with `Replica::check_invariants`, which a normal build leaves out.
//!
//! | module | content |
//! |---|---|
//! | `control_flow` | the [`Replica`]: its events, the steps of its turn, and its router |
//! | `context` | the time of the turn, and the state that the components share: `cluster`, `state_machine` and `time` |
//! | `effects`, `reply` | the output of a turn, and the addresses of replies; the texts of replies |
//! | `cluster` | the Raft state, the peers, the leader and the feature level |
//! | `state_machine` | the key-value state, and the applied index |
//! | `writes` | a write's way into the log, and its reply; the budget for the data and the history |
//! | `reads` | a read's confirmation, and its reply; other replies that need such a confirmation |
//! | `forwarding` | requests for the leader, also across a change of the leader |
//! | `node_requests`, `backups` | requests about one node; images and pages of the log |
//! | `watches` | the signals for the watch engines |
//! | `access` | the checks of permissions, logins, and the audit |
//! | `login_demand` | keeps clients out until authentication is on, if the node's options demand logins |
//! | `scripts`, `notifications` | Redis's scripts; the notifications for its subscribers |
//! | `time` | cluster time, expiry, keep-alives, and trims of the history |
//! | `members` | changes of the members, and leadership transfers |
//! | `placement` | when the leader gives way to a faster or preferred member |
//! | `snapshots` | when the node takes a snapshot, and the clients that wait for it |
//! | `health` | the problems of this node, and its status |
//! | `memory` | the limits that follow from this node's memory; keeps the state within them |
//! | `defragmenter` | when the node defragments its memory |
//! | `jobs`, `log_pages` | the work that the replica gives to other threads |
//! | `tick_plan` | the deadlines for which an idle replica wakes |
//! | `limits` | the limits of this crate |
//! | `ledger`, `checks` | the rules for each request, and shared assertions; only for tests and the simulator |
//! | `testing`, `mutants` | support for tests; planted bugs |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

mod access;
mod backups;
#[cfg(any(test, feature = "mutants"))]
mod checks;
mod cluster;
mod context;
mod control_flow;
mod defragmenter;
mod effects;
mod forwarding;
mod health;
pub mod jobs;
#[cfg(any(test, feature = "mutants"))]
mod ledger;
#[doc(hidden)]
pub mod limits;
pub mod log_pages;
mod login_demand;
mod members;
mod memory;
#[cfg(feature = "mutants")]
mod mutants;
mod node_requests;
mod notifications;
mod placement;
mod reads;
mod reply;
mod scripts;
mod snapshots;
mod state_machine;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod tick_plan;
mod time;
mod watches;
mod writes;

pub use access::AccessSettings;
pub use cluster::wrong_cluster::PEERS_AWAITED;
pub use control_flow::{ApplyPolicy, Replica, ReplicaConfig, RequestLocation};
pub use defragmenter::RETURN_DELAY;
pub use effects::{Effects, Recipient};
pub use login_demand::RootPassword;
pub use members::profiles::MemberSettings;
pub use memory::{AMPLE_HEADROOM_BYTES, MemoryLimits};
pub use snapshots::catching_up::LogGrowth;
pub use tick_plan::TickPlan;
pub use time::compaction::{AutoCompaction, RetentionPolicy};
pub use time::trimming::HistoryBudget;
pub use writes::budget::MemoryUse;
pub use writes::budget::history::capacity::shared_budget_bytes;
