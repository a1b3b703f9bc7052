//! The differences between webpki and Go's verifier, for a node that must admit no client that etcd refuses. Pure.
//!
//! webpki still builds and verifies each chain. [`Purpose`] configures its check of the extended key usage. [`Constraints`] only
//! refuses chains that webpki has accepted: webpki ignores the key usage, and nearly all extensions of a trusted authority.
//!
//! webpki also refuses some certificates that etcd accepts. The message gives the remedy for X.509 version 1, for `CA:TRUE` in a
//! client's or a member's certificate, and for a critical policy extension. These cases are rarer:
//!
//! | refused certificate | remedy |
//! |---|---|
//! | The certificate or one of its CAs has an RSA key below 2,048 bits. | Use a longer key. |
//! | One of its CAs has `requireExplicitPolicy`. | Issue the CA without that constraint. |
//! | It has an email address, a URI or a wildcard, and its CA constrains that kind of name. | Remove the name or the constraint. |
//! | Its chain has more than six intermediate CAs. | Shorten the chain. |
//! | It has the field `issuerUniqueID` or `subjectUniqueID`. | Issue it without these fields. |
//! | In a member's host name, the last part is a number, or a part ends in `-`. | Give the member another host name. |
//! | It has a DNS name that ends in a dot. | Issue it without the final dot. |
//!
//! Unlike etcd, raftkv admits a trusted certificate with a malformed URI or email address, because it never uses these names.

use rustls::{CertificateError as Fault, OtherError};
use webpki::{ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension, X509Extension};
use x509_parser::oid_registry::{
    OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521, OID_PKIX_AUTHORITY_INFO_ACCESS, OID_SIG_ED25519,
    OID_X509_EXT_CERTIFICATE_POLICIES, OID_X509_EXT_CRL_DISTRIBUTION_POINTS, OID_X509_EXT_KEY_USAGE,
    OID_X509_EXT_SUBJECT_ALT_NAME, Oid,
};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::{SubjectPublicKeyInfo, X509Version};

use super::verifier::Side;

/// The extensions that Go parses, and webpki does not.
const EXTENSIONS_OF_GO: [Oid<'static>; 5] = [
    OID_PKIX_AUTHORITY_INFO_ACCESS,
    OID_X509_EXT_CERTIFICATE_POLICIES,
    OID_X509_EXT_CRL_DISTRIBUTION_POINTS,
    OID_X509_EXT_KEY_USAGE,
    OID_X509_EXT_SUBJECT_ALT_NAME,
];
const ANY_PURPOSE: &[usize] = &[2, 5, 29, 37, 0];
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;
/// The first byte of a point that has both coordinates.
const UNCOMPRESSED_POINT: u8 = 4;

/// The extended key usage that each certificate of a chain needs, if it has that extension.
pub(super) struct Purpose {
    pub side: Side,
    /// `anyExtendedKeyUsage` stands for each purpose.
    pub accepts_any: bool,
}

impl ExtendedKeyUsageValidator for Purpose {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let usage = match self.side {
            Side::Server => KeyUsage::server_auth(),
            Side::Client => KeyUsage::client_auth(),
        };
        match usage.validate(purposes) {
            Err(webpki::Error::RequiredEkuNotFoundContext(found))
                if self.accepts_any && found.present.iter().any(|purpose| purpose == ANY_PURPOSE) =>
            {
                Ok(())
            }
            result => result,
        }
    }
}

/// The predicate of a sentence about the other side's certificate.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Violation {
    #[error(
        "or one of its authorities has a repeated or malformed extension, demands a policy, or has a critical extension that etcd refuses"
    )]
    Extension,
    #[error(
        "or one of its authorities has an unusable key; use P-256, P-384, P-521, Ed25519, or RSA with 2048 to 8192 bits"
    )]
    Key,
    #[error(
        "is from an issuer that may sign no certificates; an authority needs CA:TRUE, and keyCertSign in its key usage"
    )]
    Issuer,
    #[error("has more intermediate authorities than the pathlen of its authority allows")]
    PathLength,
}

impl From<Violation> for Fault {
    fn from(violation: Violation) -> Fault {
        Fault::Other(OtherError(std::sync::Arc::new(violation)))
    }
}

/// The limits that a certificate puts on each chain that contains it.
#[derive(Debug)]
pub(super) struct Constraints {
    has_usable_extensions: bool,
    has_usable_key: bool,
    may_sign: bool,
    intermediates_max: Option<u32>,
    is_for_servers: bool,
    is_for_clients: bool,
}

impl Constraints {
    pub fn from_certificate(certificate: &X509Certificate<'_>) -> Constraints {
        let basic = certificate.basic_constraints().ok().flatten().map(|extension| extension.value);
        let usage = certificate.key_usage().ok().flatten().map(|extension| extension.value);
        let purposes = certificate.extended_key_usage().ok().flatten().map(|extension| extension.value);
        let is_authority = certificate.version() != X509Version::V3 || basic.is_some_and(|basic| basic.ca);
        Constraints {
            has_usable_extensions: certificate.extensions_map().is_ok()
                && certificate.extensions().iter().all(is_usable_extension),
            has_usable_key: is_usable_key(certificate.public_key()),
            may_sign: is_authority && usage.is_none_or(|usage| usage.flags == 0 || usage.key_cert_sign()),
            intermediates_max: basic.and_then(|basic| basic.path_len_constraint),
            is_for_servers: purposes.is_none_or(|purposes| purposes.any || purposes.server_auth),
            is_for_clients: purposes.is_none_or(|purposes| purposes.any || purposes.client_auth),
        }
    }

    /// `chain` begins with the other side's own certificate, and ends with a trusted one.
    pub fn check_chain<'a>(chain: impl IntoIterator<Item = &'a Constraints>, side: Side) -> Result<(), Fault> {
        for (position, constraints) in (0..).zip(chain) {
            constraints.check_use(side)?;
            if position > 0 {
                constraints.check_issuer(position - 1)?;
            }
        }
        Ok(())
    }

    fn check_use(&self, side: Side) -> Result<(), Fault> {
        if !self.has_usable_extensions {
            return Err(Violation::Extension.into());
        }
        if !self.has_usable_key {
            return Err(Violation::Key.into());
        }
        let has_purpose = match side {
            Side::Server => self.is_for_servers,
            Side::Client => self.is_for_clients,
        };
        if has_purpose { Ok(()) } else { Err(Fault::InvalidPurpose) }
    }

    fn check_issuer(&self, intermediates_below: u32) -> Result<(), Violation> {
        if !self.may_sign {
            return Err(Violation::Issuer);
        }
        if self.intermediates_max.is_some_and(|max| intermediates_below > max) {
            return Err(Violation::PathLength);
        }
        Ok(())
    }
}

/// Go refuses a malformed extension that it knows, and a critical extension from which it takes no information.
fn is_usable_extension(extension: &X509Extension<'_>) -> bool {
    use GeneralName::{DNSName, IPAddress, RFC822Name, URI};
    let is_known = |name: &GeneralName<'_>| matches!(name, DNSName(_) | IPAddress(_) | RFC822Name(_) | URI(_));
    match extension.parsed_extension() {
        ParsedExtension::ParseError { .. } if EXTENSIONS_OF_GO.contains(&extension.oid) => false,
        ParsedExtension::SubjectAlternativeName(names) if names.general_names.iter().any(is_malformed) => false,
        // webpki checks no policies, so it can't meet this demand.
        ParsedExtension::PolicyConstraints(demands) if demands.require_explicit_policy.is_some() => false,
        _ if !extension.critical => true,
        ParsedExtension::SubjectAlternativeName(names) => names.general_names.iter().any(is_known),
        ParsedExtension::NameConstraints(constraints) => {
            let subtrees = constraints.permitted_subtrees.iter().chain(&constraints.excluded_subtrees);
            subtrees.flatten().all(|subtree| is_known(&subtree.base))
        }
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::ExtendedKeyUsage(_)
        | ParsedExtension::CertificatePolicies(_)
        | ParsedExtension::CRLDistributionPoints(_) => true,
        _ => false,
    }
}

fn is_malformed(name: &GeneralName<'_>) -> bool {
    match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) | GeneralName::URI(text) => !text.is_ascii(),
        GeneralName::IPAddress(bytes) => ![4, 16].contains(&bytes.len()),
        _ => false,
    }
}

/// The keys that both Go and the provider of rustls can verify.
fn is_usable_key(key: &SubjectPublicKeyInfo<'_>) -> bool {
    match key.parsed() {
        Ok(PublicKey::RSA(rsa)) => {
            let bytes = rsa.modulus.trim_prefix(&[0]).len();
            RSA_BITS.contains(&(8 * bytes))
        }
        Ok(PublicKey::EC(point)) => {
            let curve = key.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
            let is_known =
                curve.is_some_and(|curve| [OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521].contains(&curve));
            is_known && point.data().first() == Some(&UNCOMPRESSED_POINT)
        }
        _ => key.algorithm.algorithm == OID_SIG_ED25519,
    }
}
