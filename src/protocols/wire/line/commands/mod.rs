//! Commands: reads one line, and checks it. Pure. Nothing here runs a command; `replies.rs` writes the replies.
//! [`write_put`] writes the line of a `PUT`.

use std::mem::take;

use bytes::{BufMut, Bytes, BytesMut};
use raftkv_api::past::PagedVersions;
use raftkv_api::{Action, Credentials, Error, ErrorCode, PagedScan, ReadBy, Request, ScanContent, Watch, WriteId};

use super::encoding::without_mark;
use super::foreign::{Alternative, instead_of};
use super::front::Modifiers;
use super::history::parse_history;
use super::leases::parse_lease;
use super::misplaced::{check_options, may_store_option};
use super::other_protocols::names_host;
use super::ranges::{parse_extent, parse_listing, parse_watch};
use super::replies::LineForm;
use super::words::{parsed, shown, shown_verb, take_verb};
use raftkv_api::quoting::Purpose;
use raftkv_api::quoting::{bad_arguments, read_value, take_word, write_key, write_quoted, write_value};

/// The reply to HELP.
pub const HELP: &str = "\
PUT key value       stores the value; the rest of the line is the value. Answers OK
GET key             answers the value, or (nil)
DELETE key          answers OK, or (nil) when the key was absent
LIST [prefix] [LIMIT n] [AFTER key]
                    answers a key a line, in order, then END
SCAN ..., COUNT ... like LIST, with the values, or only the number. All three also take FROM key and BEFORE key
STAT key            answers the key's revision, version, create revision and value
HISTORY key [LIMIT n]
                    answers a line for each version, the newest first: revision, date, user and change. Then END
ADD key number      adds to a decimal value, and answers the sum
PREFIX DELETE prefix, RANGE DELETE first end
                    deletes many keys in one step, and answers their number
TXN                 begins a transaction: conditions (IF VALUE \"old\" key), operations, ELSE, other operations, and
                    COMMIT or ABORT. Only the last line is answered: committed or unmet, the results, then END
SESSION             answers an id for writes that are safe to send again
LEASE GRANT 30s     answers the id of a lease. LEASE KEEP id renews it; LEASE END id ends it and deletes its keys
EXPIRY key, LEASE SHOW id
                    answers the time that is left, or (nil)
WATCH [prefix] [FROM revision]
                    answers a line for each change, until the next command. Also KEY WATCH key, RANGE WATCH first end
Words in front of a command, which can be combined:
TTL 30s, LEASE id   before PUT: the key is deleted after this time, or with this lease
PREVIOUS            before WATCH: a line with WAS and the old value comes before each change
IF ABSENT, IF EXISTS, IF VALUE \"old\", IF NUMBER < n, IF BYTES < \"text\", IF REVISION n, IF VERSION n, IF CREATED n
                    before PUT, DELETE or ADD: answers (unmet) unless the key is in this state
@id:number          before a write or TXN: applies it once, however often it is sent
AT revision         before a read: reads the past
REVERSE             before LIST or SCAN: begins with the greatest key
ANY                 before a read, as in ANY GET key: this node answers, whether it leads or not
TRACE               before any command but WATCH: the answer, then the time of each stage on each node, then END
LOGIN name password, LOGIN token
                    the following commands are those of this user. Answers OK
STATUS              answers what this node knows of itself as name: value lines, then END
STATUS LATENCY      answers where the time of requests goes in this node, likewise
PING                answers PONG
HELP                answers this, then END
QUIT                closes the connection
A key or value may be written in double quotes with \\n \\r \\t \\\" \\\\ \\xHH: PUT \"my key\" \"\" stores the empty value.
Errors are answered as: ERR code sentence. Only outcome_unknown may have taken effect.
END
";

/// The command on one line. Its keys and values are within their limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LineCommand {
    /// `read_by`: ANY sets it, for reads only.
    Request {
        request: Request,
        read_by: ReadBy,
        form: LineForm,
    },
    /// Lists at most `limit` keys, or all keys. The node chooses the pages.
    ListAll {
        prefix: Bytes,
        after: Option<Bytes>,
        limit: Option<usize>,
        read_by: ReadBy,
    },
    /// Reads a range of any length at one revision.
    Scan {
        scan: PagedScan,
        read_by: ReadBy,
    },
    History(PagedVersions),
    Watch(Watch),
    /// `TRACE` before a command that is neither traced itself, nor a watch, nor `QUIT`.
    Traced(Box<LineCommand>),
    /// `TXN`. It gets no reply.
    Begin {
        id: Option<WriteId>,
    },
    /// `ABORT` has ended a transaction.
    Aborted,
    Ping,
    Help,
    Quit,
    /// A line of spaces, or a line inside a transaction. It gets no reply.
    Empty,
}

impl LineCommand {
    /// The command without its `TRACE`.
    pub fn untraced(&self) -> &LineCommand {
        if let LineCommand::Traced(command) = self { command } else { self }
    }

    pub fn is_write(&self) -> bool {
        matches!(self.untraced(), LineCommand::Request { request, .. } if request.is_write())
    }
}

/// Whether the line looks like a part of an HTTP request. A web page could run commands on a node that listens on
/// loopback, so the caller closes the connection. `line` has no LF or CRLF.
pub fn looks_like_http(line: &[u8]) -> bool {
    let version = line.len().checked_sub(b" HTTP/1.1".len()).map(|start| &line[start..]);
    let ends_in_version = version.is_some_and(|v| v.starts_with(b" HTTP/1.") && v[v.len() - 1].is_ascii_digit());
    // An HTTP/2 client begins with this line, and sends its requests in binary frames.
    let is_preface = line == b"PRI * HTTP/2.0";
    ends_in_version || names_host(line) || is_preface || line.starts_with(b"POST ")
}

/// Writes the line that stores `value` under `key`, with its LF. Every reader accepts it: a value gets quotes if the line would
/// look like HTTP, or like a line with a misplaced option. The key gets them too if that is not enough.
pub fn write_put(key: &[u8], value: &[u8], out: &mut BytesMut) {
    let line = out.len();
    out.put_slice(b"PUT ");
    let before_key = out.len();
    write_key(key, out);
    out.put_u8(b' ');
    let after_key = out.len();
    write_value(value, out);
    let is_suspect = may_store_option(key, &out[after_key - 1..]);
    let is_misread =
        |out: &BytesMut| looks_like_http(&out[line..]) || (is_suspect && check_options(&out[line..]).is_err());
    if is_misread(out) {
        out.truncate(after_key);
        write_quoted(value, Purpose::Prose, out);
        if is_misread(out) {
            out.truncate(before_key);
            write_quoted(key, Purpose::Name, out);
            out.put_u8(b' ');
            write_quoted(value, Purpose::Prose, out);
        }
    }
    out.put_u8(b'\n');
}

/// Reads a line without its LF or CRLF. The lines of a transaction need a [`LineReader`](super::LineReader).
pub fn parse_line(line: &[u8]) -> Result<LineCommand, Error> {
    let mut rest = without_mark(line);
    let mut front = Modifiers::take(&mut rest)?;
    let command = match take_verb(&mut rest) {
        Some(verb) => parse_command(verb, rest, &mut front),
        None => Ok(LineCommand::Empty),
    };
    // After ANY, every word except a read is a wrong argument.
    if command.is_ok() || (front.is_any && command.as_ref().is_err_and(|error| error.code != ErrorCode::BadArguments)) {
        front.check_all_used()?;
    }
    if front.is_traced { command.and_then(traced) } else { command }
}

fn traced(command: LineCommand) -> Result<LineCommand, Error> {
    match command {
        LineCommand::Watch(_) => Err(bad_arguments("a watch has no end, so it has no timeline; leave out TRACE")),
        LineCommand::Empty => Err(bad_arguments("TRACE stands before a command: TRACE PUT key value")),
        LineCommand::Quit => Ok(command),
        command => Ok(LineCommand::Traced(Box::new(command))),
    }
}

/// Takes from `front` the words that apply to the command.
fn parse_command(verb: &[u8], rest: &[u8], front: &mut Modifiers) -> Result<LineCommand, Error> {
    match verb.to_ascii_uppercase().as_slice() {
        b"PUT" => {
            parse_put(rest).and_then(|(key, value)| act(Action::put_for(key, value, front.lifetime.take()), front))
        }
        b"GET" => parse_get("GET", LineForm::Plain, rest, front),
        b"STAT" => parse_get("STAT", LineForm::Stat, rest, front),
        b"DELETE" => parse_delete(rest, front),
        b"ADD" => write(parse_add(rest)?.into_request(take(&mut front.expected)), front),
        b"LIST" => parse_listing(ScanContent::Keys, rest, front),
        b"SCAN" => parse_listing(ScanContent::Pairs, rest, front),
        b"COUNT" => parse_listing(ScanContent::Count, rest, front),
        b"HISTORY" => parse_history(rest).map(LineCommand::History),
        b"WATCH" => parse_watch(rest, front).map(LineCommand::Watch),
        b"LEASE" => write(parse_lease(rest)?, front),
        b"EXPIRY" => checked(Request::KeyTimeLeft(only_key("EXPIRY", rest)?), ReadBy::Leader, LineForm::Plain),
        b"TXN" => without_arguments("TXN", rest, LineCommand::Begin { id: front.take_id() }),
        b"ELSE" | b"COMMIT" | b"ABORT" => {
            Err(bad_arguments(format!("{} belongs to a transaction, and none is open; begin with TXN", shown(verb))))
        }
        b"SESSION" => without_arguments("SESSION", rest, by_leader(Request::OpenSession)),
        b"LOGIN" => checked(parse_login(rest)?, ReadBy::Any, LineForm::Plain),
        b"STATUS" => parse_status(rest),
        b"PING" => without_arguments("PING", rest, LineCommand::Ping),
        b"HELP" => without_arguments("HELP", rest, LineCommand::Help),
        b"QUIT" => without_arguments("QUIT", rest, LineCommand::Quit),
        verb @ (b"KEEP" | b"END" | b"SHOW") if front.lifetime.is_some() => {
            Err(bad_arguments(format!("the id comes last: LEASE {} id", shown(verb))))
        }
        _ if !front.expected.is_empty() => Err(bad_arguments(format!(
            "PUT, DELETE or ADD must follow the condition, not {}: IF ABSENT PUT key value, IF VALUE \"old\" PUT key new; \
             a condition stands alone only after TXN",
            shown(verb)
        ))),
        _ => Err(unknown(verb)),
    }
}

/// The rest of the line is the password, like the value of a `PUT`. No error shows a part of the line.
fn parse_login(mut rest: &[u8]) -> Result<Request, Error> {
    let usage = || bad_arguments("write LOGIN name password, or LOGIN token; put a name with spaces in double quotes");
    let first = take_word(&mut rest).ok().flatten().ok_or_else(usage)?.bytes;
    let credentials = match rest.strip_prefix(b" ").filter(|password| !password.trim_ascii().is_empty()) {
        Some(password) => {
            let user = str::from_utf8(&first).map_err(|_| bad_arguments("the name is no UTF-8"))?;
            Credentials::password(user, read_value(password).map_err(|_| usage())?)
        }
        None if first.is_empty() => return Err(usage()),
        None => Credentials::token(first),
    };
    Ok(Request::Login(Box::new(credentials)))
}

fn unknown(verb: &[u8]) -> Error {
    let way_out = match instead_of(verb) {
        Some(Alternative::Use(command)) => format!("use {command}"),
        Some(Alternative::Nothing(why)) => why.to_string(),
        None if verb.contains(&0) => "the text has zero bytes; save it as UTF-8".to_string(),
        // The verb ends at the first plain space. So this white space is a tab or a no-break space, for example.
        None if str::from_utf8(verb).is_ok_and(|verb| verb.contains(char::is_whitespace)) => {
            "put plain spaces between the words".to_string()
        }
        None => "HELP lists them".to_string(),
    };
    Error::new(ErrorCode::UnknownCommand, format!("{} is not a command; {way_out}", shown_verb(verb)))
}

pub(super) fn checked(request: Request, read_by: ReadBy, form: LineForm) -> Result<LineCommand, Error> {
    request.check().map(|()| LineCommand::Request { request, read_by, form })
}

/// A request without ANY.
fn by_leader(request: Request) -> LineCommand {
    LineCommand::Request { request, read_by: ReadBy::Leader, form: LineForm::Plain }
}

fn without_arguments(verb: &str, rest: &[u8], command: LineCommand) -> Result<LineCommand, Error> {
    match rest.iter().all(|byte| *byte == b' ') {
        true => Ok(command),
        false => Err(bad_arguments(format!("{verb} takes no arguments, and the line has {}", shown(rest)))),
    }
}

fn parse_status(mut rest: &[u8]) -> Result<LineCommand, Error> {
    let behind = rest;
    match take_verb(&mut rest) {
        Some(what) if what.eq_ignore_ascii_case(b"LATENCY") => {
            without_arguments("STATUS LATENCY", rest, by_leader(Request::Latency))
        }
        Some(_) => {
            Err(bad_arguments(format!("STATUS takes only the word LATENCY, and the line has {}", shown(behind))))
        }
        None => Ok(by_leader(Request::Status)),
    }
}

/// Returns the key and the value.
fn parse_put(mut rest: &[u8]) -> Result<(Bytes, Bytes), Error> {
    let Some(key) = take_word(&mut rest)? else {
        return Err(bad_arguments("PUT requires a key and a value: PUT key value"));
    };
    // One space ends the key. Further spaces belong to the value.
    match rest.split_first() {
        Some((_, value)) if !value.is_empty() => Ok((key.bytes, read_value(value)?)),
        // The message shows the key, because a no-break space in it may have been meant to end it.
        _ => {
            let key = shown(&key.bytes);
            let message = format!("PUT requires a value after the key {key}; write \"\" for the empty value");
            Err(bad_arguments(message))
        }
    }
}

fn only_key(verb: &str, mut rest: &[u8]) -> Result<Bytes, Error> {
    let Some(key) = take_word(&mut rest)? else {
        return Err(bad_arguments(format!("{verb} requires a key: {verb} key")));
    };
    match take_word(&mut rest)? {
        None => Ok(key.bytes),
        Some(second) if Modifiers::has_word(&key.bytes) || Modifiers::has_word(&second.bytes) => Err(bad_arguments(
            format!("{verb} takes one key; other words stand before the command: AT 12 GET key, PREFIX DELETE user/"),
        )),
        Some(_) => Err(bad_arguments(format!("{verb} takes one key; write a key with spaces in double quotes"))),
    }
}

fn parse_add(mut rest: &[u8]) -> Result<Action, Error> {
    let (Some(key), Some(amount), None) = (take_word(&mut rest)?, take_word(&mut rest)?, take_word(&mut rest)?) else {
        return Err(bad_arguments("ADD takes a key and a number: ADD key 5; PUT stores other values"));
    };
    let Some(amount) = parsed(&amount.bytes) else {
        let (wrong, least, most) = (shown(&amount.bytes), i64::MIN, i64::MAX);
        let message = format!("ADD needs a whole number from {least} to {most}, not {wrong}; PUT stores other values");
        return Err(bad_arguments(message));
    };
    Ok(Action::Add { key: key.bytes, amount })
}

fn parse_get(verb: &str, form: LineForm, rest: &[u8], front: &mut Modifiers) -> Result<LineCommand, Error> {
    let key = only_key(verb, rest)?;
    let request = match front.at.take() {
        Some(revision) => Request::GetAt { key, revision },
        None => Request::Get { key, revision: None },
    };
    checked(request, front.take_read_by(), form)
}

fn parse_delete(rest: &[u8], front: &mut Modifiers) -> Result<LineCommand, Error> {
    match front.extent.take() {
        Some(extent) => write(Action::DeleteRange(parse_extent(extent, rest)?).into_request(Vec::new()), front),
        None => act(Action::Delete { key: only_key("DELETE", rest)? }, front),
    }
}

/// With conditions, the write is a transaction.
fn act(action: Action, front: &mut Modifiers) -> Result<LineCommand, Error> {
    write(action.into_request(take(&mut front.expected)), front)
}

fn write(request: Request, front: &mut Modifiers) -> Result<LineCommand, Error> {
    checked(request.numbered(front.take_id()), ReadBy::Leader, LineForm::Plain)
}

#[cfg(test)]
mod tests;
