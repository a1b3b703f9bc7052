//! Tells whether a refused line blocks the writes after it. Pure.
//!
//! Later writes may depend on a line: on a condition, on `ELSE`, on the beginning of a transaction, or on the choice of a database. If
//! such a line is refused, those writes must not run alone. `reader.rs` holds them back.
//!
//! Every refused line with a leading `IF` blocks, even if it seems to have its own write. The verb of that write could be the
//! condition's key or operand, as in `IF ABSENT put`.

use raftkv_api::Error;

use super::commands::parse_line;
use super::encoding::without_mark;
use super::front::Modifiers;
use super::other_protocols::{OPEN_QUOTE, check_protocol, leaves_quote_open};
use super::words::parsed;

/// The first words that begin a transaction in SQL or Redis.
const BEGINNINGS: [&str; 4] = ["BEGIN", "START", "TRANSACTION", "MULTI"];
/// The words after these verbs are keys and values.
const VERBS_WITH_KEYS: [&str; 9] = ["PUT", "GET", "STAT", "DELETE", "ADD", "LIST", "SCAN", "COUNT", "WATCH"];
/// The words before the parenthesis in etcdctl's comparisons.
const COMPARISONS: [&str; 9] = ["value", "val", "version", "ver", "create", "c", "mod", "m", "lease"];

/// Whether the line is refused outside a transaction, and then blocks later writes.
pub fn blocks_writes(line: &[u8]) -> bool {
    parse_line(line).is_err_and(|error| blocking_fault(line, &error).is_some())
}

/// The fault of a line that was refused with `error` outside a transaction. `None`: the line blocks no write.
pub(super) fn blocking_fault<'a>(line: &[u8], error: &'a Error) -> Option<&'a str> {
    let line = without_mark(line);
    let first = words(line).next().unwrap_or_default();
    // A terminal can't end its input at the first two faults, because the shell would run the rest of a pasted text.
    if leaves_quote_open(line) {
        Some(OPEN_QUOTE)
    } else if check_protocol(line).is_err() {
        Some("this line belongs to another protocol")
    } else if BEGINNINGS.iter().any(|beginning| is(first, beginning)) {
        Some("only the word TXN begins a transaction")
    } else if is(first, "ELSE") {
        Some("this ELSE has no TXN before it")
    } else if is_etcdctl_comparison(line) {
        Some("this is a comparison of etcdctl txn; write TXN, and then a condition such as IF VALUE \"1\" key")
    } else if selects_other_database(line) || leading_words(line).any(|word| is(word, "IF")) {
        Some(&error.message)
    } else {
        None
    }
}

pub fn is_etcdctl_comparison(line: &[u8]) -> bool {
    let line = without_mark(line);
    let name = memchr::memchr(b'(', line).map(|parenthesis| line[..parenthesis].trim_ascii());
    name.is_some_and(|name| COMPARISONS.iter().any(|known| is(name, known)))
}

/// Whether the line is Redis's `SELECT` of a database other than 0.
pub(super) fn selects_other_database(line: &[u8]) -> bool {
    let mut words =
        words(line).flat_map(|word| word.split(|byte| b"\"'".contains(byte))).filter(|word| !word.is_empty());
    words.next().is_some_and(|verb| is(verb, "SELECT"))
        && words.next().and_then(parsed::<i64>).is_some_and(|database| database != 0)
}

/// Whether a faulty line is a `TXN` with wrong words around it.
pub(super) fn means_to_begin(line: &[u8]) -> bool {
    leading_words(line).any(|word| is(&word[word.len().saturating_sub(3)..], "TXN"))
}

/// The words before the first verb with keys. A line has none unless it begins with `TXN` or a modifier.
fn leading_words(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let may_lead =
        words(line).next().is_some_and(|first| is(first, "TXN") || is(first, "LEASE") || Modifiers::has_word(first));
    words(line).take_while(move |word| may_lead && !VERBS_WITH_KEYS.iter().any(|verb| is(word, verb)))
}

/// Also splits at punctuation and unusual spaces, because they may be the fault of the line.
fn words(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let parts = line.split(|byte| byte.is_ascii_whitespace() || !byte.is_ascii() || b":;{(".contains(byte));
    parts.filter(|word| !word.is_empty())
}

fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

#[cfg(test)]
mod tests {
    use crate::{LineCommand, LineReader};

    /// Whether a write runs after these lines.
    fn write_runs_after(lines: &str) -> bool {
        let mut reader = LineReader::default();
        lines.lines().for_each(|line| drop(reader.read(line.as_bytes())));
        let is_simple = reader.is_between_commands();
        let runs = reader.read(b"PUT k v").is_ok_and(|command| command.is_write());
        assert_eq!(is_simple, runs, "the parser of simple requests must agree: {lines:?}");
        runs
    }

    #[test]
    fn no_write_runs_between_a_blocking_line_and_its_end() {
        for blocking in [
            "BEGIN",
            "begin;",
            "START TRANSACTION",
            "MULTI",
            "ELSE",
            "IF VALUE bob owner",
            "IF VALUE < 50 counter",
            "\tif absent k",
            "\u{200b}IF\u{a0}ABSENT k",
            "TRACE IF ABSENT k",
            "IF ABSNET k",
            "IF owner = bob",
            "IF ABSENT add",
            "IF VALUE put mode",
            "IF VALUE \"do not delete it\" k",
            "IF ABSENT k # then put it",
            "value(\"owner\") = \"bob\"",
            "IF BYTES put mode",
            "IF ABSENT set # only then",
            "IF VALUE add mode # only then",
            "IF ABSNET PUT k v",
            "IF ABSENT PUT k",
            "version (\"k\") = \"9\"",
            "Value(\"k\") = \"9\"",
            "*3",
            "set k 0 0 13",
            "PUT note \"first line",
        ] {
            for later in ["", "\n\nGET k", "\nWRONG", "\nPUT a 1", "\nTXN"] {
                assert!(!write_runs_after(&format!("{blocking}{later}")), "{blocking}{later}");
                for end in ["COMMIT", "ABORT"] {
                    assert!(write_runs_after(&format!("{blocking}{later}\n{end}")), "{blocking}{later}\n{end}");
                }
            }
        }
    }

    #[test]
    fn another_refused_line_holds_no_write_back() {
        for line in ["PUTT k v", "PUT if", "TTL 1 PUT k if", "COMMIT", "SELECT 0", "GET value (k)"] {
            assert!(write_runs_after(line), "{line}");
        }
    }

    #[test]
    fn only_abort_ends_the_block_after_the_choice_of_another_database() {
        for select in ["SELECT 1", "select \"15\"", "SELECT 2;"] {
            for later in ["", "\nCOMMIT", "\nTXN\nCOMMIT", "\nTXN\nABORT", "\nBEGIN\nCOMMIT"] {
                assert!(!write_runs_after(&format!("{select}{later}")), "{select}{later}");
                assert!(write_runs_after(&format!("{select}{later}\nABORT")), "{select}{later}");
            }
        }
    }

    #[test]
    fn a_blocking_line_stops_writes_of_all_kinds_but_no_read() {
        let mut reader = LineReader::default();
        reader.read(b"IF ABSENT k").unwrap_err();
        for write in
            ["DELETE k", "TRACE ADD n 1", "IF EXISTS PUT k v", "PREFIX DELETE k", "@1:1 PUT k v", "LEASE END 7"]
        {
            assert!(reader.read(write.as_bytes()).unwrap_err().message.contains("ABORT"), "{write}");
        }
        assert!(matches!(reader.read(b"GET k"), Ok(LineCommand::Request { .. })));
        assert!(reader.read(b"TXN").is_ok() && reader.read(b"PUT k v").is_ok());
        assert!(reader.read(b"COMMIT").is_err(), "the condition before TXN would be lost");
    }
}
