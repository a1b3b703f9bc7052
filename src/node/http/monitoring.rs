//! `/metrics`, `/v1/status`, `/v1/slow`, `/v1/node`, `/v1/next-step` and `/v1/prefixes`.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use raftkv_api::ErrorCode::{Busy, LoginRequired, PermissionDenied, RateLimited};
use raftkv_api::survey::KeyGroup;
use raftkv_api::{
    Error, Instruction, InstructionResult, MemberList, MemberRequest, MemberStatus, Outcome, Request, SlowCommand,
    Status, StoredData,
};
use raftkv_base::NodeId;
use raftkv_health::advice::Advice;
use raftkv_health::check::{Answers, AskedNode, StorageAnswer};
use raftkv_health::headline::Headline;
use raftkv_health::reports_of;
use raftkv_metrics::BUCKET_BOUNDS_US;
use serde_json::{Value, json};

use super::metrics;
use super::port::Site;
use super::query::Query;
use super::request::HttpRequest;
use super::response::{HttpError, HttpResponse};
use super::routes::{Handled, ask, respond, run_routine, unexpected};
use raftkv_health::next_step::{NextStep, NodeAnswer};
use raftkv_json::{add_health, advice_json, bytes_json, quota_summary_json, slow_json, status_json, storage_json};

/// A scrape that has taken this long leaves out the shares of the clients.
const SLOW_SCRAPE: Duration = Duration::from_secs(1);

/// A node that can't report its storage still reports the rest.
fn with_facts(then: impl FnOnce(&Status, Option<&StoredData>, &Site) -> Handled + Send + 'static) -> Handled {
    ask(Request::Storage, |stored, _| {
        let stored = match stored {
            Ok(Outcome::Storage(stored)) => Some(stored),
            // This request checks the right to monitor.
            Err(error) if matches!(error.code, LoginRequired | PermissionDenied | RateLimited) => {
                return Err(error.into());
            }
            _ => None,
        };
        ask(Request::Status, move |status, site| {
            let Outcome::Status(status) = status? else { return unexpected() };
            then(&status, stored.as_deref(), site)
        })
    })
}

pub fn metrics() -> Handled {
    let began = Instant::now();
    with_facts(move |status, stored, site| {
        let text = metrics::text(status, stored, site);
        let finish = |text: String| respond(HttpResponse::new(200, "text/plain; version=0.0.4; charset=utf-8", text));
        // The same thread reports the storage and the shares. If it hangs, a scrape must not wait for it twice.
        // The shares name users and addresses, so they are no part of open metrics.
        if stored.is_none() || began.elapsed() >= SLOW_SCRAPE || site.rules.has_open_metrics {
            return finish(text);
        }
        // The list names only the clients that the caller may see.
        ask(Request::Slow(SlowCommand::List), move |list, _| match list {
            Ok(Outcome::Slow(list)) => finish(text + &metrics::shares_text(&list.shares)),
            _ => finish(text),
        })
    })
}

pub fn status() -> Handled {
    with_facts(|status, stored, site| {
        let mut object = status_json(status);
        add_health(&mut object, &reports_of(status, stored));
        (object["storage"], object["counts"]) = (json!(stored.map(storage_json)), counts_json(site));
        object["quotas"] = json!(stored.and_then(|stored| stored.quotas.as_ref()).map(quota_summary_json));
        object["authentication"] = json!(site.shared.served.access_mode().as_str());
        let (status, stored) = (status.clone(), stored.cloned());
        ask(Request::Members, move |members, _| {
            let members = match members {
                Ok(Outcome::Members(list)) => Ok(list),
                other => Err(other.err()),
            };
            match &members {
                Ok(list) => object["members"] = members_json(list),
                Err(error) => object["no_members_because"] = json!(error.as_ref().map(|error| &error.message)),
            }
            add_headline(&mut object, &status, stored.as_ref(), members.as_deref().map_err(Option::as_ref));
            respond(HttpResponse::json(200, &object))
        })
    })
}

/// Adds the headline and the advice. They need only this node and the leader, so a member that hangs does not delay them.
fn add_headline(
    object: &mut Value,
    status: &Status,
    stored: Option<&StoredData>,
    members: Result<&MemberList, Option<&Error>>,
) {
    // A busy node does not ask for the members. That does not show that the leader is gone.
    let is_harmless = |error: &&Error| matches!(error.code, Busy | RateLimited);
    let failure = members.err().flatten().filter(|error| status.leader.is_none() || !is_harmless(error));
    let leader = status.leader.as_ref().map(|leader| leader.id).filter(|_| failure.is_none());
    let storage = stored.map_or(StorageAnswer::Unavailable, StorageAnswer::Report);
    let own = AskedNode { id: Some(status.id), address: "", status: Ok(status), storage };
    let headline = Headline::from_answers(&Answers { nodes: vec![own], leader, members: members.ok() });
    object["headline"] = json!({ "state": headline.state.as_str(), "text": headline.text });

    let mut advice = match failure {
        Some(error) => vec![Advice::without_leader(&error.message)],
        None => Advice::about_members(status, members.ok()),
    };
    advice.extend(Advice::from_reports(status.id, &reports_of(status, stored)));
    object["advice"] = advice_json(&advice);
}

pub fn slow() -> Handled {
    ask(Request::Slow(SlowCommand::List), |list, _| {
        let Outcome::Slow(list) = list? else { return unexpected() };
        respond(HttpResponse::json(200, &slow_json(&list)))
    })
}

/// The status, the storage and the slow requests of any member. A part that the member does not give is null.
pub fn node(request: &HttpRequest, site: &Site) -> Handled {
    let id = Query::parse(&request.query, &["id"])?.number("id")?.and_then(|id| NodeId::new(id.try_into().ok()?));
    let node = id.ok_or_else(|| HttpError::bad("name a member: /v1/node?id=2"))?;
    let is_own = site.roster.own() == Some(node);
    let of_node =
        move |question: MemberRequest| if is_own { question.request() } else { Request::OfMember { node, question } };
    ask(of_node(MemberRequest::Slow), move |slow, _| {
        let Outcome::Slow(list) = slow? else { return unexpected() };
        let slow = slow_json(&list);
        ask(of_node(MemberRequest::Storage), move |stored, _| {
            let stored = if let Ok(Outcome::Storage(stored)) = stored { Some(stored) } else { None };
            ask(of_node(MemberRequest::Status), move |status, _| {
                let Outcome::Status(status) = status? else { return unexpected() };
                let mut shown = status_json(&status);
                let reports = reports_of(&status, stored.as_deref());
                add_health(&mut shown, &reports);
                shown["advice"] = advice_json(&Advice::from_reports(status.id, &reports));
                let storage = stored.as_deref().map(storage_json);
                respond(HttpResponse::json(200, &json!({ "status": shown, "storage": storage, "slow": slow })))
            })
        })
    })
}

/// The advice of `raftkv status`, from the answers of this node and of the peers that it reaches. Null while it knows a leader.
pub fn next_step() -> Handled {
    with_facts(|status, stored, _| {
        if status.leader.is_some() {
            return respond_with_step(None, None);
        }
        let facts = stored.and_then(|stored| stored.quorum.clone());
        let own = NodeAnswer::Status { status: Box::new(status.clone()), facts, address: None };
        let linked = status.peers.iter().filter(|peer| peer.down_because.is_empty());
        ask_for_next_step(linked.map(|peer| peer.id).collect(), vec![own])
    })
}

/// Asks the `unasked` members one after the other.
fn ask_for_next_step(mut unasked: Vec<NodeId>, mut answers: Vec<NodeAnswer>) -> Handled {
    let Some(node) = unasked.pop() else {
        let refusal = match answers.first() {
            Some(NodeAnswer::Status { status: own, .. }) => Advice::about_refusals(own),
            _ => None,
        };
        return respond_with_step(NextStep::choose(&answers), refusal);
    };
    ask(Request::OfMember { node, question: MemberRequest::Status }, move |status, _| {
        let Ok(Outcome::Status(status)) = status else { return ask_for_next_step(unasked, answers) };
        ask(Request::OfMember { node, question: MemberRequest::Storage }, move |stored, _| {
            let facts = if let Ok(Outcome::Storage(stored)) = stored { stored.quorum } else { None };
            answers.push(NodeAnswer::Status { status, facts, address: None });
            ask_for_next_step(unasked, answers)
        })
    })
}

/// The page shows the advice about a `refusal` in place of the step.
fn respond_with_step(step: Option<NextStep>, refusal: Option<Advice>) -> Handled {
    let advice = advice_json(refusal.or_else(|| step.as_ref().map(Advice::from_next_step)).as_slice());
    let next_step = step.as_ref().map(raftkv_json::next_step_json);
    respond(HttpResponse::json(200, &json!({ "next_step": next_step, "advice": advice })))
}

pub fn prefixes(request: &HttpRequest) -> Handled {
    let prefix = Query::parse(&request.query, &["prefix"])?.bytes("prefix").unwrap_or_default();
    run_routine(Instruction::Survey(prefix), |result, _| {
        let InstructionResult::Survey(survey) = result.returned else { return unexpected() };
        let Some((others, groups)) = survey.groups.split_first() else { return unexpected() };
        let groups: Value = groups.iter().map(group_json).collect();
        respond(HttpResponse::json(200, &json!({ "groups": groups, "others": group_json(others) })))
    })
}

fn group_json(KeyGroup { prefix, keys, bytes, writes, reads }: &KeyGroup) -> Value {
    json!({ "prefix": bytes_json(prefix), "keys": keys, "bytes": bytes, "writes": writes, "reads": reads })
}

fn counts_json(site: &Site) -> Value {
    let (roster, reads) = (site.roster.get(), site.total(|counters| counters.reads.load(Ordering::Relaxed)));
    let stages = site.stages.iter().flat_map(|stages| stages.buckets(&roster.known.members)).map(|(stage, peer, buckets)| {
        json!({ "stage": stage.name().replace(' ', "_"), "peer": peer.map(NodeId::get), "cumulative": buckets.cumulative })
    });
    json!({ "reads": reads, "bounds_us": BUCKET_BOUNDS_US, "stages": stages.collect::<Value>() })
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
