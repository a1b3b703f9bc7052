//! Connects to a host name with several IP addresses, even if some of them are unreachable.
//!
//! A name may have an IPv6 address without a route and an IPv4 address that works. So the attempts overlap, as in RFC
//! 8305 ("Happy Eyeballs"). The next attempt starts as soon as an earlier attempt fails, or after a quarter of a second.
//! Each attempt has its own time limit.
//!
//! The *greeting* is the first request on a new connection. For a client with credentials, this request is the login.
//! The first address that answers the greeting wins, and the client closes the other connections. If the answer is a
//! refusal, the race goes on. The race returns the refusal only if it ends without a winner.
//!
//! A port that demands TLS refuses the first request in plain text, but that request has crossed the network by then. So without
//! TLS, an empty login precedes a login with a secret. This *probe* needs no right and changes nothing. Its refusal counts as the
//! refusal of the greeting. The probe has a connection of its own, because a node exempts only a connection's first two requests from
//! the rate limit of a lease's holder.
//!
//! ```text
//!     +--the probe is accepted--+
//!     v                         |
//! Connecting --connected--> Greeting --answer--> finished
//!     |                        |
//!     +------------------------+--error or timeout--> failed: the next address is tried at once
//! ```

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use raftkv_api::{Credentials, IfNotLeading, Reply, Request};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use socket2::{Domain, Protocol, Socket, Type};

use super::connection::Encryption;
use super::error::io_reason;
use super::login::is_login_refusal;
use super::{Channel, Connection, Deadline};

/// The next attempt starts after this time at the latest. RFC 8305 recommends the same time.
const HEAD_START_MAX: Duration = Duration::from_millis(250);
/// The client tries at most this many addresses of one name. Without a limit, a name could have any number of
/// addresses.
const ADDRESSES_MAX: usize = 16;

type NewEncryption<'a> = &'a dyn Fn() -> io::Result<Box<dyn Encryption>>;

/// The overlapping attempts to connect to the addresses of one host. One thread drives them with non-blocking sockets.
pub(super) struct Race<'a> {
    /// Makes the TLS session of each attempt. It is `None` for plain TCP.
    new_encryption: Option<NewEncryption<'a>>,
    /// The first request on each connection. Without a greeting, an address wins as soon as it accepts the connection.
    greeting: Option<&'a Request>,
    /// The time limit for connecting to one address. The wait for the answer to the greeting gets the same time.
    step_timeout: Duration,
    deadline: Deadline<'a>,
    untried: VecDeque<SocketAddr>,
    /// The start time of the next attempt. That attempt starts even if all earlier attempts are still in progress.
    next_start: Instant,
    /// The time between the starts of two attempts.
    head_start: Duration,
    attempts: Vec<Attempt>,
    failures: Vec<(SocketAddr, io::Error)>,
    /// The most recent connection on which a node has refused the greeting.
    refused: Option<OpenConnection>,
}

/// The result of an attempt that has finished.
#[derive(Debug)]
pub(super) struct OpenConnection {
    pub connection: Connection,
    /// The answer to the greeting. `None` if the race had no greeting.
    pub answer: Option<Reply>,
}

/// The attempt to connect to one address.
struct Attempt {
    address: SocketAddr,
    connection: Connection,
    phase: Phase,
    /// The connection carries the probe in place of the greeting.
    is_probe: bool,
    /// The time limit of the current phase.
    until: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The attempt waits for the TCP connection.
    Connecting,
    /// The attempt sends the greeting, and waits for the answer.
    Greeting,
}

enum Progress {
    Pending(Attempt),
    Finished(OpenConnection),
}

impl<'a> Race<'a> {
    pub fn new(
        addresses: impl IntoIterator<Item = SocketAddr>,
        greeting: Option<&'a Request>,
        step_timeout: Duration,
        deadline: Deadline<'a>,
    ) -> Race<'a> {
        let untried = alternate_families(addresses);
        let now = raftkv_clock::instant();
        // All attempts start before half of the time is over.
        let time_per_address = deadline.time_left() / 2 / untried.len().max(1) as u32;
        Race {
            new_encryption: None,
            greeting,
            step_timeout,
            deadline,
            untried,
            next_start: now,
            head_start: time_per_address.min(HEAD_START_MAX),
            attempts: Vec::new(),
            failures: Vec::new(),
            refused: None,
        }
    }

    /// Makes each attempt use TLS. The handshake counts against the greeting's time limit.
    #[cfg(feature = "tls")]
    pub fn encrypted(self, new_encryption: NewEncryption<'a>) -> Race<'a> {
        Race { new_encryption: Some(new_encryption), ..self }
    }

    /// Runs a race that has a greeting. Returns the winning connection, and the answer to the greeting.
    pub fn greet(self) -> io::Result<(Box<dyn Channel>, Reply)> {
        let OpenConnection { connection, answer } = self.run()?;
        Ok((Box::new(connection), answer.expect("a race with a greeting ends with an answer")))
    }

    pub fn run(mut self) -> io::Result<OpenConnection> {
        loop {
            self.start_due_attempts();
            if self.attempts.is_empty() {
                return self.finish_without_winner();
            }
            match self.deadline.slice() {
                Ok(slice) => self.wait(slice)?,
                Err(error) if error.kind() == ErrorKind::TimedOut => return self.finish_without_winner(),
                Err(error) => return Err(error),
            }
            if let Some(winner) = self.advance_attempts() {
                return winner.into_blocking();
            }
        }
    }

    fn start_due_attempts(&mut self) {
        while self.attempts.is_empty() || raftkv_clock::instant() >= self.next_start {
            let Some(address) = self.untried.pop_front() else { return };
            match self.open_socket(address) {
                Ok(connection) => {
                    let now = raftkv_clock::instant();
                    self.attempts.push(Attempt {
                        address,
                        connection,
                        phase: Phase::Connecting,
                        is_probe: self.new_encryption.is_none() && self.greeting.is_some_and(has_secret),
                        until: now + self.step_timeout,
                    });
                    self.next_start = now + self.head_start;
                }
                Err(error) => self.failures.push((address, error)),
            }
        }
    }

    fn open_socket(&self, address: SocketAddr) -> io::Result<Connection> {
        let encryption = self.new_encryption.map(|new_encryption| new_encryption()).transpose()?;
        Ok(Connection::new(start_connect(address)?, encryption))
    }

    /// Waits until a socket is ready, an attempt reaches its time limit, or the next attempt must start. `slice` is the
    /// longest time for which this call may block.
    fn wait(&self, slice: Duration) -> io::Result<()> {
        if self.attempts.iter().any(|attempt| attempt.connection.has_buffered_input()) {
            return Ok(());
        }
        let next_start = (!self.untried.is_empty()).then_some(self.next_start);
        let next = self.attempts.iter().map(|attempt| attempt.until).chain(next_start).min();
        let until_next = next.map_or(slice, |next| next.saturating_duration_since(raftkv_clock::instant()));
        let timeout = Timespec::try_from(slice.min(until_next)).expect("a slice fits a Timespec");
        let mut sockets: Vec<PollFd<'_>> = self.attempts.iter().map(Attempt::poll_entry).collect();
        match poll(&mut sockets, Some(&timeout)) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Continues every attempt as far as possible without waiting. Returns the winner, if there is one.
    fn advance_attempts(&mut self) -> Option<OpenConnection> {
        for attempt in std::mem::take(&mut self.attempts) {
            let address = attempt.address;
            match attempt.advance(self.greeting, self.step_timeout) {
                Ok(Progress::Pending(attempt)) => self.attempts.push(attempt),
                Ok(Progress::Finished(opened)) if !opened.is_refused() => return Some(opened),
                Ok(Progress::Finished(opened)) => {
                    self.refused = Some(opened);
                    self.next_start = raftkv_clock::instant();
                }
                Err(error) => {
                    self.failures.push((address, error));
                    self.next_start = raftkv_clock::instant();
                }
            }
        }
        None
    }

    /// Ends a race in which no address has accepted the client in time. Returns the last refusal, or else an error for
    /// all addresses.
    fn finish_without_winner(mut self) -> io::Result<OpenConnection> {
        if let Some(refused) = self.refused {
            return refused.into_blocking();
        }
        self.failures.extend(self.attempts.into_iter().map(|attempt| (attempt.address, no_answer())));
        Err(combined_error(self.failures))
    }
}

impl Attempt {
    fn poll_entry(&self) -> PollFd<'_> {
        let event = match self.phase {
            Phase::Connecting => PollFlags::OUT,
            Phase::Greeting => PollFlags::IN,
        };
        PollFd::new(self.connection.stream(), event)
    }

    fn advance(mut self, greeting: Option<&Request>, step_timeout: Duration) -> io::Result<Progress> {
        if self.phase == Phase::Connecting && is_connected(self.connection.stream())? {
            let Some(greeting) = greeting else {
                return Ok(Progress::Finished(OpenConnection { connection: self.connection, answer: None }));
            };
            self.phase = Phase::Greeting;
            self.until = raftkv_clock::instant() + step_timeout;
            let probe = self.is_probe.then(|| Request::Login(Box::new(Credentials::token(""))));
            self.connection.queue(probe.as_ref().unwrap_or(greeting), IfNotLeading::Forward);
        }
        if self.phase == Phase::Greeting {
            self.connection.read_some()?;
            // The greeting fits into the empty buffer of a new socket, so the attempt never has to wait until the
            // socket is writable. With TLS, the calls of `read_some` must complete the handshake first. Only then does
            // this write send the greeting.
            self.connection.write_some()?;
            if let Some((_, reply)) = self.connection.take_reply()? {
                if self.is_probe && reply.result.is_ok() {
                    return self.reconnect(step_timeout).map(Progress::Pending);
                }
                return Ok(Progress::Finished(OpenConnection { connection: self.connection, answer: Some(reply) }));
            }
        }
        if raftkv_clock::instant() >= self.until { Err(no_answer()) } else { Ok(Progress::Pending(self)) }
    }

    /// Replaces the probe's connection by one for the greeting.
    fn reconnect(self, step_timeout: Duration) -> io::Result<Attempt> {
        // A nearly full port may have no room for both connections.
        drop(self.connection);
        Ok(Attempt {
            address: self.address,
            connection: Connection::new(start_connect(self.address)?, None),
            phase: Phase::Connecting,
            is_probe: false,
            until: raftkv_clock::instant() + step_timeout,
        })
    }
}

fn has_secret(greeting: &Request) -> bool {
    matches!(greeting, Request::Login(credentials) if !credentials.secret.expose().is_empty())
}

impl OpenConnection {
    /// Whether the node has refused the greeting, and another address may still accept the client. A refused login does
    /// not count, because every node would refuse the same credentials.
    fn is_refused(&self) -> bool {
        self.answer
            .as_ref()
            .is_some_and(|answer| answer.result.as_ref().is_err_and(|error| !is_login_refusal(error.code)))
    }

    fn into_blocking(self) -> io::Result<OpenConnection> {
        self.connection.stream().set_nonblocking(false)?;
        Ok(self)
    }
}

/// Begins to connect. The socket becomes writable when the result is known. [`is_connected`] then returns that result.
fn start_connect(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_nonblocking(true)?;
    socket.set_tcp_nodelay(true)?;
    match socket.connect(&address.into()) {
        Err(error) if Errno::from_io_error(&error) != Some(Errno::INPROGRESS) => Err(error),
        _ => Ok(socket.into()),
    }
}

fn is_connected(stream: &TcpStream) -> io::Result<bool> {
    if let Some(error) = stream.take_error()? {
        return Err(error);
    }
    match stream.peer_addr() {
        // If a loopback port has no listener, TCP can connect a socket to itself.
        Ok(peer) if stream.local_addr()? == peer => Err(ErrorKind::ConnectionRefused.into()),
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotConnected => Ok(false),
        Err(error) => Err(error),
    }
}

/// Orders the addresses so that IPv4 and IPv6 alternate. If one family has no route, the second attempt already uses
/// the other family.
fn alternate_families(addresses: impl IntoIterator<Item = SocketAddr>) -> VecDeque<SocketAddr> {
    let addresses: Vec<SocketAddr> = addresses.into_iter().collect();
    // Begin with the family of the first address that the resolver has returned.
    let (mut first_family, mut second_family): (VecDeque<SocketAddr>, VecDeque<SocketAddr>) =
        addresses.iter().partition(|address| address.is_ipv4() == addresses[0].is_ipv4());
    let mut alternating = VecDeque::new();
    while alternating.len() < addresses.len() {
        alternating.extend(first_family.pop_front());
        alternating.extend(second_family.pop_front());
    }
    alternating.truncate(ADDRESSES_MAX);
    alternating
}

/// One error for all addresses. The message names the addresses only if their reasons differ.
fn combined_error(mut failures: Vec<(SocketAddr, io::Error)>) -> io::Error {
    let Some((address, last)) = failures.pop() else {
        return io::Error::new(ErrorKind::NotFound, "the name has no address");
    };
    if failures.iter().all(|(_, error)| io_reason(error) == io_reason(&last)) {
        return last;
    }
    let kind =
        if failures.iter().all(|(_, error)| error.kind() == last.kind()) { last.kind() } else { ErrorKind::Other };
    failures.push((address, last));
    let reasons: Vec<String> =
        failures.iter().map(|(address, error)| format!("{address}: {}", io_reason(error))).collect();
    io::Error::new(kind, reasons.join(", "))
}

fn no_answer() -> io::Error {
    io::Error::new(ErrorKind::TimedOut, "no answer in time")
}
