//! The sockets of an HTTP connection: their readiness, and the link to the node. HTTP thread.

use std::io::{self, ErrorKind, IoSlice};

use bytes::{Buf, BytesMut};
use mio::event::Event;
use raftkv_base::api::{Error, Outcome, ReadBy, Request};
use raftkv_client::Pipeline;
use raftkv_server::net::Transport;
use raftkv_wire::input;

/// A socket in an edge-triggered poll.
pub struct PolledSocket {
    /// The written part of the current output. Its memory stays until the rest is written.
    pub written_bytes: usize,
    pub transport: Transport,
    pub is_readable: bool,
    pub is_writable: bool,
    /// An event has reported the end. No other event follows, so the reads go on until they find it.
    will_end: bool,
    pub has_ended: bool,
}

impl PolledSocket {
    pub fn new(transport: Transport) -> PolledSocket {
        PolledSocket {
            transport,
            written_bytes: 0,
            is_readable: true,
            is_writable: true,
            will_end: false,
            has_ended: false,
        }
    }

    pub fn on_event(&mut self, event: &Event) {
        self.will_end |= event.is_read_closed() || event.is_error();
        self.is_readable |= (event.is_readable() || self.will_end) && !self.has_ended;
        self.is_writable = true;
    }

    /// Reads once, through `chunk`.
    pub fn read(&mut self, chunk: &mut [u8], input: &mut BytesMut) -> io::Result<()> {
        if self.is_readable {
            let length = unless_blocked(self.transport.read(chunk))?;
            input.extend_from_slice(&chunk[..length.unwrap_or(0)]);
            self.has_ended = length == Some(0);
            self.is_readable =
                !self.has_ended && (length == Some(chunk.len()) || self.will_end || self.transport.may_have_input());
        }
        Ok(())
    }

    pub fn write(&mut self, output: &mut BytesMut) -> io::Result<()> {
        while self.is_writable && !output.is_empty() {
            match unless_blocked(self.transport.write(&[IoSlice::new(output)]))? {
                Some(0) => return Err(ErrorKind::WriteZero.into()),
                Some(length) if length == output.len() => (*output, self.written_bytes) = (BytesMut::new(), 0),
                Some(length) => {
                    output.advance(length);
                    self.written_bytes += length;
                }
                None => self.is_writable = false,
            }
        }
        Ok(())
    }
}

fn unless_blocked(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        other => other.map(Some),
    }
}

/// Carries one request at a time to the node.
pub struct Upstream {
    pub socket: PolledSocket,
    pipeline: Pipeline,
}

impl Upstream {
    pub fn new(transport: Transport) -> Upstream {
        Upstream { socket: PolledSocket::new(transport), pipeline: Pipeline::default() }
    }

    pub fn queue(&mut self, request: &Request) {
        self.pipeline.queue(request, ReadBy::Any.if_not_leading(request));
    }

    /// Moves bytes in both directions. Returns the answer if it is complete.
    pub fn exchange(&mut self, chunk: &mut [u8]) -> io::Result<Option<Result<Outcome, Error>>> {
        self.socket.write(self.pipeline.outgoing())?;
        self.socket.read(chunk, self.pipeline.incoming())?;
        let answer = self.pipeline.take_reply().map_err(io::Error::other)?;
        input::release_drained(self.pipeline.incoming());
        if self.socket.has_ended {
            Err(ErrorKind::UnexpectedEof.into())
        } else {
            Ok(answer.map(|(_, reply)| reply.result))
        }
    }

    pub fn held_bytes(&mut self) -> usize {
        self.pipeline.incoming().capacity() + self.pipeline.outgoing().capacity()
    }
}
