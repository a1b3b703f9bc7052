//! One reading of the files: the settings for rustls, and the checks of certificates.
//!
//! | side | proves that it is | by a certificate |
//! |---|---|---|
//! | any that connects | a client | from the nodes' or the clients' authority |
//! | a node, to a client | the dialed host | from the nodes' authority, with this host name |
//! | a node, to a peer | node 7 | from the nodes' authority, with the name `node7.raftkv.internal`, over TLS 1.3 |
//! | a node with [`TlsRules`](crate::TlsRules), to a peer | a member | from the peers' authority, with `serverAuth` and the member's [`PeerName`] |
//!
//! A client can resume a session; the links between nodes never do. A resumed handshake shows no certificate, so the session checks
//! the remembered chain again, with the current date and revocation lists. Each reading of the files and each port has its own
//! keys for session tickets. So a reload ends all tickets, and a ticket of the HTTP port is useless on the node's own port.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use raftkv_base::NodeId;
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{CertificateError as Fault, ClientConfig, ClientConnection, Error, ServerConfig, ServerConnection};

use super::authorities::Authorities;
use super::client_hello::PEER_PROTOCOL;
use super::contents::{Contents, Item, items_of_kind};
use super::files::{PemFile, PemFiles};
use super::lifetime::Lifetime;
use super::names::{check_host, host_of, last_common_name, server_name};
use super::pem::BlockKind;
use super::protocols::versions;
use super::reasons::{reason, refusal};
use super::verifier::{Side, Verifier};
use super::x509::Certificate;
use super::{CertificateError, Counterpart, PeerName, Protocols, TlsSession, node_name};

/// The beginning of the name of each authority that `raftkv certs` makes.
#[doc(hidden)]
pub const AUTHORITY_NAME: &str = "raftkv authority";

/// Whether a handshake succeeds without a client's certificate. With [`TlsRules`](crate::TlsRules), their [`Counterpart`] decides instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum Anonymous {
    Refused,
    Admitted,
}

/// The result that a handshake with a client's certificate would have.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct ClientVerdict {
    pub common_name: Option<String>,
    /// A sentence that begins with "its certificate". `None`: the client is admitted.
    pub refusal: Option<String>,
}

#[derive(Debug)]
#[doc(hidden)]
pub struct Trust {
    /// `None`: a client that logs in without a certificate.
    own: Option<Arc<CertifiedKey>>,
    /// The certificate with which this side dials.
    shown: Option<Arc<CertifiedKey>>,
    verifier: Arc<Verifier>,
    dialing: Arc<ClientConfig>,
    dialing_peers: Arc<ClientConfig>,
    /// In the order of [`Anonymous`].
    accepting: Option<[Arc<ServerConfig>; 2]>,
    /// The first expiry in the own chain, including its authority.
    pub expires: SystemTime,
    /// The lifetime of a separate certificate for dialing.
    pub(super) dialing_lifetime: Option<Lifetime>,
    /// A sentence for each block of the files that has no use.
    pub(super) unused: Vec<String>,
    /// `raftkv certs` has made the certificate, and gives each folder a revocation list. But there is none.
    pub(super) lacks_list: bool,
    /// A running node takes a list that revokes itself. Otherwise it would miss the other revocations in that list.
    pub(super) is_revoked: bool,
    /// The error for an expired own certificate or authority. A running node still takes new lists beside them.
    pub(super) expired: Option<CertificateError>,
}

impl Trust {
    /// With `node`, the own certificate must pass the checks of that node's peers.
    /// The files must keep the revocations of the reading `in_use`.
    pub(super) fn new(
        files: &PemFiles,
        node: Option<NodeId>,
        in_use: Option<&Trust>,
    ) -> Result<Trust, CertificateError> {
        let rules = files.rules.as_ref();
        let provider = Arc::new(rules.map_or(&Protocols::default(), |rules| &rules.protocols).provider());
        // The first random number takes milliseconds, which must not stall the first handshake of a node.
        let _ = provider.secure_random.fill(&mut [0]);
        let (contents, algorithms) = (Contents::new(files)?, provider.signature_verification_algorithms);
        let own = contents.key.as_ref().map(|key| own_key(&contents.chain, key, &contents, &provider));
        let own = own.transpose()?.map(Arc::new);
        let separate =
            contents.dialing_key.as_ref().map(|key| own_key(&contents.dialing_chain, key, &contents, &provider));
        let shown = separate.transpose()?.map(Arc::new).or(own.clone());
        let dialing_lifetime =
            contents.dialing_chain.first().and_then(|item| Some(Certificate::parse(&item.block.der)?.lifetime));
        let mut authorities = Authorities::new(files, &contents, algorithms.all)?;
        if let Some(in_use) = in_use {
            authorities.succeed(in_use.authorities())?;
        }
        let authorities = Arc::new(authorities);
        let [verifier, lenient] = [Anonymous::Refused, Anonymous::Admitted]
            .map(|anonymous| Arc::new(Verifier::new(authorities.clone(), algorithms, anonymous, rules.cloned())));
        let expires = authorities.own_lifetimes().chain(dialing_lifetime).map(|lifetime| lifetime.expires).min();
        let mut trust = Trust {
            unused: contents.unused,
            lacks_list: node.is_some()
                && !authorities.has_lists()
                && own.as_ref().is_some_and(|own| is_from_own_authority(&own.cert[0])),
            is_revoked: false,
            expired: None,
            dialing_lifetime,
            dialing: dialing(&provider, shown.as_ref(), verifier.clone(), Resumption::default()),
            dialing_peers: dialing(&provider, shown.as_ref(), verifier.clone(), Resumption::disabled()),
            accepting: own.as_ref().map(|own| {
                [accepting(&provider, own, verifier.clone(), &[]), accepting(&provider, own, lenient, &HTTP_PROTOCOLS)]
            }),
            expires: expires.unwrap_or_else(|| authorities.last_expiry()),
            own,
            shown: shown.clone(),
            verifier,
        };
        trust.check_own(files, node, shown.as_deref())?;
        Ok(trust)
    }

    /// Applies the checks of the peers to the own certificates. This node dials with `shown`.
    fn check_own(
        &mut self,
        files: &PemFiles,
        node: Option<NodeId>,
        shown: Option<&CertifiedKey>,
    ) -> Result<(), CertificateError> {
        let Some(authority) = &files.authority else { return Ok(()) };
        let user = match node {
            Some(id) => format!("node {id}"),
            None if self.counterpart().is_some_and(Counterpart::is_peer) => "a peer".to_string(),
            None => return Ok(()),
        };
        let (Some(own), Some(shown), Some(file)) = (&self.own, shown, files.certificate()) else {
            return Err(authority.error(format_args!("{user} also needs a certificate and its key")));
        };
        let verify =
            |key: &CertifiedKey, side| self.verifier.verify_chain(&key.cert[0], &key.cert[1..], side, UnixTime::now());
        let check_name = |()| node.map_or(Ok(()), |id| PeerName::Node(id).check(&own.cert[0]));
        let accepting = verify(own, Side::Server).and_then(check_name);
        let dialing = verify(shown, Side::Server).and_then(|()| verify(shown, Side::Client));
        self.note_own_fault(accepting, file, &user)?;
        self.note_own_fault(dialing, files.dialing.as_ref().map_or(file, |dialing| &dialing.certificate), &user)
    }

    fn note_own_fault(
        &mut self,
        checked: Result<(), Error>,
        file: &PemFile,
        user: &str,
    ) -> Result<(), CertificateError> {
        let unusable = |error| file.error(format_args!("{user} can't use it: {}", reason(&error)));
        match checked {
            Ok(()) => {}
            Err(Error::InvalidCertificate(Fault::Revoked)) => self.is_revoked = true,
            Err(error @ Error::InvalidCertificate(Fault::Expired | Fault::ExpiredContext { .. })) => {
                self.expired = Some(unusable(error).caused_by_clock())
            }
            Err(error @ Error::InvalidCertificate(Fault::NotValidYet | Fault::NotValidYetContext { .. })) => {
                return Err(unusable(error).caused_by_clock());
            }
            Err(error) => return Err(unusable(error)),
        }
        Ok(())
    }

    /// `None`: the files serve both clients and peers.
    pub fn counterpart(&self) -> Option<Counterpart> {
        self.verifier.counterpart()
    }

    pub(super) fn authorities(&self) -> &Authorities {
        &self.verifier.authorities
    }

    pub fn accept(&self, anonymous: Anonymous) -> io::Result<TlsSession> {
        let accepting = self.accepting.as_ref().ok_or_else(|| io::Error::other("a server needs a certificate"))?;
        let connection = ServerConnection::new(accepting[anonymous as usize].clone());
        let connection = connection.map_err(|error| refusal(&error))?;
        Ok(TlsSession::new(connection.into(), self.verifier.clone(), None, self.own_lifetime()))
    }

    /// The time during which the own certificate and its authorities are valid.
    fn own_lifetime(&self) -> Option<Lifetime> {
        self.authorities().own_lifetimes().reduce(Lifetime::overlap)
    }

    /// Begins a session with the server `host`: a name, or an IP address with or without brackets.
    pub fn dial(&self, host: &str) -> io::Result<TlsSession> {
        self.dial_with(&self.dialing, host)
    }

    /// Begins a node's session with the node `peer`.
    pub fn dial_peer(&self, peer: &PeerName) -> io::Result<TlsSession> {
        match peer {
            PeerName::Node(id) => self.dial_with(&self.dialing_peers, &node_name(*id)),
            PeerName::Hosts(hosts) => self.dial_with(&self.dialing_peers, hosts.first().map_or("", String::as_str)),
        }
    }

    fn dial_with(&self, config: &Arc<ClientConfig>, host: &str) -> io::Result<TlsSession> {
        let name = server_name(host).map_err(|error| refusal(&error))?;
        let connection = ClientConnection::new(config.clone(), name.clone()).map_err(|error| refusal(&error))?;
        let shown = self.dialing_lifetime.or_else(|| self.own_lifetime());
        Ok(TlsSession::new(connection.into(), self.verifier.clone(), Some(name), shown))
    }

    /// Begins a client's session with the node at `HOST:PORT`.
    pub fn dial_address(&self, address: &str) -> io::Result<TlsSession> {
        self.dial(host_of(address))
    }

    /// Like [`Trust::dial_address`], but offers HTTP/2 by ALPN. Without that offer, etcd expects HTTP/1.
    pub fn dial_http2(&self, address: &str) -> io::Result<TlsSession> {
        let mut config = ClientConfig::clone(&self.dialing);
        config.alpn_protocols = vec!["h2".into()];
        self.dial_with(&Arc::new(config), host_of(address))
    }

    /// Repeats the check of an accepted handshake with these files and the current date.
    pub fn check_client(&self, session: &TlsSession) -> io::Result<()> {
        let Some((first, rest)) = session.chain().split_first() else { return Ok(()) };
        if !self.verifier.asks_for_certificate() {
            return Ok(());
        }
        self.verifier.verify_other(first, rest, Side::Client, UnixTime::now()).map_err(|error| refusal(&error))
    }

    /// Applies the checks of a handshake with these files to a new session that other files have accepted.
    pub fn check_new_client(&self, session: &TlsSession) -> io::Result<()> {
        self.verify_new_client(session.chain()).map_err(|error| refusal(&error))
    }

    /// Judges the chain in a PEM file like a handshake. The file needs no key.
    pub fn judge_client(&self, path: &Path) -> Result<ClientVerdict, CertificateError> {
        let items = items_of_kind(&PemFile::read(path)?, BlockKind::Certificate)?;
        let chain: Vec<_> = items.into_iter().map(|item| CertificateDer::from(item.block.der)).collect();
        let refusal = self.verify_new_client(&chain).err().map(|error| reason(&error));
        Ok(ClientVerdict { common_name: last_common_name(&chain[0]), refusal })
    }

    fn verify_new_client(&self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        if !self.verifier.asks_for_certificate() {
            return Ok(());
        }
        let (first, rest) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.verifier.verify_client_cert(first, rest, UnixTime::now()).map(drop)
    }

    pub fn asks_for_certificate(&self) -> bool {
        self.verifier.asks_for_certificate()
    }

    /// Checks that the other side may speak as the member with this name, or else as some peer.
    pub fn check_peer(&self, session: &TlsSession, name: Option<&PeerName>) -> io::Result<()> {
        self.verify_peer(session, name).map_err(|error| refusal(&error))
    }

    fn verify_peer(&self, session: &TlsSession, name: Option<&PeerName>) -> Result<(), Error> {
        let name = match self.counterpart() {
            // Peers and clients share the settings, so the handshake can't apply this rule.
            None if !session.is_tls_1_3() => {
                return Err(Error::General("it speaks TLS 1.2, and nodes need TLS 1.3".to_string()));
            }
            None | Some(Counterpart::Peers) => name,
            Some(Counterpart::PeersOfAnyHost) => name.filter(|name| matches!(name, PeerName::Node(_))),
            Some(Counterpart::AnonymousPeers) => return Ok(()),
            Some(Counterpart::AnonymousClients | Counterpart::Clients | Counterpart::Users) => {
                return Err(Error::General("it has connected as a client".to_string()));
            }
        };
        let (first, rest) = session.chain().split_first().ok_or(Error::NoCertificatesPresented)?;
        self.verifier.verify_other(first, rest, Side::Server, UnixTime::now())?;
        name.map_or(Ok(()), |name| name.check(first))
    }

    /// Whether the certificate with which this node dials has this host name.
    pub fn dials_as(&self, host: &str) -> bool {
        self.shown.as_ref().is_some_and(|shown| check_host(&shown.cert[0], host).is_ok())
    }

    /// Whether a peer with the same allowed names would admit both certificates of this node.
    pub fn allows_own_names(&self) -> bool {
        self.own.iter().chain(&self.shown).all(|key| self.verifier.allows_name(&key.cert[0]))
    }

    /// Whether the own certificate has this host name.
    pub fn names(&self, host: &str) -> bool {
        self.own.as_ref().is_some_and(|own| check_host(&own.cert[0], host).is_ok())
    }
}

fn is_from_own_authority(certificate: &CertificateDer<'_>) -> bool {
    x509_parser::parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| {
        parsed.issuer().iter_common_name().any(|name| name.as_str().is_ok_and(|name| name.starts_with(AUTHORITY_NAME)))
    })
}

fn own_key(
    chain: &[Item],
    key: &Item,
    contents: &Contents,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, CertificateError> {
    let unusable = || key.location.error("use a key of the kind P-256, P-384, Ed25519, or RSA with 2048 to 8192 bits");
    if key.block.der.starts_with(b"openssh-key-v1") {
        return Err(key
            .location
            .error("this key has OpenSSH's format; use the certificate's key as PKCS #8, which openssl writes"));
    }
    // As in etcd and OpenSSL, the content shows the key's form. Some programs write the label of another form.
    let secret = PrivateKeyDer::try_from(key.block.der.clone()).map_err(|_| unusable())?;
    let secret = provider.key_provider.load_private_key(secret).map_err(|_| unusable())?;
    let certify = |chain: &[Item]| {
        let certificates = chain.iter().map(|item| CertificateDer::from(item.block.der.clone())).collect();
        let certified = CertifiedKey::new(certificates, secret.clone());
        certified.keys_match().map(|()| certified)
    };
    certify(chain).map_err(|error| {
        let has_key = |item: &&Item| certify(std::slice::from_ref(*item)).is_ok();
        let file = chain[0].location.path.display();
        if let Some(own) = chain.iter().find(has_key) {
            return own.location.error(
                "the chain is in the wrong order: the key belongs to this certificate, so put it first, before its authorities",
            );
        }
        if let Some(own) = contents.certificates().find(has_key) {
            let why = format_args!("it is the key of {}, and not of {file}; are these files swapped?", own.location);
            return key.location.error(why);
        }
        match error {
            Error::InvalidCertificate(_) => chain[0].location.error(reason(&error)),
            _ => key.location.error(format_args!("it is not the key of {file}")),
        }
    })
}

fn dialing(
    provider: &Arc<CryptoProvider>,
    own: Option<&Arc<CertifiedKey>>,
    nodes: Arc<Verifier>,
    resumption: Resumption,
) -> Arc<ClientConfig> {
    let has_rules = nodes.counterpart().is_some();
    let versions = if has_rules { versions(provider) } else { vec![&TLS13] };
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions)
        .expect("the provider has ciphers for these versions");
    let builder = builder.dangerous().with_custom_certificate_verifier(nodes);
    let mut config = match own {
        Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.clone()))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = resumption;
    if has_rules {
        // Without the second name, an HTTP server at a peer's address would end the handshake before it can be recognized.
        config.alpn_protocols = vec![PEER_PROTOCOL.into(), "http/1.1".into()];
    }
    Arc::new(config)
}

/// The choices for ALPN on the HTTP port, the preferred one first. A proxy that offers both versions needs HTTP/2 for gRPC.
const HTTP_PROTOCOLS: [&str; 3] = ["h2", "http/1.1", "http/1.0"];

fn accepting(
    provider: &Arc<CryptoProvider>,
    own: &Arc<CertifiedKey>,
    clients: Arc<Verifier>,
    protocols: &[&str],
) -> Arc<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions(provider))
        .expect("the provider has ciphers for these versions");
    let mut config =
        builder.with_client_cert_verifier(clients).with_cert_resolver(Arc::new(SingleCertAndKey::from(own.clone())));
    // The client keeps the session ticket, so a session costs the node no memory. A ticket lasts 6 to 12 hours.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.ticketer = aws_lc_rs::Ticketer::new().expect("the system has random bytes");
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    Arc::new(config)
}
