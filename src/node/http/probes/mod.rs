//! `/ready`, and in `etcd` the other probes. They need no user, and take any `Host`. Only strict probes need a
//! certificate.
//!
//! The node's problems decide its conditions: see `raftkv_health::Consequence`.

mod etcd;

use std::time::{Duration, Instant};

pub use etcd::{has_checks, health, run_checks};
use raftkv_api::access::AccessMode;
use raftkv_api::{Action, Error, ErrorCode, Outcome, Request, Status, Transaction};
use raftkv_base::Role;
use raftkv_interthread::status::NodeCondition;
use serde_json::json;

use super::origin;
use super::port::Site;
use super::query::Query;
use super::request::HttpRequest;
use super::response::{HttpError, HttpResponse};
use super::routes::{ClientTrust, Handled, ask, respond, unexpected};

/// A successful write counts this long, so that probes can't fill the log.
const READY_FOR: Duration = Duration::from_secs(1);
const PROBED_KEY: &str = "\0ready";

fn probing_read() -> Request {
    Request::Get { key: PROBED_KEY.into(), revision: None }
}

pub fn ready(request: &HttpRequest, caller: ClientTrust, site: &Site) -> Handled {
    // A page of another site can read the answer if its DNS name points at this node.
    let shows_details = origin::has_own_host(request, site) && site.shared.served.access_mode() != AccessMode::On;
    let caller = if shows_details { caller } else { ClientTrust::Untrusted };
    let must_write = wants_write(&request.query)?;
    // The status comes after the read, because a node that has lost its data learns from the log that it does not
    // count.
    ask(probing_read(), move |read, _| {
        ask(Request::Status, move |status, site| {
            let status = match status {
                Ok(Outcome::Status(status)) => status,
                Ok(_) => return unexpected(),
                Err(error) => return not_ready(error.into(), &[], caller),
            };
            match check_reads(read, &status, site) {
                Err(error) => not_ready(error, &status.problems, caller),
                Ok(()) if must_write && site.shared.status.conditions.has(NodeCondition::Full) => {
                    let why =
                        "the cluster refuses writes for lack of memory or disk space; raftkv status shows the cause";
                    not_ready(Error::new(ErrorCode::NoSpace, why).into(), &status.problems, caller)
                }
                Ok(()) if must_write && site.ready_at.lock().is_none_or(|at| at.elapsed() >= READY_FOR) => {
                    try_write(status.problems, caller)
                }
                Ok(()) => ok(),
            }
        })
    })
}

/// Ignores other parameters, because some probes add their own.
fn wants_write(query: &str) -> Result<bool, HttpError> {
    let is_write = |pair: &&str| pair.split('=').next().is_some_and(|name| name.eq_ignore_ascii_case("write"));
    Query::parse(query.split('&').find(is_write).unwrap_or_default(), &["write"])?.flag("write")
}

fn check_reads(read: Result<Outcome, Error>, status: &Status, site: &Site) -> Result<(), HttpError> {
    let Outcome::Value { revision, .. } = read? else { return Err(Error::unexpected_reply().into()) };
    let refuse = |code, why| Err(HttpError::new(503, code, format!("node {} {why}; ask another node", status.id)));
    if status.role == Role::Uncounted {
        return refuse("uncounted", "counts in no majority");
    }
    // A node that waits for a snapshot forwards its reads. It does not know yet whether it counts.
    let conditions = &site.shared.status.conditions;
    if status.revision < revision || conditions.has(NodeCondition::AwaitsData) {
        return refuse("incomplete", "lacks a part of the data");
    }
    // The role changes as soon as a rejoin begins.
    if !conditions.has(NodeCondition::Counted) {
        return refuse("uncounted", "counts in no majority yet");
    }
    Ok(())
}

/// Commits an entry that changes nothing. Its put never runs, but a cluster without free space refuses the entry
/// because of that put.
fn try_write(problems: Vec<String>, caller: ClientTrust) -> Handled {
    ask(
        Transaction::new().otherwise(Action::put(PROBED_KEY, vec![0; 256])).into(),
        move |outcome, site| match outcome {
            Err(error) => not_ready(error.into(), &problems, caller),
            Ok(_) => {
                *site.ready_at.lock() = Some(Instant::now());
                ok()
            }
        },
    )
}

fn ok() -> Handled {
    respond(HttpResponse::json(200, &json!({ "ok": true })))
}

fn not_ready(mut error: HttpError, mut problems: &[String], caller: ClientTrust) -> Handled {
    if caller == ClientTrust::Untrusted {
        error.message = "this node is not ready; raftkv status shows the cause".to_string();
        problems = &[];
    }
    let mut body = error.json();
    body["problems"] = json!(problems);
    respond(HttpResponse::json(503, &body))
}
