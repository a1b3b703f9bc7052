//! Reads a series of lines, and collects those between `TXN` and `COMMIT`. Pure. A node and the prompt share it.
//!
//! | state | line | next state | answer |
//! |---|---|---|---|
//! | outside | `TXN` | open | none |
//! | outside | a faulty `TXN` | refused | none |
//! | outside | a condition, directly after an unknown command such as `BEGIN` | refused | an error |
//! | open | a condition, an operation, `ELSE` | open | none |
//! | open | `COMMIT` | outside | the result of the transaction |
//! | refused | `COMMIT` | outside | the error of the first faulty line |
//! | open, refused | `ABORT` | outside | `aborted` |
//! | open, refused | `QUIT`, or the end of the input | | an error |
//! | open, refused | any other | refused | none |
//!
//! So a transaction gets exactly one reply, and none of its lines ever runs alone.

use raftkv_api as api;
use raftkv_api::{Action, Condition, Error, ErrorCode, PagedScan, ReadBy, Request, ScanContent, Transaction, WriteId};

use super::commands::{LineCommand, checked, parse_line};
use super::encoding::without_mark;
use super::front::{Modifiers, take_expected};
use super::ranges::Selection;
use super::replies::LineForm;
use super::words::{shown, take_verb};
use raftkv_api::quoting::{bad_arguments, take_word};

#[derive(Debug, Default)]
pub struct LineReader {
    open: Option<Box<OpenTransaction>>,
    /// The last line was an unknown command, which may have been meant as `TXN`.
    follows_unknown: bool,
}

#[derive(Debug, Default)]
struct OpenTransaction {
    id: Option<WriteId>,
    transaction: Transaction,
    is_after_else: bool,
    is_traced: bool,
    /// The lines after `TXN` so far.
    lines: u64,
    cost_bytes: usize,
    /// The first faulty line, counted from `TXN`, and its error.
    refusal: Option<(u64, Error)>,
}

impl LineReader {
    /// Reads a line without its LF or CRLF.
    pub fn read(&mut self, line: &[u8]) -> Result<LineCommand, Error> {
        let line = without_mark(line);
        let is = |word: &str| line.trim_ascii().eq_ignore_ascii_case(word.as_bytes());
        if let Some(open) = self.open.take_if(|_| is("COMMIT") || is("ABORT")) {
            self.follows_unknown = false;
            return if is("COMMIT") { open.commit() } else { Ok(LineCommand::Aborted) };
        }
        match &mut self.open {
            None => self.read_outside(line),
            Some(_) if is("QUIT") => Ok(LineCommand::Quit),
            Some(open) => {
                open.lines += 1;
                if open.refusal.is_none() {
                    open.refusal = open.add(line).err().map(|error| (open.lines, error));
                }
                Ok(LineCommand::Empty)
            }
        }
    }

    fn read_outside(&mut self, line: &[u8]) -> Result<LineCommand, Error> {
        let parsed = parse_line(line);
        let is_unknown = parsed.as_ref().is_err_and(|error| error.code == ErrorCode::UnknownCommand);
        let follows_unknown = std::mem::replace(&mut self.follows_unknown, is_unknown);
        let is_traced = matches!(parsed, Ok(LineCommand::Traced(_)));
        let (id, refusal) = match parsed {
            Err(_) if follows_unknown && is_condition(line) => return Err(self.refuse_bare_transaction()),
            Ok(LineCommand::Begin { id }) => (id, None),
            Ok(LineCommand::Traced(command)) => match *command {
                LineCommand::Begin { id } => (id, None),
                _ => return Ok(LineCommand::Traced(command)),
            },
            Err(error) if means_to_begin(line) => (None, Some((0, error))),
            other => return other,
        };
        self.open = Some(Box::new(OpenTransaction { id, refusal, is_traced, ..OpenTransaction::default() }));
        Ok(LineCommand::Begin { id })
    }

    /// Call this after a condition outside a transaction: no line then runs up to `COMMIT` or `ABORT`. Returns the error of that line.
    pub fn refuse_bare_transaction(&mut self) -> Error {
        let refusal = Some((0, bad_arguments("a transaction must begin with the word TXN")));
        self.open = Some(Box::new(OpenTransaction { refusal, lines: 1, ..OpenTransaction::default() }));
        bad_arguments("this condition has no TXN before it, so no line runs up to COMMIT or ABORT")
    }

    /// A line was lost. An open transaction must not run without it. Returns the first error of that transaction.
    pub fn discard_line(&mut self) -> Option<&Error> {
        self.refuse_line(bad_arguments("the line was discarded"))
    }

    /// Like [`LineReader::discard_line`], for a line that the caller has refused with `error`.
    pub fn refuse_line(&mut self, error: Error) -> Option<&Error> {
        let open = self.open.as_mut()?;
        open.lines += 1;
        Some(&open.refusal.get_or_insert((open.lines, error)).1)
    }

    /// Whether the next line stands alone, and a valid command on it leaves the reader as it is.
    pub fn is_between_commands(&self) -> bool {
        self.open.is_none() && !self.follows_unknown
    }

    pub fn is_in_transaction(&self) -> bool {
        self.open.is_some()
    }

    /// The error of the line that was read last, if that line has spoiled the open transaction.
    pub fn new_refusal(&self) -> Option<&Error> {
        let open = self.open.as_ref()?;
        open.refusal.as_ref().filter(|(line, _)| *line == open.lines).map(|(_, error)| error)
    }

    /// No further line follows. Returns the error for an open transaction, and drops the transaction.
    pub fn finish(&mut self) -> Result<(), Error> {
        let Some(open) = self.open.take() else { return Ok(()) };
        open.commit()?;
        Err(bad_arguments("the transaction has no COMMIT; nothing was done; end it with a line COMMIT"))
    }

    /// The memory of the open transaction. Its lists may have twice the capacity that they need.
    pub fn held_bytes(&self) -> usize {
        self.open.as_ref().map_or(0, |open| open.cost_bytes + 2 * open.transaction.parts() * size_of::<Action>())
    }
}

/// Whether a faulty line is a `TXN` with wrong words around it. The lines after it must not run without their conditions.
fn means_to_begin(line: &[u8]) -> bool {
    const WITH_KEYS: [&str; 9] = ["PUT", "GET", "STAT", "DELETE", "ADD", "LIST", "SCAN", "COUNT", "WATCH"];
    let is = |word: &[u8], verb: &str| word.eq_ignore_ascii_case(verb.as_bytes());
    let words = line.split(|byte| byte.is_ascii_whitespace() || !byte.is_ascii() || b":;{(".contains(byte));
    let mut words = words.filter(|word| !word.is_empty()).peekable();
    let may_begin =
        words.peek().is_some_and(|first| is(first, "TXN") || is(first, "LEASE") || Modifiers::has_word(first));
    may_begin
        && words
            .take_while(|word| !WITH_KEYS.iter().any(|verb| is(word, verb)))
            .any(|word| is(&word[word.len().saturating_sub(3)..], "TXN"))
}

fn is_condition(line: &[u8]) -> bool {
    let mut rest = line.trim_ascii();
    take_verb(&mut rest).is_some_and(|verb| verb.eq_ignore_ascii_case(b"IF")) && parse_condition(rest).is_ok()
}

impl OpenTransaction {
    fn add(&mut self, line: &[u8]) -> Result<(), Error> {
        // People indent the lines of a transaction, also with tabs.
        let line = line.trim_ascii_start();
        let mut rest = line;
        let Some(verb) = take_verb(&mut rest) else { return Ok(()) };
        if line.trim_ascii_end().eq_ignore_ascii_case(b"ELSE") {
            if std::mem::replace(&mut self.is_after_else, true) {
                return Err(bad_arguments("a transaction has only one ELSE"));
            }
        } else if verb.eq_ignore_ascii_case(b"IF") {
            let condition = parse_condition(rest)?;
            if self.is_after_else || !self.transaction.then.is_empty() {
                return Err(bad_arguments(
                    "conditions hold for the whole transaction; write them before all operations",
                ));
            }
            self.cost_bytes += condition.cost_bytes();
            self.transaction.conditions.push(condition);
        } else if ["ELSE", "COMMIT", "ABORT"].iter().any(|word| verb.eq_ignore_ascii_case(word.as_bytes())) {
            return Err(bad_arguments("ELSE, COMMIT and ABORT stand alone on their line"));
        } else {
            let action = parse_action(line)?;
            self.cost_bytes += action.cost_bytes();
            let Transaction { then, otherwise, .. } = &mut self.transaction;
            if self.is_after_else { otherwise.push(action) } else { then.push(action) }
        }
        api::check_size(self.transaction.parts(), self.cost_bytes)
    }

    fn commit(self) -> Result<LineCommand, Error> {
        let Some((line, Error { code, message })) = self.refusal else {
            let command = checked(Request::from(self.transaction).numbered(self.id), ReadBy::Leader, LineForm::Block)?;
            return Ok(if self.is_traced { LineCommand::Traced(Box::new(command)) } else { command });
        };
        let location = if line == 0 { "the first line".to_string() } else { format!("line {line} after TXN") };
        Err(Error::new(code, format!("nothing was done, because {location} is refused: {message}")))
    }
}

/// Reads the rest of a line after `IF`.
fn parse_condition(mut rest: &[u8]) -> Result<Condition, Error> {
    let (expected, Some(key), None) = (take_expected(&mut rest)?, take_word(&mut rest)?, take_word(&mut rest)?) else {
        return Err(bad_arguments(
            "a condition in a transaction ends with one key: IF ABSENT key, IF VALUE \"old\" key",
        ));
    };
    // A key with an unnoticed tab is absent, so `IF ABSENT` would let every write through.
    if !key.quoted && key.bytes.iter().any(u8::is_ascii_whitespace) {
        let key = shown(&key.bytes);
        return Err(bad_arguments(format!(
            "the key {key} has white space; remove it, or write the key in double quotes"
        )));
    }
    let condition = Condition { key: key.bytes, expected };
    api::check_condition(&condition).map(|()| condition)
}

/// An operation is written as it is outside a transaction.
fn parse_action(line: &[u8]) -> Result<Action, Error> {
    let action = match parse_line(line)? {
        LineCommand::Request { request, read_by: ReadBy::Leader, form: LineForm::Plain } => match request {
            Request::Write(operation) => Some(operation.into()),
            Request::Get { key, .. } => Some(Action::Get { key }),
            Request::Transaction(single) if single.conditions.is_empty() => single.then.first().cloned(),
            _ => None,
        },
        LineCommand::ListAll { prefix, after, limit, read_by: ReadBy::Leader } => {
            Some(Action::Scan(Selection { prefix, after, limit, ..Selection::default() }.scan(ScanContent::Keys)))
        }
        LineCommand::Scan { scan: PagedScan { scan, revision: None }, read_by: ReadBy::Leader } => {
            Some(Action::Scan(scan))
        }
        _ => None,
    };
    action.ok_or_else(|| {
        bad_arguments("a transaction takes IF, ELSE, PUT, DELETE, ADD, GET, LIST, SCAN and COUNT, without ANY, AT or @")
    })
}
