//! Gives an import its writes. A thread of its own reads ahead, while the import waits for the cluster.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::time::Duration;
use std::vec::IntoIter;

use bytes::Bytes;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use raftkv_api::Error;
use raftkv_base::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use raftkv_client::Error::Refused;

use super::cut::TextShape;
use super::reader::{Reader, Rules};
use super::write::KeyWrite;
use super::{ImportError, wrong};
use crate::input::lines;
use crate::input::lines::{Ending, Lines, Wait};
use crate::input::typed_lines::{Discard, TypedLines};
use raftkv_args::invisible::Invisible;

/// Longest command or object: the largest key and value with every byte as `\u00XX`, and headroom for other fields.
pub const RECORD_BYTES_MAX: usize = 6 * (KEY_BYTES_MAX + VALUE_BYTES_MAX) + 64 * 1024;
/// The thread passes on its writes when they have this size, or when no other line is ready.
const BATCH_BYTES: usize = 64 * 1024;
/// Most batches that wait for the import.
const BATCHES_MAX: usize = 16;

/// The position of a write in the input.
#[derive(Clone, Copy, Debug)]
pub struct InputPosition {
    pub line: u64,
    /// After this write, `--skip` may leave out so many lines. An array can be read only from its start.
    pub skip: u64,
}

pub struct Put {
    pub position: InputPosition,
    pub write: KeyWrite,
    /// The input ends with this value, and may have been cut within it.
    pub may_be_cut: bool,
}

pub enum Next {
    Put(Put),
    /// No write has arrived yet.
    Nothing,
    End,
}

/// Why an import reads its input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pass {
    /// Only a write that may be cut leaves the reading thread. That thread frees the others faster than another thread would.
    Check,
    Store,
}

/// The writes of an input, in their order.
pub struct Records {
    batches: Receiver<Batch>,
    puts: IntoIter<Put>,
    /// The end of the input, or an error, if one of them follows after `puts`.
    end: Option<Result<(), ImportError>>,
    bytes_read: u64,
}

/// Consecutive writes.
struct Batch {
    puts: Vec<Put>,
    /// The end of the input, or an error after which the thread reads no further.
    end: Option<Result<(), ImportError>>,
    bytes_read: u64,
}

impl Records {
    pub fn new(input: File, rules: Rules, pass: Pass) -> io::Result<Records> {
        let shape = if input.is_terminal() { TextShape::typed() } else { TextShape::default() };
        let lines = Lines::in_parts(RECORD_BYTES_MAX, TypedLines::new(input, Discard::UntilEnd))?;
        let (to_import, batches) = bounded(BATCHES_MAX);
        let read_ahead = move || {
            let mut input = Input { lines, pass, to_import, puts: Vec::new(), bytes: 0, invisible: None };
            let end = Reader::new(&mut input, rules, shape).read().map_err(|stop| input.with_invisible(stop));
            // The import may have ended already.
            let _ = input.send(Some(end));
        };
        std::thread::Builder::new().name("records".to_string()).spawn(read_ahead)?;
        Ok(Records { batches, puts: Vec::new().into_iter(), end: None, bytes_read: 0 })
    }

    /// How much of the input was read for the lines so far.
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Returns the next write, and waits for it for `wait` at most. Don't call this after the end, or after an error.
    pub fn next(&mut self, wait: Duration) -> Result<Next, ImportError> {
        if self.puts.as_slice().is_empty() && self.end.is_none() {
            match self.batches.recv_timeout(wait) {
                Ok(Batch { puts, end, bytes_read }) => {
                    (self.puts, self.end, self.bytes_read) = (puts.into_iter(), end, bytes_read);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => panic!("the thread that reads the lines has failed"),
            }
        }
        if let Some(put) = self.puts.next() {
            return Ok(Next::Put(put));
        }
        self.end.take().map_or(Ok(Next::Nothing), |end| end.map(|()| Next::End))
    }
}

/// The reading thread's side: lines come in, and writes go out.
pub struct Input {
    lines: Lines,
    pass: Pass,
    to_import: Sender<Batch>,
    puts: Vec<Put>,
    /// The size of the writes since the last batch.
    bytes: usize,
    /// Of the last line that had such a character.
    invisible: Option<Invisible>,
}

impl Input {
    /// The next line, or the next part of a long line. No write waits for more input.
    pub fn next_part(&mut self) -> Result<Option<Bytes>, ImportError> {
        let mut wait = Wait::No;
        loop {
            match self.lines.next(wait)? {
                lines::Next::Line(line) => {
                    self.invisible = Invisible::in_line(self.line(), &line).or(self.invisible);
                    return Ok(Some(line));
                }
                lines::Next::End => return Ok(None),
                lines::Next::Fault(error) => return Err(self.stop(error)),
                lines::Next::Nothing => {
                    self.send(None)?;
                    wait = Wait::ForLine;
                }
            }
        }
    }

    /// The number of the current line.
    pub fn line(&self) -> u64 {
        self.lines.number()
    }

    /// The input after the current part.
    pub fn ending(&self) -> Ending {
        self.lines.ending()
    }

    pub fn stop(&self, error: Error) -> ImportError {
        ImportError::at(self.line(), error)
    }

    pub fn refuse<T>(&self, why: impl Into<String>) -> Result<T, ImportError> {
        Err(self.stop(wrong(why)))
    }

    /// Refuses a text that lacks its end.
    pub fn refuse_cut<T>(&self, why: impl Into<String>) -> Result<T, ImportError> {
        Err(ImportError::cut(self.line(), why))
    }

    /// An invisible character in the command or object that begins on `line`.
    fn invisible_from(&self, line: u64) -> Option<Invisible> {
        self.invisible.filter(|invisible| invisible.line >= line)
    }

    fn with_invisible(&self, stop: ImportError) -> ImportError {
        match (stop.line.and_then(|line| self.invisible_from(line)), stop.error) {
            (Some(invisible), Refused(error)) => ImportError { error: Refused(invisible.add_to(error)), ..stop },
            (_, error) => ImportError { error, ..stop },
        }
    }

    pub fn push(&mut self, put: Put) -> Result<(), ImportError> {
        if let Some(invisible) = self.invisible_from(put.position.line) {
            invisible.warn_once();
        }
        self.bytes += put.write.cost_bytes();
        if self.pass == Pass::Store || put.may_be_cut {
            self.puts.push(put);
        }
        if self.bytes >= BATCH_BYTES { self.send(None) } else { Ok(()) }
    }

    fn send(&mut self, end: Option<Result<(), ImportError>>) -> Result<(), ImportError> {
        if self.bytes == 0 && end.is_none() {
            return Ok(());
        }
        self.bytes = 0;
        let batch = Batch { puts: std::mem::take(&mut self.puts), end, bytes_read: self.lines.bytes_read() };
        self.to_import.send(batch).map_err(|_| ImportError::without_line(raftkv_client::Error::Interrupted))
    }
}
