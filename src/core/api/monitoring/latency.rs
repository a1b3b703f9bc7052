//! The answer to [`crate::Request::Latency`]: how long each stage of a request takes in a node.

use std::time::Duration;

use raftkv_base::{NodeId, Stage};

/// The latencies that a node has measured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Latency {
    pub id: NodeId,
    /// In the order of [`Stage::ALL`], and for the same stage by the follower's id. Empty if the node does not measure.
    pub stages: Vec<StageLatency>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StageLatency {
    pub stage: Stage,
    /// For [`Stage::SendToAck`]: the follower that has sent the acknowledgements.
    pub peer: Option<NodeId>,
    /// In the last 30 to 60 s.
    pub lately: Percentiles,
    /// Since the node started.
    pub total: Percentiles,
}

/// Percentiles of `count` durations. All fields are zero if `count` is zero. A percentile is never too low, and at most
/// 1/16 too high. `max` is exact.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Percentiles {
    pub count: u64,
    pub p50: Duration,
    pub p90: Duration,
    pub p99: Duration,
    pub p999: Duration,
    pub max: Duration,
}
