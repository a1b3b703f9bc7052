//! Reads the first message of a handshake, so that one port can apply separate rules to peers and to clients.
//!
//! The message proves nothing. It only selects the rules, and a session under the peers' rules gets no rights of a client.

use std::fmt;
use std::io::{self, ErrorKind, Read};

use rustls::server::{Acceptor, ClientHello};

use super::NODE_DOMAIN;
use super::reasons::refusal;

/// A node offers this protocol by ALPN when it dials a peer by its host.
pub(super) const PEER_PROTOCOL: &str = "raftkv-peer";

const CHUNK_BYTES: usize = 2048;

/// The role that the dialing side claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum ClaimedRole {
    Client,
    Peer,
}

#[derive(Default)]
#[doc(hidden)]
pub struct ClientHelloReader {
    acceptor: Acceptor,
    received: Vec<u8>,
}

impl fmt::Debug for ClientHelloReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientHelloReader").finish_non_exhaustive()
    }
}

impl ClientHelloReader {
    /// Reads until the message is complete. Call it again after `WouldBlock`. Also returns all bytes that it has read, for
    /// [`TlsSession::begin_with`](crate::TlsSession::begin_with).
    pub fn read(&mut self, socket: &mut impl Read, bytes_max: usize) -> io::Result<(ClaimedRole, Vec<u8>)> {
        let mut chunk = [0; CHUNK_BYTES];
        while self.received.len() < bytes_max {
            let length = socket.read(&mut chunk)?;
            if length == 0 {
                return Err(io::Error::new(ErrorKind::UnexpectedEof, "it has ended the TLS handshake"));
            }
            let mut rest = &chunk[..length];
            self.received.extend_from_slice(rest);
            while !rest.is_empty() && self.acceptor.read_tls(&mut rest)? > 0 {}
            if let Some(accepted) = self.acceptor.accept().map_err(|(error, _)| refusal(&error))? {
                return Ok((role(&accepted.client_hello()), std::mem::take(&mut self.received)));
            }
        }
        Err(io::Error::new(ErrorKind::PermissionDenied, "its first message of TLS is too long"))
    }
}

fn role(hello: &ClientHello<'_>) -> ClaimedRole {
    let offers_protocol = hello.alpn().is_some_and(|mut names| names.any(|name| name == PEER_PROTOCOL.as_bytes()));
    let dials_node = hello.server_name().is_some_and(|name| name.ends_with(NODE_DOMAIN));
    if offers_protocol || dials_node { ClaimedRole::Peer } else { ClaimedRole::Client }
}
