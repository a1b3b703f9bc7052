//! The client library. Each call blocks the caller's thread. [`Client::cluster_status`] and [`Client::leading`]
//! start threads, to ask several nodes at once. Each [`HeldLease`] and each [`Lock`] has a thread for its keep-alives.
//!
//! A [`Client`] needs the address of one node, and learns the others from it. Each new connection begins with a
//! greeting, which asks the node for its status. The answer shows that the node is alive and accepts this client.
//! It also names the node's peers and its leader.
//!
//! A client with [`Credentials`] logs in before each greeting: see [`Client::with_credentials`].
//!
//! Any node answers requests, because followers forward them to the leader. To save this extra hop, the client connects
//! to the leader. There are two exceptions:
//!
//! - If the client can't reach the leader, it stays with its node.
//! - If the settings allow reads at every node ([`raftkv_api::ReadBy`]), the client also stays with its node. This
//!   spreads the reads of many clients over all nodes.
//!
//! After a failure, the client sends a request again only if the request can't take effect twice:
//!
//! | failure | a read | a write |
//! |---|---|---|
//! | no connection, or a refused or unanswered greeting | goes to another node | the same: nothing was sent |
//! | refused for a temporary reason (`busy`, `no_leader`, ...) | is sent again after a pause | the same |
//! | `bad_frame`: the node does not know the request | goes to each other node once | the same |
//! | `login_required`, with credentials | is sent again once, after a new login | the same |
//! | refused for another reason | [`Error::Refused`] | [`Error::Refused`] |
//! | the connection broke before the whole request was sent | goes to another node | the same: it was not applied |
//! | the connection broke later, or no answer came | goes to another node | the same, if it has a session |
//!
//! In the table's last row, the write may have been applied. The client numbers its writes in a session, so the cluster
//! recognizes the second attempt. The caller still gets [`Error::OutcomeUnknown`] in three cases:
//!
//! - No attempt is answered before the deadline.
//! - The session has expired.
//! - The cluster has members that are too old for sessions.
//!
//! An unreachable address gets at most half of the remaining time, unless it is the last address to try. If a host name
//! has several IP addresses, the client tries them in parallel.
//!
//! The client keeps only one connection, and no cache. An [`Image`] and a [`Watcher`] have their own connections. A clone
//! of the client also has its own connection, so give one to each thread.
//!
//! The client replaces the learned addresses whenever the members change, and keeps the caller's addresses. It stays with the
//! first cluster that it has reached. It only follows a restore or a recovery of that cluster, once no known member of the old one
//! answers. Any other cluster needs a new client.

#![warn(missing_debug_implementations)]

// | files | job |
// |---|---|
// | `client`, `settings`, `error`, `deadline` | the client's state, and the types of every call |
// | `call`, `retry`, `session`, `tracing` | the path of a request, with its retries; begin at `call` |
// | `connecting`, `addresses`, `membership`, `login`, `home`, `one_cluster`, `rate` | the choice of a node, and the greeting |
// | `channel`, `connection`, `encrypted`, `race`, `pipeline`, `loopback` | sockets, TLS and frames |
// | `threads` | threads and waits, which the simulator replaces |
// | `keys`, `pages`, `transactions`, `leases`, `batch`, `script_writer` | the calls for data |
// | `watcher`, `watch_set`, `held_lease`, `lock`, `election` | objects with a connection of their own |
// | `cluster_status`, `operating`, `snapshot` | the calls for operators |
// | `image`, `following`, `sources` | the readers for backups |
// | `error_policy` | the reaction of lasting commands to a failed call |
// | `limits` | the limits of this crate |

mod addresses;
mod batch;
mod call;
mod channel;
mod client;
mod cluster_status;
mod connecting;
mod connection;
mod deadline;
mod election;
#[cfg(feature = "tls")]
mod encrypted;
mod error;
mod error_policy;
mod following;
mod held_lease;
mod home;
mod image;
mod keys;
mod leases;
#[doc(hidden)]
pub mod limits;
mod lock;
mod login;
#[doc(hidden)]
pub mod loopback;
mod membership;
mod one_cluster;
mod operating;
mod pages;
mod pipeline;
mod race;
mod rate;
mod retry;
mod script_writer;
mod session;
mod settings;
mod snapshot;
mod sources;
mod threads;
mod tracing;
mod transactions;
mod watch_set;
mod watcher;

pub use channel::{Channel, Dialer};
pub use client::Client;
pub use cluster_status::{ClusterStatus, Leading, Seen};
pub use connection::Connection;
pub use deadline::Deadline;
pub use election::{Leadership, Observer};
pub use error::{Error, Tried};
#[doc(hidden)]
pub use error_policy::{Cause, ErrorPolicy, Reaction};
#[doc(hidden)]
pub use following::LogFollower;
pub use held_lease::HeldLease;
pub use image::Image;
#[doc(hidden)]
pub use lock::LockQueue;
pub use lock::{Candidate, Lock};
#[doc(hidden)]
pub use login::CredentialsSource;
pub use pages::{Page, Pages};
pub use pipeline::Pipeline;
pub use raftkv_api::Credentials;
#[doc(hidden)]
pub use script_writer::ScriptWriter;
pub use settings::ClientSettings;
pub use snapshot::TakenSnapshot;
#[cfg(feature = "mutants")]
#[doc(hidden)]
pub use threads::Scheduler;
pub use transactions::ScanPages;
pub use watch_set::{WatchEvent, WatchId, WatchSet};
pub use watcher::Watcher;

#[cfg(test)]
mod tests;
