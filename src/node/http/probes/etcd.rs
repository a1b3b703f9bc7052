//! The probes that etcd has too: `/health`, `/livez` and `/readyz`. Anyone may ask, so a failure shows only an error's code.

use raftkv_api::{ErrorCode, Outcome, Request, Status};
use raftkv_etcd::CallError;
use raftkv_interthread::status::NodeCondition;
use serde_json::json;

use super::{check_reads, probing_read};
use crate::port::Site;
use crate::query::values_of;
use crate::request::HttpRequest;
use crate::response::{HttpError, HttpResponse};
use crate::routes::{Handled, ask, respond, unexpected};

const TEXT: &str = "text/plain; charset=utf-8";

#[derive(Clone, Copy, PartialEq, Eq)]
enum ProbeCheck {
    DataCorruption,
    /// The consensus thread answers. A real read could wait for a snapshot or a leader, and a restart would help with neither.
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl ProbeCheck {
    fn name(self) -> &'static str {
        match self {
            ProbeCheck::DataCorruption => "data_corruption",
            ProbeCheck::SerializableRead => "serializable_read",
            ProbeCheck::LinearizableRead => "linearizable_read",
            ProbeCheck::NonLearner => "non_learner",
        }
    }

    fn failure(self, findings: &ProbeFindings, site: &Site) -> Option<&'static str> {
        match self {
            ProbeCheck::DataCorruption => {
                site.shared.status.conditions.has(NodeCondition::Diverged).then_some("alarm activated: CORRUPT")
            }
            ProbeCheck::SerializableRead => findings.status.as_ref().err().map(|error| error.code),
            ProbeCheck::LinearizableRead => findings.read_failure,
            ProbeCheck::NonLearner => {
                let is_voter = site.roster.own().is_some_and(|own| site.roster.get().known.members.is_voter(own));
                (!is_voter).then_some("not supported for learner")
            }
        }
    }
}

struct ProbeFindings {
    status: Result<Box<Status>, HttpError>,
    read_failure: Option<&'static str>,
}

/// Asks for the status, after `read` if there is one.
fn examine(read: Option<Request>, then: impl FnOnce(ProbeFindings, &Site) -> Handled + Send + 'static) -> Handled {
    let after = |read| {
        ask(Request::Status, move |status, site| {
            let status = match status {
                Ok(Outcome::Status(status)) => Ok(status),
                Ok(_) => return unexpected(),
                Err(error) => Err(HttpError::from(error)),
            };
            let read_failure = match (read, &status) {
                (None, _) => None,
                // The read needs no disk here, so it would hide a stall. etcd's read fails then.
                (Some(_), Ok(_)) if site.shared.status.conditions.has(NodeCondition::Stalled) => Some("stalled"),
                (Some(read), Ok(status)) => check_reads(read, status, site).err().map(|error| error.code),
                (Some(_), Err(error)) => Some(error.code),
            };
            then(ProbeFindings { status, read_failure }, site)
        })
    };
    match read {
        Some(read) => ask(read, move |answer, _| after(Some(answer))),
        None => after(None),
    }
}

fn excludes(query: &str, name: &str) -> bool {
    values_of(query, "exclude").any(|value| value == name)
}

/// A strict probe shows etcd's sentence in place of an error's code.
fn describe(failure: &str, site: &Site) -> String {
    let code = ErrorCode::ALL.iter().find(|code| site.rules.has_strict_probes && code.as_str() == failure);
    code.map_or_else(|| failure.to_string(), |code| CallError::from_code(*code, failure).message)
}

/// Scripts compare the whole body with etcd's.
fn strict_health(reason: Option<String>) -> HttpResponse {
    match reason {
        None => HttpResponse::new(200, TEXT, r#"{"health":"true","reason":""}"#),
        Some(reason) => HttpResponse::new(503, TEXT, format!("{}\n", json!({ "health": "false", "reason": reason }))),
    }
}

/// Without strict probes or one of etcd's parameters, status 200 only shows that the loop of this port and the consensus thread
/// run. Supervisors restart a node by that status.
pub fn health(HttpRequest { query, .. }: HttpRequest, site: &Site) -> Handled {
    let serializable = values_of(&query, "serializable").next();
    let is_strict =
        site.rules.has_strict_probes || serializable.is_some() || values_of(&query, "exclude").next().is_some();
    let needs_leader = serializable.is_none_or(|value| value != "true");
    let must_read = is_strict && needs_leader && site.shared.status.leaderless_since().is_none();
    examine(must_read.then(probing_read), move |ProbeFindings { status, read_failure }, site| {
        let counters = &site.shared.health_counters;
        let (lacks_leader, read_failure) = match status {
            Ok(status) => (status.leader.is_none() && needs_leader, read_failure),
            Err(error) if site.rules.has_strict_probes => (false, Some(error.code)),
            Err(error) => {
                counters.count_failure();
                return Err(error);
            }
        };
        let lacks_vote = needs_leader && site.shared.status.conditions.awaits_vote();
        let reason = [(NodeCondition::Full, "NOSPACE"), (NodeCondition::Diverged, "CORRUPT")]
            .into_iter()
            .find(|(condition, name)| site.shared.status.conditions.has(*condition) && !excludes(&query, name))
            .map(|(_, name)| format!("ALARM {name}"))
            .or_else(|| lacks_leader.then(|| "RAFT NO LEADER".to_string()))
            .or_else(|| read_failure.map(|code| format!("RANGE ERROR:{}", describe(code, site))))
            .or_else(|| lacks_vote.then(|| "RAFT NO VOTE".to_string()));
        match reason {
            Some(_) => counters.count_failure(),
            None => counters.count_pass(),
        }
        if site.rules.has_strict_probes {
            return respond(strict_health(reason));
        }
        let is_ok = reason.is_none() || !is_strict;
        let body = json!({ "ok": is_ok, "health": reason.is_none().to_string(), "reason": reason.unwrap_or_default() });
        respond(HttpResponse::json(if is_ok { 200 } else { 503 }, &body))
    })
}

/// The checks of `/livez`, of `/readyz`, or of a path below them.
fn checks_of(HttpRequest { path, query, .. }: &HttpRequest) -> Option<Vec<ProbeCheck>> {
    use ProbeCheck::*;
    let (checks, rest): (&[ProbeCheck], _) = match path.strip_prefix("/livez") {
        Some(rest) => (&[SerializableRead], rest),
        None => (&[DataCorruption, SerializableRead, LinearizableRead, NonLearner], path.strip_prefix("/readyz")?),
    };
    if rest.is_empty() {
        return Some(checks.iter().copied().filter(|check| !excludes(query, check.name())).collect());
    }
    checks.iter().find(|check| rest.strip_prefix('/') == Some(check.name())).map(|check| vec![*check])
}

pub fn has_checks(request: &HttpRequest) -> bool {
    checks_of(request).is_some()
}

pub fn run_checks(request: &HttpRequest) -> Handled {
    let checks = checks_of(request).expect("the route has found the checks");
    let is_verbose = values_of(&request.query, "verbose").next().is_some();
    examine(checks.contains(&ProbeCheck::LinearizableRead).then(probing_read), move |findings, site| {
        let results = Vec::from_iter(checks.iter().map(|check| (check.name(), check.failure(&findings, site))));
        let lines = String::from_iter(results.iter().map(|(name, failure)| match failure {
            Some(why) => format!("[-]{name} failed: {}\n", describe(why, site)),
            None => format!("[+]{name} ok\n"),
        }));
        let (status, text) = if results.iter().any(|(_, failure)| failure.is_some()) {
            (503, lines + "\n")
        } else if is_verbose {
            (200, lines + "ok\n")
        } else {
            (200, "ok\n".to_string())
        };
        respond(HttpResponse::new(status, TEXT, text))
    })
}
