//! One blocking connection to one node. One thread uses it, and may send several requests before it reads the answers.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::{Buf, BufMut};
use raftkv_api::{IfNotLeading, Reply, Request};
use rustix::net::RecvFlags;

use super::race::Race;
use super::{Channel, Deadline, Dialer, Pipeline};

/// One read takes at most this many bytes from the socket.
const READ_BYTES: usize = 16 * 1024;

/// A connection by TCP. Answers arrive in the order of the requests.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    encryption: Option<Box<dyn Encryption>>,
    pipeline: Pipeline,
    sent_any: bool,
}

// The caller drops a connection after a panic, as after an error.
impl std::panic::UnwindSafe for Connection {}
impl std::panic::RefUnwindSafe for Connection {}

/// The TLS session of a connection. This trait hides the type `raftkv_tls::TlsSession`, which exists only with the
/// feature `tls`.
pub(super) trait Encryption: std::fmt::Debug + Send + Sync {
    fn read(&mut self, stream: &mut TcpStream, into: &mut [u8]) -> io::Result<usize>;
    fn write(&mut self, stream: &mut TcpStream, bytes: &[u8]) -> io::Result<usize>;
    /// Whether the session has buffered input from the socket. The next `read` returns this input.
    fn has_buffered_input(&self) -> bool;
    /// Whether the certificate files are unchanged since the handshake.
    ///
    /// After a change, the node's certificate may have been revoked, so the client must connect again. The client can't
    /// rely on the node to close the connection, because a compromised node would keep it open.
    fn has_current_certificates(&self) -> bool;
}

impl Connection {
    /// Connects to `HOST:PORT`. If the host has several addresses, the first one that accepts the connection wins. The
    /// system resolves the host name, and may take longer than `deadline` allows.
    pub fn dial(address: &str, deadline: Deadline<'_>) -> io::Result<Connection> {
        Ok(Race::new(address.to_socket_addrs()?, None, deadline.time_left(), deadline).run()?.connection)
    }

    pub(super) fn new(stream: TcpStream, encryption: Option<Box<dyn Encryption>>) -> Connection {
        Connection { stream, encryption, pipeline: Pipeline::default(), sent_any: false }
    }

    pub(super) fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// Encodes a request, which [`Connection::flush`] sends. Returns the request's id.
    pub fn queue(&mut self, request: &Request, if_not_leading: IfNotLeading) -> u64 {
        self.pipeline.queue(request, if_not_leading)
    }

    /// Sends all queued requests. Afterwards, [`Connection::sent_any`] tells whether any byte was sent.
    pub fn flush(&mut self, deadline: Deadline<'_>) -> io::Result<()> {
        self.sent_any = false;
        while !self.pipeline.outgoing().is_empty() {
            self.stream.set_write_timeout(Some(deadline.slice()?))?;
            self.write_some()?;
        }
        Ok(())
    }

    /// Writes as many bytes as the socket accepts. A blocking socket may wait until its timeout.
    pub(super) fn write_some(&mut self) -> io::Result<()> {
        if self.pipeline.outgoing().is_empty() {
            return Ok(());
        }
        let written = match &mut self.encryption {
            Some(encryption) => encryption.write(&mut self.stream, self.pipeline.outgoing()),
            None => self.stream.write(self.pipeline.outgoing()),
        };
        match written {
            Ok(0) => Err(ErrorKind::WriteZero.into()),
            Ok(written) => {
                self.sent_any = true;
                self.pipeline.outgoing().advance(written);
                Ok(())
            }
            Err(error) if is_early_wakeup(&error) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Whether the last [`Connection::flush`] passed any byte to the system.
    pub fn sent_any(&self) -> bool {
        self.sent_any
    }

    /// Waits for the answer to the oldest unanswered request. The error [`ErrorKind::InvalidData`] means that the
    /// server does not speak raftkv's protocol.
    pub fn receive(&mut self, deadline: Deadline<'_>) -> io::Result<(u64, Reply)> {
        loop {
            if let Some(answer) = self.take_reply()? {
                return Ok(answer);
            }
            self.stream.set_read_timeout(Some(deadline.slice()?))?;
            self.read_some()?;
        }
    }

    /// The next answer, if all of it has been read.
    pub(super) fn take_reply(&mut self) -> io::Result<Option<(u64, Reply)>> {
        self.pipeline.take_reply().map_err(|why| io::Error::new(ErrorKind::InvalidData, why))
    }

    /// Reads the available bytes. A blocking socket waits for bytes until its timeout.
    pub(super) fn read_some(&mut self) -> io::Result<()> {
        let mut buffer = [0_u8; READ_BYTES];
        let read = match &mut self.encryption {
            Some(encryption) => encryption.read(&mut self.stream, &mut buffer),
            None => self.stream.read(&mut buffer),
        };
        match read {
            Ok(0) => Err(io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection")),
            Ok(read) => {
                self.pipeline.incoming().put_slice(&buffer[..read]);
                Ok(())
            }
            Err(error) if is_early_wakeup(&error) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Whether the TLS session holds unread input. The system call `poll` would not report that input.
    pub(super) fn has_buffered_input(&self) -> bool {
        self.encryption.as_ref().is_some_and(|encryption| encryption.has_buffered_input())
    }

    /// The number of requests without an answer.
    pub fn waiting(&self) -> usize {
        self.pipeline.waiting()
    }

    /// Whether an idle connection can still be used. The connection must be open, and must have no unexpected input.
    /// The client checks this before each request, because a write request on a closed connection has an unknown
    /// outcome.
    pub fn is_quiet(&self) -> bool {
        let mut byte = [0_u8; 1];
        let peeked = rustix::net::recv(&self.stream, &mut byte, RecvFlags::PEEK | RecvFlags::DONTWAIT);
        // A peek would block only if the socket is open and has no input.
        let is_socket_idle = matches!(peeked, Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR));
        self.pipeline.has_consumed_input()
            && !self.has_buffered_input()
            && self.encryption.as_ref().is_none_or(|encryption| encryption.has_current_certificates())
            && is_socket_idle
    }
}

impl Channel for Connection {
    fn queue(&mut self, request: &Request, if_not_leading: IfNotLeading) -> u64 {
        Connection::queue(self, request, if_not_leading)
    }

    fn flush(&mut self, deadline: Deadline<'_>) -> io::Result<()> {
        Connection::flush(self, deadline)
    }

    fn receive(&mut self, deadline: Deadline<'_>) -> io::Result<(u64, Reply)> {
        Connection::receive(self, deadline)
    }

    fn is_quiet(&self) -> bool {
        Connection::is_quiet(self)
    }
}

/// Connects to nodes by TCP.
#[derive(Debug)]
pub(super) struct TcpDialer;

impl Dialer for TcpDialer {
    fn dial(&self, address: &str, deadline: Deadline<'_>) -> io::Result<Box<dyn Channel>> {
        Ok(Box::new(Connection::dial(address, deadline)?))
    }

    fn greet(
        &self,
        address: &str,
        greeting: &Request,
        step_timeout: Duration,
        deadline: Deadline<'_>,
    ) -> io::Result<(Box<dyn Channel>, Reply)> {
        Race::new(address.to_socket_addrs()?, Some(greeting), step_timeout, deadline).greet()
    }
}

/// Whether a read or write has returned without progress, because of the socket's timeout or a signal. The connection
/// still works. The caller asks its [`Deadline`] whether to wait again.
fn is_early_wakeup(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}
