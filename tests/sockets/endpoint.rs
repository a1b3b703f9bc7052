//! One end of a connection: its two bounded buffers, and the results of reads and writes in each state.
//!
//! | state | event | next state |
//! |---|---|---|
//! | `Connecting` | the other side accepts | `Established` |
//! | `Connecting`, `Established` | a reset arrives, or the output stalls for too long | `Broken` |

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::RawFd;

use bytes::{Bytes, BytesMut};
use raftkv_net::network::{SocketEvent, Token};

use crate::{ProcessId, Time};

/// The time after which raftkv's sockets give up on unacknowledged data, unless the caller names another.
const SILENCE_MAX: Time = 120_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Connecting,
    Established,
    Broken,
}

/// Who may still use the socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    Running,
    /// The process makes no further call, but keeps the socket open.
    Hung,
    /// The socket is closed. The kernel only sends its remaining output.
    Nobody,
}

pub enum Segment {
    Syn,
    SynAck,
    Data(Bytes),
    Fin,
    Reset,
}

pub struct Endpoint {
    pub process: ProcessId,
    pub owner: Owner,
    pub state: State,
    pub local: SocketAddr,
    pub remote: SocketAddr,
    pub remote_machine: usize,
    pub other_end: Option<RawFd>,
    pub is_dialed: bool,
    /// The next call that can fail returns this error.
    pub error: Option<ErrorKind>,
    /// The size of each buffer, and a lower limit that the process has set.
    pub buffer_bytes: usize,
    pub limit_bytes: Option<usize>,
    pub input: BytesMut,
    pub has_input_ended: bool,
    pub output: SendBuffer,
    pub resets_at_close: bool,
    /// The network drops all segments of this connection.
    pub is_lost: bool,
}

/// The segments that have not reached the other end yet.
#[derive(Default)]
pub struct SendBuffer {
    /// Each with the earliest time of its arrival.
    pub segments: VecDeque<(Time, Segment)>,
    pub bytes: usize,
    pub has_ended: bool,
    /// A write has found the buffer full, so new space causes an event.
    pub awaits_space: bool,
    /// When the kernel next looks at the first segment.
    pub timer: Option<Time>,
    pub stalled_since: Option<Time>,
    pub silence_max: Time,
}

impl Endpoint {
    pub fn dialed(process: ProcessId, local: SocketAddr, remote: (SocketAddr, usize), buffer_bytes: usize) -> Endpoint {
        Endpoint {
            process,
            owner: Owner::Running,
            state: State::Connecting,
            local,
            remote: remote.0,
            remote_machine: remote.1,
            other_end: None,
            is_dialed: true,
            error: None,
            buffer_bytes,
            limit_bytes: None,
            input: BytesMut::new(),
            has_input_ended: false,
            output: SendBuffer { silence_max: SILENCE_MAX, ..SendBuffer::default() },
            resets_at_close: false,
            is_lost: false,
        }
    }

    /// The other end of this socket, which has the number `dialer`.
    pub fn accepted_by(&self, process: ProcessId, dialer: RawFd) -> Endpoint {
        let new = Endpoint::dialed(process, self.remote, (self.local, self.process.at), self.buffer_bytes);
        Endpoint { state: State::Established, other_end: Some(dialer), is_dialed: false, ..new }
    }

    pub fn path(&self) -> (usize, usize) {
        (self.process.at, self.remote_machine)
    }

    fn capacity_bytes(&self) -> usize {
        self.buffer_bytes.min(self.limit_bytes.unwrap_or(usize::MAX))
    }

    pub fn window_bytes(&self) -> usize {
        self.capacity_bytes().saturating_sub(self.input.len())
    }

    /// Linux reports space only when a third of the buffer is free.
    pub fn has_space(&self) -> bool {
        3 * self.output.bytes <= 2 * self.capacity_bytes()
    }

    /// The input, which is empty at its end. Input that has arrived before a reset stays readable.
    pub fn readable(&mut self) -> io::Result<&mut BytesMut> {
        if self.input.is_empty() && !self.has_input_ended {
            self.take_error()?;
            if self.state != State::Broken {
                return Err(ErrorKind::WouldBlock.into());
            }
        }
        Ok(&mut self.input)
    }

    /// How many of the `offered` bytes a write takes.
    pub fn writable_bytes(&mut self, offered: usize) -> io::Result<usize> {
        self.take_error()?;
        if self.state == State::Broken || self.output.has_ended {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let free = self.capacity_bytes().saturating_sub(self.output.bytes);
        self.output.awaits_space |= free < offered;
        if free == 0 || self.state == State::Connecting {
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(free.min(offered))
    }

    pub fn take_error(&mut self) -> io::Result<()> {
        self.error.take().map_or(Ok(()), |error| Err(error.into()))
    }

    pub fn error_of_reset(&self) -> ErrorKind {
        match self.state {
            State::Connecting => ErrorKind::ConnectionRefused,
            _ if self.has_input_ended => ErrorKind::BrokenPipe,
            _ => ErrorKind::ConnectionReset,
        }
    }

    pub fn discard_output(&mut self) {
        self.output = SendBuffer { silence_max: self.output.silence_max, ..SendBuffer::default() };
    }

    pub fn event(&mut self, token: Token) -> SocketEvent {
        let has_ended = self.has_input_ended || self.state == State::Broken;
        self.output.awaits_space |= !self.has_space();
        SocketEvent {
            token,
            is_readable: has_ended || !self.input.is_empty(),
            is_writable: self.state != State::Connecting && (self.has_space() || self.output.has_ended),
            has_ended,
            has_error: self.error.is_some(),
        }
    }
}
