//! The answer to [`super::Request::Slow`]: the slow requests of one node's clients, each with its main cause.

use std::time::Duration;

use bytes::Bytes;
use raftkv_base::NodeId;

use super::Timeline;

/// Most slow requests that a node keeps.
pub const SLOW_REQUESTS_MAX: usize = 128;
/// A slow request keeps only this many bytes of its key.
pub const SLOW_KEY_BYTES_MAX: usize = 64;

/// The content of [`super::Request::Slow`].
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
}

impl SlowList {
    #[doc(hidden)]
    pub fn new(id: NodeId, threshold: Option<Duration>, requests: Vec<SlowRequest>) -> SlowList {
        SlowList { id, threshold, requests }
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
}

impl Cause {
    /// In the order of their numbers.
    #[doc(hidden)]
    pub const ALL: [Cause; 9] = {
        use Cause::*;
        [Unknown, Fsync, Link, Election, Snapshot, LargeRequest, Pause, ProcessorQuota, SlowClient]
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
        }
    }
}
