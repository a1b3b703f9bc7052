//! Connects to nodes by TLS.

use std::io::{self, IoSlice};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use raftkv_api::{Reply, Request};
use raftkv_tls::{Certificates, TlsSession, Trust};

use super::call::TIMEOUT_MAX;
use super::connection::Encryption;
use super::race::Race;
use super::{Channel, Client, ClientSettings, Deadline, Dialer};

impl Client {
    /// Like [`Client::new`]. With `certificates`, the client uses only TLS, and checks the host name of each node.
    pub fn with_tls(
        addresses: Vec<String>,
        settings: ClientSettings,
        certificates: impl Into<Option<Certificates>>,
    ) -> Client {
        match certificates.into() {
            Some(certificates) => Client::over(TlsDialer(certificates), addresses, settings),
            None => Client::new(addresses, settings),
        }
    }
}

#[derive(Debug)]
struct TlsDialer(Certificates);

impl Dialer for TlsDialer {
    /// In TLS 1.3, only the first answer shows that the node has accepted the client's certificate.
    fn dial(&self, address: &str, deadline: Deadline<'_>) -> io::Result<Box<dyn Channel>> {
        Ok(self.greet(address, &Request::Status, TIMEOUT_MAX, deadline)?.0)
    }

    fn greet(
        &self,
        address: &str,
        greeting: &Request,
        step_timeout: Duration,
        deadline: Deadline<'_>,
    ) -> io::Result<(Box<dyn Channel>, Reply)> {
        let race = Race::new(address.to_socket_addrs()?, Some(greeting), step_timeout, deadline);
        let dial = || -> io::Result<Box<dyn Encryption>> {
            let trust = self.0.reloaded_trust();
            Ok(Box::new(DialedSession { session: trust.dial_address(address)?, certificates: self.0.clone(), trust }))
        };
        race.encrypted(&dial).greet()
    }
}

#[derive(Debug)]
struct DialedSession {
    session: TlsSession,
    certificates: Certificates,
    /// The files before the handshake.
    trust: Arc<Trust>,
}

impl Encryption for DialedSession {
    fn read(&mut self, stream: &mut TcpStream, into: &mut [u8]) -> io::Result<usize> {
        self.session.read(stream, into)
    }

    fn write(&mut self, stream: &mut TcpStream, bytes: &[u8]) -> io::Result<usize> {
        self.session.write(stream, &[IoSlice::new(bytes)])
    }

    fn holds_input(&self) -> bool {
        self.session.holds_input()
    }

    fn is_current(&self) -> bool {
        Arc::ptr_eq(&self.trust, &self.certificates.reloaded_trust())
    }
}
