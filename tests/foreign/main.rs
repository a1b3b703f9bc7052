//! The clients of Redis and etcd, on real nodes. `tools/clients` runs the ignored tests.

#[path = "../common/mod.rs"]
mod common;
mod etcd;
mod etcd_compared;
mod libraries;
mod original;
mod patroni;
mod redis;
mod redis_compared;
mod resp;
mod rest;
#[path = "../operation/site.rs"]
#[allow(dead_code)] // these tests use a part of it
mod site;
mod templates;
