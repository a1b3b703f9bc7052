//! Measurements and counters of a node, without locks. `raftkv status --latency` shows the measured times.
//!
//! Each figure has one writer thread, and any thread may read it. The callers pass in the clock. The types of the
//! answers are in `api` ([`raftkv_api::Latency`]), because clients read them too. `base` names the measured
//! stages.
//!
//! | file | content |
//! |---|---|
//! | `stages` | the time that requests spend in each stage, by stage and follower |
//! | `histogram` | the counts behind each stage |
//! | `net`, `consensus` | the measurements of these two threads; the wal thread writes to `stages` directly |
//! | `counters`, `calls`, `peer` | the counters of an event loop; of etcd's calls in that loop; of the links to one peer |
//! | `bucket_histogram` | durations in etcd's buckets |
//! | `client_latency` | the latency of whole requests. Only a sample of the turns takes its lock |
//! | `slow` | the evidence about slow requests, and their causes. Only slow requests and incidents take its lock |

mod bucket_histogram;
mod calls;
mod client_latency;
mod consensus;
mod counters;
mod histogram;
mod net;
mod peer;
pub mod slow;
mod stages;

pub use bucket_histogram::BucketHistogram;
pub use calls::{CallCounters, MethodCounters, STATUS_CODES};
pub use client_latency::{ClientLatency, LatencyCounts, LatencySource, LatencySummary, TurnGaps};
pub use consensus::ConsensusMeter;
pub use counters::{NetCounters, PageCounters};
pub use histogram::{BUCKET_BOUNDS_US, Buckets};
pub use net::{NetMeter, Unwritten};
pub use peer::PeerCounters;
pub use stages::Stages;
