//! `/v1/kv/KEY` and `/v1/keys`. The `ETag` of a key is the revision of its last change. Pure.

use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use raftkv_api::{
    Action, Attribute, Comparison, Expected, Expiry, Instruction, KeyRange, Order, Outcome, PagedScan, Request,
    RoutineCondition, ScanContent,
};
use raftkv_base::Revision;
use raftkv_wire::{LineForm, Selection};
use serde_json::json;

use super::query::{self, Query};
use super::request::HttpRequest;
use super::response::{HttpError, HttpResponse};
use super::routes::{Handled, ask, respond, run_routine, unexpected};
use raftkv_json::{outcome_json, page_json, transaction_json};

pub const PATH: &str = "/v1/kv/";
const PAGE_KEYS: u64 = 1000;

/// The value of `If-Match` or `If-None-Match`.
#[derive(Clone, Copy)]
enum EntityTag {
    Any,
    Of(Revision),
}

impl EntityTag {
    fn read(request: &HttpRequest, name: &str) -> Result<Option<EntityTag>, HttpError> {
        let parse = |tag: &str| match tag.trim_start_matches("W/").trim_matches('"') {
            "*" => Ok(EntityTag::Any),
            digits => query::number(name, digits).map(Revision).map(EntityTag::Of),
        };
        request.header(name).map(parse).transpose()
    }

    fn matches(self, revision: Revision) -> bool {
        if let EntityTag::Of(own) = self { own == revision } else { true }
    }

    fn condition(self, key: &Bytes, for_any: fn(Bytes) -> RoutineCondition, how: Comparison) -> RoutineCondition {
        let EntityTag::Of(revision) = self else { return for_any(key.clone()) };
        RoutineCondition::Each {
            range: KeyRange::key(key),
            how,
            attribute: Attribute::Modified(revision.0.cast_signed()),
        }
    }

    fn expected(self, for_any: Expected, comparison: Comparison) -> Expected {
        if let EntityTag::Of(revision) = self { Expected::Revision(comparison, revision) } else { for_any }
    }
}

fn tagged(response: HttpResponse, revision: Revision) -> HttpResponse {
    response.with("ETag", format_args!("\"{revision}\""))
}

pub fn one(request: HttpRequest) -> Handled {
    let known: &[_] = match request.method.as_str() {
        "PUT" => &["key", "ttl", "lease"],
        "DELETE" => &["key"],
        _ => &["key", "revision"],
    };
    let query = Query::parse(&request.query, known)?;
    let key = match (&request.path[PATH.len()..], query.bytes("key")) {
        ("", Some(key)) => key,
        ("", None) | (_, Some(_)) => {
            return Err(HttpError::bad("name one key: /v1/kv/KEY or /v1/kv/?key=KEY; /v1/keys lists keys"));
        }
        (path, None) => query::decoded(path)?,
    };
    let (wanted, unwanted) = (EntityTag::read(&request, "if-match")?, EntityTag::read(&request, "if-none-match")?);
    let action = match request.method.as_str() {
        // A partial upload would replace the whole value.
        "PUT" if request.header("content-range").is_some() => {
            return Err(HttpError::bad("send the whole value, without Content-Range"));
        }
        "PUT" if query.is("ttl", "keep") && query.bytes("lease").is_none() => {
            return put_keeping_lifetime(key, request.body.freeze(), wanted, unwanted);
        }
        "PUT" => {
            Action::put_for(key, request.body.freeze(), query::lifetime(query.bytes("ttl"), query.bytes("lease"))?)
        }
        "DELETE" => Action::Delete { key },
        _ => return get(key, query.number("revision")?.map(Revision), wanted, unwanted),
    };
    let wanted = wanted.map(|tag| tag.expected(Expected::Exists, Comparison::Equal));
    let unwanted = unwanted.map(|tag| tag.expected(Expected::Absent, Comparison::NotEqual));
    write(action, wanted.into_iter().chain(unwanted).collect())
}

fn get(key: Bytes, at: Option<Revision>, wanted: Option<EntityTag>, unwanted: Option<EntityTag>) -> Handled {
    let request = match at {
        Some(revision) => Request::GetAt { key, revision },
        None => Request::Get { key, revision: None },
    };
    ask(request, move |outcome, _| {
        let Outcome::Value { revision, found } = outcome? else { return unexpected() };
        let response = match found.map(|found| (found.mod_revision, found.value)) {
            None => HttpError::new(404, "absent", "there is no such key").response(),
            Some((changed, _)) if wanted.is_some_and(|tag| !tag.matches(changed)) => {
                HttpError::new(412, "unmet", format!("the key has revision {changed}")).response()
            }
            Some((changed, _)) if unwanted.is_some_and(|tag| tag.matches(changed)) => {
                tagged(HttpResponse::without_body(304), changed)
            }
            Some((changed, value)) => tagged(HttpResponse::new(200, "application/octet-stream", value), changed),
        };
        respond(response.with("X-Raftkv-Revision", revision))
    })
}

fn write(action: Action, expected: Vec<Expected>) -> Handled {
    let has_tag = !matches!(action, Action::Delete { .. });
    let request = action.into_request(expected);
    ask(request.clone(), move |outcome, _| {
        let (object, revision) = match &outcome? {
            Outcome::Transaction(result) => match request.describe().transaction().zip(result.unmet.as_ref()) {
                Some((transaction, unmet)) => {
                    return Err(HttpError::new(412, "unmet", raftkv_wire::describe_unmet(transaction, unmet)));
                }
                None => (transaction_json(result, LineForm::Plain), result.revision),
            },
            plain @ (Outcome::Put { revision } | Outcome::Deleted { revision, .. }) => (outcome_json(plain), *revision),
            _ => return unexpected(),
        };
        let response = HttpResponse::json(200, &object);
        respond(if has_tag { tagged(response, revision) } else { response })
    })
}

/// A transaction can't keep a lifetime, so this put is a routine.
fn put_keeping_lifetime(key: Bytes, value: Bytes, wanted: Option<EntityTag>, unwanted: Option<EntityTag>) -> Handled {
    let wanted = wanted.map(|tag| tag.condition(&key, RoutineCondition::Exists, Comparison::Equal));
    let unwanted = unwanted.map(|tag| tag.condition(&key, RoutineCondition::Absent, Comparison::NotEqual));
    let put = Instruction::Put { key, value, expiry: Expiry::Kept };
    run_routine(Instruction::when(wanted.into_iter().chain(unwanted).collect(), vec![put]), |result, _| {
        if !result.returned.has_held() {
            return Err(HttpError::new(412, "unmet", "the key is not in the expected state; read it again"));
        }
        let object = outcome_json(&Outcome::Put { revision: result.revision });
        respond(tagged(HttpResponse::json(200, &object), result.revision))
    })
}

pub fn list(request: &HttpRequest) -> Handled {
    let query =
        Query::parse(&request.query, &["prefix", "from", "after", "before", "limit", "values", "reverse", "revision"])?;
    let [prefix, from, after, before] = ["prefix", "from", "after", "before"].map(|name| query.bytes(name));
    let limit = Some(query.number("limit")?.unwrap_or(PAGE_KEYS)).filter(|limit| *limit > 0);
    let limit = limit.ok_or_else(|| HttpError::bad("limit is 1 or more"))?;
    let order = if query.flag("reverse")? { Order::Descending } else { Order::Ascending };
    let content = if query.flag("values")? { ScanContent::Pairs } else { ScanContent::Keys };
    let scan = Selection { prefix: prefix.unwrap_or_default(), from, after, before, limit: None, order }
        .scan(content)
        .limit(limit);
    ask(PagedScan { scan, revision: query.number("revision")?.map(Revision) }.request(), move |outcome, _| {
        let Outcome::Scanned { revision, page } = outcome? else { return unexpected() };
        let mut object = page_json(&page, revision);
        object["next"] = json!(page.next.map(|key| next_page(&query, key, revision)));
        respond(HttpResponse::json(200, &object))
    })
}

/// The address of the page that begins with `key`, at the same revision.
fn next_page(query: &Query, key: Bytes, revision: Revision) -> String {
    let kept = ["prefix", "before", "limit", "values", "reverse"]
        .into_iter()
        .filter_map(|name| Some((name, query.bytes(name)?)));
    let add = |address, (name, value): (&str, Bytes)| {
        format!("{address}&{name}={}", percent_encode(&value, NON_ALPHANUMERIC))
    };
    kept.chain([("from", key)]).fold(format!("/v1/keys?revision={revision}"), add)
}
