//! The requests and answers of a client as bytes, in frames or in lines.

use super::{Client, Speech};
use crate::prelude::*;

/// Takes the next complete answer from `input`, with the number of its request.
pub fn take_frame(input: &mut BytesMut) -> Option<(u64, raftkv_api::ReplyResult)> {
    let (number, reply) = raftkv_wire::take_reply(input, &mut None).expect("a node sends intact answers")?;
    Some((number, reply.result))
}

impl Client {
    pub(super) fn encode(&self, number: u64, request: &Request, if_not_leading: IfNotLeading, out: &mut BytesMut) {
        match self.speech {
            Speech::Frames => raftkv_wire::encode_request(number, request, if_not_leading, out),
            Speech::Lines => {
                if if_not_leading == IfNotLeading::Read {
                    out.extend_from_slice(b"ANY ");
                }
                write_line(request, out);
            }
        }
    }

    /// The next complete answer, if there is one, and in frames the number of its request.
    pub(super) fn take_answer(&mut self) -> Option<(Option<u64>, Answer)> {
        match self.speech {
            Speech::Frames => {
                let (number, answer) = take_frame(&mut self.input)?;
                Some((Some(number), answer.map_err(|error| error.code)))
            }
            Speech::Lines => self.take_line_answer().map(|answer| (None, answer)),
        }
    }

    fn take_line_answer(&mut self) -> Option<Answer> {
        loop {
            let end = self.input.iter().position(|byte| *byte == b'\n')?;
            let line = self.input.split_to(end + 1).freeze();
            let line = line.slice(..end);
            let request = &self.asked.front()?.request;
            if let Some(rest) = line.strip_prefix(b"ERR ") {
                let word = rest.split(|byte| *byte == b' ').next().unwrap_or_default();
                let code = ErrorCode::ALL.iter().find(|code| code.as_str().as_bytes() == word);
                self.listed.clear();
                return Some(Err(*code.expect("a node answers with its codes")));
            }
            let revision = Revision::ZERO;
            return Some(Ok(match request {
                Request::Write(Operation::Put { .. }) => Outcome::Put { revision },
                Request::Write(Operation::Delete { .. }) => Outcome::Deleted { revision, existed: &line[..] == b"OK" },
                Request::Get { .. } => {
                    let value = (&line[..] != b"(nil)").then_some(line);
                    Outcome::Value { revision, found: value.map(found) }
                }
                Request::List { .. } | Request::Scan { .. } if &line[..] == b"END" => {
                    Outcome::Keys { revision, keys: std::mem::take(&mut self.listed), more: true }
                }
                Request::List { .. } | Request::Scan { .. } => {
                    self.listed.push(line);
                    continue;
                }
                other => unreachable!("no client asks for {other:?} on a line"),
            }));
        }
    }
}

fn found(value: Bytes) -> Found {
    Found { value: value.into(), create_revision: Revision::ZERO, mod_revision: Revision::ZERO, version: 0 }
}

/// Writes the request as a line. The simulator's keys and values need no quotes.
fn write_line(request: &Request, out: &mut BytesMut) {
    let mut words: Vec<&[u8]> = Vec::new();
    let limit;
    match request {
        Request::Write(Operation::Put { key, value }) => words.extend([&b"PUT"[..], key, value]),
        Request::Write(Operation::Delete { key }) => words.extend([&b"DELETE"[..], key]),
        Request::Get { key, .. } => words.extend([&b"GET"[..], key]),
        Request::Scan { scan, .. } => words.extend([&b"SCAN"[..], &scan.range.start]),
        Request::List { prefix, after, limit: most, .. } => {
            limit = most.to_string();
            words.extend([&b"LIST"[..], prefix, b"LIMIT", limit.as_bytes()]);
            if let Some(after) = after {
                words.extend([&b"AFTER"[..], after]);
            }
        }
        other => unreachable!("no client asks for {other:?} on a line"),
    }
    out.extend_from_slice(&words.join(&b' '));
    out.extend_from_slice(b"\n");
}
