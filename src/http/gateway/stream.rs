//! The body of a stream of messages. Each message is one chunk, because some clients parse each chunk by itself.
//!
//! HTTP/1.0 has no chunks. There, the messages are plain lines, and the body ends with the connection.

use std::fmt::Write;

use bytes::BytesMut;

use super::super::events::stream_head;
use super::super::request::HttpVersion;
use super::object::JsonObject;

pub struct MessageStream {
    version: HttpVersion,
    unsent: BytesMut,
}

impl MessageStream {
    /// The output begins with the head of the answer.
    pub fn new(version: HttpVersion) -> MessageStream {
        let head = match version {
            HttpVersion::Http10 => stream_head("application/json"),
            HttpVersion::Http11 => stream_head("application/json").with("Transfer-Encoding", "chunked"),
        };
        let mut unsent = BytesMut::new();
        head.write_head(&mut unsent);
        MessageStream { version, unsent }
    }

    pub fn write(&mut self, message: JsonObject) {
        let line = message.line();
        match self.version {
            HttpVersion::Http10 => self.unsent.extend_from_slice(line.as_bytes()),
            HttpVersion::Http11 => write!(self.unsent, "{:x}\r\n{line}\r\n", line.len()).expect("the buffer grows"),
        }
    }

    pub fn unsent_bytes(&self) -> usize {
        self.unsent.len()
    }

    pub fn take_unsent(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.unsent).into()
    }

    /// Returns the last bytes of the body.
    pub fn end(mut self) -> Vec<u8> {
        if self.version == HttpVersion::Http11 {
            self.unsent.extend_from_slice(b"0\r\n\r\n");
        }
        self.unsent.into()
    }
}
