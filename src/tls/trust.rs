//! One reading of the files: the settings for rustls, and the checks of certificates.
//!
//! | side | proves that it is | by a certificate |
//! |---|---|---|
//! | any that connects | a client | from the nodes' or the clients' authority |
//! | a node, to a client | the dialed host | from the nodes' authority, with this host name |
//! | a node, to a peer | node 7 | from the nodes' authority, with the name `node7.raftkv.internal`, over TLS 1.3 |
//!
//! A client can resume a session; the links between nodes never do. A resumed handshake shows no certificate, so the session checks
//! the remembered chain again, with the current date and revocation lists. Each reading of the files and each port has its own
//! keys for tickets. So a reload ends all tickets, and a ticket of the HTTP port is useless on the node's own port.

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use raftkv_base::NodeId;
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{CertificateError as Fault, ClientConfig, ClientConnection, Error, ServerConfig, ServerConnection};
use x509_parser::extensions::GeneralName;

use super::authorities::Authorities;
use super::contents::{Contents, Item};
use super::files::PemFiles;
use super::reasons::{reason, refusal};
use super::verifier::Verifier;
use super::{CertificateError, TlsSession};

/// Nobody looks these names up, and no public authority can certify them.
#[doc(hidden)]
pub const NODE_DOMAIN: &str = "raftkv.internal";

/// The beginning of the name of each authority that `raftkv certs` makes.
#[doc(hidden)]
pub const AUTHORITY_NAME: &str = "raftkv authority";

#[doc(hidden)]
pub fn node_name(id: NodeId) -> String {
    format!("node{id}.{NODE_DOMAIN}")
}

/// Whether a handshake succeeds without a client's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum Anonymous {
    Refused,
    Admitted,
}

#[derive(Debug)]
#[doc(hidden)]
pub struct Trust {
    /// `None`: a client that logs in without a certificate.
    own: Option<Arc<CertifiedKey>>,
    verifier: Arc<Verifier>,
    dialing: Arc<ClientConfig>,
    dialing_peers: Arc<ClientConfig>,
    /// In the order of [`Anonymous`].
    accepting: Option<[Arc<ServerConfig>; 2]>,
    /// The first expiry in the own chain, including its authority.
    pub expires: SystemTime,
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
        let provider = Arc::new(provider());
        // The first random number takes milliseconds, which must not stall the first handshake of a node.
        let _ = provider.secure_random.fill(&mut [0]);
        let (contents, algorithms) = (Contents::new(files)?, provider.signature_verification_algorithms);
        let own = contents.key.as_ref().map(|key| own_key(&contents.chain, key, &provider)).transpose()?.map(Arc::new);
        let mut authorities = Authorities::new(&contents, algorithms.all)?;
        if let Some(in_use) = in_use {
            authorities.succeed(in_use.authorities())?;
        }
        let authorities = Arc::new(authorities);
        let [verifier, lenient] = [Anonymous::Refused, Anonymous::Admitted]
            .map(|anonymous| Arc::new(Verifier::new(authorities.clone(), algorithms, anonymous)));
        let expires = authorities.own_lifetimes().map(|lifetime| lifetime.end).min();
        let mut trust = Trust {
            unused: contents.unused,
            lacks_list: node.is_some()
                && !authorities.has_lists()
                && own.as_ref().is_some_and(|own| is_from_own_authority(&own.cert[0])),
            is_revoked: false,
            expired: None,
            dialing: dialing(&provider, own.as_ref(), verifier.clone(), Resumption::default()),
            dialing_peers: dialing(&provider, own.as_ref(), verifier.clone(), Resumption::disabled()),
            accepting: own.as_ref().map(|own| {
                [accepting(&provider, own, verifier.clone(), &[]), accepting(&provider, own, lenient, &HTTP_PROTOCOLS)]
            }),
            expires: expires.unwrap_or_else(|| authorities.last_end()),
            own,
            verifier,
        };
        if let Some(id) = node {
            let Some((own, certificate)) = trust.own.as_ref().zip(files.certificate()) else {
                return Err(files.authority.error(format_args!("node {id} also needs a certificate and its key")));
            };
            let checked = trust.verify(&own.cert, node).and_then(|()| trust.verify(&own.cert, None));
            let unusable = |error| certificate.error(format_args!("node {id} can't use it: {}", reason(&error)));
            match checked {
                Ok(()) => {}
                Err(Error::InvalidCertificate(Fault::Revoked)) => trust.is_revoked = true,
                Err(error @ Error::InvalidCertificate(Fault::Expired | Fault::ExpiredContext { .. })) => {
                    trust.expired = Some(unusable(error))
                }
                Err(error) => return Err(unusable(error)),
            }
        }
        Ok(trust)
    }

    pub(super) fn authorities(&self) -> &Authorities {
        &self.verifier.authorities
    }

    pub fn accept(&self, anonymous: Anonymous) -> io::Result<TlsSession> {
        let accepting = self.accepting.as_ref().ok_or_else(|| io::Error::other("a server needs a certificate"))?;
        let connection = ServerConnection::new(accepting[anonymous as usize].clone());
        Ok(TlsSession::new(connection.map_err(|error| refusal(&error))?.into(), self.verifier.clone(), None))
    }

    /// Begins a session with the server `host`: a name, or an IP address with or without brackets.
    pub fn dial(&self, host: &str) -> io::Result<TlsSession> {
        self.dial_with(&self.dialing, host)
    }

    /// Begins a node's session with the node `peer`.
    pub fn dial_peer(&self, peer: NodeId) -> io::Result<TlsSession> {
        self.dial_with(&self.dialing_peers, &node_name(peer))
    }

    fn dial_with(&self, config: &Arc<ClientConfig>, host: &str) -> io::Result<TlsSession> {
        let name = server_name(host).map_err(|error| refusal(&error))?;
        let connection = ClientConnection::new(config.clone(), name.clone()).map_err(|error| refusal(&error))?;
        Ok(TlsSession::new(connection.into(), self.verifier.clone(), Some(name)))
    }

    /// Begins a client's session with the node at `HOST:PORT`.
    pub fn dial_address(&self, address: &str) -> io::Result<TlsSession> {
        self.dial(address.rsplit_once(':').map_or(address, |(host, _)| host))
    }

    /// Checks the certificate of the other side as that of `node`, or else of a client.
    pub fn check(&self, session: &TlsSession, node: Option<NodeId>) -> io::Result<()> {
        // Peers and clients share a port, so the handshake can't apply this rule.
        if node.is_some() && !session.is_tls_1_3() {
            return Err(refusal(&Error::General("it speaks TLS 1.2, and nodes need TLS 1.3".to_string())));
        }
        self.verify(session.chain(), node).map_err(|error| refusal(&error))
    }

    /// Whether the own certificate has this host name.
    pub fn names(&self, host: &str) -> bool {
        let Some(own) = &self.own else { return false };
        let own = own.end_entity_cert().and_then(ParsedCertificate::try_from);
        own.and_then(|own| rustls::client::verify_server_name(&own, &server_name(host)?)).is_ok()
    }

    fn verify(&self, chain: &[CertificateDer<'_>], node: Option<NodeId>) -> Result<(), Error> {
        let (first, rest) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        match node {
            Some(id) => self
                .verifier
                .verify_server_cert(first, rest, &server_name(&node_name(id))?, &[], UnixTime::now())
                .and_then(|_| check_exact_name(first, &node_name(id))),
            None => self.verifier.verify_client_cert(first, rest, UnixTime::now()).map(drop),
        }
    }
}

/// The cipher that TLS 1.3 requires comes first, as in Go. Processors have instructions for its SHA-256, but rarely for
/// SHA-384, which would take a third of a resumed handshake. A server follows the order of its client.
fn provider() -> CryptoProvider {
    let mut provider = aws_lc_rs::default_provider();
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != rustls::CipherSuite::TLS13_AES_128_GCM_SHA256);
    provider
}

fn is_from_own_authority(certificate: &CertificateDer<'_>) -> bool {
    x509_parser::parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| {
        parsed.issuer().iter_common_name().any(|name| name.as_str().is_ok_and(|name| name.starts_with(AUTHORITY_NAME)))
    })
}

/// A wildcard would pass as every node, so a removed node could return under another id.
fn check_exact_name(certificate: &CertificateDer<'_>, name: &str) -> Result<(), Error> {
    let parsed = x509_parser::parse_x509_certificate(certificate).ok();
    let names = parsed.as_ref().and_then(|(_, parsed)| parsed.subject_alternative_name().ok()?);
    let is_exact =
        |other: &GeneralName<'_>| matches!(other, GeneralName::DNSName(other) if other.eq_ignore_ascii_case(name));
    match names.is_some_and(|names| names.value.general_names.iter().any(is_exact)) {
        true => Ok(()),
        false => Err(Error::General(format!("its certificate needs the name {name} itself, not a wildcard"))),
    }
}

fn server_name(host: &str) -> Result<ServerName<'static>, Error> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_string());
    name.map_err(|_| Error::General(format!("no certificate can have the name {host}")))
}

fn own_key(chain: &[Item], key: &Item, provider: &CryptoProvider) -> Result<CertifiedKey, CertificateError> {
    let unusable = || key.place.error("use a key of the kind P-256, P-384, Ed25519, or RSA with 2048 to 8192 bits");
    let certificates = chain.iter().map(|item| CertificateDer::from(item.block.der.clone())).collect();
    let secret = PrivateKeyDer::from_pem_slice(key.block.text.as_bytes()).map_err(|_| unusable())?;
    CertifiedKey::from_der(certificates, secret, provider).map_err(|error| match error {
        Error::InconsistentKeys(_) => {
            key.place.error(format_args!("it is not the key of {}", chain[0].place.path.display()))
        }
        Error::InvalidCertificate(_) => chain[0].place.error(reason(&error)),
        _ => unusable(),
    })
}

fn dialing(
    provider: &Arc<CryptoProvider>,
    own: Option<&Arc<CertifiedKey>>,
    nodes: Arc<Verifier>,
    resumption: Resumption,
) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])
        .expect("the provider has ciphers for TLS 1.3");
    let builder = builder.dangerous().with_custom_certificate_verifier(nodes);
    let mut config = match own {
        Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.clone()))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = resumption;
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
        .with_protocol_versions(&[&TLS13, &TLS12])
        .expect("the provider has ciphers for both versions");
    let mut config =
        builder.with_client_cert_verifier(clients).with_cert_resolver(Arc::new(SingleCertAndKey::from(own.clone())));
    // The client keeps the ticket, so a session costs the node no memory.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.ticketer = aws_lc_rs::Ticketer::new().expect("the system has random bytes");
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    Arc::new(config)
}
