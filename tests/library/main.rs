//! The parts of raftkv in one process. Only `log` and `logins` start real nodes.

#[path = "../common/mod.rs"]
mod common;
mod embedded;
mod interface;
mod log;
mod logins;
mod raft;
mod sleeping_flag;
mod wal;
