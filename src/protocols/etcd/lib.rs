//! The meaning of etcd's services. gRPC and the JSON gateway only carry the messages. `raftkv manual etcd` is for users.
//!
//! A [`Call`] takes encoded messages, asks its [`CallHost`], and writes encoded messages. It uses no socket, thread or clock.
//!
//! **Only writes enter the log.** A read first learns a revision that is new enough, and then reads the node's own state in short
//! slices. The history keeps that revision readable meanwhile. The reads of a transaction work in the same way, after its
//! writes. So no read is too large for consensus, and a follower shares one ReadIndex request among many reads.
//!
//! **Each request and each read names the call's user.** Consensus judges the requests. The host shows its state only to a handler
//! that names its [`ReadNeeds`]. A handler puts the user's home before each key, and takes it off each key of an answer.
//!
//! **Handlers return steps.** A handler never waits. It returns a `HandlerStep` with the closure that goes on after the event.
//!
//! | file | content |
//! |---|---|
//! | `call`, `step`, `methods` | runs the steps of a call; the steps; the table of methods |
//! | `retries` | how long a call waits for a leader, and which requests it repeats |
//! | `host`, `inbox` | the node, as a call sees it; the client's unread messages |
//! | `messages`, `schema` | the code for the files in `proto`; their descriptors |
//! | `status`, `encoding`, `answer` | errors; the frequent parts of answers; messages that are written in pieces |
//! | `state` | waits for a state that is new enough |
//! | `access`, `auth` | the user of a call, and the rights of its reads; the service Auth |
//! | `range`, `txn`, `compaction` | the service KV |
//! | `watch`, `lease` | the services Watch and Lease |
//! | `queue`, `election` | the services Lock and Election |
//! | `cluster`, `maintenance`, `snapshot` | the services for operators, and the probe |
//! | `reflection` | gRPC's reflection |

mod access;
mod answer;
mod auth;
mod call;
mod cluster;
mod compaction;
mod election;
mod encoding;
mod host;
mod inbox;
mod lease;
mod maintenance;
pub mod messages;
mod methods;
mod queue;
mod range;
mod reflection;
mod retries;
pub mod schema;
mod snapshot;
mod state;
mod status;
mod step;
#[cfg(test)]
mod tests;
mod txn;
mod watch;

pub use access::ReadNeeds;
pub use call::{Call, CallOptions, CallProgress, Dialect};
pub use encoding::PREFIX_BYTES;
pub use host::CallHost;
pub use maintenance::ETCD_VERSION;
pub use methods::{CallShape, Method};
pub use retries::request_time;
pub use status::{CallError, Code};
pub use step::Answer;
