//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate
//! `base`.

use std::time::Duration;

use raftkv_base::limits::TRANSACTION_KEYS_MAX;

/// Longest head of a request. Three of the longest keys fit into it in percent-encoding. Reached: status 431.
pub const HTTP_HEAD_BYTES_MAX: usize = 64 * 1024;
pub const HTTP_HEADERS_MAX: usize = 100;
/// Longest body. The largest transaction fits into it in hexadecimal. Reached: status 413.
pub const HTTP_BODY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Most commas, colons and brackets outside the strings of a JSON body. Each value takes much memory. Reached: status
/// 413.
pub const HTTP_JSON_MARKS_MAX: usize = 16 * TRANSACTION_KEYS_MAX;
/// Memory of all connections together; a node with less than 2 GiB may have less. Large requests and answers wait for it.
pub const HTTP_BUFFERED_BYTES_MAX: usize = 128 * 1024 * 1024;
/// A write reserves memory for its largest possible answer, but only up to this total, or the port's budget.
/// Reached: the write waits, and gets `busy` after twice the request timeout.
pub const HTTP_ANSWER_ROOM_BYTES: usize = HTTP_BUFFERED_BYTES_MAX / 4 * 3;
/// Time for a whole request. Reached: the connection closes. A stuck stream of HTTP/2 is reset after the same time.
pub const HTTP_DEADLINE: Duration = Duration::from_secs(30);
/// Time for reading an answer or a part of a stream, and in HTTP/1 until the next request. Reached: the connection
/// closes.
pub const HTTP_IDLE_DEADLINE: Duration = Duration::from_secs(120);
/// Longest message of a client of gRPC, as in etcd. Reached: the call ends as soon as the length is known.
pub const GRPC_MESSAGE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Most open streams of a connection. Reached: the client waits with further calls.
pub const GRPC_STREAMS_MAX: u32 = 16 * 1024;
/// The flow-control window of a client's stream. A node below 2 GiB lowers it while its port is short of memory.
pub const GRPC_STREAM_WINDOW_BYTES: usize = 128 * 1024;
/// A connection may hold this much of each: unsent bulk reads, other unsent answers, and incomplete large requests.
/// Reached: further calls of that kind wait.
pub const GRPC_CONNECTION_BYTES_MAX: usize = 16 * 1024 * 1024;
/// How many streams a client may reset in each second, after twice [`GRPC_STREAMS_MAX`]. Reached: the connection ends.
pub const GRPC_RESETS_PER_SECOND: u64 = 10_000;
/// Most bytes of keys and values in an answer of etcd's gateway that has a `Content-Length`. Reached: it comes in
/// chunks.
pub const GATEWAY_RANGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Most messages in the body of etcd's `watch`.
pub const GATEWAY_WATCHES_MAX: usize = 16;
