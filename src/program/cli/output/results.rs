//! Prints the results of transactions, scans, leases and watches, for the prompt and for single commands.

use std::ops::ControlFlow;

use bytes::BytesMut;
use raftkv_api::{Change, Outcome, PagedScan, Reply, Request, ScanContent, ScanPage};
use raftkv_base::Revision;
use raftkv_client::{Client, Error};
use raftkv_json::{change_json, transaction_json};
use raftkv_wire::LineForm;
use serde_json::json;

use super::Format;
use super::values::Values;

/// The sentence about the condition that did not hold, if there is one.
pub fn why_unmet(request: &Request, outcome: &Outcome, values: Values) -> Option<String> {
    let Outcome::Transaction(result) = outcome else { return None };
    let describe = match values {
        Values::Shown => raftkv_wire::describe_unmet_with_values,
        Values::Hidden => raftkv_wire::describe_unmet,
    };
    Some(describe(request.describe().transaction()?, result.unmet.as_ref()?))
}

/// Formats the answer to `request`.
pub fn answer(request: &Request, outcome: Outcome, form: LineForm, format: Format) -> BytesMut {
    let mut out = BytesMut::new();
    match (&outcome, format, form) {
        (Outcome::Transaction(result), Format::Json, _) => {
            let mut object = transaction_json(result, form);
            if let Some(why) = why_unmet(request, &outcome, Values::Hidden) {
                object["unmet"]["message"] = json!(why);
            }
            super::line(&mut out, &object);
        }
        (_, Format::Json, _) | (_, _, LineForm::Plain) => return super::outcome(outcome, format),
        _ => raftkv_wire::write_reply_as(form, &Reply { result: Ok(outcome), leader: None }, &mut out),
    }
    out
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
        return raftkv_wire::write_change(change, out);
    }
    super::line(out, &change_json(change, following > 0));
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
