//! Implements etcd's services: KV, Watch, Lease, Lock, Election, Cluster, Maintenance and Auth. The crate `http`
//! implements the two transports, gRPC and the JSON gateway, which only carry the messages. `raftkv manual etcd`
//! describes the services for users.
//!
//! A [`Call`] is one invocation of a method. It takes encoded requests, and writes encoded responses. The call runs on
//! an event loop of the HTTP port, and reaches the node only through [`CallHost`]. That trait states the calling
//! contract.
//!
//! **Handlers return steps.** Each method has a *handler*, which must never block the loop. When a handler needs to
//! wait, it returns a `HandlerStep`. The step names an event and a function. The call runs that function after the
//! event. The module `step` explains this with an example.
//!
//! **Only writes enter the log.** A read first learns which revision is new enough. It then reads the node's own state
//! in short *slices*, and releases the lock of the state between them. All slices read the same revision from the
//! history. The reads of a transaction work in the same way, after its writes. So even a large read delays consensus
//! only for one slice at a time. On a follower, many reads share one ReadIndex request.
//!
//! **Each request and each read carries the call's user.** Consensus checks the rights for a request. For a read of the
//! node's own state, the handler must name its [`ReadNeeds`], and the host checks them. A user may have a *home*, which
//! is a key prefix that the user never sees. Handlers add the home to each key of a request, and remove the home from
//! each key of a response.
//!
//! | file | content |
//! |---|---|
//! | `host` | the calling contract, and the node as a call sees it |
//! | `call`, `step` | runs the steps of a call; the kinds of steps |
//! | `methods` | the table of methods, and the checks before each handler |
//! | `inbox`, `pending` | the client's unread messages; the requests that wait for the node's answer |
//! | `retries`, `wait_policy` | which requests a call repeats; how long it waits, and whether it then goes elsewhere |
//! | `redirection`, `returning_calls` | sends the callers of a cut-off member elsewhere; recognizes those that come back |
//! | `state` | waits until the node's state is new enough, and reads it in slices |
//! | `status`, `encoding`, `answer` | errors; fast encoders for frequent responses; large responses |
//! | `list_memory`, `padding` | lets the node bound the memory of large reads; completes the response of an ended read |
//! | `messages`, `schema` | the generated code for the files in `proto`; their descriptors |
//! | `access`, `auth` | the user of a call, and the rights of its reads; the service Auth |
//! | `range`, `txn`, `compaction` | the service KV |
//! | `watch`, `lease` | the services Watch and Lease |
//! | `queue`, `election` | the services Lock and Election |
//! | `cluster`, `maintenance`, `snapshot` | the services for operators, and gRPC's health check |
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
mod list_memory;
mod maintenance;
pub mod messages;
mod methods;
mod padding;
mod pending;
mod queue;
mod range;
mod redirection;
mod reflection;
mod retries;
mod returning_calls;
pub mod schema;
mod snapshot;
mod state;
mod status;
mod step;
#[cfg(test)]
mod tests;
mod txn;
mod wait_policy;
mod watch;

pub use access::{ReadNeeds, TokenUser};
pub use call::{Call, CallOptions, CallProgress, ClientLibrary, Dialect};
pub use encoding::PREFIX_BYTES;
pub use host::CallHost;
pub use maintenance::ETCD_VERSION;
pub use methods::{CallShape, Method};
pub use retries::request_time;
pub use returning_calls::{CallAttempt, ReturningCalls};
pub use status::{CallError, Code};
pub use step::ReplyResult;
