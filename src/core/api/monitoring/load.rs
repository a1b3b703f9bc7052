//! The answer to [`crate::Request::Load`]: the rates and latencies of one node's clients, for the live page's charts.
//!
//! A sample has counts and histograms instead of rates and percentiles, so that the page can add up several nodes.

/// Most samples in one answer. The asker gets the later samples with further requests.
pub const LOAD_SAMPLES_MAX: usize = 120;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// Only a node that serves the live page takes samples.
    pub is_sampling: bool,
    /// The time of this answer, on the node's monotonic clock.
    pub now_ms: u64,
    /// The oldest sample comes first.
    pub samples: Vec<LoadSample>,
    /// The node has later samples.
    pub has_more: bool,
}

/// The requests of one interval. Those of live pages count only in `page_requests`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadSample {
    /// On the node's monotonic clock.
    pub end_ms: u64,
    pub duration_ms: u64,
    pub reads: u64,
    pub writes: u64,
    pub errors: u64,
    /// The HTTP requests of live pages.
    pub page_requests: u64,
    /// The new revisions of the whole cluster. `None` while the node catches up.
    pub revisions: Option<u64>,
    /// Only the buckets with requests, the fastest first.
    pub read_latency: Vec<LatencyBucket>,
    pub write_latency: Vec<LatencyBucket>,
}

/// The requests that took at most `end_us`, and longer than the end of the bucket before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LatencyBucket {
    pub end_us: u32,
    pub requests: u32,
}
