//! The samples of a node's load.

use super::generated as proto;
use crate::{LatencyBucket, LoadSample, NodeLoad};

fn buckets_to_proto(buckets: &[LatencyBucket]) -> Vec<u32> {
    buckets.iter().flat_map(|bucket| [bucket.end_us, bucket.requests]).collect()
}

fn buckets_from_proto(numbers: &[u32]) -> Vec<LatencyBucket> {
    let pairs = numbers.iter().zip(numbers.iter().skip(1)).step_by(2);
    pairs.map(|(&end_us, &requests)| LatencyBucket { end_us, requests }).collect()
}

pub(super) fn load_to_proto(load: &NodeLoad) -> proto::Load {
    let sample = |sample: &LoadSample| proto::LoadSample {
        end_ms: sample.end_ms,
        duration_ms: sample.duration_ms,
        reads: sample.reads,
        writes: sample.writes,
        errors: sample.errors,
        page_requests: sample.page_requests,
        revisions: sample.revisions,
        read_latency: buckets_to_proto(&sample.read_latency),
        write_latency: buckets_to_proto(&sample.write_latency),
    };
    proto::Load {
        is_sampling: load.is_sampling,
        now_ms: load.now_ms,
        samples: load.samples.iter().map(sample).collect(),
        has_more: load.has_more,
    }
}

pub(super) fn load_from_proto(load: &proto::Load) -> NodeLoad {
    let sample = |sample: &proto::LoadSample| LoadSample {
        end_ms: sample.end_ms,
        duration_ms: sample.duration_ms,
        reads: sample.reads,
        writes: sample.writes,
        errors: sample.errors,
        page_requests: sample.page_requests,
        revisions: sample.revisions,
        read_latency: buckets_from_proto(&sample.read_latency),
        write_latency: buckets_from_proto(&sample.write_latency),
    };
    NodeLoad {
        is_sampling: load.is_sampling,
        now_ms: load.now_ms,
        samples: load.samples.iter().map(sample).collect(),
        has_more: load.has_more,
    }
}
