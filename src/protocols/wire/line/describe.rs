//! Describes conditions and commands in the words of the line protocol, for messages and for `raftkv inspect`. Pure.

use bytes::BytesMut;
use raftkv_api::views::{ActionView, ExpectedView, LeaseCommandView, LifetimeView};
use raftkv_api::{Action, Comparison, Condition, Found, KeyRange, LeaseCommand, Order, Transaction, Unmet};
use raftkv_base::limits::UNMET_VALUE_BYTES_MAX;
use raftkv_base::time_text;

use super::ordered_values::NumericOperand;
use super::ranges::verb_of;
use raftkv_api::quoting::{Quotes, key_text, write_value};

/// How a condition's text shows the value with which it compares.
#[derive(Clone, Copy)]
enum ComparedValue {
    Whole,
    Start,
    Hidden,
}

/// The sentence for a condition that did not hold. It names the state of the key. It shows neither the expected value nor the
/// stored one, because messages end up in logs.
pub fn describe_unmet(transaction: &Transaction, unmet: &Unmet) -> String {
    unmet_text(transaction, unmet, ComparedValue::Hidden)
}

/// Like [`describe_unmet`], with the beginnings of both values. It is for a person at a terminal.
pub fn describe_unmet_with_values(transaction: &Transaction, unmet: &Unmet) -> String {
    let text = unmet_text(transaction, unmet, ComparedValue::Start);
    let Some(found) = &unmet.found else { return text };
    format!("{text}; its value is {}", value_start(&found.value, unmet.value_bytes))
}

fn unmet_text(transaction: &Transaction, unmet: &Unmet, operand: ComparedValue) -> String {
    let condition = transaction.conditions.get(unmet.condition);
    let condition = condition.map_or("a condition".to_string(), |condition| condition_text(condition, operand));
    let Some(Found { create_revision, mod_revision, version, .. }) = &unmet.found else {
        return format!("{condition} does not hold: the key is absent");
    };
    format!(
        "{condition} does not hold: the key has revision {mod_revision}, version {version} and create revision {create_revision}"
    )
}

/// The lines between `TXN` and `COMMIT`.
pub fn describe_transaction(transaction: &Transaction) -> impl Iterator<Item = String> {
    let Transaction { conditions, then, otherwise, .. } = transaction;
    let conditions = conditions.iter().map(|condition| condition_text(condition, ComparedValue::Whole));
    let between = (!otherwise.is_empty()).then(|| "ELSE".to_string());
    conditions.chain(then.iter().map(action_text)).chain(between).chain(otherwise.iter().map(action_text))
}

pub fn describe_lease(command: LeaseCommand) -> String {
    match command.view() {
        LeaseCommandView::Grant { ttl } => format!("LEASE GRANT {}", time_text(ttl)),
        LeaseCommandView::Keep(id) => format!("LEASE KEEP {id}"),
        LeaseCommandView::End(id) => format!("LEASE END {id}"),
    }
}

/// The beginning of a value of `bytes` bytes.
fn value_start(start: &[u8], bytes: usize) -> String {
    let text = key_text(start, Quotes::Always);
    if start.len() < bytes { format!("{text}... ({bytes} bytes)") } else { text }
}

fn word(key: &[u8]) -> String {
    key_text(key, Quotes::IfNeeded)
}

fn condition_text(Condition { key, expected }: &Condition, shown: ComparedValue) -> String {
    let (subject, how, operand) = match expected.view() {
        ExpectedView::Exists => return format!("IF EXISTS {}", word(key)),
        ExpectedView::Absent => return format!("IF ABSENT {}", word(key)),
        ExpectedView::Value(how, value) => {
            let subject = if NumericOperand::find(expected).is_some() { "BYTES" } else { "VALUE" };
            let operand = match shown {
                ComparedValue::Whole => value_start(value, value.len()),
                ComparedValue::Start => value_start(&value[..value.len().min(UNMET_VALUE_BYTES_MAX)], value.len()),
                ComparedValue::Hidden => "...".to_string(),
            };
            (subject, how, operand)
        }
        ExpectedView::Version(how, version) => ("VERSION", how, version.to_string()),
        ExpectedView::Revision(how, revision) => ("REVISION", how, revision.to_string()),
        ExpectedView::Created(how, revision) => ("CREATED", how, revision.to_string()),
        ExpectedView::Number(how, number) => ("NUMBER", how, number.to_string()),
    };
    let sign = if *how == Comparison::Equal { String::new() } else { format!("{} ", how.sign()) };
    format!("IF {subject} {sign}{operand} {}", word(key))
}

fn action_text(action: &Action) -> String {
    let bounds =
        |KeyRange { start, end }: &KeyRange| (word(start), end.as_deref().map_or("(no end)".to_string(), word));
    match action.view() {
        ActionView::Put { key, value } => {
            let mut text = BytesMut::new();
            write_value(value, &mut text);
            format!("PUT {} {}", word(key), String::from_utf8_lossy(&text))
        }
        ActionView::PutExpiring { key, value, lifetime } => {
            let put = action_text(&Action::Put { key: key.clone(), value: value.clone() });
            match lifetime.view() {
                LifetimeView::Ttl(ttl) => format!("TTL {} {put}", time_text(ttl)),
                LifetimeView::Lease(id) => format!("LEASE {id} {put}"),
            }
        }
        ActionView::Delete { key } => format!("DELETE {}", word(key)),
        ActionView::Add { key, amount } => format!("ADD {} {amount}", word(key)),
        ActionView::Get { key } => format!("GET {}", word(key)),
        ActionView::DeleteRange(range) => {
            let (start, end) = bounds(range);
            format!("RANGE DELETE {start} {end}")
        }
        ActionView::Scan(scan) => {
            let (start, end) = bounds(&scan.range);
            let limit = if scan.limit == 0 { String::new() } else { format!(" LIMIT {}", scan.limit) };
            let order = if scan.order == Order::Descending { " (descending)" } else { "" };
            format!("{} FROM {start} BEFORE {end}{limit}{order}", verb_of(scan.content))
        }
    }
}
