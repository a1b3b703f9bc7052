//! The network of the operating system.
//!
//! Each look-up of a name gets a short-lived thread. So an unresponsive name server delays only the connection to one peer. The event
//! loop and the other peers don't wait.

use std::hash::{BuildHasher, RandomState};
use std::net::{SocketAddr, ToSocketAddrs};
use std::os::fd::RawFd;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use mio::event::Event;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};

use super::system_socket::SystemSocket;
use super::{Network, OnResolved, Poller, Socket, SocketEvent, Waker};

/// The maximum number of events that mio reports in one call.
const EVENTS_AT_ONCE: usize = 1024;

pub struct SystemNetwork;

impl Network for SystemNetwork {
    fn poller(&self, waker_token: Token) -> io::Result<(Box<dyn Poller>, Waker)> {
        let poll = Poll::new()?;
        let waker = mio::Waker::new(poll.registry(), waker_token)?;
        Ok((Box::new(SystemPoller { poll, events: Events::with_capacity(EVENTS_AT_ONCE) }), Waker(Box::new(waker))))
    }

    fn connect(&self, address: SocketAddr) -> io::Result<Socket> {
        Ok(Box::new(SystemSocket::connect(address)?))
    }

    fn look_up(&self, address: &Arc<str>, on_resolved: OnResolved) {
        // An IP address needs no look-up, and so no thread.
        if let Ok(literal) = address.parse::<SocketAddr>() {
            return on_resolved(Ok(vec![literal]));
        }
        let (name, on_reply) = (Arc::clone(address), Arc::clone(&on_resolved));
        if let Err(error) = thread::Builder::new().name("resolve".into()).spawn(move || on_reply(addresses_of(&name))) {
            on_resolved(Err(format!("no thread to look up {address}: {error}")));
        }
    }

    /// The standard library gives each `RandomState` other keys, which stem from the system's entropy.
    fn draw_process_nonce(&self) -> u64 {
        RandomState::new().hash_one(())
    }
}

fn addresses_of(name: &str) -> Result<Vec<SocketAddr>, String> {
    let found = name.to_socket_addrs().map_err(|error| format!("the name in {name} can't be resolved: {error}"))?;
    let addresses: Vec<_> = found.collect();
    if addresses.is_empty() {
        return Err(format!("the name in {name} has no address"));
    }
    Ok(addresses)
}

struct SystemPoller {
    poll: Poll,
    events: Events,
}

impl Poller for SystemPoller {
    fn register(&self, socket: RawFd, token: Token, interest: Interest) -> io::Result<()> {
        self.poll.registry().register(&mut SourceFd(&socket), token, interest)
    }

    fn reregister(&self, socket: RawFd, token: Token, interest: Interest) -> io::Result<()> {
        self.poll.registry().reregister(&mut SourceFd(&socket), token, interest)
    }

    fn deregister(&self, socket: RawFd) -> io::Result<()> {
        self.poll.registry().deregister(&mut SourceFd(&socket))
    }

    fn wait(&mut self, events: &mut Vec<SocketEvent>, timeout: Option<Duration>) -> io::Result<()> {
        events.clear();
        self.poll.poll(&mut self.events, timeout)?;
        for event in &self.events {
            events.push(socket_event(event));
        }
        Ok(())
    }
}

fn socket_event(event: &Event) -> SocketEvent {
    let has_error = event.is_error();
    let has_ended = event.is_read_closed() || has_error;
    SocketEvent {
        token: event.token(),
        is_readable: event.is_readable() || has_ended,
        is_writable: event.is_writable() || event.is_write_closed() || has_error,
        has_ended,
        has_error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_without_a_port_or_an_address_says_so() {
        let why = addresses_of("localhost").unwrap_err();
        assert!(why.contains("localhost can't be resolved"), "{why}");
        assert!(!addresses_of("127.0.0.1:80").unwrap().is_empty());
    }
}
