//! Each protocol and the client library, on real nodes.

mod access;
mod client;
#[path = "../common/mod.rs"]
mod common;
mod compatibility;
mod coordination;
mod operation;
mod original_frames;
mod swap;
mod transactions;
