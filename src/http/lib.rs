//! The HTTP port. One thread serves it with its own poll and its own limits.
//!
//! Each HTTP connection is a client of the node, over a socket pair to the net thread. So this thread never waits for
//! consensus, and never locks the state. It repeats no request, and speaks only HTTP/1.
//!
//! | file | content |
//! |---|---|
//! | `server`, `connection`, `upstream` | the loop; the states of one connection; its link to the node |
//! | `request`, `query`, `response` | the forms of HTTP |
//! | `origin` | keeps the pages of other sites out |
//! | `routes` | finds the handler of a request. A handler does no input or output: it returns a [`routes::HttpStep`] |
//! | `keys`, `transaction`, `events` | keys and listings; transactions; watches |
//! | `gateway` | the interface of etcd |
//! | `probes` | health and readiness, for load balancers |
//! | `monitoring`, `metrics`, `page.html` | the status; the text for Prometheus; the page |

mod connection;
mod events;
mod gateway;
pub mod json;
mod keys;
mod metrics;
mod monitoring;
mod origin;
mod probes;
mod query;
pub mod request;
pub mod response;
pub mod routes;
mod server;
mod transaction;
mod upstream;

pub use server::{HttpServer, HttpSettings};
