//! Slow requests, the shares of clients and timelines as JSON. Pure.

use std::time::Duration;

use raftkv_api::{ClientShare, PeakShare, SlowList, SlowRequest, Span, Timeline};
use raftkv_base::NodeId;
use serde_json::{Value, json};

use super::bytes_json;

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

pub fn slow_json(list: &SlowList) -> Value {
    let requests: Value = list.requests.iter().map(request_json).collect();
    let shares: Value = list.shares.iter().map(share_json).collect();
    json!({
        "id": list.id.get(),
        "threshold_ns": list.threshold.map(nanos),
        "requests": requests,
        "shares": shares,
        "peak_shares": list.peak_shares.iter().map(peak_json).collect::<Value>(),
    })
}

fn peak_json(peak: &PeakShare) -> Value {
    let mut object = share_json(&peak.share);
    object["peak_ms"] = json!(peak.peak_ms);
    object
}

fn share_json(share: &ClientShare) -> Value {
    json!({
        "user": share.user,
        "address": share.address,
        "ratio": share.ratio(),
        "cost_bytes_per_second": share.cost_bytes_per_second,
        "protocol": share.protocol,
        "usual_request": share.usual_request,
    })
}

fn request_json(slow: &SlowRequest) -> Value {
    json!({
        "number": slow.number,
        "arrived_ms": slow.arrived_ms,
        "took_ns": nanos(slow.timeline.took),
        "client": slow.client,
        "user": slow.user,
        "command": slow.command,
        "key": slow.key.as_deref().map(bytes_json),
        "key_is_cut": slow.is_key_cut,
        "requests": slow.requests,
        "stages": spans_json(&slow.timeline),
        "largest_stage": slow.timeline.largest_stage().map(span_json),
        "majority_by": slow.timeline.majority_by.map(NodeId::get),
        "cause": slow.cause.as_str(),
        "cause_node": slow.cause_node.map(NodeId::get),
        "sentence": slow.sentence,
        "settled": slow.is_settled,
    })
}

pub fn trace_json(timelines: &[Timeline]) -> Value {
    let timeline = |timeline: &Timeline| {
        json!({
            "took_ns": nanos(timeline.took),
            "stages": spans_json(timeline),
            "majority_by": timeline.majority_by.map(NodeId::get),
            "batch": timeline.batch.map(|batch| json!({ "writes": batch.writes, "bytes": batch.bytes })),
        })
    };
    json!({ "trace": timelines.iter().map(timeline).collect::<Value>() })
}

fn spans_json(timeline: &Timeline) -> Value {
    timeline.spans.iter().map(span_json).collect()
}

fn span_json(span: &Span) -> Value {
    json!({
        "node": span.node.get(),
        "stage": span.kind.name().replace(' ', "_"),
        "peer": span.peer.map(NodeId::get),
        "start_ns": nanos(span.start),
        "took_ns": nanos(span.took),
    })
}
