//! Lets a client connect to nodes by TLS. `race.rs` opens the sockets, and this file supplies their TLS sessions.

use std::io::{self, IoSlice};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use raftkv_api::{Reply, Request};
use raftkv_tls::{Certificates, TlsSession, Trust};

use super::connection::Encryption;
use super::error::io_reason;
use super::race::Race;
use super::settings::TIMEOUT_MAX;
use super::{Channel, Client, ClientSettings, Deadline, Dialer};

impl Client {
    /// Like [`Client::new`]. With `certificates`, the client uses only TLS, and checks the host name of each node.
    pub fn with_tls(
        addresses: Vec<String>,
        settings: ClientSettings,
        certificates: impl Into<Option<Certificates>>,
    ) -> Client {
        match certificates.into() {
            Some(certificates) => Client::over(TlsDialer { certificates }, addresses, settings),
            None => Client::new(addresses, settings),
        }
    }
}

#[derive(Debug)]
struct TlsDialer {
    certificates: Certificates,
}

impl Dialer for TlsDialer {
    /// Connects, and also asks the node for its status. In TLS 1.3, the client's handshake ends before the node checks
    /// the client's certificate. Only the first answer shows that the node has accepted the certificate.
    fn dial(&self, address: &str, deadline: Deadline<'_>) -> io::Result<Box<dyn Channel>> {
        let (channel, _) = self.greet(address, &Request::Status, TIMEOUT_MAX, deadline)?;
        Ok(channel)
    }

    fn greet(
        &self,
        address: &str,
        greeting: &Request,
        step_timeout: Duration,
        deadline: Deadline<'_>,
    ) -> io::Result<(Box<dyn Channel>, Reply)> {
        let race = Race::new(address.to_socket_addrs()?, Some(greeting), step_timeout, deadline);
        let new_session = || -> io::Result<Box<dyn Encryption>> {
            let trust = self.certificates.reloaded_trust();
            Ok(Box::new(DialedSession {
                session: trust.dial_address(address)?,
                certificates: self.certificates.clone(),
                trust,
            }))
        };
        race.encrypted(&new_session).greet().map_err(|error| self.with_fault_of_files(error))
    }

    fn may_show_certificate(&self) -> bool {
        true
    }
}

impl TlsDialer {
    /// If the handshake fails with the old certificates, the cause may lie in the files of the new ones.
    fn with_fault_of_files(&self, error: io::Error) -> io::Error {
        let is_refusal = error.kind() == io::ErrorKind::PermissionDenied;
        let Some(fault) = self.certificates.failure().filter(|_| is_refusal) else { return error };
        io::Error::new(error.kind(), format!("{}; the changed certificates can't be used: {fault}", io_reason(&error)))
    }
}

/// The TLS session of one connection.
#[derive(Debug)]
struct DialedSession {
    session: TlsSession,
    certificates: Certificates,
    /// The content of the certificate files at the time of the handshake. A reload of changed files makes a new `Arc`,
    /// so comparing the pointers detects a change.
    trust: Arc<Trust>,
}

impl Encryption for DialedSession {
    fn read(&mut self, stream: &mut TcpStream, into: &mut [u8]) -> io::Result<usize> {
        self.session.read(stream, into)
    }

    fn write(&mut self, stream: &mut TcpStream, bytes: &[u8]) -> io::Result<usize> {
        self.session.write(stream, &[IoSlice::new(bytes)])
    }

    fn has_buffered_input(&self) -> bool {
        self.session.holds_input()
    }

    fn has_current_certificates(&self) -> bool {
        Arc::ptr_eq(&self.trust, &self.certificates.reloaded_trust())
    }
}
