//! The parts of raftkv in one process. Only `logins` starts real nodes.

#[path = "../common/mod.rs"]
mod common;
mod embedded;
mod logins;
mod raft;
mod sleeping_flag;
mod wal;
