//! The clients of Redis and etcd, and load balancers, on real nodes. `tools/release/clients` runs the ignored tests.

mod erased_values;
mod etcd;
mod etcd_compared;
mod etcd_restores;
mod etcd_snapshots;
mod etcd_watches;
mod etcdctl;
pub mod grpc;
pub mod libraries;
mod original;
mod patroni;
mod proxies;
mod redis;
mod redis_channels;
mod redis_compared;
mod redis_conditions;
mod redis_databases;
mod redis_deletes;
mod redis_flushes;
mod redis_scripts;
mod redis_server;
mod redis_stops;
pub mod resp;
pub mod rest;
mod sentinels;
#[cfg(target_os = "linux")]
mod slow_lists;
mod templates;
