//! The limits and times that decide how a node treats its clients, its peers and its disk.
//!
//! Nodes use *format constants* to decode, recover or apply data. A node with other values could refuse data that the
//! other nodes accept, so a change needs a new format version. Only the levels of the peer protocol may differ between
//! the nodes of a cluster.
//!
//! The other constants protect memory, bound how long one task can delay the others, or set timeouts. Some of them are
//! settings, and the values here are their defaults. In the comments, "Reached:" introduces what happens at a limit.
//!
//! Some comments also tell what other values cost. These ratios were measured as `tools/benchmarks/README.md` describes.
//! They are rates of 64 writing clients unless a comment says otherwise.

// A program with only the client has all these constants too. So this module includes the files of the other crates.
#[path = "core/api/limits.rs"]
mod api;
#[path = "program/cli/limits.rs"]
mod cli;
#[path = "client/limits.rs"]
mod client;
#[path = "storage/disk/limits.rs"]
mod disk;
#[path = "node/http/limits.rs"]
mod http;
#[path = "core/kv/limits.rs"]
mod kv;
#[path = "node/net/limits.rs"]
mod net;
#[path = "core/raft/limits.rs"]
mod raft;
#[path = "protocols/redis/limits.rs"]
mod redis;
#[path = "node/replica/limits.rs"]
mod replica;
#[path = "node/server/limits.rs"]
mod server;
#[path = "node/threads/limits.rs"]
mod threads;
#[path = "protocols/tls/limits.rs"]
mod tls;
#[path = "core/watch/limits.rs"]
mod watch;
#[path = "protocols/wire/limits.rs"]
mod wire;
#[path = "node/workers/limits.rs"]
mod workers;

pub use api::*;
pub use cli::*;
pub use client::*;
pub use disk::*;
pub use http::*;
pub use kv::*;
pub use net::*;
pub use raft::*;
pub use raftkv_base::limits::*;
pub use redis::*;
pub use replica::*;
pub use server::*;
pub use threads::*;
pub use tls::*;
pub use watch::*;
pub use wire::*;
pub use workers::*;
