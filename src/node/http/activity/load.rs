//! `/v1/load`: the rates and latencies of any member's clients. This node asks the member over their link, so the browser
//! needs neither the member's address nor a second login. It needs no leader.

use std::time::SystemTime;

use raftkv_api::{LatencyBucket, LoadSample, MemberRequest, NodeLoad, Outcome, Request};
use raftkv_base::NodeId;
use serde_json::{Value, json};

use crate::port::Site;
use crate::query::Query;
use crate::request::HttpRequest;
use crate::response::{HttpError, HttpResponse};
use crate::routes::{Handled, ask, respond, unexpected};

pub fn of_member(request: &HttpRequest, site: &Site) -> Handled {
    let query = Query::parse(&request.query, &["id", "after"])?;
    let id = query.number("id")?.and_then(|id| NodeId::new(id.try_into().ok()?));
    let node = id.ok_or_else(|| HttpError::bad("name a member: /v1/load?id=2"))?;
    let after_ms = query.number("after")?.unwrap_or(0);
    let question = MemberRequest::Load { after_ms };
    let is_own = site.roster.own() == Some(node);
    ask(if is_own { question.request() } else { Request::OfMember { node, question } }, move |answer, _| {
        let (load, missing) = match answer? {
            Outcome::Load(load) if load.is_sampling => (*load, None),
            Outcome::Load(_) => (NodeLoad::default(), Some("no_live_page")),
            _ => return unexpected(),
        };
        let mut object = load_json(&load, after_ms, raftkv_clock::unix_ms(SystemTime::now()));
        object["id"] = json!(node.get());
        object["missing"] = json!(missing);
        respond(HttpResponse::json(200, &object))
    })
}

/// The dates come from this node's clock and from the age of each sample. So the members' wall clocks need not agree.
fn load_json(load: &NodeLoad, after_ms: u64, now_unix_ms: u64) -> Value {
    let date_ms = |sample: &LoadSample| now_unix_ms.saturating_sub(load.now_ms.saturating_sub(sample.end_ms));
    json!({
        "samples": load.samples.iter().map(|sample| sample_json(sample, date_ms(sample))).collect::<Value>(),
        "cursor": load.samples.last().map_or(after_ms, |sample| sample.end_ms),
        "more": load.has_more,
    })
}

fn sample_json(sample: &LoadSample, at_ms: u64) -> Value {
    json!({
        "at_ms": at_ms,
        "duration_ms": sample.duration_ms,
        "reads": sample.reads,
        "writes": sample.writes,
        "errors": sample.errors,
        "page_requests": sample.page_requests,
        "revisions": sample.revisions,
        "read_latency_us": buckets_json(&sample.read_latency),
        "write_latency_us": buckets_json(&sample.write_latency),
    })
}

fn buckets_json(buckets: &[LatencyBucket]) -> Value {
    buckets.iter().map(|bucket| json!([bucket.end_us, bucket.requests])).collect()
}
