//! The revocation lists of one reading of the files. Pure.
//!
//! A list belongs to the key that has signed it. Its issuer's name is unreliable: cfssl reorders that name and drops
//! parts of it, and a new key may keep an old name. rustls selects lists by the bytes of the name, so it gets no lists.
//!
//! A list is *foreign* if no certificate in the files has its key. The other side of a handshake may still show that
//! certificate as an intermediate authority.

use rustls::{CertificateError as Fault, Error};

use super::CertificateError;
use super::contents::{BlockLocation, Item};
use super::x509::{Algorithms, Certificate, RevocationList, Signer};

#[derive(Debug)]
pub(super) struct Revocations {
    lists: Vec<LocatedList>,
    algorithms: Algorithms,
}

#[derive(Debug)]
struct LocatedList {
    location: BlockLocation,
    list: RevocationList,
    /// Empty for a foreign list.
    signers: Vec<Signer>,
    /// The files have lost all trust in the list's authority, so a later reading may drop the list.
    is_retired: bool,
}

impl Revocations {
    pub fn new(items: &[Item], known: &[&Certificate], algorithms: Algorithms) -> Result<Self, CertificateError> {
        let mut lists: Vec<LocatedList> = Vec::new();
        for item in items {
            let list = parse(item)?;
            let signers = signers_of(&list, known, algorithms);
            if signers.is_empty() && known.iter().any(|known| known.subject.matches(&list.issuer)) {
                return Err(item.location.error(
                    "this list lacks a valid signature of the authority that it names; it is damaged, from another \
                     key, or signed with SHA-1",
                ));
            }
            let new = LocatedList { location: item.location.clone(), list, signers, is_retired: false };
            if lists.iter().any(|other| other.location.path == new.location.path && other.shares_signer(&new)) {
                return Err(new.location.error("the file has two lists of one authority; keep only the newer list"));
            }
            lists.push(new);
        }
        Ok(Revocations { lists, algorithms })
    }

    pub fn is_empty(&self) -> bool {
        self.lists.is_empty()
    }

    /// Checks one link of a chain whose signatures are valid.
    pub fn check(&self, certificate: &Certificate, issuer: &Certificate) -> Result<(), Error> {
        let (mut has_list, mut has_false_list) = (false, false);
        for LocatedList { list, signers, .. } in &self.lists {
            let is_listed = list.revoked.contains(&certificate.serial);
            let is_named = signers.is_empty() && list.issuer.matches(&issuer.subject);
            // The signature covers the whole list, so a handshake checks it only if the result matters.
            let needs_proof = is_named || (signers.is_empty() && is_listed);
            let is_own =
                signers.contains(&issuer.signer) || (needs_proof && list.signed.is_by(&issuer.signer, self.algorithms));
            if is_own && is_listed {
                return Err(Fault::Revoked.into());
            }
            has_list |= is_own;
            has_false_list |= is_named && !is_own;
        }
        if has_false_list && !has_list {
            return Err(Fault::UnknownRevocationStatus.into());
        }
        Ok(())
    }

    /// For a certificate whose issuer is in no file. No signature can be checked, so the list's own word counts.
    pub fn names(&self, certificate: &Certificate) -> bool {
        let mut lists = self.lists.iter().map(|located| &located.list);
        lists.any(|list| list.issuer.matches(&certificate.issuer) && list.revoked.contains(&certificate.serial))
    }

    pub fn problems(&self) -> impl Iterator<Item = String> {
        self.lists.iter().filter(|located| located.signers.is_empty()).map(|located| {
            format!(
                "{}: no authority in the files has signed this list, so it counts only for a chain that shows its \
                 authority; add the authority's certificate, or remove the list",
                located.location
            )
        })
    }

    /// Refuses these lists if they would lift revocations of the lists `in_use`, as a wrong `crl.pem` does.
    ///
    /// `keeps_trust` says whether the new files may still admit certificates of one signer, or of any earlier signer.
    pub fn succeed(
        &mut self,
        in_use: &Revocations,
        keeps_trust: impl Fn(Option<&Signer>) -> bool,
    ) -> Result<(), CertificateError> {
        for old in &in_use.lists {
            let is_foreign = old.signers.is_empty();
            let counts = if is_foreign {
                !old.is_retired && keeps_trust(None)
            } else {
                old.signers.iter().any(|signer| keeps_trust(Some(signer)))
            };
            let mut successors: Vec<_> =
                self.lists.iter_mut().filter(|new| new.has_authority_of(old, self.algorithms)).collect();
            successors.iter_mut().for_each(|new| new.is_retired = !counts);
            let Some(first) = successors.first() else {
                if counts && !(is_foreign && old.list.revoked.is_empty()) {
                    return Err(CertificateError::new(
                        old.location.path.display(),
                        "it lacks the list of an authority that had one; put it back, or restart to drop it",
                    ));
                }
                continue;
            };
            // A newer list may drop expired certificates. Any other list must keep every revocation.
            let replaces =
                |new: &RevocationList| new.is_newer_than(&old.list) || new.revoked.is_superset(&old.list.revoked);
            if !successors.iter().any(|new| replaces(&new.list)) {
                return Err(first.location.error(
                    "this list lacks revocations, and is older than the list in use or of the same age; copy the \
                     newest crl.pem",
                ));
            }
        }
        Ok(())
    }
}

impl LocatedList {
    fn shares_signer(&self, other: &LocatedList) -> bool {
        self.signers.iter().any(|signer| other.signers.contains(signer))
    }

    fn has_authority_of(&self, other: &LocatedList, algorithms: Algorithms) -> bool {
        match (self.signers.first(), other.signers.first()) {
            (Some(_), Some(_)) => self.shares_signer(other),
            (Some(signer), None) => other.list.signed.is_by(signer, algorithms),
            (None, Some(signer)) => self.list.signed.is_by(signer, algorithms),
            (None, None) => self.list.issuer.matches(&other.list.issuer),
        }
    }
}

fn parse(item: &Item) -> Result<RevocationList, CertificateError> {
    let list = RevocationList::parse(&item.block.der).ok_or_else(|| item.location.error("this list is malformed"))?;
    if !list.has_extensions {
        return Err(item.location.error("a list needs version 2 and an extension; set crlnumber for openssl ca"));
    }
    // webpki refuses the kinds whose entries have another meaning: delta lists, indirect lists, and unknown extensions.
    match webpki::OwnedCertRevocationList::from_der(&item.block.der) {
        Ok(_) => Ok(list),
        Err(error) => Err(item.location.error(format_args!("this list can't be applied ({error:?}); use a full list"))),
    }
}

/// If one key has several names, the list belongs to the name that it states.
fn signers_of(list: &RevocationList, known: &[&Certificate], algorithms: Algorithms) -> Vec<Signer> {
    let (named, others): (Vec<&Signer>, Vec<&Signer>) =
        known.iter().map(|known| &known.signer).partition(|signer| signer.name == list.issuer.name);
    let proven = |signers: Vec<&Signer>| -> Vec<Signer> {
        signers.into_iter().filter(|signer| list.signed.is_by(signer, algorithms)).cloned().collect()
    };
    let named = proven(named);
    if named.is_empty() { proven(others) } else { named }
}
