//! The revocation list of a node with [`TlsRules`](crate::TlsRules), in etcd's meaning: a set of serial numbers.
//!
//! The operator's file is the proof, so the list's issuer, signature, dates and extensions don't count. Each readable file
//! replaces the earlier one. An unreadable file refuses all new connections, and open connections keep the earlier numbers.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use x509_parser::num_bigint::{BigInt, BigUint};

use super::CertificateError;
use super::contents::lists_of;
use super::files::PemFile;
use super::x509::{AuthorityId, Certificate};

#[derive(Clone, Debug)]
pub(super) struct ListedSerials {
    /// The last readable file.
    file: Arc<PemFile>,
    lists: Arc<[SerialList]>,
    /// Why the present file is unreadable.
    pub fault: Option<CertificateError>,
}

#[derive(Debug)]
struct SerialList {
    issuer: AuthorityId,
    serials: BTreeSet<BigUint>,
}

impl PartialEq for ListedSerials {
    fn eq(&self, other: &ListedSerials) -> bool {
        self.file == other.file && self.fault == other.fault
    }
}

impl ListedSerials {
    pub fn read(path: &Path) -> Result<ListedSerials, CertificateError> {
        ListedSerials::parse(PemFile::read(path)?)
    }

    pub fn read_again(&self) -> ListedSerials {
        let read = PemFile::read(&self.file.path).and_then(|file| {
            if file == *self.file { Ok(ListedSerials { fault: None, ..self.clone() }) } else { Self::parse(file) }
        });
        read.unwrap_or_else(|fault| ListedSerials { fault: Some(fault), ..self.clone() })
    }

    fn parse(file: PemFile) -> Result<ListedSerials, CertificateError> {
        let mut lists = Vec::new();
        for item in lists_of(&file)? {
            let parsed = x509_parser::parse_x509_crl(&item.block.der);
            let (_, list) = parsed.map_err(|_| item.location.error("this list is malformed"))?;
            lists.push(SerialList {
                issuer: AuthorityId::for_issuer(list.issuer(), list.extensions()),
                serials: list.iter_revoked_certificates().map(|entry| magnitude(entry.raw_serial())).collect(),
            });
        }
        Ok(ListedSerials { file: Arc::new(file), lists: lists.into(), fault: None })
    }

    /// For each certificate that the other side shows, even if its chain does not need that certificate.
    pub fn contains(&self, certificate: &Certificate) -> bool {
        self.lists.iter().any(|list| list.serials.contains(&certificate.serial_magnitude))
    }

    /// For a trusted authority, which no handshake has to show. Only the list of its own issuer ends its trust.
    pub fn names(&self, authority: &Certificate) -> bool {
        let mut lists = self.lists.iter().filter(|list| list.issuer.matches(&authority.issuer));
        !authority.is_self_issued() && lists.any(|list| list.serials.contains(&authority.serial_magnitude))
    }
}

/// etcd compares serial numbers without their sign.
pub(super) fn magnitude(serial: &[u8]) -> BigUint {
    BigInt::from_signed_bytes_be(serial).into_parts().1
}
