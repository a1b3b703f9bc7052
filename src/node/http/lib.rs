//! The HTTP port, which serves HTTP/1, HTTP/2 and gRPC. The node runs a further event loop for it, with its own limits.
//!
//! The crate `net` owns that loop and its sockets. This crate implements the protocol of each connection: bytes go in,
//! and bytes come out. A connection speaks HTTP/2 if it begins with the preface of HTTP/2, and otherwise HTTP/1.
//!
//! | file | content |
//! |---|---|
//! | `port` | starts the loop; the state that all connections share |
//! | `connection`, `http2` | a connection in HTTP/1, and in HTTP/2 |
//! | `exchange` | takes a request of either version to its answer |
//! | `request`, `query`, `response` | the forms of HTTP |
//! | `rules` | the services of one listener, and the clients that it admits |
//! | `origin` | keeps the pages of other sites out |
//! | `login`, `user` | finds the user of a request; shows its rights |
//! | `token`, `access` | issues short-lived tokens; shows users, roles and quotas |
//! | `routes` | finds the handler of a request. A handler does no input or output: it returns a [`routes::HttpStep`] |
//! | `keys`, `transaction`, `events` | keys and listings; transactions; watches |
//! | `grpc`, `gateway` | carry the calls of `raftkv_etcd` in gRPC, and in JSON |
//! | `etcd_node` | the node, as these calls see it |
//! | `probes` | health and readiness, also in etcd's forms |
//! | `monitoring`, `metrics`, `page` | the status; the text for Prometheus; the live page |
//! | `limits` | the limits of this crate |
//! | `history` | the versions of one key |
//! | `folders` | listings by folder, and Redis's databases |
//! | `activity` | the load of each member in the last hour, and the recent events |

mod access;
mod activity;
mod connection;
mod etcd_node;
mod events;
mod exchange;
mod folders;
mod gateway;
mod grpc;
mod history;
mod http2;
mod keys;
#[doc(hidden)]
pub mod limits;
mod login;
mod metrics;
mod monitoring;
mod origin;
mod page;
mod port;
mod probes;
mod query;
pub mod request;
pub mod response;
pub mod routes;
mod rules;
mod token;
mod transaction;
mod user;

pub use port::{HttpListener, HttpSettings, Site, open_connection, port_limits, serve};
pub use rules::{HostRule, ListenerRules, Services};
