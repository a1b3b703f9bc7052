//! `raftkv client` when its input is not a terminal, but a file or a program that writes commands.
//!
//! Lines take effect in their order, and so do retries. The answers have the same order. Waiting for the answer to each
//! line would cost a round trip and an fsync for each line. So this module sends the lines that are ready together:
//!
//! | consecutive lines | are sent as | if a node refuses |
//! |---|---|---|
//! | `PUT`, `DELETE` | one list of writes, which takes effect as a whole or not at all | the list is sent again |
//! | `GET`, `LIST` | single reads, without waiting | the refused read and all later ones are sent again |
//! | all others | single requests | as at the prompt |
//!
//! No line waits for more input. A program may write one line, and read the answer before it writes the next line.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::ops::ControlFlow;

use bytes::Bytes;
use raftkv_base::api::{Outcome, ReadBy, Request};
use raftkv_base::limits::{PAGE_KEYS_DEFAULT, WRITES_MAX};
use raftkv_base::{Operation, api};
use raftkv_client::Error;
use raftkv_wire::{LineCommand, LineForm};

use super::interpreter::{Command, Flow, Interpreter, Listing, Printer};
use crate::Exit;
use crate::input::lines::{Lines, Next, Wait};
use crate::keys::batched_writes::Writes;
use crate::output::complain;

/// Most reads in progress, and the most bytes of their requests. These few requests always fit the buffers of the
/// connection, even while the node waits for this program to read its answers.
const READS_MAX: usize = 256;
const READS_BYTES_MAX: usize = 32 * 1024;

/// What happens after a line with an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    GoOn,
    /// The script ends, and no later line takes effect.
    Stop,
}

/// Runs all lines up to the end of the input, or up to `QUIT`.
pub fn run(interpreter: &mut Interpreter, mut lines: Lines, out: &mut dyn Write, on_error: OnError) -> io::Result<()> {
    let mut script = Script { interpreter, out, group: Group::new(on_error), writes: Writes::new() };
    loop {
        let wait = if script.group.items.is_empty() { Wait::ForLine } else { Wait::No };
        let next = match lines.next(wait) {
            Ok(next) => next,
            Err(error) => {
                script.run_group()?;
                return Err(error);
            }
        };
        let (is_line, is_last) = (matches!(next, Next::Line(_)), matches!(next, Next::End | Next::Fault(_)));
        let flow = match next {
            Next::Line(line) => {
                let command = Command::read(&line, &mut script.interpreter.reader);
                if script.interpreter.reader.new_refusal().is_some() {
                    complain(&format!(
                        "line {}: this line is refused, so its transaction will not run",
                        lines.number()
                    ));
                }
                script.take(lines.number(), command)?
            }
            Next::Fault(error) => script.take(lines.number(), Command::Wrong(error))?,
            Next::End => script.take(lines.number(), Command::Leave)?,
            Next::Nothing => Flow::GoOn,
        };
        if !is_line {
            script.run_group()?;
        }
        if on_error == OnError::Stop && script.interpreter.printer.worst != Exit::Done {
            complain(&format!("stopped at line {}; no line after it was run", lines.number()));
            return Ok(());
        }
        if is_last || flow == Flow::Leave {
            return Ok(());
        }
    }
}

struct Script<'a> {
    interpreter: &'a mut Interpreter,
    out: &'a mut dyn Write,
    group: Group,
    writes: Writes,
}

/// Consecutive lines that are sent together.
struct Group {
    items: VecDeque<Item>,
    /// `None`: the group holds no request yet.
    kind: Option<Kind>,
    bytes: usize,
    items_max: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Writes,
    /// One group has only reads for the leader, or only reads for any node. Otherwise an earlier line could show a
    /// newer state than a later line.
    Reads(ReadBy),
}

/// A line that waits for its answer.
struct Item {
    line: u64,
    asked: Wanted,
}

enum Wanted {
    Write(Operation),
    Get {
        key: Bytes,
    },
    List {
        prefix: Bytes,
        after: Option<Bytes>,
        limit: Option<usize>,
    },
    /// No request: the line has an error.
    Wrong(api::Error),
}

impl Script<'_> {
    /// Adds a line to the group. A command that can't be in a group runs at once.
    fn take(&mut self, line: u64, command: Command) -> io::Result<Flow> {
        let (kind, bytes, asked) = match command {
            Command::Line(LineCommand::Empty) => return Ok(Flow::GoOn),
            Command::Line(LineCommand::Request { request: Request::Write(operation), .. }) => {
                (Some(Kind::Writes), operation.cost_bytes(), Wanted::Write(operation))
            }
            Command::Line(LineCommand::Request {
                request: Request::Get { key, .. },
                read_by,
                form: LineForm::Plain,
            }) => (Some(Kind::Reads(read_by)), key.len(), Wanted::Get { key }),
            Command::Line(LineCommand::ListAll { prefix, after, limit, read_by }) => {
                let bytes = prefix.len() + after.as_ref().map_or(0, Bytes::len);
                (Some(Kind::Reads(read_by)), bytes, Wanted::List { prefix, after, limit })
            }
            Command::Wrong(error) => (None, 0, Wanted::Wrong(error)),
            other => {
                self.run_group()?;
                self.interpreter.printer.line = Some(line);
                return self.interpreter.run(other, self.out);
            }
        };
        if !self.group.has_room(kind, bytes, &self.writes) {
            self.run_group()?;
        }
        self.group.push(Item { line, asked }, kind, bytes);
        if !self.group.has_room(None, 0, &self.writes) {
            self.run_group()?;
        }
        Ok(Flow::GoOn)
    }

    /// Sends the requests of the group, and prints all answers.
    fn run_group(&mut self) -> io::Result<()> {
        match self.group.kind {
            Some(Kind::Writes) => self.write()?,
            Some(Kind::Reads(read_by)) => {
                let before = self.interpreter.client.settings().read_by;
                if read_by == ReadBy::Any {
                    self.interpreter.client.set_read_by(ReadBy::Any);
                }
                let answered = self.read();
                self.interpreter.client.set_read_by(before);
                answered?;
            }
            None => {}
        }
        self.group.answer_wrong(&mut self.interpreter.printer, self.out)?;
        (self.group.kind, self.group.bytes) = (None, 0);
        self.out.flush()?;
        self.interpreter.maybe_tell_leader();
        Ok(())
    }

    fn write(&mut self) -> io::Result<()> {
        let operations: Vec<Operation> = self.group.items.iter().filter_map(Item::write).cloned().collect();
        let Interpreter { client, printer, .. } = &mut *self.interpreter;
        self.writes.send(client, &operations, |answer| self.group.answer(answer, printer, self.out))
    }

    fn read(&mut self) -> io::Result<()> {
        loop {
            let reads: Vec<Request> = self.group.items.iter().filter_map(Item::read).collect();
            let Some(first) = reads.first() else { return Ok(()) };
            let (mut printed, mut rest) = (Ok(()), None);
            let Interpreter { client, printer, .. } = &mut *self.interpreter;
            let taken = match reads.len() {
                1 => 0,
                _ => client.read_each(&reads, |outcome| {
                    rest = self.group.rest_after(&outcome);
                    printed = self.group.answer(Ok(outcome), printer, self.out);
                    if printed.is_ok() && rest.is_none() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                }),
            };
            printed?;
            if taken == 0 {
                // A single call retries.
                let answer = client.call(first);
                rest = answer.as_ref().ok().and_then(|outcome| self.group.rest_after(outcome));
                self.answer(answer)?;
            }
            if let Some(Rest { prefix, after, left }) = rest {
                self.interpreter.list(prefix, Some(after), left, Listing::Rest, self.out)?;
            }
        }
    }

    fn answer(&mut self, answer: Result<Outcome, Error>) -> io::Result<()> {
        self.group.answer(answer, &mut self.interpreter.printer, self.out)
    }
}

/// The later pages of a listing.
struct Rest {
    prefix: Bytes,
    after: Bytes,
    left: Option<usize>,
}

impl Group {
    fn new(on_error: OnError) -> Group {
        let items_max = if on_error == OnError::Stop { 1 } else { WRITES_MAX };
        Group { items: VecDeque::new(), kind: None, bytes: 0, items_max }
    }

    fn has_room(&self, kind: Option<Kind>, bytes: usize, writes: &Writes) -> bool {
        let (items_max, bytes_max) = match self.kind.or(kind) {
            Some(Kind::Reads(_)) => (READS_MAX.min(self.items_max), READS_BYTES_MAX),
            Some(Kind::Writes) | None => (self.items_max, writes.bytes_max()),
        };
        let fits = self.bytes == 0 || self.bytes + bytes <= bytes_max;
        let is_alike = self.kind.is_none() || kind.is_none() || self.kind == kind;
        self.items.len() < items_max && fits && is_alike
    }

    fn push(&mut self, item: Item, kind: Option<Kind>, bytes: usize) {
        self.items.push_back(item);
        self.kind = self.kind.or(kind);
        self.bytes += bytes;
    }

    /// Prints the errors of the lines before the next request.
    fn answer_wrong(&mut self, printer: &mut Printer, out: &mut dyn Write) -> io::Result<()> {
        while self.items.front().is_some_and(Item::is_wrong)
            && let Some(Item { line, asked: Wanted::Wrong(error) }) = self.items.pop_front()
        {
            printer.line = Some(line);
            printer.fail(&Error::Refused(error), out)?;
        }
        Ok(())
    }

    /// Prints the answer to the next request.
    fn answer(&mut self, answer: Result<Outcome, Error>, printer: &mut Printer, out: &mut dyn Write) -> io::Result<()> {
        self.answer_wrong(printer, out)?;
        printer.line = self.items.pop_front().map(|item| item.line);
        printer.answer(answer, out)
    }

    /// What is left of the next request, if it is a listing with more keys than its first `page`.
    fn rest_after(&self, page: &Outcome) -> Option<Rest> {
        let Outcome::Keys { keys, more: true, .. } = page else { return None };
        let asked = self.items.iter().map(|item| &item.asked).find(|asked| !matches!(asked, Wanted::Wrong(_)));
        let Some(Wanted::List { prefix, limit, .. }) = asked else { return None };
        let left = limit.map(|limit| limit.saturating_sub(keys.len()));
        let after = keys.last().filter(|_| left != Some(0))?.clone();
        Some(Rest { prefix: prefix.clone(), after, left })
    }
}

impl Item {
    fn is_wrong(&self) -> bool {
        matches!(self.asked, Wanted::Wrong(_))
    }

    fn write(&self) -> Option<&Operation> {
        match &self.asked {
            Wanted::Write(operation) => Some(operation),
            _ => None,
        }
    }

    /// The request for a read. Of a listing, it asks for the first page.
    fn read(&self) -> Option<Request> {
        match &self.asked {
            Wanted::Get { key } => Some(Request::Get { key: key.clone(), revision: None }),
            Wanted::List { prefix, after, limit } => {
                let limit = limit.unwrap_or(PAGE_KEYS_DEFAULT).min(PAGE_KEYS_DEFAULT);
                Some(Request::List { prefix: prefix.clone(), after: after.clone(), limit, revision: None })
            }
            _ => None,
        }
    }
}
