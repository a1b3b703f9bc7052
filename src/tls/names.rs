//! Compares the names in a certificate with the expected ones. It verifies no signature. Pure.

use raftkv_base::NodeId;
use rustls::Error;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use x509_parser::extensions::GeneralName;

/// Nobody looks these names up, and no public authority can certify them.
#[doc(hidden)]
pub const NODE_DOMAIN: &str = "raftkv.internal";

#[doc(hidden)]
pub fn node_name(id: NodeId) -> String {
    format!("node{id}.{NODE_DOMAIN}")
}

/// The name that binds a certificate to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum PeerName {
    /// The certificate needs [`node_name`] itself, not a wildcard.
    Node(NodeId),
    /// The certificate needs one of these hosts. A dialed peer needs the first one.
    Hosts(Vec<String>),
}

impl PeerName {
    /// Each address is `HOST:PORT`.
    pub fn of_addresses(addresses: &[&str]) -> PeerName {
        PeerName::Hosts(addresses.iter().map(|address| host_of(address).to_string()).collect())
    }

    pub(super) fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        match self {
            PeerName::Node(id) => {
                check_host(certificate, &node_name(*id))?;
                check_exact_name(certificate, &node_name(*id))
            }
            PeerName::Hosts(hosts) => {
                let result = hosts.iter().map(|host| check_host(certificate, host)).reduce(Result::or);
                result.unwrap_or_else(|| Err(Error::General("the member has no known host".to_string())))
            }
        }
    }
}

/// Narrows the certificates that an authority admits.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum AllowedNames {
    Any,
    CommonNames(Vec<String>),
    Hosts(Vec<String>),
}

impl AllowedNames {
    pub(super) fn admit(&self, certificate: &CertificateDer<'_>) -> bool {
        match self {
            AllowedNames::Any => true,
            AllowedNames::CommonNames(names) => common_name(certificate).is_some_and(|name| names.contains(&name)),
            AllowedNames::Hosts(hosts) => {
                // A pattern is no host name, and matches only the same pattern.
                hosts.iter().any(|host| check_host(certificate, host).or(check_exact_name(certificate, host)).is_ok())
            }
        }
    }
}

/// `None` also if the subject has several common names.
pub(super) fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let mut names = certificate.subject().iter_common_name();
    let name = names.next().filter(|_| names.next().is_none())?;
    name.as_str().ok().map(str::to_string)
}

pub(super) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

pub(super) fn check_host(certificate: &CertificateDer<'_>, host: &str) -> Result<(), Error> {
    rustls::client::verify_server_name(&ParsedCertificate::try_from(certificate)?, &server_name(host)?)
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

pub(super) fn server_name(host: &str) -> Result<ServerName<'static>, Error> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_string());
    name.map_err(|_| Error::General(format!("no certificate can have the name {host}")))
}
