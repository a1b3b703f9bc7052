//! Prints answers: as text like the line protocol, as bytes, or as JSON.
//!
//! | file | content |
//! |---|---|
//! | `results` | prints the results of transactions, scans, leases and watches |
//! | `placeholder` | keeps `(nil)` and `(empty)` out of pipes |
//! | `values` | keeps the values that nobody has asked for out of pipes |
//! | `readable` | sizes, durations and dates, for a terminal and for a pipe |
//! | `table` | aligns the columns of tables |
//! | `progress` | shows the progress of long commands |
//! | `destination` | keeps the messages of a command out of its data |
//! | `journal` | the priorities of a service's lines in systemd's journal |

pub(crate) mod destination;
pub(crate) mod journal;
pub(crate) mod placeholder;
pub(crate) mod progress;
pub(crate) mod readable;
pub(crate) mod results;
pub(crate) mod table;
pub(crate) mod values;

use std::io::{self, ErrorKind, Write};
use std::ops::ControlFlow;
use std::os::fd::AsFd;

use bytes::{Bytes, BytesMut};
use log::Level;
use raftkv_api::{ErrorCode, MemberList, Outcome, Reply, ScanContent, sentences};
use raftkv_client::{ClusterStatus, Error, Leading, Seen};
use raftkv_json::{bytes_json, failure_json, outcome_json, status_json};
use raftkv_wire::Purpose;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, Stat, fcntl_getfl, fstat, stat};
use serde_json::{Value, json};

use self::destination::Messages;
use super::Exit;
use super::input::interrupt;

/// How often a write that would block looks for a signal.
const SIGNAL_CHECK: Timespec = Timespec { tv_sec: 0, tv_nsec: 200_000_000 };

/// How answers are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// One line each, in quotes unless it is plain text. So no answer can control the terminal.
    Text,
    /// The bytes of values and keys, without quotes.
    Raw,
    /// One object a line.
    Json,
}

/// Whether a write to `stream` does not block. It blocks while the user has paused the terminal with Ctrl-S. Waits for
/// `timeout` at most.
pub fn is_writable(stream: &impl AsFd, timeout: Timespec) -> bool {
    match poll(&mut [PollFd::new(stream, PollFlags::OUT)], Some(&timeout)) {
        Ok(ready) => ready > 0,
        // The write then reports the error.
        Err(error) => error != rustix::io::Errno::INTR,
    }
}

/// Waits until a write to `stream` does not block. `false`: a signal has come, and the process must end without it.
fn await_writable(stream: &impl AsFd) -> bool {
    while !is_writable(stream, SIGNAL_CHECK) {
        if interrupt::has_come() {
            return false;
        }
    }
    true
}

/// Writes to standard output. Reports a failure, and returns [`Exit::Refused`] for it. A reader that has closed the
/// pipe, as `head` does, is not a failure.
pub fn emit(bytes: &[u8]) -> Exit {
    match emit_part(bytes) {
        ControlFlow::Continue(()) => Exit::Done,
        ControlFlow::Break(exit) => exit,
    }
}

/// Writes one part of a longer output. Returns `Break` if no further part can be written.
pub fn emit_part(bytes: &[u8]) -> ControlFlow<Exit> {
    if !await_writable(&io::stdout()) {
        return ControlFlow::Break(Exit::Refused);
    }
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => ControlFlow::Break(Exit::Done),
        Err(error) => {
            print_error(&format!("standard output: {error}"));
            ControlFlow::Break(Exit::Refused)
        }
    }
}

/// For commands that have made a file or a directory before they print this result. If it can't be printed, it goes to
/// standard error as `sentence`, and the command has succeeded all the same.
pub fn confirm(printed: Exit, sentence: &str) -> Exit {
    if printed != Exit::Done {
        print_error(sentence);
    }
    Exit::Done
}

/// Refuses a standard output that was closed when the process started. Commands whose data goes there call this first.
///
/// Rust has opened /dev/null in its place, for reading and writing, and it would take all data without an error. A shell opens
/// `> /dev/null` only for writing, so that remains possible.
pub fn check_stdout() -> io::Result<()> {
    let stdout = io::stdout();
    let device = |found: rustix::io::Result<Stat>| found.map(|found| found.st_rdev).ok();
    let is_null = device(fstat(&stdout)).is_some_and(|own| device(stat("/dev/null")) == Some(own));
    match is_null && fcntl_getfl(&stdout)? & OFlags::RWMODE == OFlags::RDWR {
        true => Err(io::Error::other(
            "standard output is closed, or leads to /dev/null: nothing would be stored; name a file, or send the output into a pipe",
        )),
        false => Ok(()),
    }
}

/// Writes an object as one line to standard output.
pub fn emit_json(value: &Value) -> Exit {
    let mut out = BytesMut::new();
    line(&mut out, value);
    emit(&out)
}

/// Prints a message to standard error, unless that stream has the data of the command. In a service's journal, the
/// message counts as an error unless it begins with `warning: `.
pub fn print_error(text: &str) {
    let level = if sentences::is_warning(text) { Level::Warn } else { Level::Error };
    let line = format!("raftkv: {}\n", raftkv_wire::sentence(text));
    tell(journal::stderr_reader().prioritised(level, &line).as_bytes());
}

/// Prints whole lines where [`print_error`] prints. Ignores failures, because there is no other stream to report them.
pub fn tell(lines: &[u8]) {
    let _ = match destination::messages() {
        Messages::Stderr if await_writable(&io::stderr()) => io::stderr().lock().write_all(lines),
        Messages::Stdout if await_writable(&io::stdout()) => io::stdout().lock().write_all(lines),
        _ => Ok(()),
    };
}

/// Reports the error of a command: on standard error, or as the answer of `--json`. `said` is its sentence.
pub fn fail(error: &Error, said: &str, json: bool) -> Exit {
    if json {
        let mut object = error_json(error);
        object["error"]["message"] = json!(said);
        emit_json(&object);
    } else {
        print_error(&format!("{}: {said}", error.code()));
    }
    Exit::from(error)
}

/// The error as one sentence for a person. If no node was reached or answered in time, it names the way out.
pub fn sentence(error: &Error) -> String {
    match error {
        Error::Unreachable { .. } if sentences::names_tls_failure(&error.message()) => {
            format!("{}; see raftkv manual security#tls-and-certificates", error.message())
        }
        Error::Unreachable { .. } => {
            format!("{}; start a node there, or name another one with --server or RAFTKV_SERVERS", error.message())
        }
        Error::Timeout { .. } => {
            format!("{}; raftkv status shows whether the cluster has a leader", error.message())
        }
        _ if error.is(ErrorCode::LoginRequired) => {
            format!("{}: use --user NAME or --token-file FILE, or LOGIN at the prompt", error.message())
        }
        // A node gives this answer to each request that it does not know.
        _ if error.is(ErrorCode::BadFrame) => {
            "a node runs an older version of raftkv, which lacks a request of this command; upgrade all nodes"
                .to_string()
        }
        _ => error.message(),
    }
}

/// Formats an answer. Each of its lines has a line end.
pub fn outcome(outcome: Outcome, format: Format) -> BytesMut {
    let mut out = BytesMut::new();
    match (format, outcome) {
        (Format::Json, outcome @ (Outcome::Keys { .. } | Outcome::Scanned { .. })) => {
            json_line(&mut out, &outcome_json(&outcome), Purpose::Name)
        }
        (Format::Json, outcome) => line(&mut out, &outcome_json(&outcome)),
        // A program that writes a line to `raftkv client` waits for an answer, so an empty listing prints a line even
        // with --raw.
        (_, Outcome::Keys { keys, .. }) if keys.is_empty() => out.extend_from_slice(placeholder::EMPTY.as_bytes()),
        (_, Outcome::Scanned { page, .. }) if page.count == 0 && page.content != ScanContent::Count => {
            out.extend_from_slice(placeholder::EMPTY.as_bytes())
        }
        (Format::Raw, Outcome::Scanned { page, .. }) if !page.pairs.is_empty() => {
            out = results::raw_page(&page, b' ', b'\n')
        }
        (Format::Raw, Outcome::Value { found: Some(found), .. }) => {
            out.extend_from_slice(&found.value);
            out.extend_from_slice(b"\n");
        }
        (Format::Raw, Outcome::Keys { keys, .. }) => out = raw_keys(&keys, b'\n'),
        (_, outcome) => raftkv_wire::write_reply(&Reply { result: Ok(outcome), leader: None }, &mut out),
    }
    out
}

/// The bytes of the keys, each followed by the byte `end`.
pub fn raw_keys(keys: &[Bytes], end: u8) -> BytesMut {
    let mut out = BytesMut::new();
    for key in keys {
        out.extend_from_slice(key);
        out.extend_from_slice(&[end]);
    }
    out
}

/// A failed command's answer: `ERR code sentence`, or an object.
pub fn failure(error: &Error, format: Format) -> BytesMut {
    let mut out = BytesMut::new();
    match format {
        Format::Json => line(&mut out, &error_json(error)),
        Format::Text | Format::Raw => {
            let message = raftkv_wire::sentence(&error.message());
            out.extend_from_slice(format!("ERR {} {message}\n", error.code()).as_bytes());
        }
    }
    out
}

pub fn line(out: &mut BytesMut, value: &Value) {
    json_line(out, value, Purpose::Prose);
}

fn json_line(out: &mut BytesMut, value: &Value, purpose: Purpose) {
    json_text(out, &value.to_string(), purpose);
    out.extend_from_slice(b"\n");
}

/// Writes JSON with invisible characters as `\uXXXX`. A program that parses it gets the same string.
fn json_text(out: &mut BytesMut, json: &str, purpose: Purpose) {
    if json.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return out.extend_from_slice(json.as_bytes());
    }
    for (character, seen) in raftkv_wire::characters(json, purpose) {
        let mut units = [0; 2];
        match seen {
            true => out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
            // This is inside a string, because JSON has only ASCII characters outside its strings.
            false => character
                .encode_utf16(&mut units)
                .iter()
                .for_each(|unit| out.extend_from_slice(format!("\\u{unit:04x}").as_bytes())),
        }
    }
}

/// Writes a key and its value as one line of JSON: `{"key":...,"value":...}`.
pub fn record_line(key: &[u8], value: &[u8], out: &mut BytesMut) {
    out.extend_from_slice(b"{\"key\":");
    json_text(out, &bytes_json(key).to_string(), Purpose::Name);
    out.extend_from_slice(b",\"value\":");
    json_text(out, &bytes_json(value).to_string(), Purpose::Prose);
    out.extend_from_slice(b"}\n");
}

pub fn error_json(error: &Error) -> Value {
    failure_json(error.code(), &error.message(), error.applied())
}

/// An error that no node has sent, in the form of [`error_json`].
pub fn local_error_json(code: &str, message: &str) -> Value {
    json!({ "error": { "code": code, "message": message } })
}

/// `members` is missing if there is no leader.
pub fn cluster_status_json(
    cluster_status: &ClusterStatus,
    leading: Option<&Leading>,
    members: Option<&MemberList>,
) -> Value {
    let leader = leading.map(|leading| json!({ "id": leading.id.get(), "address": leading.address }));
    let with_role = |seen: &Seen| {
        let mut node = seen_json(seen);
        node["member"] = json!(members.zip(seen.id).map(|(members, id)| {
            let member = members.members.iter().find(|member| member.id == id);
            member.map_or("none", |member| member.role.as_str())
        }));
        node
    };
    json!({ "leader": leader, "nodes": cluster_status.nodes.iter().map(with_role).collect::<Vec<_>>() })
}

fn seen_json(seen: &Seen) -> Value {
    let mut node = match &seen.status {
        Ok(status) => status_json(status),
        Err(error) => error_json(error),
    };
    node["address"] = json!(seen.address);
    node["id"] = json!(seen.id.map(|id| id.get()));
    node["reached"] = json!(seen.status.is_ok());
    node
}

#[cfg(test)]
mod tests {
    use raftkv_api as api;
    use raftkv_api::Found;
    use raftkv_base::Revision;

    use super::*;

    fn value(bytes: &'static [u8]) -> Outcome {
        let found = Found { value: bytes.into(), create_revision: Revision(2), mod_revision: Revision(4), version: 3 };
        Outcome::Value { revision: Revision(7), found: Some(found) }
    }

    #[test]
    fn json_tells_text_from_other_bytes() {
        let text = outcome(value(b"a \"b\""), Format::Json);
        let expected: &[u8] = b"{\"create_revision\":2,\"found\":true,\"mod_revision\":4,\"revision\":7,\
                               \"value\":\"a \\\"b\\\"\",\"version\":3}\n";
        assert_eq!(&text[..], expected);
        assert_eq!(bytes_json(b"\xff\x00"), json!({ "hex": "ff00" }));
    }

    #[test]
    fn raw_prints_the_bytes_and_text_does_not() {
        assert_eq!(&outcome(value(b"\x1b[31m"), Format::Raw)[..], b"\x1b[31m\n");
        assert!(!outcome(value(b"\x1b[31m"), Format::Text).contains(&0x1b));
    }

    #[test]
    fn an_empty_listing_and_an_absent_key_have_their_words() {
        let none = Outcome::Keys { revision: Revision(0), keys: vec![], more: false };
        assert_eq!(&outcome(none, Format::Text)[..], b"(empty)\n");
        assert_eq!(&outcome(Outcome::Value { revision: Revision(0), found: None }, Format::Text)[..], b"(nil)\n");
    }

    #[test]
    fn an_unknown_outcome_is_marked_in_json() {
        let unknown = Error::OutcomeUnknown { address: "a:1".into(), why: "gone".into() };
        assert_eq!(error_json(&unknown)["error"]["applied"], "maybe");
        let busy = Error::Refused(api::Error::new(api::ErrorCode::Busy, "full"));
        assert_eq!(error_json(&busy), json!({"error": {"code": "busy", "message": "full", "applied": "no"}}));
        assert_eq!(&failure(&busy, Format::Text)[..], b"ERR busy full\n");
    }
}
