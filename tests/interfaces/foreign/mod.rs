//! The clients of Redis and etcd, on real nodes. `tools/clients` runs the ignored tests.

mod etcd;
mod etcd_compared;
mod libraries;
mod original;
mod patroni;
mod redis;
mod redis_compared;
mod resp;
mod rest;
mod templates;
