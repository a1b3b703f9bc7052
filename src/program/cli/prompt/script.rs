//! `raftkv client` when its input is not a terminal, but a file or a program that writes commands.
//!
//! Lines take effect in their order, and so do retries. The answers have the same order. Waiting for the answer to each
//! line would cost a round trip and an fsync for each line. So this module sends the lines that are ready together:
//!
//! | consecutive lines | are sent as | if a node refuses |
//! |---|---|---|
//! | `PUT`, `DELETE` | one list of writes, which takes effect as a whole or not at all | the list is sent again |
//! | writes of other kinds, and a few `PUT` or `DELETE` among them | one write group, which a node accepts as a whole or not at all | the group is sent again: see [`ScriptWriter`] |
//! | reads | single reads, without waiting | the refused read and all later ones are sent again |
//! | all others | single requests | as at the prompt |
//!
//! No line waits for more input. A program may write one line, and read the answer before it writes the next line.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::ops::ControlFlow;

use bytes::Bytes;
use raftkv_api as api;
use raftkv_api::{ErrorCode, Handling, Operation, Outcome, PagedScan, ReadBy, Request};
use raftkv_base::limits::{PAGE_KEYS_DEFAULT, WRITES_MAX};
use raftkv_client::{Error, ScriptWriter};
use raftkv_wire::{LineCommand, LineForm};

use super::interpreter::{Command, Flow, Printer, PromptInterpreter};
use super::secrets::{LineContext, masked_message};
use crate::Exit;
use crate::input::lines::{Ending, Lines, Next, Wait};
use crate::keys::batched_writes::BatchedWrites;
use crate::keys::export::marks::{END_MISSING, ExportPosition};
use crate::output::print_error;
use crate::tips;
use raftkv_args::invisible::Invisible;

/// Most reads in progress, and the most memory of their requests. These few requests always fit the buffers of the
/// connection, even while the node waits for this program to read its answers.
const READS_MAX: usize = 256;
const READS_BYTES_MAX: usize = 64 * 1024;
/// Among other writes, this many consecutive `PUT` and `DELETE` are worth the round trip for a list of their own.
const LIST_WRITES_MIN: usize = 32;

/// The reaction to a line with an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    Continue,
    /// The script ends, and no later line takes effect.
    Stop,
}

/// Runs all lines up to the end of the input, or up to `QUIT`.
pub fn run(
    interpreter: &mut PromptInterpreter,
    mut lines: Lines,
    out: &mut dyn Write,
    on_error: OnError,
) -> io::Result<()> {
    let mut script = Script {
        interpreter,
        out,
        group: Group::new(on_error),
        writes: BatchedWrites::new(),
        writer: ScriptWriter::default(),
        reads_max: READS_MAX,
        refusal: None,
    };
    let mut export_position = ExportPosition::Outside;
    loop {
        let wait = if script.group.items.is_empty() { Wait::ForLine } else { Wait::No };
        let next = match lines.next(wait) {
            Ok(next) => refuse_cut_export(next, lines.ending(), &mut export_position),
            Err(error) => {
                script.run_group()?;
                return Err(error);
            }
        };
        let (is_line, is_last) = (matches!(next, Next::Line(_)), matches!(next, Next::End | Next::Fault(_)));
        let flow = match next {
            Next::Line(line) => {
                let command = script.parse(lines.number(), &line);
                script.take(lines.number(), command)?
            }
            Next::Fault(error) => script.take(lines.number(), Command::Wrong(error))?,
            Next::End => script.take(lines.number(), Command::Leave)?,
            Next::Nothing => Flow::Continue,
        };
        if !is_line {
            script.run_group()?;
        }
        if on_error == OnError::Stop && script.interpreter.printer.worst != Exit::Done {
            script.interpreter.warn_about_dropped_values();
            print_error(&format!("stopped at line {}; no line after it was run", lines.number()));
            return Ok(());
        }
        if is_last || flow == Flow::Leave {
            return Ok(());
        }
    }
}

/// Turns the cut line of an export, or its missing end, into a fault of the input.
fn refuse_cut_export(next: Next, ending: Ending, position: &mut ExportPosition) -> Next {
    if let Next::Line(line) = &next {
        *position = position.after(line, ending);
    }
    match (&next, *position) {
        (_, ExportPosition::AtCut) | (Next::End, ExportPosition::Inside) => {
            Next::Fault(api::Error::new(ErrorCode::BadArguments, END_MISSING))
        }
        _ => next,
    }
}

struct Script<'a> {
    interpreter: &'a mut PromptInterpreter,
    out: &'a mut dyn Write,
    group: Group,
    writes: BatchedWrites,
    writer: ScriptWriter,
    /// Most reads in progress. A node answers the reads after a refused or incomplete one in vain, so their number adapts.
    reads_max: usize,
    /// The message about the faulty line of the open transaction, and its masked form.
    refusal: Option<(String, String)>,
}

/// Consecutive lines that are sent together.
struct Group {
    items: VecDeque<Item>,
    /// `None`: the group holds no request yet.
    kind: Option<BatchKind>,
    bytes: usize,
    items_max: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BatchKind {
    Writes,
    /// One group has only reads for the leader, or only reads for any node. Otherwise an earlier line could show a
    /// newer state than a later line.
    Reads(ReadBy),
}

/// A line that waits for its answer.
struct Item {
    line: u64,
    asked: PendingLine,
}

enum PendingLine {
    /// A read or a write with one answer.
    Request(Request, LineForm),
    Scan(PagedScan),
    List {
        prefix: Bytes,
        after: Option<Bytes>,
        limit: Option<usize>,
    },
    /// No request: the line has an error.
    Wrong(api::Error),
}

impl Script<'_> {
    /// Reads a line. No error repeats the line's words.
    fn parse(&mut self, number: u64, line: &[u8]) -> Command {
        let reader = &mut self.interpreter.reader;
        let context = if reader.is_in_transaction() { LineContext::InTransaction } else { LineContext::Alone };
        let mut command = Command::read(line, reader);
        let mut invisible = Invisible::in_line(number, line);
        if let Some(error) = reader.new_refusal() {
            self.refusal = Some((error.message.clone(), masked_message(line, context, error)));
            let cause = invisible.take().map_or(String::new(), |found| format!("; {}", found.with_column("it")));
            print_error(&format!("line {number}: this line is refused, so its transaction will not run{cause}"));
        }
        match &mut command {
            Command::Wrong(error) if context == LineContext::Alone => {
                error.message = masked_message(line, context, error);
                tips::prompt::improve(error, line);
            }
            Command::Wrong(error) => self.mask_refusal(error),
            _ => {}
        }
        match (invisible, command) {
            (Some(invisible), Command::Wrong(error)) => Command::Wrong(invisible.add_to(error)),
            (Some(invisible), command) => {
                invisible.warn_once();
                command
            }
            (None, command) => command,
        }
    }

    /// The error at the end of a transaction contains the error of its faulty line.
    fn mask_refusal(&mut self, error: &mut api::Error) {
        if let Some((message, masked)) = self.refusal.take() {
            error.message = error.message.replace(&message, &masked);
        }
    }

    /// Adds a line to the group. A command that can't be in a group runs at once.
    fn take(&mut self, line: u64, command: Command) -> io::Result<Flow> {
        let (kind, bytes, asked) = match command {
            Command::Line(LineCommand::Empty) => return Ok(Flow::Continue),
            Command::Line(LineCommand::Request { request, form, .. }) if request.is_write() => {
                let bytes = match &request {
                    Request::Write(operation) => operation.cost_bytes(),
                    other => other.describe().memory_bytes(),
                };
                (Some(BatchKind::Writes), bytes, PendingLine::Request(request, form))
            }
            Command::Line(LineCommand::Request { request, read_by, form })
                if matches!(request.describe().handling, Handling::Read | Handling::TimedRead)
                    && !matches!(request, Request::Login(_)) =>
            {
                (
                    Some(BatchKind::Reads(read_by)),
                    request.describe().memory_bytes(),
                    PendingLine::Request(request, form),
                )
            }
            Command::Line(LineCommand::Scan { scan, read_by }) => {
                (Some(BatchKind::Reads(read_by)), scan.request().describe().memory_bytes(), PendingLine::Scan(scan))
            }
            Command::Line(LineCommand::ListAll { prefix, after, limit, read_by }) => {
                let bytes = prefix.len() + after.as_ref().map_or(0, Bytes::len);
                (Some(BatchKind::Reads(read_by)), bytes, PendingLine::List { prefix, after, limit })
            }
            Command::Wrong(error) => (None, 0, PendingLine::Wrong(error)),
            other => {
                self.run_group()?;
                self.interpreter.printer.line = Some(line);
                if matches!(other, Command::Leave)
                    && let Err(mut error) = self.interpreter.reader.finish()
                {
                    self.mask_refusal(&mut error);
                    self.interpreter.printer.fail(&Error::Refused(error), self.out)?;
                }
                return self.interpreter.run(other, self.out);
            }
        };
        if !self.group.has_capacity(kind, bytes, &self.writes) {
            self.run_group()?;
        }
        self.group.push(Item { line, asked }, kind, bytes);
        if !self.group.has_capacity(None, 0, &self.writes) {
            self.run_group()?;
        }
        Ok(Flow::Continue)
    }

    /// Sends the requests of the group, and prints all answers.
    fn run_group(&mut self) -> io::Result<()> {
        match self.group.kind {
            Some(BatchKind::Writes) => self.write()?,
            Some(BatchKind::Reads(read_by)) => {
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
        let writes: Vec<Request> = self.group.items.iter().filter_map(Item::request).collect();
        let PromptInterpreter { client, printer, .. } = &mut *self.interpreter;
        let mut rest = &writes[..];
        while !rest.is_empty() {
            let list: Vec<Operation> = rest.iter().map_while(operation_of).cloned().collect();
            if list.len() >= LIST_WRITES_MIN.min(rest.len()) {
                self.writes.send(client, &list, |answer| self.group.answer(answer, printer, self.out))?;
                rest = &rest[list.len()..];
                continue;
            }
            let is_list = |run: &[Request]| run.iter().all(|write| operation_of(write).is_some());
            let before_list = rest.windows(LIST_WRITES_MIN).position(is_list).unwrap_or(rest.len());
            let answers = self.writer.send(client, &rest[..before_list]);
            rest = &rest[answers.len()..];
            answers.into_iter().try_for_each(|answer| self.group.answer(answer, printer, self.out))?;
        }
        Ok(())
    }

    fn read(&mut self) -> io::Result<()> {
        loop {
            let reads: Vec<Request> = self.group.items.iter().filter_map(Item::request).take(self.reads_max).collect();
            let Some(first) = reads.first() else { return Ok(()) };
            let mut taken = Ok(None);
            let PromptInterpreter { client, printer, .. } = &mut *self.interpreter;
            let count = match reads.len() {
                1 => 0,
                _ => client.read_each(&reads, |outcome| {
                    taken = self.group.answer_read(Ok(outcome), printer, self.out);
                    if matches!(taken, Ok(None)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                }),
            };
            if count == 0 {
                // A single call retries.
                taken = self.group.answer_read(client.call(first), printer, self.out);
            }
            self.reads_max = if count.max(1) == reads.len() { (self.reads_max * 2).min(READS_MAX) } else { 1 };
            match taken? {
                Some(RemainingPages::List { prefix, after, limit }) => {
                    self.interpreter.list(prefix, after, limit, self.out)?
                }
                Some(RemainingPages::Scan(scan)) => self.interpreter.scan(scan, self.out)?,
                None => {}
            }
        }
    }
}

fn operation_of(write: &Request) -> Option<&Operation> {
    if let Request::Write(operation) = write { Some(operation) } else { None }
}

/// The part of a read that its first page leaves open.
enum RemainingPages {
    /// All pages, because they must show one revision.
    List { prefix: Bytes, after: Option<Bytes>, limit: Option<usize> },
    /// All pages, because the later pages decide how the first one is printed.
    Scan(PagedScan),
}

impl Group {
    fn new(on_error: OnError) -> Group {
        let items_max = if on_error == OnError::Stop { 1 } else { WRITES_MAX };
        Group { items: VecDeque::new(), kind: None, bytes: 0, items_max }
    }

    fn has_capacity(&self, kind: Option<BatchKind>, bytes: usize, writes: &BatchedWrites) -> bool {
        let (items_max, bytes_max) = match self.kind.or(kind) {
            Some(BatchKind::Reads(_)) => (READS_MAX.min(self.items_max), READS_BYTES_MAX),
            Some(BatchKind::Writes) | None => (self.items_max, writes.bytes_max()),
        };
        let fits = self.bytes == 0 || self.bytes + bytes <= bytes_max;
        let is_alike = self.kind.is_none() || kind.is_none() || self.kind == kind;
        self.items.len() < items_max && fits && is_alike
    }

    fn push(&mut self, item: Item, kind: Option<BatchKind>, bytes: usize) {
        self.items.push_back(item);
        self.kind = self.kind.or(kind);
        self.bytes += bytes;
    }

    /// Prints the errors of the lines before the next request.
    fn answer_wrong(&mut self, printer: &mut Printer, out: &mut dyn Write) -> io::Result<()> {
        while let Some(Item { line, asked: PendingLine::Wrong(error) }) =
            self.items.pop_front_if(|item| item.is_wrong())
        {
            printer.line = Some(line);
            printer.fail(&Error::Refused(error), out)?;
        }
        Ok(())
    }

    /// Prints the answer to the next request.
    fn answer(&mut self, answer: Result<Outcome, Error>, printer: &mut Printer, out: &mut dyn Write) -> io::Result<()> {
        self.answer_wrong(printer, out)?;
        let Item { line, asked } = self.items.pop_front().expect("each request has one answer");
        printer.line = Some(line);
        match asked {
            PendingLine::Request(request, form) => printer.reply_to(&request, form, answer, out),
            _ => printer.answer(answer, out),
        }
    }

    /// Like [`Group::answer`]. The caller reads and prints the returned rest.
    fn answer_read(
        &mut self,
        answer: Result<Outcome, Error>,
        printer: &mut Printer,
        out: &mut dyn Write,
    ) -> io::Result<Option<RemainingPages>> {
        self.answer_wrong(printer, out)?;
        let rest = answer.as_ref().ok().zip(self.items.front()).and_then(|(page, item)| item.rest_after(page));
        match rest {
            Some(_) => printer.line = self.items.pop_front().map(|item| item.line),
            None => self.answer(answer, printer, out)?,
        }
        Ok(rest)
    }
}

impl Item {
    fn is_wrong(&self) -> bool {
        matches!(self.asked, PendingLine::Wrong(_))
    }

    /// The rest of this read after its first `page`.
    fn rest_after(&self, page: &Outcome) -> Option<RemainingPages> {
        match (&self.asked, page) {
            (PendingLine::List { prefix, after, limit }, Outcome::Keys { keys, more: true, .. })
                if Some(keys.len()) != *limit =>
            {
                Some(RemainingPages::List { prefix: prefix.clone(), after: after.clone(), limit: *limit })
            }
            (PendingLine::Scan(scan), Outcome::Scanned { revision, page }) => {
                scan.rest(*revision, page).map(|_| RemainingPages::Scan(scan.clone()))
            }
            _ => None,
        }
    }

    /// Of a listing or a scan, the request asks for the first page.
    fn request(&self) -> Option<Request> {
        match &self.asked {
            PendingLine::Request(request, _) => Some(request.clone()),
            PendingLine::Scan(scan) => Some(scan.request()),
            PendingLine::List { prefix, after, limit } => {
                let limit = limit.unwrap_or(PAGE_KEYS_DEFAULT).min(PAGE_KEYS_DEFAULT);
                Some(Request::List { prefix: prefix.clone(), after: after.clone(), limit, revision: None })
            }
            PendingLine::Wrong(_) => None,
        }
    }
}
