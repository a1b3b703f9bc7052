//! The part of NATS's protocol that a load of puts needs. A put is a message to the subject of its key in a bucket of JetStream.
//! The stream answers to the connection's own *inbox* when it has stored the message.
//!
//! ```text
//! PUB $KV.bench.KEY INBOX LENGTH        MSG INBOX 1 LENGTH
//! VALUE                                 {"stream":"KV_bench","seq":7}
//! ```

use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, BufMut, BytesMut};
use raftkv_api::{Applied, Operation, Request};

use crate::link::Verdict;

pub const BUCKET: &str = "bench";

/// The bytes of one connection in both directions.
pub struct NatsCodec {
    pub outgoing: BytesMut,
    pub incoming: BytesMut,
    inbox: String,
}

impl NatsCodec {
    /// Queues the first lines of a connection.
    pub fn connect() -> NatsCodec {
        static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
        let inbox = format!("_INBOX.{}.{}", std::process::id(), CONNECTIONS.fetch_add(1, Ordering::Relaxed));
        let outgoing = BytesMut::from(format!("CONNECT {{\"verbose\":false}}\r\nSUB {inbox} 1\r\n").as_str());
        NatsCodec { outgoing, incoming: BytesMut::new(), inbox }
    }

    pub fn queue(&mut self, request: &Request) {
        let Request::Write(Operation::Put { key, value }) = request else {
            unreachable!("no load sends {request:?} to NATS")
        };
        self.publish(format_args!("$KV.{BUCKET}.{}", key.escape_ascii()), value);
    }

    /// Queues a message that asks for an answer.
    pub fn publish(&mut self, subject: impl std::fmt::Display, message: &[u8]) {
        write!((&mut self.outgoing).writer(), "PUB {subject} {} {}\r\n", self.inbox, message.len())
            .expect("the buffer grows");
        self.outgoing.put_slice(message);
        self.outgoing.put_slice(b"\r\n");
    }

    /// Takes the next answer, if it has arrived completely. Answers the server's pings on the way.
    pub fn take_message(&mut self) -> Result<Option<BytesMut>, String> {
        while let Some(end) = self.incoming.windows(2).position(|two| two == b"\r\n") {
            let line = String::from_utf8_lossy(&self.incoming[..end]);
            match line.split(' ').next() {
                Some("MSG") => {
                    let length = line.rsplit(' ').next().and_then(|length| length.parse::<u32>().ok());
                    let length = length.ok_or_else(|| format!("an impossible length: {line:?}"))? as usize;
                    if self.incoming.len() < end + 2 + length + 2 {
                        break;
                    }
                    self.incoming.advance(end + 2);
                    let mut message = self.incoming.split_to(length + 2);
                    message.truncate(length);
                    return Ok(Some(message));
                }
                Some("PING") => self.outgoing.put_slice(b"PONG\r\n"),
                Some("INFO") => {}
                _ => return Err(format!("an unexpected line: {line:?}")),
            }
            self.incoming.advance(end + 2);
        }
        Ok(None)
    }

    /// Takes the answer to the next put.
    pub fn take(&mut self) -> Result<Option<Verdict>, String> {
        let Some(message) = self.take_message()? else { return Ok(None) };
        // The answer to a failed put names its stream too, but begins with the error.
        if message.starts_with(b"{\"stream\"") {
            return Ok(Some(Verdict::Done));
        }
        Ok(Some(Verdict::Refused { code: "not_stored".to_string(), applied: Applied::Maybe }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_put_is_a_message_with_the_inbox_of_its_own_connection() {
        let (mut codec, other) = (NatsCodec::connect(), NatsCodec::connect());
        codec.queue(&Request::Write(Operation::Put { key: "a/1".into(), value: "v w".into() }));
        let expected = format!("SUB {0} 1\r\nPUB $KV.bench.a/1 {0} 3\r\nv w\r\n", codec.inbox);
        assert!(codec.outgoing.ends_with(expected.as_bytes()), "{:?}", codec.outgoing);
        assert_ne!(codec.inbox, other.inbox);
    }

    #[test]
    fn answers_are_taken_only_whole_and_a_ping_is_answered() {
        let (mut codec, mut verdicts) = (NatsCodec::connect(), Vec::new());
        for byte in b"INFO {}\r\nMSG i 1 14\r\n{\"stream\":\"s\"}\r\nPING\r\nMSG i 1 12\r\n{\"error\":{}}\r\n" {
            codec.incoming.put_u8(*byte);
            verdicts.extend(codec.take().unwrap());
        }
        assert!(matches!(verdicts[..], [Verdict::Done, Verdict::Refused { .. }]), "{verdicts:?}");
        assert!(codec.incoming.is_empty() && codec.outgoing.ends_with(b"PONG\r\n"));
        codec.incoming.put_slice(b"-ERR 'Maximum Payload Violation'\r\n");
        assert!(codec.take().is_err());
    }
}
