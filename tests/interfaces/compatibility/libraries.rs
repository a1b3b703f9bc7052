//! The programs in `programs/` use the real client libraries. `tools/release/clients` installs these, and names their folder.

use std::path::PathBuf;

use crate::common::site::Site;

pub fn installed() -> PathBuf {
    std::env::var_os("RAFTKV_CLIENTS").expect("run this test with tools/release/clients").into()
}

/// Each program asserts its answers, and leaves the key `done`. Node 1 is a follower.
fn run(command: &str) {
    let site = Site::prepare(3).start(&[]);
    site.transfer_to(2);
    site.succeed(&format!("cd '{}'; timeout 120 {command}", installed().display()));
    assert_eq!(site.succeed("raftkv get done"), "yes\n");
}

#[test]
#[ignore = "needs tools/release/clients"]
fn redis_py_works() {
    run("python/bin/python with_redis_py.py");
}

#[test]
#[ignore = "needs tools/release/clients"]
fn go_redis_works() {
    run("./with_go_redis");
}

#[test]
#[ignore = "needs tools/release/clients"]
fn node_redis_and_ioredis_work() {
    run("node with_node.mjs");
}

#[test]
#[ignore = "needs tools/release/clients"]
fn redis_rs_works() {
    run("rust/target/debug/with-redis-rs");
}

#[test]
#[ignore = "needs tools/release/clients"]
fn etcd3gw_works() {
    run("python/bin/python with_etcd3gw.py");
}

#[test]
#[ignore = "needs tools/release/clients"]
fn redis_py_locks_and_the_fixed_windows_of_limits_work() {
    run("python/bin/python with_locks.py");
}

#[test]
#[ignore = "needs tools/release/clients"]
fn django_redis_counts_exactly_from_four_threads() {
    run("python/bin/python with_django.py counter");
}

#[test]
#[ignore = "needs tools/release/clients"]
fn djangos_cache_clears_database_1_and_spares_database_0() {
    run("python/bin/python with_django.py cache");
}

#[test]
#[ignore = "needs tools/release/clients"]
fn django_channels_delivers_across_nodes_in_order() {
    run("python/bin/python with_django.py channels");
}

#[test]
#[ignore = "needs tools/release/clients"]
fn ioredis_stays_in_the_database_of_its_url() {
    run("node with_ioredis.mjs database");
}

#[test]
#[ignore = "needs tools/release/clients"]
fn rate_limiter_flexible_admits_exactly_its_points() {
    run("node with_ioredis.mjs limiter");
}

#[test]
#[ignore = "needs tools/release/clients"]
fn redlock_works() {
    run("node with_ioredis.mjs redlock");
}
