//! A blocking connection under the peers' rules, for the steps of a start that precede the network loop.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::sync::Arc;

use super::{Anonymous, Certificates, PeerName, TlsSession, Trust};

const CHUNK_BYTES: usize = 16 * 1024;

/// The timeouts of the socket bound each read and each write.
#[derive(Debug)]
#[doc(hidden)]
pub struct PeerStream<S> {
    socket: S,
    session: TlsSession,
    trust: Arc<Trust>,
    chunk: Vec<u8>,
}

impl<S: Read + Write> PeerStream<S> {
    /// Verifies that the other side is the host of `address`. In TLS 1.3, only a read shows that it has accepted this side.
    pub fn connect(certificates: &Certificates, socket: S, address: &str) -> io::Result<PeerStream<S>> {
        let trust = certificates.reloaded_trust();
        PeerStream::shake_hands(socket, trust.dial_peer(&PeerName::from_addresses(&[address]))?, trust)
    }

    /// Verifies all but the host of the other side: see [`PeerStream::check_peer`].
    pub fn accept(certificates: &Certificates, socket: S) -> io::Result<PeerStream<S>> {
        let trust = certificates.reloaded_trust();
        let stream = PeerStream::shake_hands(socket, trust.accept(Anonymous::Refused)?, trust)?;
        stream.trust.check_peer(&stream.session, None)?;
        Ok(stream)
    }

    /// Checks that the other side may speak as the member with these addresses, each `HOST:PORT`.
    pub fn check_peer(&self, addresses: &[&str]) -> io::Result<()> {
        self.trust.check_peer(&self.session, Some(&PeerName::from_addresses(addresses)))
    }

    fn shake_hands(mut socket: S, mut session: TlsSession, trust: Arc<Trust>) -> io::Result<PeerStream<S>> {
        let mut chunk = vec![0; CHUNK_BYTES];
        session.flush(&mut socket)?;
        while session.is_handshaking() {
            match session.receive(&mut socket, &mut chunk) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                received => received?,
            }
        }
        Ok(PeerStream { socket, session, trust, chunk })
    }
}

impl<S: Read + Write> Read for PeerStream<S> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if into.is_empty() {
            return Ok(0);
        }
        while !self.session.holds_input() {
            self.session.receive(&mut self.socket, &mut self.chunk)?;
        }
        self.session.read(&mut self.socket, into)
    }
}

impl<S: Write> Write for PeerStream<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.session.write(&mut self.socket, &[IoSlice::new(bytes)])
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}
