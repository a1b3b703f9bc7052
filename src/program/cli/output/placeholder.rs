//! The words `(nil)` and `(empty)`, which tell a person that a single command has found nothing.
//!
//! A script would take such a word for a value or a key, so a pipe or a file gets no output. `raftkv client`, a transaction and
//! `--holder --watch` always print the word, because their readers expect a line for each answer.

use bytes::BytesMut;
use raftkv_api::{ActionResult, Outcome, ScanContent};

use super::Format;
use super::readable::Style;

pub const NIL: &str = "(nil)\n";
pub const EMPTY: &str = "(empty)\n";

/// The text that a single command prints for `placeholder`.
pub fn for_stdout(placeholder: &'static str) -> &'static str {
    if is_shown() { placeholder } else { "" }
}

/// Like [`super::outcome`], for a single command.
pub fn single_outcome(outcome: Outcome, format: Format) -> BytesMut {
    if format != Format::Json && has_found_nothing(&outcome) && !is_shown() {
        return BytesMut::new();
    }
    super::outcome(outcome, format)
}

fn is_shown() -> bool {
    Style::for_stdout() == Style::Terminal
}

/// Whether the whole text of `outcome` is a placeholder.
fn has_found_nothing(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Value { found, .. } => found.is_none(),
        Outcome::Deleted { existed, .. } => !existed,
        Outcome::TimeLeft { left, .. } => left.is_none(),
        Outcome::Keys { keys, .. } => keys.is_empty(),
        Outcome::Scanned { page, .. } => page.count == 0 && page.content != ScanContent::Count,
        _ => matches!(outcome.only_result(), Some(ActionResult::Deleted { existed: false })),
    }
}
