//! Bytes to values and back. The functions here are pure. The net thread calls most of them. The consensus
//! thread encodes and decodes log entries.
//!
//! | code | format | starts with |
//! |---|---|---|
//! | `src/core/api/protobuf/`, re-exported here | frames of clients, and the data of log entries | the byte 00 or 01 |
//! | `hello.rs`, `peer.rs` | frames of peers: the handshake, and the later messages | the byte 00 or 01 |
//! | `line/` | the line protocol: one command a line, for people and scripts | a printable character |
//! | the crate `redis` | Redis's protocol | `*`, or the `SET` of `redis-cli --pipe` |
//!
//! The first byte of a connection tells which protocol it speaks. `protocol/` is the interface between a client's
//! connection and these protocols. `input` keeps the received bytes until a frame is complete. `subscribers`
//! encodes the numbers of subscribers that peers exchange.
//!
//! All input is untrusted. A decoder never panics, and never takes more memory than a small multiple of the bytes that
//! have arrived. Bytes that are no message give a [`BadFrame`], which closes the connection. A request that is refused
//! gets a reply, and the connection stays.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

mod hello;
pub mod input;
#[doc(hidden)]
pub mod limits;
mod line;
mod peer;
pub mod protocol;
pub mod subscribers;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use hello::{
    ClusterReport, FirstFrame, Hello, HelloId, HelloReply, Identity, decode_cluster_report, decode_hello_reply,
    encode_cluster_report, encode_hello, encode_hello_reply, take_first,
};
pub use line::*;
pub use peer::{PeerFrame, REACHED_PEERS_MAX, decode_peer, encode_peer};
pub use raftkv_api::protobuf::*;
