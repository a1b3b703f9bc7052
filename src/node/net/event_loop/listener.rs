//! Accepts connections on the listening sockets of a port. The port's first event loop runs this code.
//!
//! The listeners pause when the process has no free file descriptor. Without a descriptor, `accept` fails at once and
//! the connection stays in the backlog. So without a pause, the loop would spin.
//!
//! The pause lasts until this loop closes a connection. It also ends after a short time, because another thread may
//! have closed a file. The kernel reports a waiting connection only once, so the listener remembers that event during
//! the pause.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use raftkv_base::guard::{Guard, mutant};

use super::FIRST_LISTENER;
use crate::listening::{ConnectionPool, LISTENERS_MAX};
use crate::network::{Acceptor, Interest, Poller, Socket, Token};
use crate::tls::TlsPolicy;

pub struct Listener {
    pub socket: Box<dyn Acceptor>,
    pub tls: TlsPolicy,
    pub pool: ConnectionPool,
}

/// The listeners of a loop. The other code names a listener by its index.
pub struct Listeners {
    /// Empty after the loop has stopped.
    all: Vec<Listener>,
    /// The listeners that may have pending connections, in round-robin order. An event from mio adds a listener. The
    /// listener stays until `accept` returns `WouldBlock`.
    ready: VecDeque<usize>,
    /// The listeners pause when `accept` finds no free descriptor. They try again at this time.
    paused_until: Option<Instant>,
    /// True if the loop has logged a warning about the present shortage of descriptors. The next successful `accept`
    /// resets this flag.
    has_logged_shortage: bool,
}

/// The result of one `accept`.
pub enum Accepted {
    Connection(Socket, SocketAddr),
    /// No connection waits.
    Nothing,
    /// Descriptors or memory ran out. All listeners pause.
    OutOfDescriptors,
}

impl Listeners {
    pub fn new(all: Vec<Listener>, poller: &dyn Poller) -> io::Result<Listeners> {
        if all.len() > LISTENERS_MAX {
            return Err(io::Error::other(format!(
                "a port has {} listeners, and the limit is {LISTENERS_MAX}",
                all.len()
            )));
        }
        for (index, listener) in all.iter().enumerate() {
            let descriptor = listener.socket.descriptor();
            poller.register(descriptor, Token(FIRST_LISTENER + index), Interest::READABLE)?;
        }
        Ok(Listeners { ready: (0..all.len()).collect(), all, paused_until: None, has_logged_shortage: false })
    }

    pub fn get(&self, index: usize) -> &Listener {
        &self.all[index]
    }

    pub fn on_ready(&mut self, index: usize) {
        if !self.ready.contains(&index) {
            self.ready.push_back(index);
        }
    }

    /// Takes the listeners off the ready list, and registers them with mio again. The kernel then sends a new event for
    /// each listener that has a pending connection. A full port must not call `accept`, so it has no other way to learn
    /// of pending connections.
    pub fn rearm(&mut self, poller: &dyn Poller) {
        self.ready.retain(|index| {
            let descriptor = self.all[*index].socket.descriptor();
            poller.reregister(descriptor, Token(FIRST_LISTENER + index), Interest::READABLE).is_err()
        });
    }

    /// Ends a pause, because a descriptor became free.
    pub fn retry_now(&mut self) {
        self.paused_until = None;
    }

    /// The time at which the paused listeners try again.
    pub fn retry_at(&self) -> Option<Instant> {
        self.paused_until.filter(|_| self.is_any_ready())
    }

    /// Whether a connection may be waiting at any listener.
    pub fn is_any_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns the next listener that may have a pending connection and has capacity in its connection pool. Returns
    /// `None` during a pause.
    pub fn next_ready(&self, now: Instant, has_capacity: impl Fn(ConnectionPool) -> bool) -> Option<usize> {
        if self.paused_until.is_some_and(|until| now < until) {
            return None;
        }
        self.ready.iter().copied().find(|index| has_capacity(self.all[*index].pool))
    }

    /// Accepts one connection. The listener then goes to the back of the ready list, so that no listener starves.
    /// `retry` is the length of a pause.
    pub fn accept(&mut self, index: usize, now: Instant, retry: Duration) -> Accepted {
        self.ready.retain(|ready| *ready != index);
        let accepted = loop {
            match self.all[index].socket.accept() {
                Ok((socket, remote)) => {
                    self.has_logged_shortage = false;
                    self.paused_until = None;
                    break Accepted::Connection(socket, remote);
                }
                Err(error) => match error.kind() {
                    io::ErrorKind::WouldBlock => return Accepted::Nothing,
                    // This connection has ended before it was accepted. Try the next one.
                    io::ErrorKind::Interrupted | io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset => {}
                    // EMFILE, ENFILE, ENOBUFS or ENOMEM. For an unknown error, a pause does no harm either.
                    _ => break self.pause_for_shortage(&error, now, retry),
                },
            }
        };
        self.ready.push_back(index);
        accepted
    }

    fn pause_for_shortage(&mut self, error: &io::Error, now: Instant, retry: Duration) -> Accepted {
        self.paused_until = (!mutant(Guard::AcceptPauses)).then_some(now + retry);
        if !std::mem::replace(&mut self.has_logged_shortage, true) {
            log::warn!(
                "net: no new connections are accepted until one closes: {error}; raise the descriptor limit (ulimit -n)"
            );
        }
        Accepted::OutOfDescriptors
    }

    /// Closes the listening sockets, which frees their addresses.
    pub fn stop(&mut self, poller: &dyn Poller) {
        self.ready.clear();
        for listener in self.all.drain(..) {
            if let Err(error) = poller.deregister(listener.socket.descriptor()) {
                log::debug!("net: the listener can't be deregistered: {error}");
            }
        }
    }
}

#[cfg(any(test, feature = "mutants"))]
impl Listeners {
    /// The loop takes its next turn at `wakes_at`, unless an event comes earlier.
    pub fn check_invariants(&self, wakes_at: Option<Instant>) {
        for (position, index) in self.ready.iter().enumerate() {
            let is_repeated = self.ready.range(..position).any(|earlier| earlier == index);
            assert!(
                *index < self.all.len() && !is_repeated,
                "of {} listeners, {:?} are ready",
                self.all.len(),
                self.ready
            );
        }
        if let Some(until) = self.paused_until {
            assert!(self.has_logged_shortage, "the listeners pause until {until:?} without a shortage");
            let will_retry = self.ready.is_empty() || wakes_at.is_some_and(|at| at <= until);
            assert!(will_retry, "the loop wakes at {wakes_at:?}, but the listeners pause until {until:?}");
        }
    }
}
