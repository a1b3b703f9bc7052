//! One reading of the files: the settings for rustls, and the checks of certificates.
//!
//! | side | proves that it is | by a certificate |
//! |---|---|---|
//! | any that connects | a client | from the nodes' or the clients' authority |
//! | a node, to a client | the dialed host | from the nodes' authority, with this host name |
//! | a node, to a peer | node 7 | from the nodes' authority, with the name `node7.raftkv.internal` |
//!
//! Sessions are never resumed, because a resumed session would skip the revocation lists.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use raftkv_base::NodeId;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ClientConnection, Error, RootCertStore, ServerConfig, ServerConnection};
use x509_parser::extensions::GeneralName;
use x509_parser::num_bigint::BigUint;
use x509_parser::revocation_list::CertificateRevocationList;

use super::files::{PemFile, PemFiles};
use super::reasons::{reason, refusal};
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
    own: Arc<CertifiedKey>,
    nodes: Arc<WebPkiServerVerifier>,
    clients: Arc<dyn ClientCertVerifier>,
    dialing: Arc<ClientConfig>,
    /// In the order of [`Anonymous`].
    accepting: [Arc<ServerConfig>; 2],
    /// The first expiry in the own chain, including its authority.
    pub expires: SystemTime,
    pub(super) authority_ends_first: bool,
    /// `raftkv certs` has made the certificate, and gives each folder a revocation list. But there is none.
    pub(super) lacks_list: bool,
    /// A running node takes a list that revokes itself. Otherwise it would miss the other revocations in that list.
    pub(super) is_revoked: bool,
    /// The error for an expired own certificate. A running node still takes new lists beside that certificate.
    pub(super) expired: Option<CertificateError>,
}

impl Trust {
    /// With `node`, the own certificate must pass the checks of that node's peers.
    pub(super) fn new(files: &PemFiles, node: Option<NodeId>) -> Result<Trust, CertificateError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        // The first random number takes milliseconds, which must not stall the first handshake of a node.
        let _ = provider.secure_random.fill(&mut [0]);
        let own = Arc::new(own_key(files, &provider)?);
        let (lists, _) = files.revocations.as_ref().map_or(Ok(Default::default()), revocation_lists)?;
        let bad_list = |error| files.revocations.as_ref().unwrap_or(&files.authority).error(error);
        let nodes = WebPkiServerVerifier::builder_with_provider(roots([&files.authority])?, provider.clone());
        let nodes = nodes.with_crls(lists.clone()).allow_unknown_revocation_status().build().map_err(bad_list)?;
        let all_roots = roots(files.client_authority.iter().chain([&files.authority]))?;
        let clients = WebPkiClientVerifier::builder_with_provider(all_roots, provider.clone())
            .with_crls(lists)
            .allow_unknown_revocation_status();
        let anybody = clients.clone().allow_unauthenticated().build().map_err(bad_list)?;
        let clients = clients.build().map_err(bad_list)?;
        let expires = first_expiry(&own.cert, &files.authority.items("certificate")?);
        let mut trust = Trust {
            authority_ends_first: expires < first_expiry(&own.cert[..1], &[]),
            lacks_list: node.is_some() && files.revocations.is_none() && is_from_own_authority(&own.cert[0]),
            is_revoked: false,
            expired: None,
            dialing: dialing(&provider, &own, nodes.clone()),
            accepting: [clients.clone(), anybody].map(|verifier| accepting(&provider, &own, verifier)),
            expires: expires.ok_or_else(|| files.certificate.error("a certificate in it is malformed"))?,
            own,
            nodes,
            clients,
        };
        if let Some(id) = node {
            let checked = trust.verify(&trust.own.cert, node).and_then(|()| trust.verify(&trust.own.cert, None));
            let unusable = |error| files.certificate.error(format_args!("node {id} can't use it: {}", reason(&error)));
            match checked {
                Ok(()) => {}
                Err(Error::InvalidCertificate(rustls::CertificateError::Revoked)) => trust.is_revoked = true,
                Err(error @ Error::InvalidCertificate(rustls::CertificateError::ExpiredContext { .. })) => {
                    trust.expired = Some(unusable(error))
                }
                Err(error) => return Err(unusable(error)),
            }
        }
        Ok(trust)
    }

    pub fn accept(&self, anonymous: Anonymous) -> io::Result<TlsSession> {
        let connection = ServerConnection::new(self.accepting[anonymous as usize].clone());
        Ok(TlsSession::new(connection.map_err(|error| refusal(&error))?.into()))
    }

    /// Begins a session with the server `host`: a name, or an IP address with or without brackets.
    pub fn dial(&self, host: &str) -> io::Result<TlsSession> {
        let connection = server_name(host).and_then(|name| ClientConnection::new(self.dialing.clone(), name));
        Ok(TlsSession::new(connection.map_err(|error| refusal(&error))?.into()))
    }

    /// Begins a client's session with the node at `HOST:PORT`.
    pub fn dial_address(&self, address: &str) -> io::Result<TlsSession> {
        self.dial(address.rsplit_once(':').map_or(address, |(host, _)| host))
    }

    /// Checks the certificate of the other side as that of `node`, or else of a client.
    pub fn check(&self, session: &TlsSession, node: Option<NodeId>) -> io::Result<()> {
        self.verify(session.chain(), node).map_err(|error| refusal(&error))
    }

    /// Whether the own certificate has this host name.
    pub fn names(&self, host: &str) -> bool {
        let own = self.own.end_entity_cert().and_then(ParsedCertificate::try_from);
        own.and_then(|own| rustls::client::verify_server_name(&own, &server_name(host)?)).is_ok()
    }

    fn verify(&self, chain: &[CertificateDer<'_>], node: Option<NodeId>) -> Result<(), Error> {
        let (first, rest) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        match node {
            Some(id) => self
                .nodes
                .verify_server_cert(first, rest, &server_name(&node_name(id))?, &[], UnixTime::now())
                .and_then(|_| check_exact_name(first, &node_name(id))),
            None => self.clients.verify_client_cert(first, rest, UnixTime::now()).map(drop),
        }
    }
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

/// The lists by the names of their authorities, in DER.
type Issuers = BTreeMap<Vec<u8>, ListSummary>;

/// The facts of a revocation list that decide whether it may replace another list.
#[doc(hidden)]
pub struct ListSummary {
    /// The name of the authority, in DER.
    pub issuer: Vec<u8>,
    pub number: Option<BigUint>,
    /// The serial numbers.
    revoked: BTreeSet<BigUint>,
}

impl ListSummary {
    /// Reads the first PEM block of `text`. `None`: the block is no revocation list.
    pub fn from_pem(text: &str) -> Option<ListSummary> {
        let (_, pem) = x509_parser::pem::parse_x509_pem(text.as_bytes()).ok()?;
        let (_, list) = x509_parser::parse_x509_crl(&pem.contents).ok()?;
        Some(ListSummary::of(&list))
    }

    fn of(list: &CertificateRevocationList<'_>) -> ListSummary {
        ListSummary {
            issuer: list.issuer().as_raw().to_vec(),
            number: list.crl_number().cloned(),
            revoked: list.iter_revoked_certificates().map(|entry| entry.serial().clone()).collect(),
        }
    }
}

/// rustls reads only the first list of each authority, so a second one would silently have no effect.
fn revocation_lists(file: &PemFile) -> Result<(Vec<CertificateRevocationListDer<'static>>, Issuers), CertificateError> {
    let (lists, mut issuers) = (file.items::<CertificateRevocationListDer<'_>>("revocation list")?, Issuers::new());
    for (_, list) in lists.iter().flat_map(|list| x509_parser::parse_x509_crl(list)) {
        if list.extensions().is_empty() {
            return Err(file.error("a list needs version 2 and a number; set crlnumber for openssl ca"));
        }
        let summary = ListSummary::of(&list);
        if issuers.insert(summary.issuer.clone(), summary).is_some() {
            return Err(file.error("it has two lists of one authority; keep only the newer list"));
        }
    }
    Ok((lists, issuers))
}

fn server_name(host: &str) -> Result<ServerName<'static>, Error> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_string());
    name.map_err(|_| Error::General(format!("no certificate can have the name {host}")))
}

fn own_key(files: &PemFiles, provider: &CryptoProvider) -> Result<CertifiedKey, CertificateError> {
    let (chain, key) = (files.certificate.items("certificate")?, files.key.items("private key")?.remove(0));
    CertifiedKey::from_der(chain, key, provider).map_err(|error| match error {
        Error::InconsistentKeys(_) => {
            files.key.error(format_args!("it is not the key of {}", files.certificate.path.display()))
        }
        Error::InvalidCertificate(_) => files.certificate.error(reason(&error)),
        _ => files.key.error("use a key of the kind P-256, P-384, Ed25519, or RSA with 2048 to 8192 bits"),
    })
}

fn roots<'a>(files: impl IntoIterator<Item = &'a PemFile>) -> Result<Arc<RootCertStore>, CertificateError> {
    let mut roots = RootCertStore::empty();
    for file in files {
        for certificate in file.items("certificate")? {
            roots.add(certificate).map_err(|error| file.error(reason(&error)))?;
        }
    }
    Ok(Arc::new(roots))
}

fn dialing(
    provider: &Arc<CryptoProvider>,
    own: &Arc<CertifiedKey>,
    nodes: Arc<WebPkiServerVerifier>,
) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])
        .expect("the provider has ciphers for TLS 1.3");
    let mut config =
        builder.with_webpki_verifier(nodes).with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.clone())));
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

fn accepting(
    provider: &Arc<CryptoProvider>,
    own: &Arc<CertifiedKey>,
    clients: Arc<dyn ClientCertVerifier>,
) -> Arc<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])
        .expect("the provider has ciphers for TLS 1.3");
    let mut config =
        builder.with_client_cert_verifier(clients).with_cert_resolver(Arc::new(SingleCertAndKey::from(own.clone())));
    (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
    Arc::new(config)
}

fn first_expiry<'a>(chain: &'a [CertificateDer<'_>], authorities: &'a [CertificateDer<'_>]) -> Option<SystemTime> {
    let parse = |der: &'a CertificateDer<'_>| x509_parser::parse_x509_certificate(der).ok().map(|(_, parsed)| parsed);
    let chain: Vec<_> = chain.iter().map(parse).collect::<Option<_>>()?;
    let issuer = chain.last()?.issuer().as_raw();
    let own_authorities =
        authorities.iter().filter_map(parse).filter(|authority| authority.subject().as_raw() == issuer);
    let of_authority = own_authorities.map(|authority| authority.validity().not_after).max();
    let first = chain.iter().map(|certificate| certificate.validity().not_after).chain(of_authority).min()?;
    Some(UNIX_EPOCH + Duration::from_secs(first.timestamp().try_into().unwrap_or(0)))
}

/// Refuses files that keep an authority but lack its latest list. The wrong `crl.pem` would lift its revocations.
pub(super) fn check_lists_stay(before: &PemFiles, after: &PemFiles) -> Result<(), CertificateError> {
    let (Some(old), Some(new)) = (&before.revocations, &after.revocations) else { return Ok(()) };
    let ((_, old_issuers), (_, new_issuers)) = (revocation_lists(old)?, revocation_lists(new)?);
    let trusted = roots(after.client_authority.iter().chain([&after.authority]))?.subjects();
    let keeps_authorities = before.authority == after.authority && before.client_authority == after.client_authority;
    for (issuer, in_use) in &old_issuers {
        // No file names an intermediate authority, so an unknown issuer may still count.
        let may_count =
            trusted.iter().any(|name| name.as_ref() == issuer) || (keeps_authorities && !in_use.revoked.is_empty());
        let list = match new_issuers.get(issuer) {
            Some(list) => list,
            None if may_count => {
                return Err(
                    new.error("it lacks the list of an authority that had one; put it back, or restart to drop it")
                );
            }
            None => continue,
        };
        // A newer list may drop expired certificates. An older list must keep every revocation.
        if list.number < in_use.number && !list.revoked.is_superset(&in_use.revoked) {
            return Err(new.error("its list is older than the list in use; copy the newest crl.pem"));
        }
    }
    Ok(())
}
