//! A socket with or without TLS. The protocols above it read and write plain bytes in both cases.
//!
//! A port with certificates may get plain and encrypted connections, so the first byte of each connection decides
//! whether it uses TLS. [`TlsStage`] lists the stages of that choice. The connection's event loop runs the handshake as
//! a part of its reads.
//!
//! A *peer* is another node. Peers may have *separate rules*: certificates and checks that differ from those for
//! clients. A *peer URL* is an address from etcd's flags for peers. A client may connect to a peer URL. If that URL
//! uses TLS, the client must pass the peers' rules too.
//!
//! If the port requires a certificate, a new connection is *unauthenticated*. An unauthenticated connection has a
//! deadline and a limit on its input, and the node refuses its requests. The table shows what happens after the
//! handshake:
//!
//! | the other side | result |
//! |---|---|
//! | has a valid certificate | it is authenticated, until [`Transport::recheck`] fails and the caller closes it |
//! | has no certificate, in [`TlsMode::Login`] | it is admitted as a client that must log in |
//! | has used the separate rules for peers | it stays unauthenticated until [`Transport::admit_peer`] |
//! | is a client that fails the peers' rules at a peer URL | it stays unauthenticated |
//! | has connected without TLS | it stays unauthenticated |

use std::io;
use std::io::{ErrorKind, IoSlice, Read, Write};
use std::sync::{Arc, Weak};
use std::time::Instant;

use raftkv_base::NodeId;
use raftkv_base::guard::{Guard, mutant};
use raftkv_tls::{
    Anonymous, Certificates, ClaimedRole, ClientHelloReader, Counterpart, PeerName, TlsMode, TlsSession, Trust,
};

use crate::NodeTls;
use crate::limits::{UNAUTHENTICATED_BYTES_MAX, UNAUTHENTICATED_DEADLINE};
use crate::network::Socket;
use crate::split_tls::about_peer_rules;
use crate::tls::UnauthenticatedSlot;

/// The first byte of each TLS connection.
const HANDSHAKE_RECORD: u8 = 0x16;

#[derive(Debug)]
pub struct Transport {
    pub socket: Socket,
    /// The TLS state of the connection. It is `None` if the port allows plain connections and the other side has
    /// connected without TLS.
    security: Option<Box<Security>>,
}

#[derive(Debug)]
struct Security {
    /// The certificates and the mode for the handshake. It is `None` if the address serves only peers, and these peers
    /// use no TLS.
    tls: Option<NodeTls>,
    stage: TlsStage,
    /// `Some` while the connection is unauthenticated. The slot counts the connection against the limit on
    /// unauthenticated connections from one IP address.
    unauthenticated: Option<UnauthenticatedSlot>,
    /// The deadline for completing the handshake and showing a certificate.
    until: Option<Instant>,
    /// The name that the other side's certificate must have. It is `None` for a client.
    peer: Option<PeerName>,
    /// The version of the certificate files that was current at the end of the handshake.
    checked_with: Option<Weak<Trust>>,
    /// The peers' certificates. It is `Some` if a client must pass both the peers' rules and the rules of `tls`.
    peer_rules: Option<Certificates>,
    /// Why the client has failed `peer_rules`.
    refusal: Option<String>,
}

/// How far a connection is in choosing and starting TLS.
///
/// | stage | event | next stage |
/// |---|---|---|
/// | `Undecided` | the first byte is not [`HANDSHAKE_RECORD`] | `Plain` |
/// | `Undecided` | the first byte begins TLS | `Encrypted`; `Selecting` if peers have separate rules |
/// | `Selecting` | the first TLS message is complete, and shows whether a peer or a client connects | `Encrypted`, under the rules for that role |
///
/// A connection that this node has dialed begins as `Encrypted`.
#[derive(Debug)]
enum TlsStage {
    Undecided {
        anonymous: Anonymous,
        for_peers: Option<NodeTls>,
    },
    Selecting {
        reader: Box<ClientHelloReader>,
        for_peers: NodeTls,
    },
    Plain {
        received_bytes: usize,
    },
    /// `begun_with` is the version of the certificate files at the start of the handshake. It becomes `None` when the
    /// handshake ends.
    Encrypted {
        session: Box<TlsSession>,
        begun_with: Option<Arc<Trust>>,
    },
}

impl Transport {
    pub fn plain(socket: Socket) -> Transport {
        Transport { socket, security: None }
    }

    /// An accepted connection whose first byte will decide about TLS. If `unauthenticated` is `Some`, the other side
    /// must show a certificate. If the other side claims to be a peer, its handshake uses `for_peers` instead of `tls`.
    pub fn undecided(
        socket: Socket,
        tls: Option<NodeTls>,
        for_peers: Option<NodeTls>,
        anonymous: Anonymous,
        unauthenticated: Option<UnauthenticatedSlot>,
    ) -> Transport {
        let security = Security::new(tls, TlsStage::Undecided { anonymous, for_peers }, unauthenticated);
        Transport { socket, security: Some(Box::new(security)) }
    }

    /// An accepted connection at a peer URL with TLS. A client's handshake uses `tls`, and the client must then pass
    /// the rules of `peers` too.
    pub fn under_peer_rules(socket: Socket, tls: NodeTls, peers: NodeTls, slot: UnauthenticatedSlot) -> Transport {
        let peer_rules = Some(peers.certificates.clone());
        let stage = TlsStage::Undecided { anonymous: Anonymous::Refused, for_peers: Some(peers) };
        let security = Security { peer_rules, ..Security::new(Some(tls), stage, Some(slot)) };
        Transport { socket, security: Some(Box::new(security)) }
    }

    /// Begins TLS on a new connection to `peer`.
    pub fn encrypt(&mut self, tls: &NodeTls, peer: PeerName) -> io::Result<()> {
        let trust = tls.certificates.trust();
        let stage = TlsStage::Encrypted { session: Box::new(trust.dial_peer(&peer)?), begun_with: Some(trust) };
        let security = Security { peer: Some(peer), ..Security::new(Some(tls.clone()), stage, None) };
        self.security = Some(Box::new(security));
        Ok(())
    }

    fn session(&self) -> Option<&TlsSession> {
        self.security.as_ref()?.session()
    }

    pub fn is_encrypted(&self) -> bool {
        self.session().is_some()
    }

    pub fn has_certificate(&self) -> bool {
        self.session().is_some_and(TlsSession::is_authenticated)
    }

    /// The common name in the other side's certificate, for use as a user name. Returns `None` if there is no
    /// certificate, or if this listener does not log users in by their certificates.
    pub fn certificate_name(&self) -> Option<String> {
        #[cfg(feature = "mutants")]
        if self.security.is_none() {
            return crate::inspection::user_of(self.socket.descriptor());
        }
        match self.security.as_ref()?.counterpart() {
            None => self.session()?.common_name(),
            Some(Counterpart::Users) => self.session()?.last_common_name(),
            Some(_) => None,
        }
    }

    /// Whether the handshake is incomplete. The next read may then be expensive, because it computes signatures.
    pub fn is_handshaking(&self) -> bool {
        let stage = self.security.as_ref().map(|security| &security.stage);
        matches!(
            stage,
            Some(
                TlsStage::Undecided { .. }
                    | TlsStage::Selecting { .. }
                    | TlsStage::Encrypted { begun_with: Some(_), .. }
            )
        )
    }

    /// Whether the connection is still unauthenticated. It has shown no required certificate, or it is at an address
    /// that serves only peers. Its requests must not run.
    pub fn lacks_certificate(&self) -> bool {
        self.security.as_ref().is_some_and(|security| security.unauthenticated.is_some())
            && !mutant(Guard::PlainRefused)
    }

    /// The reason why a client is still unauthenticated although it has completed its handshake.
    pub fn refusal(&self) -> Option<&str> {
        self.security.as_ref()?.refusal.as_deref()
    }

    /// The deadline for the connection's admission. If the connection is not admitted by then, the caller must close
    /// it.
    pub fn deadline(&self) -> Option<Instant> {
        self.security.as_ref()?.until.filter(|_| !mutant(Guard::UnauthenticatedDeadline))
    }

    /// See [`TlsSession::may_have_input`].
    pub fn may_have_input(&self) -> bool {
        self.session().is_some_and(TlsSession::may_have_input) && !mutant(Guard::HeldInputRemembered)
    }

    /// See [`TlsSession::has_unsent_handshake`].
    pub fn has_unsent_handshake(&self) -> bool {
        self.session().is_some_and(TlsSession::has_unsent_handshake)
    }

    pub fn held_bytes(&self) -> usize {
        self.session().map_or(0, TlsSession::held_bytes)
    }

    /// All bytes that TLS has read from the socket. 0 without TLS.
    #[inline]
    pub fn encrypted_input_bytes(&self) -> usize {
        self.session().map_or(0, TlsSession::received_bytes)
    }

    /// The output that TLS has encrypted, and that the socket has not taken completely.
    pub fn unsent_bytes(&self) -> usize {
        self.session().map_or(0, TlsSession::unsent_bytes)
    }

    /// Checks that the other side may act as the node `peer`. Use this method at a port without separate rules for
    /// peers.
    pub fn certify(&mut self, peer: NodeId) -> Result<(), String> {
        if self.lacks_certificate() {
            return Err(format!(
                "node {peer} has connected without TLS, which this node requires; start it with --certs"
            ));
        }
        if self.session().is_some_and(|session| !session.is_authenticated()) {
            return Err(format!("a process says that it is node {peer}, and has no certificate"));
        }
        self.admit_peer(peer, PeerName::Node(peer))
    }

    /// Checks that the other side's certificate has this `name`, now and in each later recheck. A connection without
    /// TLS passes the check, so the caller must decide whether a peer needs TLS.
    pub fn admit_peer(&mut self, peer: NodeId, name: PeerName) -> Result<(), String> {
        let Some(security) = &mut self.security else { return Ok(()) };
        security.peer = (!mutant(Guard::PeerCertified)).then_some(name);
        security.check().map_err(|error| format!("a process says that it is node {peer}; {error}"))?;
        security.admit();
        Ok(())
    }

    /// Checks the other side's certificate against the current files and the current date.
    pub fn recheck(&self) -> io::Result<()> {
        self.security.as_deref().map_or(Ok(()), Security::check)
    }

    /// Whether the connection can skip the recheck after a move to another loop. Returns true if no handshake has
    /// completed, or if the certificate files have not changed since the handshake. After the handshake, a client with
    /// `peer_rules` always needs a recheck, because it depends on two sets of files.
    pub fn is_checked_with_current_files(&self) -> bool {
        let Some(Security { tls: Some(tls), checked_with: Some(checked_with), peer_rules, .. }) =
            self.security.as_deref()
        else {
            return true;
        };
        peer_rules.is_none() && checked_with.as_ptr() == Arc::as_ptr(&tls.certificates.trust())
    }

    /// Reads only as far as the handshake needs. All later input stays for [`Transport::read`]. `buffer` is only
    /// scratch space.
    pub fn continue_handshake(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let Some(security) = &mut self.security else { return Ok(()) };
        security.decide(&mut self.socket)?;
        let TlsStage::Encrypted { session, .. } = &mut security.stage else { return Ok(()) };
        let received = session.receive(&mut self.socket, buffer);
        let received_bytes = session.received_bytes();
        security.after_read(received, received_bytes)
    }

    pub fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(security) = &mut self.security else { return self.socket.read(into) };
        let read = security.read(&mut self.socket, into);
        // The client has connected without TLS, and the port allows that. Later reads then go straight to the socket.
        if matches!(security.stage, TlsStage::Plain { .. }) && security.unauthenticated.is_none() {
            self.security = None;
        }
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

/// Sends TLS's `close_notify`. Without that message, clients with OpenSSL report an error.
impl Drop for Transport {
    fn drop(&mut self) {
        self.end_tls();
    }
}

impl Security {
    /// If `unauthenticated` is `Some`, the other side gets a deadline for showing its certificate.
    fn new(tls: Option<NodeTls>, stage: TlsStage, unauthenticated: Option<UnauthenticatedSlot>) -> Security {
        let until = unauthenticated.is_some().then(|| raftkv_clock::instant() + UNAUTHENTICATED_DEADLINE);
        Security { tls, stage, unauthenticated, until, peer: None, checked_with: None, peer_rules: None, refusal: None }
    }

    fn session(&self) -> Option<&TlsSession> {
        if let TlsStage::Encrypted { session, .. } = &self.stage { Some(session) } else { None }
    }

    fn counterpart(&self) -> Option<Counterpart> {
        self.tls.as_ref()?.certificates.counterpart()
    }

    /// Admits the connection. This removes its deadline and the limit on its input.
    fn admit(&mut self) {
        self.unauthenticated = None;
        self.until = None;
    }

    /// Checks the other side's certificate against the current files. Without a completed handshake, there is nothing
    /// to check.
    fn check(&self) -> io::Result<()> {
        let session = self.session().filter(|session| !session.is_handshaking());
        let Some((session, tls)) = session.zip(self.tls.as_ref()) else { return Ok(()) };
        let trust = tls.certificates.trust();
        match &self.peer {
            Some(name) => trust.check_peer(session, Some(name)),
            None => trust.check_client(session),
        }?;
        // A client may have failed the peers' rules already. That client must stay connected to receive the error
        // message, so do not check the peers' rules again.
        let peer_rules = self.peer_rules.as_ref().filter(|_| self.refusal.is_none());
        peer_rules.map_or(Ok(()), |peers| peers.trust().check_client(session))
    }

    fn read(&mut self, socket: &mut Socket, into: &mut [u8]) -> io::Result<usize> {
        let (read, received_bytes) = match &mut self.stage {
            TlsStage::Undecided { .. } | TlsStage::Selecting { .. } => {
                return self.decide(socket).and_then(|()| self.read(socket, into));
            }
            TlsStage::Plain { received_bytes } => {
                let read = socket.read(into).inspect(|length| *received_bytes += length);
                (read, *received_bytes)
            }
            TlsStage::Encrypted { session, .. } => (session.read(socket, into), session.received_bytes()),
        };
        self.after_read(read, received_bytes)
    }

    /// Enforces the limit on unauthenticated input. If this read has completed the handshake, first decides whether the
    /// other side is admitted.
    fn after_read<T>(&mut self, read: io::Result<T>, received_bytes: usize) -> io::Result<T> {
        let read = read.map_err(|error| self.explain(error));
        self.maybe_end_handshake()?;
        if self.until.is_some() && received_bytes > UNAUTHENTICATED_BYTES_MAX {
            return Err(io::Error::new(ErrorKind::PermissionDenied, "it has sent too much without a certificate"));
        }
        read
    }

    /// Adds advice to an error that the peers' rules have caused. A client whose handshake fails gets no message, so
    /// the node's log must tell the operator how to fix the problem.
    fn explain(&self, error: io::Error) -> io::Error {
        let is_by_peer_rules = error.kind() == ErrorKind::PermissionDenied
            && self.peer_rules.is_some()
            && self.counterpart().is_some_and(Counterpart::is_peer);
        if is_by_peer_rules { io::Error::new(error.kind(), about_peer_rules(error)) } else { error }
    }

    /// Chooses between plain TCP and TLS. After `Ok`, the stage is `Plain` or `Encrypted`. The error `WouldBlock` means
    /// that more input is needed.
    fn decide(&mut self, socket: &mut Socket) -> io::Result<()> {
        if let TlsStage::Undecided { anonymous, for_peers } = &mut self.stage {
            let anonymous = *anonymous;
            if socket.peek()? != HANDSHAKE_RECORD {
                self.stage = TlsStage::Plain { received_bytes: 0 };
                return Ok(());
            }
            self.until.get_or_insert_with(|| raftkv_clock::instant() + UNAUTHENTICATED_DEADLINE);
            let Some(for_peers) = for_peers.take() else { return self.begin_handshake(socket, anonymous, &[]) };
            self.stage = TlsStage::Selecting { reader: Box::default(), for_peers };
        }
        let TlsStage::Selecting { reader, for_peers } = &mut self.stage else { return Ok(()) };
        let (role, received) = reader.read(socket, UNAUTHENTICATED_BYTES_MAX)?;
        if role == ClaimedRole::Peer {
            self.tls = Some(for_peers.clone());
            self.peer_rules = None;
        }
        self.begin_handshake(socket, Anonymous::Refused, &received)
    }

    /// Starts the TLS session. `received` are the bytes that were already taken from the socket.
    fn begin_handshake(&mut self, socket: &mut Socket, anonymous: Anonymous, received: &[u8]) -> io::Result<()> {
        let Some(tls) = &self.tls else {
            return Err(io::Error::new(
                ErrorKind::PermissionDenied,
                "it speaks TLS, and this address takes only plain peers",
            ));
        };
        let trust = tls.certificates.trust();
        let mut session = Box::new(trust.accept(anonymous)?);
        session.begin_with(socket, received)?;
        self.stage = TlsStage::Encrypted { session, begun_with: Some(trust) };
        Ok(())
    }

    /// If the handshake has just ended, decides whether the other side is admitted.
    fn maybe_end_handshake(&mut self) -> io::Result<()> {
        let TlsStage::Encrypted { session, begun_with } = &mut self.stage else { return Ok(()) };
        let Some(begun_with) = begun_with.take_if(|_| !session.is_handshaking()) else { return Ok(()) };
        let tls = self.tls.as_ref().expect("a session has begun with these settings");
        let current = tls.certificates.trust();
        let is_for_clients = !current.counterpart().is_some_and(Counterpart::is_peer);
        let is_client = match &self.peer_rules {
            Some(peers) => {
                // The handshake has already enforced the rules of `tls`, so only the peers' rules remain to check.
                self.refusal = peers.trust().check_new_client(session).err().map(about_peer_rules);
                self.refusal.is_none()
            }
            None => is_for_clients && (session.is_authenticated() || tls.mode == TlsMode::Login),
        };
        if is_client || self.unauthenticated.is_none() {
            self.admit();
        }
        // A reload of the certificate files rechecks all connections, but skips those with an incomplete handshake. So
        // if the files were reloaded during this handshake, check now. The new files may revoke the certificate.
        self.checked_with = Some(Arc::downgrade(&current));
        if Arc::ptr_eq(&begun_with, &current) { Ok(()) } else { self.check() }
    }
}

#[cfg(any(test, feature = "mutants"))]
impl Transport {
    pub fn check_invariants(&self) {
        if let Some(security) = &self.security {
            assert!(
                security.unauthenticated.is_none() || security.until.is_some(),
                "an unauthenticated connection has no deadline: {security:?}"
            );
        }
    }
}
