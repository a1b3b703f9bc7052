//! Connects to a host name with several addresses, even if some of them are unreachable.
//!
//! A name may have an IPv6 address without a route and an IPv4 address that works. So the attempts overlap, as in RFC
//! 8305 ("Happy Eyeballs"): the next attempt starts as soon as an earlier one fails, or after a quarter of a second.
//! Each attempt has its own time limit. The first address that answers the greeting wins, and the client closes the other
//! connections. An address that refuses the client wins only if no other address serves it.
//!
//! ```text
//! connecting --open--> greeting sent --answer--> won
//!     |                      |
//!     +----------------------+--error, or its time is over--> failed: the next address is tried at once
//! ```

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use raftkv_api::{IfNotLeading, Reply, Request};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use socket2::{Domain, Protocol, Socket, Type};

use super::connection::Encryption;
use super::error::why;
use super::login::is_login_refusal;
use super::{Channel, Connection, Deadline};

/// The next attempt starts after this time at the latest. RFC 8305 recommends the same time.
const HEAD_START_MAX: Duration = Duration::from_millis(250);
/// Most addresses that the client tries, because a name may have any number of addresses.
const ADDRESSES_MAX: usize = 16;

type NewEncryption<'a> = &'a dyn Fn() -> io::Result<Box<dyn Encryption>>;

pub(super) struct Race<'a> {
    new_encryption: Option<NewEncryption<'a>>,
    /// `None`: an address wins as soon as it accepts the connection.
    greeting: Option<&'a Request>,
    /// Time limit for connecting to one address. The answer to the greeting has the same limit again.
    step_timeout: Duration,
    deadline: Deadline<'a>,
    waiting: VecDeque<SocketAddr>,
    /// When the attempt for the next address in `waiting` starts, even if all earlier attempts still run.
    next_start: Instant,
    head_start: Duration,
    attempts: Vec<Racer>,
    failures: Vec<(SocketAddr, io::Error)>,
    turned_away: Option<Opened>,
}

/// The connection that has won.
#[derive(Debug)]
pub(super) struct Opened {
    pub connection: Connection,
    /// The answer to the greeting. `None` if the race had no greeting.
    pub answer: Option<Reply>,
}

struct Racer {
    address: SocketAddr,
    connection: Connection,
    is_open: bool,
    until: Instant,
}

enum RacerState {
    Waits(Racer),
    Won(Opened),
}

impl<'a> Race<'a> {
    pub fn new(
        addresses: impl IntoIterator<Item = SocketAddr>,
        greeting: Option<&'a Request>,
        step_timeout: Duration,
        deadline: Deadline<'a>,
    ) -> Race<'a> {
        let waiting = by_turns(addresses);
        let now = Instant::now();
        // All attempts start before half of the time is over.
        let share = deadline.until.saturating_duration_since(now) / 2 / waiting.len().max(1) as u32;
        Race {
            new_encryption: None,
            greeting,
            step_timeout,
            deadline,
            waiting,
            next_start: now,
            head_start: share.min(HEAD_START_MAX),
            attempts: Vec::new(),
            failures: Vec::new(),
            turned_away: None,
        }
    }

    /// The handshake is then a part of the greeting.
    #[cfg(feature = "tls")]
    pub fn encrypted(self, new_encryption: NewEncryption<'a>) -> Race<'a> {
        Race { new_encryption: Some(new_encryption), ..self }
    }

    pub fn greet(self) -> io::Result<(Box<dyn Channel>, Reply)> {
        let Opened { connection, answer } = self.run()?;
        Ok((Box::new(connection), answer.expect("a race with a greeting ends with an answer")))
    }

    pub fn run(mut self) -> io::Result<Opened> {
        loop {
            self.start_due();
            if self.attempts.is_empty() {
                return self.lost();
            }
            match self.deadline.slice() {
                Ok(slice) => self.wait(slice)?,
                Err(error) if error.kind() == ErrorKind::TimedOut => return self.lost(),
                Err(error) => return Err(error),
            }
            if let Some(won) = self.go_on() {
                return won.ready();
            }
        }
    }

    fn start_due(&mut self) {
        while self.attempts.is_empty() || Instant::now() >= self.next_start {
            let Some(address) = self.waiting.pop_front() else { return };
            let encryption = self.new_encryption.map(|new| new()).transpose();
            match encryption.and_then(|encryption| Ok(Connection::new(connect(address)?, encryption))) {
                Ok(connection) => {
                    let now = Instant::now();
                    self.attempts.push(Racer { address, connection, is_open: false, until: now + self.step_timeout });
                    self.next_start = now + self.head_start;
                }
                Err(error) => self.failures.push((address, error)),
            }
        }
    }

    /// Waits until a socket is ready, an attempt reaches its time limit, or the next attempt must start. Waits for at
    /// most `slice`.
    fn wait(&self, slice: Duration) -> io::Result<()> {
        if self.attempts.iter().any(|attempt| attempt.connection.holds_input()) {
            return Ok(());
        }
        let next_start = Some(self.next_start).filter(|_| !self.waiting.is_empty());
        let next = self.attempts.iter().map(|attempt| attempt.until).chain(next_start).min();
        let until_next = next.map_or(slice, |next| next.saturating_duration_since(Instant::now()));
        let timeout = Timespec::try_from(slice.min(until_next)).expect("a slice fits a Timespec");
        let mut sockets: Vec<PollFd<'_>> = self.attempts.iter().map(Racer::awaited).collect();
        match poll(&mut sockets, Some(&timeout)) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Continues every attempt as far as possible without waiting.
    fn go_on(&mut self) -> Option<Opened> {
        for attempt in std::mem::take(&mut self.attempts) {
            let address = attempt.address;
            match attempt.step(self.greeting, self.step_timeout) {
                Ok(RacerState::Waits(attempt)) => self.attempts.push(attempt),
                Ok(RacerState::Won(opened)) if !opened.is_turned_away() => return Some(opened),
                Ok(RacerState::Won(opened)) => {
                    self.turned_away = Some(opened);
                    self.next_start = Instant::now();
                }
                Err(error) => {
                    self.failures.push((address, error));
                    self.next_start = Instant::now();
                }
            }
        }
        None
    }

    /// The result if no address serves this client in time.
    fn lost(mut self) -> io::Result<Opened> {
        if let Some(turned_away) = self.turned_away {
            return turned_away.ready();
        }
        self.failures.extend(self.attempts.into_iter().map(|attempt| (attempt.address, no_answer())));
        Err(summary(self.failures))
    }
}

impl Racer {
    fn awaited(&self) -> PollFd<'_> {
        let event = if self.is_open { PollFlags::IN } else { PollFlags::OUT };
        PollFd::new(self.connection.stream(), event)
    }

    fn step(mut self, greeting: Option<&Request>, step_timeout: Duration) -> io::Result<RacerState> {
        if !self.is_open && is_connected(self.connection.stream())? {
            let Some(greeting) = greeting else {
                return Ok(RacerState::Won(Opened { connection: self.connection, answer: None }));
            };
            self.is_open = true;
            self.until = Instant::now() + step_timeout;
            self.connection.queue(greeting, IfNotLeading::Forward);
        }
        if self.is_open {
            self.connection.read_some()?;
            // The greeting fits the empty buffer of a new socket. With TLS, it waits for the handshake.
            self.connection.write_some()?;
            if let Some((_, reply)) = self.connection.take_reply()? {
                return Ok(RacerState::Won(Opened { connection: self.connection, answer: Some(reply) }));
            }
        }
        if Instant::now() >= self.until { Err(no_answer()) } else { Ok(RacerState::Waits(self)) }
    }
}

impl Opened {
    /// Whether the node refused this client. Another address may have room, but would refuse the same credentials.
    fn is_turned_away(&self) -> bool {
        self.answer
            .as_ref()
            .is_some_and(|answer| answer.result.as_ref().is_err_and(|error| !is_login_refusal(error.code)))
    }

    fn ready(self) -> io::Result<Opened> {
        self.connection.stream().set_nonblocking(false)?;
        Ok(self)
    }
}

/// Begins to connect. As soon as the socket is writable, [`is_connected`] tells the result.
fn connect(address: SocketAddr) -> io::Result<TcpStream> {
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
        // On a loopback port that nobody listens on, TCP can connect a socket to itself.
        Ok(peer) if stream.local_addr()? == peer => Err(ErrorKind::ConnectionRefused.into()),
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotConnected => Ok(false),
        Err(error) => Err(error),
    }
}

/// Alternates between IPv4 and IPv6. If one of them has no route, the second attempt already uses the other one.
fn by_turns(addresses: impl IntoIterator<Item = SocketAddr>) -> VecDeque<SocketAddr> {
    let addresses: Vec<SocketAddr> = addresses.into_iter().collect();
    let is_first = |address: &SocketAddr| address.is_ipv4() == addresses[0].is_ipv4();
    let (first, second): (VecDeque<SocketAddr>, VecDeque<SocketAddr>) =
        addresses.iter().partition(|address| is_first(address));
    let mut families = [first, second];
    let turns = (0..addresses.len()).flat_map(|_| families.each_mut().map(VecDeque::pop_front)).flatten();
    turns.take(ADDRESSES_MAX).collect()
}

/// One error for all addresses. The message names the addresses only if their reasons differ.
fn summary(mut failures: Vec<(SocketAddr, io::Error)>) -> io::Error {
    let Some((address, last)) = failures.pop() else {
        return io::Error::new(ErrorKind::NotFound, "the name has no address");
    };
    if failures.iter().all(|(_, error)| why(error) == why(&last)) {
        return last;
    }
    let kind =
        if failures.iter().all(|(_, error)| error.kind() == last.kind()) { last.kind() } else { ErrorKind::Other };
    failures.push((address, last));
    let reasons: Vec<String> = failures.iter().map(|(address, error)| format!("{address}: {}", why(error))).collect();
    io::Error::new(kind, reasons.join(", "))
}

fn no_answer() -> io::Error {
    io::Error::new(ErrorKind::TimedOut, "no answer in time")
}
