//! Answers as JSON, for the command line and for HTTP. The names of the fields are a promise to programs. Pure.

mod access;
mod health;
mod reports;
mod slow;

pub use access::{quota_json, quota_summary_json, user_json};
use data_encoding::HEXLOWER_PERMISSIVE;
pub use health::{add_health, advice_json, next_step_json};
use raftkv_api::past::{Author, KeyVersion};
use raftkv_api::views::{ActionResultView, LeaseResultView, OutcomeView, ScanContentView};
use raftkv_api::{
    ActionResult, Applied, Change, Found, LeaseResult, Outcome, ScanPage, TimeLeft, TransactionResult, Written,
};
use raftkv_base::{Revision, whole_ms};
use raftkv_wire::LineForm;
pub use reports::{backup_json, compatibility_json, continuous_backup_json, stages_json, status_json, storage_json};
use serde_json::{Value, json};
pub use slow::{slow_json, trace_json};

pub fn failure_json(code: &str, message: &str, applied: Applied) -> Value {
    let applied = match applied {
        Applied::No => "no",
        Applied::Maybe => "maybe",
    };
    json!({ "error": { "code": code, "message": message, "applied": applied } })
}

/// `user` is null unless `author` is `user`.
pub fn version_json(version: &KeyVersion) -> Value {
    let (author, user) = match &version.author {
        Author::User(name) => ("user", Some(name)),
        other => (other.as_str().trim_matches(['(', ')']), None),
    };
    json!({
        "revision": version.revision.0,
        "date": version.date_ms.map(raftkv_wire::utc_date),
        "author": author,
        "user": user,
        "change": version.kind(),
        "value": version.value.as_deref().map(bytes_json),
    })
}

pub fn outcome_json(outcome: &Outcome) -> Value {
    match outcome.view() {
        OutcomeView::Put { revision } => json!({ "ok": true, "revision": revision.0 }),
        OutcomeView::Deleted { revision, existed } => json!({ "ok": true, "existed": existed, "revision": revision.0 }),
        OutcomeView::Writes { revision, written } => {
            Written::each(written, *revision).map(|outcome| outcome_json(&outcome)).collect()
        }
        OutcomeView::Value { revision, found: None } => json!({ "found": false, "revision": revision.0 }),
        OutcomeView::Value { revision, found: Some(found) } => {
            let mut object = found_json(found);
            (object["found"], object["revision"]) = (json!(true), json!(revision.0));
            object
        }
        OutcomeView::Scanned { revision, page } => page_json(page, *revision),
        OutcomeView::Transaction(result) => transaction_json(result, LineForm::Block),
        // A string, because many readers of JSON round numbers of more than 53 bits.
        OutcomeView::Session { revision, id } => json!({ "session": id.to_string(), "revision": revision.0 }),
        OutcomeView::Keys { revision, keys, more } => {
            let keys: Vec<Value> = keys.iter().map(|key| bytes_json(key)).collect();
            json!({ "keys": keys, "more": more, "revision": revision.0 })
        }
        OutcomeView::Status(status) => status_json(status),
        OutcomeView::Latency(latency) => json!({ "id": latency.id.get(), "stages": stages_json(latency) }),
        OutcomeView::Slow(list) => slow_json(list),
        OutcomeView::Trace(timelines) => trace_json(timelines),
        OutcomeView::Snapshot { revision, index, bytes, keys } => {
            json!({ "index": index.0, "revision": revision.0, "keys": keys, "bytes": bytes })
        }
        OutcomeView::Lease { revision, result } => lease_json(*result, *revision),
        OutcomeView::TimeLeft { revision, left } => time_left_json(*left, *revision),
        OutcomeView::ChangeRefused(refused) => {
            failure_json(refused.error.code.as_str(), &refused.error.message, Applied::No)
        }
        // No command of the line protocol has these outcomes.
        OutcomeView::Changes { .. }
        | OutcomeView::WatchSet { .. }
        | OutcomeView::ImageChunk(_)
        | OutcomeView::Log(_)
        | OutcomeView::Load(_)
        | OutcomeView::Storage(_)
        | OutcomeView::Report(_)
        | OutcomeView::LoggedIn(_)
        | OutcomeView::Script(_)
        | OutcomeView::Hashed(_)
        | OutcomeView::Routine(_)
        | OutcomeView::WriteGroup(_)
        | OutcomeView::Members(_) => {
            json!({ "ok": true })
        }
    }
}

pub fn found_json(found: &Found) -> Value {
    json!({
        "value": bytes_json(&found.value),
        "create_revision": found.create_revision.0,
        "mod_revision": found.mod_revision.0,
        "version": found.version,
    })
}

/// A string if the bytes are UTF-8, else `{"hex": "..."}`. So a string always stands for exactly its own bytes.
pub fn bytes_json(bytes: &[u8]) -> Value {
    match str::from_utf8(bytes) {
        Ok(text) => json!(text),
        Err(_) => json!({ "hex": HEXLOWER_PERMISSIVE.encode(bytes) }),
    }
}

/// A conditional write that took effect has the same object as a plain write.
pub fn transaction_json(result: &TransactionResult, form: LineForm) -> Value {
    let revision = result.revision;
    let mut results = result.results.iter().map(|result| action_json(result, revision));
    let mut object = match form {
        LineForm::Block => json!({ "committed": result.is_committed(), "results": results.collect::<Value>() }),
        LineForm::Plain | LineForm::Stat => results.next().unwrap_or(json!({ "ok": false })),
    };
    object["revision"] = json!(revision.0);
    if let Some(unmet) = &result.unmet {
        let mut state = unmet.found.as_ref().map_or(json!({}), found_json);
        // The result has only the start of a long value. A client would compute its next write from that start.
        if unmet.found.as_ref().is_some_and(|found| found.value.len() < unmet.value_bytes) {
            state.as_object_mut().expect("a key's state is an object").remove("value");
        }
        state["found"] = json!(unmet.found.is_some());
        state["value_bytes"] = json!(unmet.value_bytes);
        state["condition"] = json!(unmet.condition);
        object["unmet"] = state;
    }
    object
}

fn action_json(result: &ActionResult, revision: Revision) -> Value {
    match result.view() {
        ActionResultView::Put => outcome_json(&Outcome::Put { revision }),
        ActionResultView::Deleted { existed } => outcome_json(&Outcome::Deleted { revision, existed: *existed }),
        ActionResultView::Value(found) => outcome_json(&Outcome::Value { revision, found: found.clone() }),
        ActionResultView::Number(number) => json!({ "ok": true, "number": number, "revision": revision.0 }),
        ActionResultView::DeletedRange { count } => json!({ "ok": true, "deleted": count, "revision": revision.0 }),
        ActionResultView::Scanned(page) => page_json(page, revision),
    }
}

pub fn page_json(page: &ScanPage, revision: Revision) -> Value {
    let pairs = page.pairs.iter().map(|(key, found)| {
        let mut pair = found_json(found);
        pair["key"] = bytes_json(key);
        pair
    });
    let (name, content) = match page.content.view() {
        ScanContentView::Pairs => ("pairs", pairs.collect()),
        ScanContentView::Keys => ("keys", page.pairs.iter().map(|(key, _)| bytes_json(key)).collect()),
        ScanContentView::Count => ("count", json!(page.count)),
    };
    json!({ name: content, "more": page.next.is_some(), "revision": revision.0 })
}

/// The id of a lease is a string, because many readers of JSON round numbers of more than 53 bits.
pub fn lease_json(result: LeaseResult, revision: Revision) -> Value {
    let (name, content) = match result.view() {
        LeaseResultView::Granted(id) => ("lease", json!(id.to_string())),
        LeaseResultView::Kept { ttl } => ("ttl_ms", json!(whole_ms(ttl))),
        LeaseResultView::Ended { keys } => ("deleted", json!(keys)),
    };
    json!({ "ok": true, name: content, "revision": revision.0 })
}

pub fn time_left_json(left: Option<TimeLeft>, revision: Revision) -> Value {
    let Some(TimeLeft { time, lease, keys, .. }) = left else {
        return json!({ "expires": false, "revision": revision.0 });
    };
    let lease = lease.map(|id| id.to_string());
    json!({ "expires": true, "left_ms": whole_ms(time), "lease": lease, "keys": keys, "revision": revision.0 })
}

pub fn event_of(change: &Change) -> &'static str {
    if change.current.is_some() { "PUT" } else { "DELETE" }
}

/// `more`: further changes of the same revision follow.
pub fn change_json(change: &Change, more: bool) -> Value {
    let mut object = change.current.as_ref().map_or(json!({}), found_json);
    (object["revision"], object["event"]) = (json!(change.revision.0), json!(event_of(change)));
    (object["key"], object["more"]) = (bytes_json(&change.key), json!(more));
    if let Some(previous) = &change.previous {
        object["previous"] = found_json(previous);
    }
    object
}
