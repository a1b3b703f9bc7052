//! `/v1/history`: the versions of one key. Pure.

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use raftkv_api::past::{PagedVersions, PastAnswer, PastExpiry, PastQuery};
use raftkv_api::{Instruction, InstructionResult, KeyRange, Outcome};
use raftkv_base::Revision;
use serde_json::{Value, json};

use super::query::Query;
use super::request::HttpRequest;
use super::response::{HttpError, HttpResponse};
use super::routes::{Handled, ask, respond, unexpected};
use raftkv_json::version_json;

const PAGE_VERSIONS: u64 = 100;

pub fn versions(request: &HttpRequest) -> Handled {
    let query = Query::parse(&request.query, &["key", "until", "limit", "permanent_at"])?;
    let key = query.bytes("key").ok_or_else(|| HttpError::bad("name one key: /v1/history?key=KEY"))?;
    if let Some(revision) = query.number("permanent_at")? {
        return was_permanent(&key, Revision(revision));
    }
    let limit = Some(query.number("limit")?.unwrap_or(PAGE_VERSIONS)).filter(|limit| *limit > 0);
    let limit = limit.ok_or_else(|| HttpError::bad("limit is 1 or more"))?;
    let left = usize::try_from(limit).ok();
    let mut paged = PagedVersions { key, until: query.number("until")?.map(Revision), left };
    ask(paged.request(), move |outcome, _| {
        let outcome = outcome?;
        let (Outcome::Routine(result), Some(versions)) = (&outcome, paged.advance(&outcome)) else {
            return unexpected();
        };
        let next = paged.until.map(|until| {
            format!("/v1/history?key={}&until={until}&limit={limit}", percent_encode(&paged.key, NON_ALPHANUMERIC))
        });
        let versions: Value = versions.iter().map(version_json).collect();
        let object = json!({ "versions": versions, "next": next, "revision": result.revision.0, "oldest_revision": result.oldest.0 });
        respond(HttpResponse::json(200, &object))
    })
}

/// Answers whether the key existed at `revision`, with neither a TTL nor a lease.
fn was_permanent(key: &[u8], revision: Revision) -> Handled {
    let query = PastQuery::Differences { range: KeyRange::key(key), from: None, to: Some(revision) };
    ask(Instruction::from(query).into(), |outcome, _| {
        let Outcome::Routine(result) = outcome? else { return unexpected() };
        let InstructionResult::Past(answer) = result.returned else { return unexpected() };
        let PastAnswer::Differences(page) = *answer else { return unexpected() };
        let state = page.differences.first().and_then(|found| found.new.as_ref());
        let is_permanent = state.is_some_and(|state| state.expiry == PastExpiry::Never);
        respond(HttpResponse::json(200, &json!({ "permanent": is_permanent })))
    })
}
