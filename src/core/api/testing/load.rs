//! Random samples of a node's load.

use raftkv_base::Random;

use super::{flag, maybe, number, several};
use crate::{LatencyBucket, LoadSample, NodeLoad};

fn bucket(random: &mut Random) -> LatencyBucket {
    LatencyBucket { end_us: random.next() as u32, requests: random.next() as u32 }
}

fn sample(random: &mut Random) -> LoadSample {
    LoadSample {
        end_ms: number(random),
        duration_ms: number(random),
        reads: number(random),
        writes: number(random),
        errors: number(random),
        page_requests: number(random),
        revisions: maybe(random, number),
        read_latency: several(random, bucket),
        write_latency: several(random, bucket),
    }
}

pub(super) fn node_load(random: &mut Random) -> NodeLoad {
    NodeLoad {
        is_sampling: flag(random),
        now_ms: number(random),
        samples: several(random, sample),
        has_more: flag(random),
    }
}
