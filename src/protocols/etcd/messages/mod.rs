//! The generated code for `proto/etcd` and `proto/grpc`. Each module has the name of its package.

#![allow(clippy::all)]

#[rustfmt::skip]
pub mod etcdserverpb;
#[rustfmt::skip]
pub mod grpc_health_v1;
#[rustfmt::skip]
pub mod grpc_reflection_v1;
#[rustfmt::skip]
pub mod v3electionpb;
#[rustfmt::skip]
pub mod v3lockpb;

// etcd also stores these messages in its database, so they are declared beside its format.
pub use raftkv_bbolt::schema::{authpb, mvccpb};
