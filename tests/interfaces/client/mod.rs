//! The client library and the client commands with real nodes.
//!
//! | module | claim |
//! |---|---|
//! | `bytes` | any bytes can be a key or a value |
//! | `full` | a write succeeds while one node has space, and a full leader still counts as the leader |
//! | `names` | a host name works if one of its addresses does |
//! | `shared_connection` | the requests of one connection share commits, and keep their order |

mod bytes;

use crate::common;
mod full;
mod names;
mod shared_connection;
mod shelf;

use std::process::{Command, Output};

/// Runs a client command with `servers` in `RAFTKV_SERVERS`.
fn raftkv(servers: &[String], arguments: &[&str]) -> Output {
    let mut command = Command::new(common::RAFTKV);
    command.args(arguments).env("RAFTKV_SERVERS", servers.join(",")).env_remove("RUST_LOG");
    command.output().expect("raftkv starts")
}

/// Runs a command that must succeed. Returns its standard output and its standard error.
fn succeed(servers: &[String], arguments: &[&str]) -> (String, String) {
    let output = raftkv(servers, arguments);
    let [out, err] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).expect("it is text"));
    assert_eq!(output.status.code(), Some(0), "{arguments:?}: {out}{err}");
    (out, err)
}
