//! `/v1/activity`: this node's load in the last hour, and the events that it has seen. It needs no leader.
//!
//! | file | content |
//! |---|---|
//! | `samples` | the samples, and the thread that takes them |
//! | `load` | `/v1/load`: the samples of any member, in a form that the page can add up |

pub mod load;
mod samples;

use std::time::{Duration, SystemTime};

use raftkv_api::Request;
use raftkv_base::{Moment, NodeId, whole_ms};
use raftkv_interthread::cluster_events::{ClusterEvent, ClusterEventKind, RecentEvents};
use raftkv_interthread::load_samples::ActivitySample;
use samples::SAMPLE_INTERVAL;
pub use samples::{is_failure, spawn_sampler};
use serde_json::{Value, json};

use super::port::Site;
use super::query::Query;
use super::request::HttpRequest;
use super::response::HttpResponse;
use super::routes::{Handled, ask, respond};

pub fn recent(request: &HttpRequest) -> Handled {
    let after = Query::parse(&request.query, &["after"])?.number("after")?.unwrap_or(0);
    // This request checks the right to monitor.
    ask(Request::Storage, move |answer, site| {
        answer?;
        respond(HttpResponse::json(200, &activity_json(site, after)))
    })
}

fn activity_json(site: &Site, after: u64) -> Value {
    let (samples, cursor) = site.shared.load_samples.activity_after(after);
    let RecentEvents { events, down_since, .. } = site.shared.cluster_events.recent();
    let now = raftkv_clock::now();
    let date = SystemTime::now();
    let unix_ms = |at: Moment| raftkv_clock::unix_ms(date - now.since(at));
    let down = down_since.iter().map(|(id, since)| json!({ "id": id.get(), "since_ms": unix_ms(*since) }));
    json!({
        "id": site.roster.own().map(NodeId::get),
        "now_ms": unix_ms(now),
        "started_ms": unix_ms(site.started),
        "interval_ms": whole_ms(SAMPLE_INTERVAL),
        "cursor": cursor,
        "samples": samples.iter().map(|sample| sample_json(sample, unix_ms(sample.at))).collect::<Value>(),
        "events": events.iter().map(|event| event_json(event, unix_ms(event.at))).collect::<Value>(),
        "down": down.collect::<Value>(),
    })
}

fn sample_json(sample: &ActivitySample, at_ms: u64) -> Value {
    let (reads, writes) = (sample.read_latency, sample.write_latency);
    let micros = |time: Duration| (!time.is_zero()).then(|| time.as_nanos().div_ceil(1000) as u64);
    json!({
        "at_ms": at_ms,
        "reads_per_second": sample.reads_per_second,
        "writes_per_second": sample.writes_per_second,
        "errors_per_second": sample.errors_per_second,
        "revisions_per_second": sample.revisions_per_second,
        "read_p50_us": micros(reads.p50),
        "read_p99_us": micros(reads.p99),
        "write_p50_us": micros(writes.p50),
        "write_p99_us": micros(writes.p99),
    })
}

fn event_json(ClusterEvent { node, kind, .. }: &ClusterEvent, at_ms: u64) -> Value {
    use ClusterEventKind::*;
    let (kind, text) = match kind {
        Started => ("started", format!("node {node} started")),
        Restarted => ("restarted", format!("node {node} restarted")),
        Elected(term) => ("leader_elected", format!("node {node} is the leader in term {term}")),
        LostLeader => ("leader_lost", format!("node {node} has no leader")),
        Down { reason } => ("node_down", format!("node {node} became unreachable: {reason}")),
        Up => ("node_up", format!("node {node} is reachable")),
        Added => ("member_added", format!("node {node} was added to the cluster")),
        Removed => ("member_removed", format!("node {node} was removed from the cluster")),
        Promoted => ("member_changed", format!("node {node} became a voter")),
        Demoted => ("member_changed", format!("node {node} became a learner")),
        Rejoined => ("member_rejoined", format!("node {node} rejoined with a new data directory")),
        Moved { address } => ("member_changed", format!("node {node} moved to {address}")),
    };
    json!({ "at_ms": at_ms, "kind": kind, "node": node.get(), "text": text })
}
