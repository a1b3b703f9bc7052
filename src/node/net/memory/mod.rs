//! Keeps the connections of a port within their share of the node's memory ([`raftkv_interthread::memory_shares`]).
//!
//! Requests, replies and the kernel's sockets each have a limit of their own. So large writers hold up no watcher, and unread
//! replies hold up no writer. At a limit, large work waits where it costs the node nothing:
//!
//! | work | waits | code |
//! |---|---|---|
//! | a large request | in its socket; in HTTP/2, behind its stream's window | `upload_queue`; `http/http2/uploads.rs` |
//! | the large reply to a read | in the store: the node drops the reply, and reads again later | `pipeline/request_queue/deferred_read.rs`; `http/exchange.rs` |
//! | a large page of a watch | in the history | `watch/engine.rs`; `etcd/watch/mod.rs` |
//!
//! Peers never wait. Small requests and replies wait only behind a large one of their connection. The node closes a client that has stopped
//! sending or reading, and holds memory that others need. It closes other clients only if waiting can't free the memory (`clients/eviction.rs`).
//!
//! | file | content |
//! |---|---|
//! | `budget` | the limits of a port, and the decisions that follow from its present use. Pure |
//! | `ledger` | adds up the memory of all connections, also over several loops |
//! | `upload_queue` | the order in which clients may send large requests. Pure |
//! | `shared_output` | stores equal unsent output of many clients once |
//! | `socket_buffers` | measures and limits the kernel's buffers for one socket |
//! | `progress` | finds the clients that send slowly, or have stopped. Pure |
//!
//! `connections/backpressure.rs` applies these parts to the connections of one event loop.

pub(crate) mod budget;
pub(crate) mod ledger;
pub(crate) mod progress;
pub(crate) mod shared_output;
pub(crate) mod socket_buffers;
pub(crate) mod upload_queue;
