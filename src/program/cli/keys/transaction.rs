//! `raftkv txn`: runs one transaction from standard input. It reads the whole input before it sends anything.

use std::io::{self, IsTerminal};

use clap::Args;
use raftkv_api::{Error, ErrorCode};
use raftkv_wire::{LineCommand, LineForm, LineReader};

use super::etcdctl_blocks::{self, EtcdctlBlocks};
use super::single;
use super::trace::TraceArgs;
use super::write_args::OnceArgs;
use crate::Exit;
use crate::arguments::client::ServerArgs;
use crate::input::lines::{Lines, Next, Wait};
use crate::input::typed_lines::{Discard, TypedLines};
use crate::output::{emit, emit_json, print_error};
use crate::prompt::secrets::{LineContext, masked_message};
use raftkv_args::invisible::Invisible;

/// Runs the transaction on standard input: conditions, operations, ELSE, other operations
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  echo 'IF VALUE \"open\" order/17
        PUT order/17 paid
        ADD revenue 250
        ELSE
        GET order/17' | raftkv txn

The command prints the word committed or unmet, then one line for each operation, and then END. If the input begins \
with TXN, it must end with COMMIT. Use this form in files, so that a truncated file changes nothing. raftkv manual \
keys has all conditions and operations.

Exit status: 0 committed or ended by ABORT, 6 unmet, 1 refused, 3 unreachable, 4 outcome unknown.")]
pub struct TransactionArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    trace: TraceArgs,
    #[command(flatten)]
    once: OnceArgs,
}

pub fn run(args: &TransactionArgs) -> Exit {
    if io::stdin().is_terminal() {
        print_error("reading from the terminal; write the lines of the transaction, and end with Ctrl-D");
    }
    let request = match read_input() {
        Ok(LineCommand::Request { request, .. }) => Ok(args.once.number(request)),
        Ok(LineCommand::Traced(_)) => {
            Err(raftkv_client::Error::Refused(wrong("nothing was done; use --trace in place of TRACE")))
        }
        Ok(_) if args.server.answers.json => return emit_json(&serde_json::json!({ "aborted": true })),
        Ok(_) => return emit(b"aborted\n"),
        Err(error) => Err(raftkv_client::Error::Refused(error)),
    };
    let (exit, deleted) = single::write_and_note_deletes(&args.server, args.trace, request, LineForm::Block, |_| false);
    if let Some(deleted) = deleted {
        deleted.warn_about_dropped_values(&args.server.client());
    }
    exit
}

fn wrong(message: impl Into<String>) -> Error {
    Error::new(ErrorCode::BadArguments, message)
}

/// Returns the request, or [`LineCommand::Aborted`].
fn read_input() -> Result<LineCommand, Error> {
    let unreadable = |error: io::Error| wrong(format!("standard input can't be read: {error}"));
    let mut lines = Lines::from_reader(TypedLines::new(io::stdin(), Discard::UntilEnd)).map_err(unreadable)?;
    let mut text = TransactionText::default();
    let mut blocks = EtcdctlBlocks::default();
    loop {
        let next = lines.next(Wait::ForLine).map_err(|error| wrong(format!("{error}; nothing was done")))?;
        if let Next::Line(line) = &next {
            blocks.take(line);
        }
        let taken = match next {
            Next::Line(line) if !line.trim_ascii().is_empty() => text.take_numbered(lines.number(), &line),
            Next::Line(_) | Next::Nothing => Ok(()),
            Next::Fault(error) => return Err(error),
            Next::End => break,
        };
        let at_line =
            |Error { code, message }| Error::new(code, format!("line {}: {message}; nothing was done", lines.number()));
        taken.map_err(at_line)?;
    }
    blocks.check()?;
    text.finish()
}

#[derive(Default)]
struct TransactionText {
    reader: LineReader,
    /// The text has no line `TXN`, so its end commits it.
    is_bare: bool,
    ended: Option<LineCommand>,
}

impl TransactionText {
    /// Like [`TransactionText::take`], and names an invisible character, a misplaced option or a comparison of etcdctl.
    fn take_numbered(&mut self, number: u64, line: &[u8]) -> Result<(), Error> {
        if let Some(advice) = etcdctl_blocks::about_comparison(line) {
            return Err(Error::new(ErrorCode::UnknownCommand, advice));
        }
        raftkv_wire::check_options(line)?;
        let masked = |error: Error| Error::new(error.code, masked_message(line, LineContext::InTransaction, &error));
        let taken = self.take(line).map_err(masked);
        let Some(invisible) = Invisible::in_line(number, line) else { return taken };
        taken.map_err(|error| invisible.add_to(error))?;
        invisible.warn_once();
        Ok(())
    }

    fn take(&mut self, line: &[u8]) -> Result<(), Error> {
        if self.ended.is_some() {
            return Err(wrong("a line follows the end of the transaction; raftkv client runs several commands"));
        }
        let is_first = !self.reader.is_in_transaction();
        let mut command = self.reader.read(line);
        if is_first && !self.reader.is_in_transaction() {
            self.is_bare = true;
            // The reader has refused a first condition, and would hold back the writes.
            self.reader = LineReader::default();
            command = self.reader.read(b"TXN").and_then(|_| self.reader.read(line));
        }
        match command? {
            LineCommand::Quit => return Err(wrong("QUIT is no operation; end the transaction with COMMIT or ABORT")),
            command => self.ended = (!self.reader.is_in_transaction()).then_some(command),
        }
        self.reader.new_refusal().cloned().map_or(Ok(()), Err)
    }

    fn finish(mut self) -> Result<LineCommand, Error> {
        if self.is_bare && self.ended.is_none() {
            return self.reader.read(b"COMMIT");
        }
        self.reader.finish()?;
        self.ended.ok_or_else(|| wrong("standard input is empty; write the transaction there: raftkv txn < FILE"))
    }
}
