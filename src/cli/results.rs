//! Prints the results of transactions, scans, leases and watches, for the prompt and for single commands.

use std::ops::ControlFlow;

use bytes::BytesMut;
use serde_json::{Value, json};

use super::output::{self, Format, bytes_json, outcome_json};
use crate::api::{
    ActionResult, Change, LeaseResult, Outcome, PagedScan, Reply, Request, ScanContent, ScanPage, TimeLeft,
    TransactionResult,
};
use crate::base::{Revision, whole_ms};
use crate::client::{Client, Error};
use crate::wire::{self, LineForm};

/// The sentence about the condition that did not hold, if there is one.
pub fn why_unmet(request: &Request, outcome: &Outcome) -> Option<String> {
    let Outcome::Transaction(result) = outcome else { return None };
    Some(wire::describe_unmet(request.transaction()?, result.unmet.as_ref()?))
}

/// Formats the answer to `request`.
pub fn answer(request: &Request, outcome: Outcome, form: LineForm, format: Format) -> BytesMut {
    let mut out = BytesMut::new();
    match (&outcome, format, form) {
        (Outcome::Transaction(result), Format::Json, _) => {
            let mut object = transaction_json(result, form);
            if let Some(why) = why_unmet(request, &outcome) {
                object["unmet"]["message"] = json!(why);
            }
            output::line(&mut out, &object);
        }
        (_, Format::Json, _) | (_, _, LineForm::Plain) => return output::outcome(outcome, format),
        _ => wire::write_reply_as(form, &Reply { result: Ok(outcome), leader: None }, &mut out),
    }
    out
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
        let mut state = unmet.found.as_ref().map_or(json!({}), output::found_json);
        state["found"] = json!(unmet.found.is_some());
        state["value_bytes"] = json!(unmet.value_bytes);
        state["condition"] = json!(unmet.condition);
        object["unmet"] = state;
    }
    object
}

fn action_json(result: &ActionResult, revision: Revision) -> Value {
    match result {
        ActionResult::Put => outcome_json(&Outcome::Put { revision }),
        ActionResult::Deleted { existed } => outcome_json(&Outcome::Deleted { revision, existed: *existed }),
        ActionResult::Value(found) => outcome_json(&Outcome::Value { revision, found: found.clone() }),
        ActionResult::Number(number) => json!({ "ok": true, "number": number, "revision": revision.0 }),
        ActionResult::DeletedRange { count } => json!({ "ok": true, "deleted": count, "revision": revision.0 }),
        ActionResult::Scanned(page) => page_json(page, revision),
    }
}

pub fn page_json(page: &ScanPage, revision: Revision) -> Value {
    let pairs = page.pairs.iter().map(|(key, found)| {
        let mut pair = output::found_json(found);
        pair["key"] = bytes_json(key);
        pair
    });
    let (name, content) = match page.content {
        ScanContent::Pairs => ("pairs", pairs.collect()),
        ScanContent::Keys => ("keys", page.pairs.iter().map(|(key, _)| bytes_json(key)).collect()),
        ScanContent::Count => ("count", json!(page.count)),
    };
    json!({ name: content, "more": page.next.is_some(), "revision": revision.0 })
}

/// The id of a lease is a string, because many readers of JSON round numbers of more than 53 bits.
pub fn lease_json(result: LeaseResult, revision: Revision) -> Value {
    let (name, content) = match result {
        LeaseResult::Granted(id) => ("lease", json!(id.to_string())),
        LeaseResult::Kept { ttl } => ("ttl_ms", json!(whole_ms(ttl))),
        LeaseResult::Ended { keys } => ("deleted", json!(keys)),
    };
    json!({ "ok": true, name: content, "revision": revision.0 })
}

pub fn time_left_json(left: Option<TimeLeft>, revision: Revision) -> Value {
    let Some(TimeLeft { time, lease, keys }) = left else { return json!({ "expires": false, "revision": revision.0 }) };
    let lease = lease.map(|id| id.to_string());
    json!({ "expires": true, "left_ms": whole_ms(time), "lease": lease, "keys": keys, "revision": revision.0 })
}

pub fn event_of(change: &Change) -> &'static str {
    if change.current.is_some() { "PUT" } else { "DELETE" }
}

/// Formats the changes of one revision, one a line.
pub fn changes(changes: &[Change], format: Format) -> BytesMut {
    let mut out = BytesMut::new();
    for (count, change) in (1..).zip(changes) {
        write_change(change, changes.len() - count, format, &mut out);
    }
    out
}

/// `following` is the number of further changes with the same revision.
pub fn write_change(change: &Change, following: usize, format: Format, out: &mut BytesMut) {
    if format != Format::Json {
        return wire::write_change(change, out);
    }
    let mut object = change.current.as_ref().map_or(json!({}), output::found_json);
    (object["revision"], object["event"]) = (json!(change.revision.0), json!(event_of(change)));
    (object["key"], object["more"]) = (bytes_json(&change.key), json!(following > 0));
    if let Some(previous) = &change.previous {
        object["previous"] = output::found_json(previous);
    }
    output::line(out, &object);
}

/// The bytes of a page. `between` follows each key that has a value, and `end` follows each key or pair.
pub fn raw_page(page: &ScanPage, between: u8, end: u8) -> BytesMut {
    let mut out = BytesMut::new();
    for (key, found) in &page.pairs {
        out.extend_from_slice(key);
        if page.content == ScanContent::Pairs {
            out.extend_from_slice(&[between]);
            out.extend_from_slice(&found.value);
        }
        out.extend_from_slice(&[end]);
    }
    out
}

/// Runs a scan, and passes at least one page to `print`. Empty pages and counts are merged into the page before them. So
/// only the last page says that no key follows, and only a scan without keys has an empty page.
pub fn print_scan<B>(
    client: &mut Client,
    PagedScan { scan, revision }: PagedScan,
    mut print: impl FnMut(Result<Outcome, Error>) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let outcome = |(revision, page)| Ok(Outcome::Scanned { revision, page: Box::new(page) });
    let mut held: Option<(Revision, ScanPage)> = None;
    for next in client.scan(scan, revision) {
        match (next, &mut held) {
            (Err(error), _) => return print(Err(error)),
            (Ok((_, page)), Some((_, held))) if page.pairs.is_empty() => {
                (held.count, held.next) = (held.count + page.count, page.next);
            }
            (Ok(next), _) => held
                .replace(next)
                .filter(|(_, page)| page.count > 0)
                .map(outcome)
                .into_iter()
                .try_for_each(&mut print)?,
        }
    }
    held.map(outcome).into_iter().try_for_each(print)
}
