//! A socket with or without TLS. The protocols above it see no difference.
//!
//! | accepted connection | event | next state |
//! |---|---|---|
//! | undecided | the first byte is `16` | handshake |
//! | undecided | another first byte | plain; with TLS required, it stays unauthenticated, and gets only a refusal |
//! | handshake | a valid certificate | authenticated |
//! | handshake | no certificate, in [`TlsMode::Login`] | a client that must log in |
//! | authenticated | [`Transport::recheck`] fails | the caller closes it |

use std::io;
use std::io::{ErrorKind, IoSlice, Read, Write};
use std::sync::{Arc, Weak};
use std::time::Instant;

use raftkv_base::NodeId;
use raftkv_base::guard::{Guard, holds};
use raftkv_tls::{Anonymous, PeerName, TlsMode, TlsSession, Trust};

use crate::NodeTls;
use crate::connections::socket::Socket;
use crate::limits::{STRANGER_BYTES_MAX, STRANGER_DEADLINE};
use crate::tls::UnauthenticatedSlot;

const HANDSHAKE_RECORD: u8 = 0x16;

#[derive(Debug)]
pub struct Transport {
    pub socket: Socket,
    /// `None`: the other side has connected without TLS, which this port allows.
    security: Option<Box<Security>>,
}

#[derive(Debug)]
struct Security {
    tls: NodeTls,
    stage: TlsStage,
    /// Holds a place in the share of the remote address, until the other side has shown a certificate.
    unauthenticated: Option<UnauthenticatedSlot>,
    until: Option<Instant>,
    /// The node that the other side must be. `None`: a client.
    node: Option<NodeId>,
    /// The files at the end of the handshake.
    checked_with: Option<Weak<Trust>>,
}

#[derive(Debug)]
enum TlsStage {
    Undecided(Anonymous),
    Plain {
        received_bytes: usize,
    },
    /// `begun_with` stays until the end of the handshake.
    Encrypted {
        session: Box<TlsSession>,
        begun_with: Option<Arc<Trust>>,
    },
}

impl Transport {
    pub fn plain(socket: Socket) -> Transport {
        Transport { socket, security: None }
    }

    /// Without a slot in `unauthenticated`, the other side may do without TLS.
    pub fn undecided(
        socket: Socket,
        tls: NodeTls,
        anonymous: Anonymous,
        unauthenticated: Option<UnauthenticatedSlot>,
    ) -> Transport {
        let until = unauthenticated.is_some().then(|| Instant::now() + STRANGER_DEADLINE);
        let security = Security {
            tls,
            stage: TlsStage::Undecided(anonymous),
            unauthenticated,
            until,
            node: None,
            checked_with: None,
        };
        Transport { socket, security: Some(Box::new(security)) }
    }

    /// Begins TLS on a new connection to `peer`.
    pub fn encrypt(&mut self, tls: &NodeTls, peer: NodeId) -> io::Result<()> {
        let trust = tls.certificates.trust();
        let stage =
            TlsStage::Encrypted { session: Box::new(trust.dial_peer(&PeerName::Node(peer))?), begun_with: Some(trust) };
        self.security = Some(Box::new(Security {
            tls: tls.clone(),
            stage,
            unauthenticated: None,
            until: None,
            node: Some(peer),
            checked_with: None,
        }));
        Ok(())
    }

    fn session(&self) -> Option<&TlsSession> {
        self.security.as_ref()?.session()
    }

    pub fn is_encrypted(&self) -> bool {
        self.session().is_some()
    }

    /// See [`TlsSession::common_name`].
    pub fn certificate_name(&self) -> Option<String> {
        self.session()?.common_name()
    }

    /// Whether the next read may compute signatures.
    pub fn is_handshaking(&self) -> bool {
        let stage = self.security.as_ref().map(|security| &security.stage);
        matches!(stage, Some(TlsStage::Undecided(_) | TlsStage::Encrypted { begun_with: Some(_), .. }))
    }

    /// Whether the other side owes a certificate. Its requests must not run.
    pub fn lacks_certificate(&self) -> bool {
        self.security.as_ref().is_some_and(|security| security.unauthenticated.is_some()) && holds(Guard::PlainRefused)
    }

    /// The caller closes the connection at this time.
    pub fn deadline(&self) -> Option<Instant> {
        self.security.as_ref()?.until.filter(|_| holds(Guard::UnauthenticatedDeadline))
    }

    /// See [`TlsSession::may_have_input`].
    pub fn may_have_input(&self) -> bool {
        self.session().is_some_and(TlsSession::may_have_input) && holds(Guard::HeldInputRemembered)
    }

    pub fn held_bytes(&self) -> usize {
        self.session().map_or(0, TlsSession::held_bytes)
    }

    /// Checks that the other side may speak as `peer`.
    pub fn certify(&mut self, peer: NodeId) -> Result<(), String> {
        if self.lacks_certificate() {
            return Err(format!(
                "node {peer} has connected without TLS, which this node requires; start it with --certs"
            ));
        }
        if self.session().is_some_and(|session| !session.is_authenticated()) {
            return Err(format!("a process says that it is node {peer}, and has no certificate"));
        }
        if let Some(security) = self.security.as_mut().filter(|_| holds(Guard::PeerCertified)) {
            security.node = Some(peer);
        }
        self.recheck().map_err(|error| format!("a process says that it is node {peer}; {error}"))
    }

    /// Checks the other side's certificate against the current files and the current date.
    pub fn recheck(&self) -> io::Result<()> {
        self.security.as_deref().map_or(Ok(()), Security::check)
    }

    /// Whether the files are still those of the handshake. It is also true without a finished handshake.
    pub fn is_checked_with_current_files(&self) -> bool {
        let Some(Security { tls, checked_with: Some(checked_with), .. }) = self.security.as_deref() else {
            return true;
        };
        checked_with.as_ptr() == Arc::as_ptr(&tls.certificates.trust())
    }

    /// Like [`Transport::read`], but all input after the handshake stays for a later read. `buffer` is only scratch space.
    pub fn go_on_with_handshake(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let Some(security) = &mut self.security else { return Ok(()) };
        if let TlsStage::Undecided(anonymous) = security.stage {
            security.decide(self.socket.peek()?, anonymous)?;
        }
        let TlsStage::Encrypted { session, .. } = &mut security.stage else { return Ok(()) };
        let (received, received_bytes) = (session.receive(&mut self.socket, buffer), session.received_bytes());
        security.after_read(received, received_bytes)
    }

    pub fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(security) = &mut self.security else { return self.socket.read(into) };
        let read = security.read(&mut self.socket, into);
        self.security
            .take_if(|security| matches!(security.stage, TlsStage::Plain { .. }) && security.unauthenticated.is_none());
        read
    }

    pub fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.security.as_mut().map(|security| &mut security.stage) {
            Some(TlsStage::Encrypted { session, .. }) => session.write(&mut self.socket, slices),
            _ => self.socket.write_vectored(slices),
        }
    }

    /// Ends the output. The other side sees the end after it has read everything.
    pub fn end_output(&mut self) -> io::Result<()> {
        self.end_tls();
        self.socket.end_output()
    }

    fn end_tls(&mut self) {
        if let Some(TlsStage::Encrypted { session, .. }) = self.security.as_mut().map(|security| &mut security.stage) {
            session.end_output(&mut self.socket);
        }
    }
}

/// OpenSSL reports an error for a connection that ends without notice.
impl Drop for Transport {
    fn drop(&mut self) {
        self.end_tls();
    }
}

impl Security {
    fn session(&self) -> Option<&TlsSession> {
        if let TlsStage::Encrypted { session, .. } = &self.stage { Some(session) } else { None }
    }

    fn check(&self) -> io::Result<()> {
        let Some(session) = self.session().filter(|session| session.is_authenticated()) else { return Ok(()) };
        let trust = self.tls.certificates.trust();
        match self.node {
            Some(id) => trust.check_peer(session, Some(&PeerName::Node(id))),
            None => trust.check_client(session),
        }
    }

    fn read(&mut self, socket: &mut Socket, into: &mut [u8]) -> io::Result<usize> {
        let (read, received_bytes) = match &mut self.stage {
            &mut TlsStage::Undecided(anonymous) => {
                return self.decide(socket.peek()?, anonymous).and_then(|()| self.read(socket, into));
            }
            TlsStage::Plain { received_bytes } => {
                (socket.read(into).inspect(|length| *received_bytes += length), *received_bytes)
            }
            TlsStage::Encrypted { session, .. } => (session.read(socket, into), session.received_bytes()),
        };
        self.after_read(read, received_bytes)
    }

    fn after_read<T>(&mut self, read: io::Result<T>, received_bytes: usize) -> io::Result<T> {
        self.maybe_end_handshake()?;
        if self.until.is_some() && received_bytes > STRANGER_BYTES_MAX {
            return Err(io::Error::new(ErrorKind::PermissionDenied, "it has sent too much without a certificate"));
        }
        read
    }

    fn decide(&mut self, first_byte: u8, anonymous: Anonymous) -> io::Result<()> {
        self.stage = if first_byte == HANDSHAKE_RECORD {
            let trust = self.tls.certificates.trust();
            self.until.get_or_insert_with(|| Instant::now() + STRANGER_DEADLINE);
            TlsStage::Encrypted { session: Box::new(trust.accept(anonymous)?), begun_with: Some(trust) }
        } else {
            TlsStage::Plain { received_bytes: 0 }
        };
        Ok(())
    }

    fn maybe_end_handshake(&mut self) -> io::Result<()> {
        let TlsStage::Encrypted { session, begun_with } = &mut self.stage else { return Ok(()) };
        let Some(begun_with) = begun_with.take_if(|_| !session.is_handshaking()) else { return Ok(()) };
        if session.is_authenticated() || self.unauthenticated.is_none() || self.tls.mode == TlsMode::Login {
            (self.unauthenticated, self.until) = (None, None);
        }
        // A revocation during the handshake found no certificate to check.
        let current = self.tls.certificates.trust();
        self.checked_with = Some(Arc::downgrade(&current));
        if Arc::ptr_eq(&begun_with, &current) { Ok(()) } else { self.check() }
    }
}
