//! Tells whether a refused line was meant to guard the lines after it. Pure.
//!
//! A *guard* makes later writes conditional or atomic: a condition on its own line, `ELSE`, or the beginning of a transaction. If a guard
//! is refused, those writes must not run alone. `reader.rs` holds them back.

use raftkv_api::quoting::take_word;

use super::encoding::without_mark;
use super::front::Modifiers;
use super::other_protocols::check_protocol;

/// The first words that begin a transaction in SQL or Redis.
const BEGINNINGS: [&str; 4] = ["BEGIN", "START", "TRANSACTION", "MULTI"];
/// The verbs of a write, also those of Redis.
const WRITES: [&str; 5] = ["PUT", "DELETE", "ADD", "SET", "DEL"];
/// The words after these verbs are keys and values.
const VERBS_WITH_KEYS: [&str; 9] = ["PUT", "GET", "STAT", "DELETE", "ADD", "LIST", "SCAN", "COUNT", "WATCH"];
/// The beginnings of etcdctl's comparisons.
const COMPARISONS: [&[u8]; 9] =
    [b"value(", b"val(", b"version(", b"ver(", b"create(", b"c(", b"mod(", b"m(", b"lease("];

/// The fault of a guard that stands outside a transaction. `None`: the line is no guard. No text repeats a word of the line.
pub fn guard_fault(line: &[u8]) -> Option<&'static str> {
    let line = without_mark(line);
    let first = words(line).next().unwrap_or_default();
    if BEGINNINGS.iter().any(|beginning| is(first, beginning)) {
        Some("only the word TXN begins a transaction")
    } else if is(first, "ELSE") {
        Some("this ELSE has no TXN before it")
    } else if leading_words(line).any(|word| is(word, "IF")) && !has_own_write(line) {
        Some("this condition has no TXN before it, and no write on its line")
    } else if is_etcdctl_comparison(line) {
        Some("this is a comparison of etcdctl txn, and no condition such as IF VALUE \"1\" key")
    } else {
        // A terminal can't end its input at such a line, because the shell would run the rest of a pasted text.
        check_protocol(line).is_err().then_some("this line belongs to another protocol")
    }
}

pub fn is_etcdctl_comparison(line: &[u8]) -> bool {
    let line = without_mark(line).trim_ascii_start();
    COMPARISONS.iter().any(|start| line.starts_with(start))
}

/// Whether a faulty line is a `TXN` with wrong words around it.
pub(super) fn means_to_begin(line: &[u8]) -> bool {
    leading_words(line).any(|word| is(&word[word.len().saturating_sub(3)..], "TXN"))
}

/// Whether a write follows the condition on its line. The condition then guards only that write.
fn has_own_write(mut rest: &[u8]) -> bool {
    let mut is_operand = false;
    while let Ok(Some(word)) = take_word(&mut rest)
        && !word.is("#")
    {
        if WRITES.iter().any(|verb| word.is(verb)) {
            // The verb may be the condition's key or operand, as in `IF ABSENT add` and `IF VALUE put mode`.
            let later_words = rest.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
            return later_words.count() > usize::from(is_operand);
        }
        is_operand = ["VALUE", "=", "!=", "<", ">"].iter().any(|before| word.is(before));
    }
    false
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
    fn no_write_runs_between_a_refused_guard_and_its_end() {
        for guard in [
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
            "*3",
        ] {
            for later in ["", "\n\nGET k", "\nWRONG", "\nPUT a 1", "\nTXN"] {
                assert!(!write_runs_after(&format!("{guard}{later}")), "{guard}{later}");
                for end in ["COMMIT", "ABORT"] {
                    assert!(write_runs_after(&format!("{guard}{later}\n{end}")), "{guard}{later}\n{end}");
                }
            }
        }
    }

    #[test]
    fn another_refused_line_holds_no_write_back() {
        for line in [
            "PUTT k v",
            "PUT if",
            "IF ABSNET PUT k v",
            "IF VALUE < 50 ADD n 1",
            "IF ABSENT PUT k",
            "TTL 1 PUT k if",
            "COMMIT",
        ] {
            assert!(write_runs_after(line), "{line}");
        }
    }

    #[test]
    fn a_refused_guard_stops_writes_of_all_kinds_but_no_read() {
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
