//! The facts of certificates and revocation lists that raftkv checks itself. Pure.

use std::collections::BTreeSet;

use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::num_bigint::BigUint;
use x509_parser::x509::{AttributeTypeAndValue, X509Name, X509Version};

use super::go_rules::Constraints;
use super::lifetime::Lifetime;
use super::listed_serials::magnitude;

pub(super) type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

/// The attributes of a name, without their encoding, order, case and spacing. Tools rewrite all of these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Name(BTreeSet<(Vec<u8>, String)>);

impl Name {
    fn new(name: &X509Name<'_>) -> Name {
        let normalized = |attribute: &AttributeTypeAndValue<'_>| {
            let text = String::from_utf8_lossy(attribute.as_slice()).to_lowercase().replace('\0', "");
            (attribute.attr_type().as_bytes().to_vec(), text.split_whitespace().collect::<Vec<_>>().join(" "))
        };
        Name(name.iter_attributes().map(normalized).collect())
    }
}

/// An authority as a certificate or a list describes it. Only a signature proves the description.
#[derive(Clone, Debug)]
pub(super) struct AuthorityId {
    pub name: Name,
    key_id: Option<Vec<u8>>,
}

impl AuthorityId {
    pub fn for_issuer(name: &X509Name<'_>, extensions: &[X509Extension<'_>]) -> AuthorityId {
        let key_id = extensions.iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0.to_vec()),
            _ => None,
        });
        AuthorityId { name: Name::new(name), key_id }
    }

    fn for_subject(name: &X509Name<'_>, extensions: &[X509Extension<'_>]) -> AuthorityId {
        let key_id = extensions.iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
            _ => None,
        });
        AuthorityId { name: Name::new(name), key_id }
    }

    /// The key identifiers decide if both exist. They distinguish a new key under an old name.
    pub fn matches(&self, other: &AuthorityId) -> bool {
        match (&self.key_id, &other.key_id) {
            (Some(own), Some(other)) => own == other,
            _ => self.name == other.name,
        }
    }
}

/// The envelope of a certificate or a list.
///
/// ```text
/// SEQUENCE { message, SEQUENCE { algorithm }, BIT STRING { 00, signature } }
/// ```
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Signed {
    message: Vec<u8>,
    algorithm: Vec<u8>,
    signature: Vec<u8>,
}

impl Signed {
    fn parse(der: &[u8]) -> Option<Signed> {
        let (_, envelope) = Any::from_der(der).ok()?;
        let (after_message, _) = Any::from_der(envelope.data).ok()?;
        let (after_algorithm, algorithm) = Any::from_der(after_message).ok()?;
        let (_, bits) = Any::from_der(after_algorithm).ok()?;
        Some(Signed {
            message: envelope.data[..envelope.data.len() - after_message.len()].to_vec(),
            algorithm: algorithm.data.to_vec(),
            signature: bits.data.get(1..)?.to_vec(),
        })
    }

    pub fn is_by(&self, signer: &Signer, algorithms: Algorithms) -> bool {
        let key = SubjectPublicKeyInfoDer::from(signer.key.as_slice());
        let Ok(key) = webpki::RawPublicKeyEntity::try_from(&key) else { return false };
        let mut named = algorithms.iter().filter(|algorithm| *algorithm.signature_alg_id() == self.algorithm[..]);
        named.any(|algorithm| key.verify_signature(*algorithm, &self.message, &self.signature).is_ok())
    }
}

/// The identity of an authority. It stays the same when the authority renews its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Signer {
    key: Vec<u8>,
    pub name: Name,
}

#[derive(Debug)]
pub(super) struct Certificate {
    pub subject: AuthorityId,
    pub issuer: AuthorityId,
    pub signer: Signer,
    pub serial: BigUint,
    /// Differs from `serial` for a negative number.
    pub serial_magnitude: BigUint,
    pub lifetime: Lifetime,
    /// Version 1 has no field for this, so it counts as an authority.
    pub is_authority: bool,
    pub constraints: Constraints,
    pub signed: Signed,
}

impl Certificate {
    pub fn parse(der: &[u8]) -> Option<Certificate> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let validity = parsed.validity();
        Some(Certificate {
            subject: AuthorityId::for_subject(parsed.subject(), parsed.extensions()),
            issuer: AuthorityId::for_issuer(parsed.issuer(), parsed.extensions()),
            signer: Signer { key: parsed.public_key().raw.to_vec(), name: Name::new(parsed.subject()) },
            serial: parsed.serial.clone(),
            serial_magnitude: magnitude(parsed.raw_serial()),
            lifetime: Lifetime::between(validity.not_before.timestamp(), validity.not_after.timestamp()),
            is_authority: parsed.is_ca() || parsed.version() == X509Version::V1,
            constraints: Constraints::from_certificate(&parsed),
            signed: Signed::parse(der)?,
        })
    }

    pub fn is_self_issued(&self) -> bool {
        self.issuer.name == self.subject.name && self.issuer.matches(&self.subject)
    }
}

#[derive(Debug)]
#[doc(hidden)]
pub struct RevocationList {
    pub(super) issuer: AuthorityId,
    pub number: Option<BigUint>,
    /// `thisUpdate`, in seconds since 1970.
    pub(super) issued_s: i64,
    /// The serial numbers.
    pub(super) revoked: BTreeSet<BigUint>,
    pub(super) has_extensions: bool,
    pub(super) signed: Signed,
}

impl RevocationList {
    pub fn parse(der: &[u8]) -> Option<RevocationList> {
        let (_, list) = x509_parser::parse_x509_crl(der).ok()?;
        Some(RevocationList {
            issuer: AuthorityId::for_issuer(list.issuer(), list.extensions()),
            number: list.crl_number().cloned(),
            issued_s: list.last_update().timestamp(),
            revoked: list.iter_revoked_certificates().map(|entry| entry.serial().clone()).collect(),
            has_extensions: !list.extensions().is_empty(),
            signed: Signed::parse(der)?,
        })
    }

    pub fn has_issuer_name_of(&self, other: &RevocationList) -> bool {
        self.issuer.name == other.issuer.name
    }

    /// easy-rsa and cfssl write no number, so the date must decide. A tie proves nothing.
    pub(super) fn is_newer_than(&self, other: &RevocationList) -> bool {
        let by_date = self.issued_s.cmp(&other.issued_s);
        match (&self.number, &other.number) {
            (Some(own), Some(other)) => own.cmp(other).then(by_date).is_gt(),
            _ => by_date.is_gt(),
        }
    }
}
