//! The parts of raftkv in one process, without real nodes.

#[path = "../common/mod.rs"]
mod common;
mod embedded;
mod raft;
mod sleeping_flag;
mod wal;
