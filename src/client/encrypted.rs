//! Connects to nodes by TLS.

use std::io::{self, IoSlice};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use super::call::TIMEOUT_MAX;
use super::connection::Encryption;
use super::race::Race;
use super::{Channel, Client, ClientSettings, Dialer, Patience};
use crate::api::{Reply, Request};
use crate::tls::{Certificates, TlsSession};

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
    fn dial(&self, address: &str, patience: Patience<'_>) -> io::Result<Box<dyn Channel>> {
        Ok(self.greet(address, &Request::Status, TIMEOUT_MAX, patience)?.0)
    }

    fn greet(
        &self,
        address: &str,
        greeting: &Request,
        step_timeout: Duration,
        patience: Patience<'_>,
    ) -> io::Result<(Box<dyn Channel>, Reply)> {
        let race = Race::new(address.to_socket_addrs()?, Some(greeting), step_timeout, patience);
        race.encrypted(&|| Ok(Box::new(self.0.dial(address)?))).greet()
    }
}

impl Encryption for TlsSession {
    fn read(&mut self, stream: &mut TcpStream, into: &mut [u8]) -> io::Result<usize> {
        TlsSession::read(self, stream, into)
    }

    fn write(&mut self, stream: &mut TcpStream, bytes: &[u8]) -> io::Result<usize> {
        TlsSession::write(self, stream, &[IoSlice::new(bytes)])
    }

    fn holds_input(&self) -> bool {
        TlsSession::holds_input(self)
    }
}
