//! Reads a series of lines, and collects those between `TXN` and `COMMIT`. Pure. A node and the prompt share it.
//!
//! | state | line | next state | answer |
//! |---|---|---|---|
//! | outside | `TXN` | open | none |
//! | outside | a faulty `TXN` | refused | none |
//! | outside | a blocking line (`blocking.rs`), such as a refused condition or `BEGIN` | blocked | an error |
//! | blocked | a write | blocked | an error |
//! | blocked | `TXN` | refused | none |
//! | blocked | `COMMIT` | outside | an error |
//! | blocked | `ABORT` | outside | `aborted` |
//! | blocked | any other | blocked | the same as outside |
//! | open | a condition, an operation, `ELSE` | open | none |
//! | open | `COMMIT` | outside | the result of the transaction |
//! | refused | `COMMIT` | outside | the error of the first faulty line |
//! | open, refused | `ABORT` | outside | `aborted` |
//! | open, refused | `QUIT`, or the end of the input | | an error |
//! | open, refused | any other | refused | none |
//!
//! So a transaction gets exactly one reply, and none of its lines ever runs alone. In the state blocked, each line gets its reply,
//! because the client has begun no transaction, and may wait for that reply.
//!
//! The choice of another database outlasts transactions. So after a refused `SELECT`, only `ABORT` in the state blocked leads outside.

use std::mem::{replace, take};

use raftkv_api as api;
use raftkv_api::{Action, Condition, Error, PagedScan, ReadBy, Request, ScanContent, Transaction, WriteId};

use super::blocking::{blocking_fault, means_to_begin, selects_other_database};
use super::commands::{LineCommand, checked, parse_line};
use super::encoding::without_mark;
use super::front::take_expected;
use super::ranges::Selection;
use super::replies::LineForm;
use super::words::{shown, take_verb};
use raftkv_api::quoting::{bad_arguments, take_word};

const BLOCKED: &str = "later writes are refused too; to go on, send ABORT";

#[derive(Debug, Default)]
pub struct LineReader {
    state: ReaderState,
    /// A refused `SELECT` has named another database.
    has_refused_select: bool,
}

#[derive(Debug, Default)]
enum ReaderState {
    #[default]
    Outside,
    /// A line was refused, and the writes after it must not run without it.
    Blocked,
    /// The transaction is open or refused.
    InTransaction(Box<OpenTransaction>),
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
        match &mut self.state {
            ReaderState::Blocked if is("ABORT") => {
                *self = LineReader::default();
                Ok(LineCommand::Aborted)
            }
            ReaderState::InTransaction(_) if is("ABORT") => {
                self.end_transaction();
                Ok(LineCommand::Aborted)
            }
            ReaderState::Blocked | ReaderState::InTransaction(_) if is("COMMIT") => match self.end_transaction() {
                ReaderState::InTransaction(open) => open.commit(),
                _ => Err(bad_arguments("nothing was done, because a transaction must begin with the word TXN")),
            },
            ReaderState::Outside => self.read_outside(line),
            ReaderState::Blocked => self.read_blocked(line),
            ReaderState::InTransaction(_) if is("QUIT") => Ok(LineCommand::Quit),
            ReaderState::InTransaction(open) => {
                open.lines += 1;
                if open.refusal.is_none() {
                    open.refusal = open.add(line).err().map(|error| (open.lines, error));
                }
                Ok(LineCommand::Empty)
            }
        }
    }

    /// Returns the state so far.
    fn end_transaction(&mut self) -> ReaderState {
        let next = if self.has_refused_select { ReaderState::Blocked } else { ReaderState::Outside };
        replace(&mut self.state, next)
    }

    fn read_outside(&mut self, line: &[u8]) -> Result<LineCommand, Error> {
        let parsed = parse_line(line);
        let is_traced = matches!(parsed, Ok(LineCommand::Traced(_)));
        let (id, refusal) = match parsed {
            Ok(LineCommand::Begin { id }) => (id, None),
            Ok(LineCommand::Traced(command)) => match *command {
                LineCommand::Begin { id } => (id, None),
                _ => return Ok(LineCommand::Traced(command)),
            },
            Err(error) if means_to_begin(line) => (None, Some((0, error))),
            Err(error) => return Err(self.refuse_outside(line, error)),
            other => return other,
        };
        let open = OpenTransaction { id, refusal, is_traced, ..OpenTransaction::default() };
        self.state = ReaderState::InTransaction(Box::new(open));
        Ok(LineCommand::Begin { id })
    }

    fn read_blocked(&mut self, line: &[u8]) -> Result<LineCommand, Error> {
        let refusal = || bad_arguments(format!("this write may depend on an earlier line that was refused; {BLOCKED}"));
        let command = self.read_outside(line)?;
        if let ReaderState::InTransaction(open) = &mut self.state {
            open.refusal = Some((0, refusal()));
        }
        if command.is_write() { Err(refusal()) } else { Ok(command) }
    }

    /// Takes a `line` outside a transaction that is refused with `error`. Returns the error, which says so if later writes are blocked.
    pub fn refuse_outside(&mut self, line: &[u8], error: Error) -> Error {
        let Some(fault) = blocking_fault(line, &error) else { return error };
        self.block_writes();
        self.has_refused_select |= selects_other_database(line);
        Error::new(error.code, format!("{fault}; {BLOCKED}"))
    }

    /// Call this for a blocking line that the reader does not get. No write then runs up to `COMMIT` or `ABORT`.
    pub fn block_writes(&mut self) {
        self.state = ReaderState::Blocked;
    }

    /// A line was lost. An open transaction must not run without it. Returns the first error of that transaction.
    pub fn discard_line(&mut self) -> Option<&Error> {
        self.refuse_line(bad_arguments("the line was discarded"))
    }

    /// Like [`LineReader::discard_line`], for a line that the caller has refused with `error`.
    pub fn refuse_line(&mut self, error: Error) -> Option<&Error> {
        let ReaderState::InTransaction(open) = &mut self.state else { return None };
        open.lines += 1;
        Some(&open.refusal.get_or_insert((open.lines, error)).1)
    }

    /// Whether the next line stands alone, and a valid command on it leaves the reader as it is.
    pub fn is_between_commands(&self) -> bool {
        matches!(self.state, ReaderState::Outside)
    }

    pub fn is_in_transaction(&self) -> bool {
        self.transaction().is_some()
    }

    fn transaction(&self) -> Option<&OpenTransaction> {
        if let ReaderState::InTransaction(open) = &self.state { Some(open) } else { None }
    }

    /// The error of the line that was read last, if that line has spoiled the open transaction.
    pub fn new_refusal(&self) -> Option<&Error> {
        let open = self.transaction()?;
        open.refusal.as_ref().filter(|(line, _)| *line == open.lines).map(|(_, error)| error)
    }

    /// No further line follows. Returns the error for an open transaction, and drops the transaction.
    pub fn finish(&mut self) -> Result<(), Error> {
        let ReaderState::InTransaction(open) = take(&mut self.state) else { return Ok(()) };
        open.commit()?;
        Err(bad_arguments("the transaction has no COMMIT; nothing was done; end it with a line COMMIT"))
    }

    /// The memory of the open transaction. Its lists may have twice the capacity that they need.
    pub fn held_bytes(&self) -> usize {
        self.transaction().map_or(0, |open| open.cost_bytes + 2 * open.transaction.parts() * size_of::<Action>())
    }
}

impl OpenTransaction {
    fn add(&mut self, line: &[u8]) -> Result<(), Error> {
        // People indent the lines of a transaction, also with tabs.
        let line = line.trim_ascii_start();
        let mut rest = line;
        let Some(verb) = take_verb(&mut rest) else { return Ok(()) };
        if line.trim_ascii_end().eq_ignore_ascii_case(b"ELSE") {
            if replace(&mut self.is_after_else, true) {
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

/// Whether the line is a valid condition in a transaction.
pub(super) fn is_condition(mut line: &[u8]) -> bool {
    take_verb(&mut line).is_some_and(|verb| verb.eq_ignore_ascii_case(b"IF")) && parse_condition(line).is_ok()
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
