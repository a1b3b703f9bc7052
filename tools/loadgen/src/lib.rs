//! The loop that drives a load and reports its figures. `loadgen` uses it. `limit` and `compare` use it too, so that
//! every figure includes the same costs of the load. `cost` uses only the client for gRPC.

pub mod arrivals;
pub mod descriptors;
pub mod driver;
pub mod grpc;
pub mod history;
pub mod ledger;
pub mod link;
pub mod nats;
pub mod plan;
pub mod report;
mod resp;
pub mod shape;
mod timer;
pub mod zookeeper;
