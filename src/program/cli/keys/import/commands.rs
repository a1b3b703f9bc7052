//! Reads a line that is no JSON as a `PUT`. Pure.
//!
//! No message repeats the line. People import the wrong file, and settings hold passwords.

use bytes::Bytes;
use raftkv_api::quoting::is_printable_ascii;
use raftkv_api::{Action, Error, ErrorCode, Lifetime, Operation, Request};
use raftkv_disk::packed_with;
use raftkv_wire::LineCommand;

use super::write::KeyWrite;
use super::wrong;
use crate::prompt::secrets::{LineContext, masked_message};

pub const CR_ALONE: &str =
    "the lines end in CR alone, so they are one long line; end the lines with LF, for example with tr '\\r' '\\n'";
pub const FORMS: &str = "an import takes only lines such as PUT key value, with plain spaces between the words, and JSON \
                         objects with \"key\" and \"value\", also in an array";

/// Refuses the line of a file that is no text, or that another command reads.
pub fn check_kind(line: &[u8]) -> Result<(), Error> {
    if line.starts_with(b"raftkvBK") || line.starts_with(b"raftkvEN") {
        return Err(wrong("this is a file of raftkv backup; raftkv export --from FILE turns it into text"));
    }
    if raftkv_bbolt::has_magic(line) {
        return Err(wrong("this is a snapshot of etcd; raftkv export --from FILE turns it into text"));
    }
    if let Some(program) = packed_with(line) {
        return Err(wrong(format!("this file is packed with {program}; unpack it first")));
    }
    // A later zero byte may be a part of a key or a value.
    if matches!(line, [0, ..] | [_, 0, ..]) {
        return Err(wrong("the text has zero bytes; save it as UTF-8"));
    }
    Ok(())
}

/// An export escapes other bytes. So a line with them is text in another encoding, which nobody could read later.
fn check_encoding(line: &[u8]) -> Result<(), Error> {
    let Err(error) = str::from_utf8(line) else { return Ok(()) };
    // A conversion would not repair a binary file.
    if !begins_like_put(line) {
        return Err(wrong(FORMS));
    }
    let at = error.valid_up_to() + 1;
    Err(wrong(format!(
        "the line is not UTF-8 at byte {at}; convert the text, for example with iconv -f windows-1252 -t utf-8, or write \
         the bytes as \\xHH in quotes"
    )))
}

/// Reads a `PUT`, which may have a `TTL` before it. `None`: the line is empty.
pub fn read_put(line: &Bytes) -> Result<Option<KeyWrite>, Error> {
    // Most lines need only this one scan, and no copy.
    if !is_printable_ascii(line) {
        check_encoding(line)?;
        raftkv_wire::check_returns(line).map_err(|_| wrong(CR_ALONE))?;
    } else if let Some((key, value)) = raftkv_wire::simple_put(line) {
        return Ok(Some(KeyWrite { key: line.slice_ref(key), value: line.slice_ref(value), ttl: None }));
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
        Err(error) if error.code == ErrorCode::UnknownCommand => Err(Error::new(error.code, FORMS)),
        // The parser would show the key. If a tab follows the key, the value is a part of it.
        Err(_) if is_put_with(line, b" value") => {
            Err(wrong("PUT requires a value after the key and a plain space; write \"\" for the empty value"))
        }
        Err(error) if begins_like_put(line) => Err(masked(&error)),
        Err(_) => Err(wrong(FORMS)),
        Ok(_) => Err(wrong("an import takes only PUT commands and JSON objects; raftkv client runs all commands")),
    }
}

/// Whether `line` becomes a put if `ending` follows it.
pub fn is_put_with(line: &[u8], ending: &[u8]) -> bool {
    let completed = raftkv_wire::parse_line(&[line, ending].concat());
    matches!(completed, Ok(LineCommand::Request { request: Request::Write(Operation::Put { .. }), .. }))
}

fn begins_like_put(line: &[u8]) -> bool {
    let start = line.trim_ascii_start().get(..3).unwrap_or_default();
    start.eq_ignore_ascii_case(b"PUT") || start.eq_ignore_ascii_case(b"TTL")
}
