//! Reads a line that is no JSON as a `PUT`, or names the kind of file that it comes from. Pure.
//!
//! No message repeats the line. People import the wrong file, and settings hold passwords.

use raftkv_api::quoting::is_printable_ascii;
use raftkv_api::{Action, Error, ErrorCode, Lifetime, Operation, Request};
use raftkv_disk::packed_with;
use raftkv_wire::{Alternative, LineCommand, instead_of};

use super::write::KeyWrite;
use super::wrong;
use crate::prompt::secrets::{LineContext, masked_message};

pub const CR_ALONE: &str =
    "the lines end in CR alone, so they are one long line; end the lines with LF, for example with tr '\\r' '\\n'";
const FORMS: &str = "an import takes PUT commands and JSON objects";
const FROM_REDIS: &str = "load it into Redis, and copy the keys with the script in raftkv manual export";

/// Files that people take for the text of an export: their first bytes, and what helps.
const OTHER_FILES: [(&[u8], &str); 3] = [
    (b"raftkvBK", "this is a file of raftkv backup; raftkv export --from FILE turns it into text"),
    (b"raftkvEN", "this is an encrypted file of raftkv backup; raftkv export --from FILE turns it into text"),
    (b"age-encryption.org/", "this file is encrypted; decrypt it first: age -d FILE"),
];

/// Refuses the line of a file that is no text in UTF-8, or that another command reads.
pub fn check_kind(line: &[u8]) -> Result<(), Error> {
    let text = line.trim_ascii_start();
    if let Some((_, advice)) = OTHER_FILES.iter().find(|(start, _)| text.starts_with(start)) {
        return Err(wrong(*advice));
    }
    if let Some(program) = packed_with(text) {
        return Err(wrong(format!("this file is packed with {program}; unpack it first")));
    }
    let is_version = |rest: &[u8]| rest.get(..3).is_some_and(|digits| digits.iter().all(u8::is_ascii_digit));
    if [&b"REDIS"[..], b"VALKEY"].iter().any(|name| line.strip_prefix(*name).is_some_and(is_version)) {
        return Err(wrong(format!("this is a dump of Redis, such as dump.rdb; {FROM_REDIS}")));
    }
    if raftkv_bbolt::has_magic(line) {
        return Err(wrong("this is a snapshot of etcd; raftkv export --from FILE turns it into text"));
    }
    match line {
        [0] | [1..=255, 0, ..] | [0, 1..=255, ..] | [0, 0, 0, 1..=255, ..] => {
            Err(wrong("the text looks like UTF-16 or UTF-32 without a byte-order mark; save it as UTF-8"))
        }
        [0, ..] => Err(wrong(format!("the line begins with zero bytes, so the file is damaged or no text; {FORMS}"))),
        _ => Ok(()),
    }
}

/// An export escapes other bytes. So a line with them is text in another encoding, which nobody could read later.
pub fn check_encoding(line: &[u8]) -> Result<(), Error> {
    let Err(error) = str::from_utf8(line) else { return Ok(()) };
    let at = error.valid_up_to() + 1;
    Err(wrong(format!(
        "the line is not UTF-8 at byte {at}; convert the text, for example with iconv -f windows-1252 -t utf-8, or write \
         the bytes as \\xHH in quotes"
    )))
}

/// Reads a `PUT`, which may have a `TTL` before it. `None`: the line is empty.
pub fn read_put(line: &[u8]) -> Result<Option<KeyWrite>, Error> {
    // Most lines need only this one scan.
    if !is_printable_ascii(line) {
        check_encoding(line)?;
        raftkv_wire::check_returns(line).map_err(|_| wrong(CR_ALONE))?;
    }
    let masked = |error: &Error| Error::new(error.code, masked_message(line, LineContext::Alone, error));
    match raftkv_wire::parse_line(line) {
        Ok(LineCommand::Empty) => Ok(None),
        Ok(LineCommand::Request { request: Request::Write(Operation::Put { key, value }), .. }) => {
            Ok(Some(KeyWrite { key, value, ttl: None }))
        }
        Ok(LineCommand::Request { request: Request::Transaction(ref transaction), .. })
            if transaction.conditions.is_empty()
                && let [Action::PutExpiring { key, value, lifetime: Lifetime::Ttl(ttl) }] = &transaction.then[..] =>
        {
            Ok(Some(KeyWrite { key: key.clone(), value: value.clone(), ttl: Some(*ttl) }))
        }
        Err(error) if error.code == ErrorCode::UnknownCommand => Err(Error::new(error.code, unknown(line))),
        // The parser would show the key. If a tab follows the key, the value is a part of it.
        Err(_) if is_put_with(line, b" value") => {
            Err(wrong("PUT requires a value after the key and a plain space; write \"\" for the empty value"))
        }
        Err(error) if first_word(line).eq_ignore_ascii_case(b"PUT") => Err(masked(&error)),
        Err(error) if first_word(line).eq_ignore_ascii_case(b"TTL") && !is_setting(line) => Err(masked(&error)),
        _ if is_setting(line) => Err(wrong(unknown(line))),
        _ => Err(wrong("an import takes only PUT commands and JSON objects; raftkv client runs all commands")),
    }
}

/// Whether `line` becomes a put if `ending` follows it.
pub fn is_put_with(line: &[u8], ending: &[u8]) -> bool {
    let completed = raftkv_wire::parse_line(&[line, ending].concat());
    matches!(completed, Ok(LineCommand::Request { request: Request::Write(Operation::Put { .. }), .. }))
}

/// Whether a line is the heading of a section, as in an INI file, and no JSON array.
pub fn is_heading(text: &[u8]) -> bool {
    let Some(rest) = text.strip_prefix(b"[") else { return false };
    let name = rest.trim_prefix(b"[").trim_ascii_start();
    name.first().is_some_and(|first| !b"{[]\"".contains(first)) && name.contains(&b']') && !name.contains(&b',')
}

fn is_setting(line: &[u8]) -> bool {
    let line = line.trim_ascii_start();
    let line = line.trim_prefix(b"export ");
    line.iter().position(|byte| *byte == b'=').is_some_and(|at| !line[..at].trim_ascii().contains(&b' '))
}

fn first_word(line: &[u8]) -> &[u8] {
    line.trim_ascii_start().split(|byte| *byte == b' ').next().unwrap_or_default()
}

/// Why a line is no command.
fn unknown(line: &[u8]) -> String {
    let (text, word) = (line.trim_ascii(), first_word(line));
    let is_put = |word: &str| word.eq_ignore_ascii_case("PUT");
    if text.starts_with(b"#") || text.starts_with(b";") {
        format!("the line is a comment, as in an INI file; {FORMS}")
    } else if text.starts_with(b"//") || text.starts_with(b"/*") || text.starts_with(b"```") {
        format!("the line is a comment or a fence of Markdown; remove it; {FORMS}")
    } else if text.starts_with(b"\x1b") {
        "the line has the colour codes of a terminal; save the text without colours".to_string()
    } else if is_heading(text) || is_setting(text) {
        format!("the line looks like a part of an INI or .env file; {FORMS}: write each setting as PUT name value")
    } else if text.strip_prefix(b"*").is_some_and(|count| count.first().is_some_and(u8::is_ascii_digit)) {
        format!("this is Redis's protocol, as in an append-only file; {FROM_REDIS}")
    } else if String::from_utf8_lossy(text).split_whitespace().next().is_none_or(is_put) {
        "the line has a tab or similar white space; put plain spaces between the words".to_string()
    } else if instead_of(word) == Some(Alternative::Use("PUT key value")) {
        format!("{} is not a command; use PUT key value", String::from_utf8_lossy(word))
    } else {
        format!("the line begins with no command; {FORMS}")
    }
}
