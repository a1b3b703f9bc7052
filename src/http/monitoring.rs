//! `/health`, `/ready`, `/metrics` and `/v1/status`.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use raftkv_base::NodeId;
use raftkv_base::api::{
    Action, ErrorCode, MemberList, MemberStatus, Outcome, Request, Status, StoredData, Transaction,
};
use raftkv_server::metrics::BUCKET_BOUNDS_US;
use serde_json::{Value, json};

use super::metrics;
use super::response::{HttpError, HttpResponse};
use super::routes::{Caller, Handled, Site, ask, respond, unexpected};
use crate::json::{status_json, storage_json};

/// A successful write counts this long, so that probes can't fill the log.
const READY_FOR: Duration = Duration::from_secs(1);

fn ok() -> Handled {
    respond(HttpResponse::json(200, &json!({ "ok": true })))
}

/// The answer shows that the net thread and the consensus thread run.
pub fn health() -> Handled {
    ask(Request::Status, |outcome, _| {
        let Outcome::Status(status) = outcome? else { return unexpected() };
        // Probes for etcd look for the second field.
        respond(HttpResponse::json(200, &json!({ "ok": true, "health": status.leader.is_some().to_string() })))
    })
}

/// Commits an entry that changes nothing. Its put never runs, but a cluster without room refuses the entry for it.
pub fn ready(site: &Site, caller: Caller) -> Handled {
    if site.ready_at.is_some_and(|at| at.elapsed() < READY_FOR) {
        return ok();
    }
    ask(Transaction::new().otherwise(Action::put("\0ready", vec![0; 256])).into(), move |outcome, site| match outcome {
        // During an upgrade, the leader's refusal must do. Otherwise the upgrade would wait for this node for ever.
        Err(mut error) if error.code != ErrorCode::UpgradeNeeded => {
            if caller == Caller::Stranger {
                error.message = "writes fail; raftkv status shows the cause".to_string();
            }
            Err(HttpError::from(error).with_status(503))
        }
        _ => {
            site.ready_at = Some(Instant::now());
            ok()
        }
    })
}

/// A node that can't report its storage still reports the rest.
fn with_facts(then: impl FnOnce(&Status, Option<&StoredData>, &Site) -> Handled + 'static) -> Handled {
    ask(Request::Storage, |stored, _| {
        let stored = if let Ok(Outcome::Storage(stored)) = stored { Some(stored) } else { None };
        ask(Request::Status, move |status, site| {
            let Outcome::Status(status) = status? else { return unexpected() };
            then(&status, stored.as_deref(), site)
        })
    })
}

pub fn metrics() -> Handled {
    with_facts(|status, stored, site| {
        respond(HttpResponse::new(200, "text/plain; version=0.0.4; charset=utf-8", metrics::text(status, stored, site)))
    })
}

pub fn status() -> Handled {
    with_facts(|status, stored, site| {
        let mut object = status_json(status);
        (object["storage"], object["counts"]) = (json!(stored.map(storage_json)), counts_json(site));
        ask(Request::Members, |members, _| {
            match members {
                Ok(Outcome::Members(list)) => object["members"] = members_json(&list),
                other => object["no_members_because"] = json!(other.err().map(|error| error.message)),
            }
            respond(HttpResponse::json(200, &{ object }))
        })
    })
}

fn counts_json(Site { counters, stages, .. }: &Site) -> Value {
    let stages = stages.iter().flat_map(|stages| stages.buckets()).map(|(stage, peer, buckets)| {
        json!({ "stage": stage.name().replace(' ', "_"), "peer": peer.map(NodeId::get), "cumulative": buckets.cumulative })
    });
    json!({ "reads": counters.reads.load(Ordering::Relaxed), "bounds_us": BUCKET_BOUNDS_US, "stages": stages.collect::<Value>() })
}

fn members_json(list: &MemberList) -> Value {
    let member = |MemberStatus { id, address, role, matched, problem, .. }: &MemberStatus| {
        let problem = Some(problem).filter(|problem| !problem.is_empty());
        // A leader knows nothing about a member that has not answered it yet.
        let lag = (matched.0 > 0).then(|| list.commit.0.saturating_sub(matched.0));
        json!({ "id": id.get(), "address": &**address, "role": role.as_str(), "lag": lag, "problem": problem })
    };
    list.members.iter().map(member).collect()
}
