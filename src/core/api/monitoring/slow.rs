//! The answer to [`crate::Request::Slow`]: the slow requests of one node's clients, each with its main cause, and the
//! clients with the largest shares.

use std::time::Duration;

use bytes::Bytes;
use raftkv_base::NodeId;

use crate::Timeline;

/// Most slow requests that a node keeps.
pub const SLOW_REQUESTS_MAX: usize = 128;
/// A slow request keeps only this many bytes of its key.
pub const SLOW_KEY_BYTES_MAX: usize = 64;

/// The content of [`crate::Request::Slow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SlowCommand {
    List,
    /// The node forgets its slow requests. The counters of its metrics stay.
    Reset,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlowList {
    pub id: NodeId,
    /// A request is slow from this duration on. `None`: the node does not measure.
    pub threshold: Option<Duration>,
    /// The newest request comes first.
    pub requests: Vec<SlowRequest>,
    /// The clients that have caused the most work in the last 20 to 30 seconds. The largest share comes first.
    pub shares: Vec<ClientShare>,
    /// The clients with the highest cost per second in the last hour. The highest comes first.
    pub peak_shares: Vec<PeakShare>,
}

impl SlowList {
    #[doc(hidden)]
    pub fn new(id: NodeId, threshold: Option<Duration>, requests: Vec<SlowRequest>) -> SlowList {
        SlowList { id, threshold, requests, shares: Vec::new(), peak_shares: Vec::new() }
    }
}

/// The estimated part of a node's recent work that one user has caused from one address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientShare {
    /// `None`: the client has no user, or the asker may not see it.
    pub user: Option<String>,
    /// An IP address. `None`: the node does not know it, or the asker may not see it.
    pub address: Option<String>,
    /// Thousandths of the cost of all clients.
    pub permille: u32,
    /// The bytes received and sent. Other work counts as the bytes that take as long.
    pub cost_bytes_per_second: u64,
    /// The protocol of most of the work: `lines`, `frames`, `redis`, `http`, `grpc`, or `page` for the live page.
    /// `None`: the node has too few samples.
    pub protocol: Option<String>,
    /// The request behind most of the work: a [`SlowRequest::command`], or a method of gRPC. `None`: the samples name none.
    pub usual_request: Option<String>,
}

/// A client's share at the time of its highest cost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeakShare {
    pub share: ClientShare,
    /// In ms since 1970.
    pub peak_ms: u64,
}

impl PeakShare {
    #[doc(hidden)]
    pub fn new(share: ClientShare, peak_ms: u64) -> PeakShare {
        PeakShare { share, peak_ms }
    }
}

impl ClientShare {
    /// The share, from 0 to 1.
    pub fn ratio(&self) -> f64 {
        f64::from(self.permille) / 1000.0
    }
}

/// It never holds a value or a password.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlowRequest {
    /// Counts the slow requests since the start of the node.
    pub number: u64,
    /// The time at which the request arrived, in ms since 1970.
    pub arrived_ms: u64,
    /// `HOST:PORT`. `None`: the asker may not see it.
    pub client: Option<String>,
    /// `None`: the client had no user, or the asker may not see it.
    pub user: Option<String>,
    /// The operation on the first key, such as `put`. It is the same in all protocols.
    pub command: String,
    /// The first [`SLOW_KEY_BYTES_MAX`] bytes of the first key. `None`: there is no key, or the asker may not read it.
    pub key: Option<Bytes>,
    /// The key is longer than `key`.
    pub is_key_cut: bool,
    /// The number of requests that were handled as one with this request, including this one.
    pub requests: u32,
    pub timeline: Timeline,
    pub cause: Cause,
    /// The node with the cause. For [`Cause::Link`], the node at the far end.
    pub cause_node: Option<NodeId>,
    /// One sentence about the cause. It names no key and no user.
    pub sentence: String,
    /// The cause is final. Until then, the evidence of other nodes may still change it.
    pub is_settled: bool,
}

/// The main cause of a slow request. The numbers are part of the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cause {
    /// No evidence explains half of the time.
    #[default]
    Unknown = 0,
    Fsync,
    Link,
    Election,
    Snapshot,
    LargeRequest,
    Pause,
    ProcessorQuota,
    SlowClient,
    /// The request waited for its turn, because the node's admission window was full. Or bulk work in that window delayed it.
    Admission,
    /// No other cause applies, and the scheduling delay of a node's threads can explain half of the time.
    ProcessorWait,
    /// The request or its answer waited, because the buffers of the node's port were full.
    Memory,
}

impl Cause {
    /// In the order of their numbers.
    #[doc(hidden)]
    pub const ALL: [Cause; 12] = {
        use Cause::*;
        [
            Unknown,
            Fsync,
            Link,
            Election,
            Snapshot,
            LargeRequest,
            Pause,
            ProcessorQuota,
            SlowClient,
            Admission,
            ProcessorWait,
            Memory,
        ]
    };

    /// The name in JSON and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Cause::Unknown => "unknown",
            Cause::Fsync => "fsync",
            Cause::Link => "link",
            Cause::Election => "election",
            Cause::Snapshot => "snapshot",
            Cause::LargeRequest => "large_request",
            Cause::Pause => "pause",
            Cause::ProcessorQuota => "processor_quota",
            Cause::SlowClient => "slow_client",
            Cause::Admission => "admission",
            Cause::ProcessorWait => "processor_wait",
            Cause::Memory => "memory",
        }
    }
}
