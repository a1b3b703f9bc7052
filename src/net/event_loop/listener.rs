//! Accepts connections, and pauses when the process has no free file descriptor. Net thread.
//!
//! Without a free descriptor, `accept` fails at once and the connection stays in the backlog. A loop that tries again
//! at once would spin. So the listener pauses until this thread closes a connection. It also tries again after a short
//! time, because another thread may have closed a file. The poll reports a waiting connection only once, so the
//! listener remembers that event during the pause.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use raftkv_base::guard::{Guard, holds};

/// Users' log filters rely on this name.
const LOG_TARGET: &str = "raftkv_server::net::event_loop::listener";

/// The default never accepts a connection.
#[derive(Debug, Default)]
pub struct Listener {
    /// `None` after the listener has stopped.
    socket: Option<TcpListener>,
    /// Connections may wait. An event sets this flag, and it stays set until `accept` returns `WouldBlock`.
    ready: bool,
    /// No descriptor was free. The listener tries again at this time.
    paused_until: Option<Instant>,
    /// The log already has a warning about the missing descriptor. The next successful `accept` resets this flag.
    lack_logged: bool,
}

/// The result of one `accept`.
pub enum Accepted {
    Connection(TcpStream, SocketAddr),
    /// No connection waits, or the listener has stopped.
    Nothing,
    /// Descriptors or memory ran out. The listener pauses.
    OutOfDescriptors,
}

impl Listener {
    pub fn new(listener: std::net::TcpListener, registry: &Registry, token: Token) -> io::Result<Listener> {
        listener.set_nonblocking(true)?;
        let mut socket = TcpListener::from_std(listener);
        registry.register(&mut socket, token, Interest::READABLE)?;
        Ok(Listener { socket: Some(socket), ready: true, paused_until: None, lack_logged: false })
    }

    pub fn on_ready(&mut self) {
        self.ready = true;
    }

    /// Makes the poll report anew whether a connection waits. Only `accept` could tell that otherwise.
    pub fn rearm(&mut self, registry: &Registry) {
        if let Some(socket) = &mut self.socket {
            self.ready = registry.reregister(socket, super::LISTENER, Interest::READABLE).is_err();
        }
    }

    /// Ends a pause, because a descriptor became free.
    pub fn retry_now(&mut self) {
        self.paused_until = None;
    }

    /// The time at which a paused listener tries again.
    pub fn retry_at(&self) -> Option<Instant> {
        self.paused_until.filter(|_| self.is_ready())
    }

    /// Whether a connection may wait.
    pub fn is_ready(&self) -> bool {
        self.ready && self.socket.is_some()
    }

    /// Whether a connection may wait and can be accepted.
    pub fn may_accept(&self, now: Instant) -> bool {
        self.is_ready() && self.paused_until.is_none_or(|until| until <= now)
    }

    pub fn accept(&mut self, now: Instant, retry: Duration) -> Accepted {
        let Some(socket) = &self.socket else { return Accepted::Nothing };
        loop {
            match socket.accept() {
                Ok((stream, remote)) => {
                    self.lack_logged = false;
                    self.paused_until = None;
                    return Accepted::Connection(stream, remote);
                }
                Err(error) => match error.kind() {
                    io::ErrorKind::WouldBlock => {
                        self.ready = false;
                        return Accepted::Nothing;
                    }
                    // The connection ended before it was accepted. The next one may be sound.
                    io::ErrorKind::Interrupted | io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset => {}
                    // EMFILE, ENFILE, ENOBUFS or ENOMEM. For an unknown error, a pause does no harm either.
                    _ => return self.on_lack(&error, now, retry),
                },
            }
        }
    }

    fn on_lack(&mut self, error: &io::Error, now: Instant, retry: Duration) -> Accepted {
        self.paused_until = (holds(Guard::AcceptPauses)).then_some(now + retry);
        if !std::mem::replace(&mut self.lack_logged, true) {
            log::warn!(target: LOG_TARGET,
                "net: no new connections are accepted until one closes: {error}; raise the descriptor limit (ulimit -n)"
            );
        }
        Accepted::OutOfDescriptors
    }

    /// Closes the listening socket, which frees the port.
    pub fn stop(&mut self, registry: &Registry) {
        if let Some(mut socket) = self.socket.take()
            && let Err(error) = registry.deregister(&mut socket)
        {
            log::debug!(target: LOG_TARGET, "net: the listener can't be deregistered: {error}");
        }
    }
}
