//! Records each operation and its answer as one line for `linearizability`. The driver's thread writes the lines as the
//! answers arrive: memory stays bounded, and a disk that stalls shows in the latencies.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::time::Instant;

use linearizability::{Operation, Outcome, Record};
use raftkv_api as api;

/// A request whose answer will be recorded.
#[derive(Clone, Debug)]
pub struct Asked {
    at: Instant,
    pub(crate) operation: Operation,
}

/// The content of an answer, and the store's revision in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    outcome: Outcome,
    pub(crate) revision: Option<u64>,
}

/// How an operation ended.
#[derive(Debug)]
pub enum End {
    Answered(Found),
    /// The operation had no effect, and never will have one.
    Failed,
    /// A write may have taken effect, or may still take effect later.
    Unknown,
}

/// Sees each operation of a run when it has ended.
pub trait Witness {
    fn record(&mut self, client: usize, asked: &Asked, end: End, now: Instant);
}

pub struct Recorder {
    out: BufWriter<File>,
    start: Instant,
    /// The first write error. `finish` returns it.
    error: Option<io::Error>,
}

impl Recorder {
    pub fn create(file: &str) -> io::Result<Recorder> {
        Ok(Recorder { out: BufWriter::new(File::create(file)?), start: Instant::now(), error: None })
    }

    /// `Err`: the file is incomplete.
    pub fn finish(mut self) -> io::Result<()> {
        self.error.take().map_or_else(|| self.out.flush(), Err)
    }
}

impl Witness for Recorder {
    fn record(&mut self, client: usize, asked: &Asked, end: End, now: Instant) {
        let since_start = |at: Instant| u64::try_from((at - self.start).as_nanos()).unwrap_or(u64::MAX);
        let completed_ns = Some(since_start(now));
        let (completed_ns, found) = match end {
            End::Answered(found) => (completed_ns, Some(found)),
            End::Unknown if asked.operation.is_write() => (None, None),
            End::Failed | End::Unknown => (completed_ns, None),
        };
        let record = Record {
            client: client as u64,
            invoked_ns: since_start(asked.at),
            completed_ns,
            operation: asked.operation.clone(),
            revision: found.as_ref().and_then(|found| found.revision),
            outcome: found.map(|found| found.outcome),
        };
        if self.error.is_none() {
            self.error = writeln!(self.out, "{record}").err();
        }
    }
}

impl Asked {
    /// `None`: the request is not an operation on keys.
    pub fn now(request: &api::Request) -> Option<Asked> {
        let operation = match request.clone() {
            api::Request::Write(raftkv_api::Operation::Put { key, value }) => Operation::Put { key, value },
            api::Request::Write(raftkv_api::Operation::Delete { key }) => Operation::Delete { key },
            api::Request::Get { key, .. } => Operation::Get { key },
            api::Request::List { prefix, after, limit, .. } => Operation::List { prefix, after, limit },
            _ => return None,
        };
        Some(Asked { at: Instant::now(), operation })
    }

    /// Reads an answer in the line protocol. Keys and values of a recorded run need no quotes.
    pub fn found_in_line(&self, line: &[u8]) -> Found {
        let line = line.trim_ascii_end();
        let outcome = match (&self.operation, line) {
            (Operation::Put { .. }, b"OK") => Outcome::Put,
            (Operation::Delete { .. }, b"OK") => Outcome::Deleted { existed: true },
            (Operation::Delete { .. }, b"(nil)") => Outcome::Deleted { existed: false },
            (Operation::Get { .. }, b"(nil)") => Outcome::Value(None),
            // An answer that does not fit the request is recorded as it is, and the checker reports it.
            (_, value) => Outcome::Value(Some(value.to_vec().into())),
        };
        Found { outcome, revision: None }
    }
}

impl Found {
    /// `None`: the reply does not belong to an operation on keys.
    pub fn in_reply(outcome: api::Outcome) -> Option<Found> {
        let (outcome, revision) = match outcome {
            api::Outcome::Put { revision } => (Outcome::Put, revision),
            api::Outcome::Deleted { revision, existed } => (Outcome::Deleted { existed }, revision),
            api::Outcome::Value { revision, found } => {
                (Outcome::Value(found.map(|found| found.value.into())), revision)
            }
            api::Outcome::Keys { revision, keys, more } => (Outcome::Keys { keys, more }, revision),
            _ => return None,
        };
        Some(Found { outcome, revision: Some(revision.0) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_read_as_the_answer_to_its_request() {
        let found = |operation, line: &[u8]| Asked { at: Instant::now(), operation }.found_in_line(line).outcome;
        let get = || Operation::Get { key: "k".into() };
        assert_eq!(found(get(), b"(nil)\r\n"), Outcome::Value(None));
        assert_eq!(found(get(), b"OK\n"), Outcome::Value(Some("OK".into())));
        let put = || Operation::Put { key: "k".into(), value: "v".into() };
        assert_eq!(found(put(), b"OK\n"), Outcome::Put);
        assert_eq!(found(put(), b"(nil)\n"), Outcome::Value(Some("(nil)".into())));
        assert_eq!(found(Operation::Delete { key: "k".into() }, b"OK\n"), Outcome::Deleted { existed: true });
    }
}
