//! The programs in `programs/` use the real client libraries. `tools/clients` installs these, and names their folder.

use std::path::PathBuf;

use crate::common::site::Site;

pub fn installed() -> PathBuf {
    std::env::var_os("RAFTKV_CLIENTS").expect("run this test with tools/clients").into()
}

/// Each program asserts its answers, and leaves the key `done`. Node 1 is a follower.
fn run(command: &str) {
    let site = Site::prepare(3).start(&[]);
    site.succeed("raftkv transfer 2");
    site.succeed(&format!("cd '{}'; timeout 120 {command}", installed().display()));
    assert_eq!(site.succeed("raftkv get done"), "yes\n");
}

#[test]
#[ignore = "needs tools/clients"]
fn redis_py_works() {
    run("python/bin/python with_redis_py.py");
}

#[test]
#[ignore = "needs tools/clients"]
fn go_redis_works() {
    run("./with_go_redis");
}

#[test]
#[ignore = "needs tools/clients"]
fn node_redis_and_ioredis_work() {
    run("node with_node.mjs");
}

#[test]
#[ignore = "needs tools/clients"]
fn redis_rs_works() {
    run("rust/target/debug/with-redis-rs");
}

#[test]
#[ignore = "needs tools/clients"]
fn etcd3gw_works() {
    run("python/bin/python with_etcd3gw.py");
}
