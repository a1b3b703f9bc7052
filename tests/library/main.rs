//! The parts of raftkv in one process. Only `log` and `logins` start real nodes.

#[path = "../common/mod.rs"]
mod common;
mod embedded;
mod images;
mod interface;
mod log;
mod logins;
mod sleeping_flag;
