//! All certificates of one reading of the files, who has signed them, and which of them still count. Pure.
//!
//! webpki ends a chain at the first certificate of `ca.pem`, and checks nothing about that *anchor*. Here an anchor
//! counts only within its dates and while no list revokes it. If the files hold its issuer, the issuer must count too.
//! With [`TlsRules`](crate::TlsRules), the dates of that issuer don't count, as in etcd.

use std::time::SystemTime;

use rustls::pki_types::{CertificateDer, TrustAnchor};
use rustls::{CertificateError as Fault, Error};
use webpki::VerifiedPath;

use super::CertificateError;
use super::contents::{BlockLocation, Contents, Item};
use super::files::PemFiles;
use super::go_rules::Constraints;
use super::lifetime::Lifetime;
use super::listed_serials::ListedSerials;
use super::revocations::Revocations;
use super::verifier::Side;
use super::x509::{Algorithms, Certificate, Signer};

/// Most issuers above one certificate, as in webpki. The limit also ends the circles of cross-signed authorities.
const DEPTH_MAX: usize = 6;

#[derive(Debug)]
pub(super) struct Authorities {
    /// The authorities of the nodes, then those of the clients, then the own chain.
    entries: Vec<AuthorityEntry>,
    /// One anchor for each entry before the own chain.
    anchors: Vec<TrustAnchor<'static>>,
    node_anchor_count: usize,
    /// The entries on which the own certificate depends, starting with that certificate.
    own_line: Vec<usize>,
    revocations: Revocations,
    serials: Option<ListedSerials>,
    /// The files have rules, so chains must also pass etcd's checks.
    follows_etcd: bool,
}

#[derive(Debug)]
struct AuthorityEntry {
    location: BlockLocation,
    certificate: Certificate,
    /// The entries whose key has signed this certificate. Empty for a root.
    issuers: Vec<usize>,
    is_revoked: bool,
}

impl Authorities {
    pub fn new(files: &PemFiles, contents: &Contents, algorithms: Algorithms) -> Result<Authorities, CertificateError> {
        let trusted = || contents.node_authorities.iter().chain(&contents.client_authorities);
        let anchors = trusted().map(anchor).collect::<Result<Vec<_>, _>>()?;
        let mut entries = trusted().chain(&contents.chain).map(AuthorityEntry::new).collect::<Result<Vec<_>, _>>()?;
        let known: Vec<_> = entries.iter().map(|entry| &entry.certificate).collect();
        let revocations = Revocations::new(&contents.lists, &known, algorithms)?;
        for index in 0..entries.len() {
            let certificate = &entries[index].certificate;
            let has_signed = |other: &Signer| {
                other.name == certificate.issuer.name
                    && *other != certificate.signer
                    && certificate.signed.is_by(other, algorithms)
            };
            let issuers: Vec<_> =
                (0..entries.len()).filter(|&at| has_signed(&entries[at].certificate.signer)).collect();
            let is_listed = files.serials.as_ref().is_some_and(|serials| serials.names(certificate));
            let is_revoked = match issuers.first() {
                Some(&issuer) => revocations.check(certificate, &entries[issuer].certificate).is_err(),
                None => !certificate.is_self_issued() && revocations.names(certificate),
            };
            entries[index].is_revoked = is_listed || is_revoked;
            entries[index].issuers = issuers;
        }
        let own_line =
            if contents.chain.is_empty() { Vec::new() } else { longest_line(&entries, anchors.len(), DEPTH_MAX) };
        Ok(Authorities {
            entries,
            anchors,
            node_anchor_count: contents.node_authorities.len(),
            own_line,
            revocations,
            serials: files.serials.clone(),
            follows_etcd: files.rules.is_some(),
        })
    }

    pub fn of_nodes(&self) -> &[TrustAnchor<'static>] {
        &self.anchors[..self.node_anchor_count]
    }

    pub fn of_clients(&self) -> &[TrustAnchor<'static>] {
        &self.anchors
    }

    pub fn has_lists(&self) -> bool {
        !self.revocations.is_empty()
    }

    /// Why the list of serial numbers is unreadable.
    pub fn list_fault(&self) -> Option<&CertificateError> {
        self.serials.as_ref()?.fault.as_ref()
    }

    /// Checks all certificates that the other side has sent, whether its chain needs them or not.
    pub fn check_shown(&self, shown: &[Vec<u8>]) -> Result<(), Fault> {
        for der in shown.iter().filter(|_| self.follows_etcd) {
            let certificate = Certificate::parse(der).ok_or(Fault::BadEncoding)?;
            if self.serials.as_ref().is_some_and(|serials| serials.contains(&certificate)) {
                return Err(Fault::Revoked);
            }
        }
        Ok(())
    }

    /// Checks a chain that webpki has built from the anchors of this value.
    pub fn check(&self, path: &VerifiedPath<'_>, side: Side, now: SystemTime) -> Result<(), Error> {
        let index = self.anchors.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()));
        let index = index.ok_or(Fault::UnknownIssuer)?;
        self.check_entry(index, now, DEPTH_MAX)?;
        if self.revocations.is_empty() && !self.follows_etcd {
            return Ok(());
        }
        let shown = [path.end_entity().der()].into_iter().chain(path.intermediate_certificates().map(|one| one.der()));
        let shown: Vec<_> =
            shown.map(|der| Certificate::parse(&der)).collect::<Option<_>>().ok_or(Fault::BadEncoding)?;
        let chain = || shown.iter().chain([&self.entries[index].certificate]);
        if self.follows_etcd {
            Constraints::check_chain(chain().map(|certificate| &certificate.constraints), side)?;
        }
        let issuers = chain().skip(1);
        shown.iter().zip(issuers).try_for_each(|(certificate, issuer)| self.revocations.check(certificate, issuer))
    }

    /// Whether `der` is itself one of the first `anchor_count` authorities, and still counts.
    pub fn is_valid_anchor(&self, der: &[u8], anchor_count: usize, side: Side, now: SystemTime) -> bool {
        let Some(shown) = Certificate::parse(der) else { return false };
        let index = self.entries[..anchor_count].iter().position(|entry| entry.certificate.signed == shown.signed);
        index.is_some_and(|index| self.check_entry(index, now, DEPTH_MAX).is_ok())
            && !self.revocations.names(&shown)
            && (!self.follows_etcd || Constraints::check_chain([&shown.constraints], side).is_ok())
    }

    /// The faults without a context stand for an authority's dates. webpki's faults for dates always have a context.
    fn check_entry(&self, index: usize, now: SystemTime, depth: usize) -> Result<(), Fault> {
        let AuthorityEntry { certificate, issuers, is_revoked, .. } = &self.entries[index];
        if *is_revoked {
            return Err(Fault::Revoked);
        }
        let has_dates = depth == DEPTH_MAX || !self.follows_etcd;
        if has_dates && now > certificate.lifetime.expires {
            return Err(Fault::Expired);
        }
        if has_dates && now < certificate.lifetime.start {
            return Err(Fault::NotValidYet);
        }
        // The files may hold an expired certificate of the issuer beside its renewal.
        let results = issuers.iter().filter(|_| depth > 0).map(|&issuer| self.check_entry(issuer, now, depth - 1));
        results.reduce(Result::or).unwrap_or(Ok(()))
    }

    /// The lifetime of the own certificate, then the lifetimes of its authorities.
    pub fn own_lifetimes(&self) -> impl Iterator<Item = Lifetime> {
        self.own_line.iter().map(|&index| self.entries[index].certificate.lifetime)
    }

    /// The time after which no node has a valid authority.
    pub fn last_expiry(&self) -> SystemTime {
        let expiries = self.entries[..self.node_anchor_count].iter().map(|entry| entry.certificate.lifetime.expires);
        expiries.max().expect("the file of the authorities has a certificate")
    }

    /// The certificates and lists that have no effect, or will soon lose it.
    pub fn problems(&self, now: SystemTime) -> impl Iterator<Item = String> {
        let about = move |(index, entry): (usize, &AuthorityEntry)| {
            let why = if index < self.anchors.len() { self.about_anchor(index, now) } else { self.about_own(index) };
            Some(format!("{}: {}", entry.location, why?))
        };
        self.revocations.problems().chain(self.entries.iter().enumerate().filter_map(about))
    }

    fn about_anchor(&self, index: usize, now: SystemTime) -> Option<String> {
        let AuthorityEntry { certificate, issuers, .. } = &self.entries[index];
        let why = match self.check_entry(index, now, DEPTH_MAX) {
            Err(Fault::Revoked) => "this authority or its issuer is revoked, so it admits nobody; remove it",
            Err(Fault::Expired) => {
                "this authority or its issuer has expired, so it admits nobody; renew it or remove it"
            }
            Err(_) => "this authority or its issuer is not valid yet, so it admits nobody; check the clocks",
            Ok(()) if !certificate.is_authority && !certificate.is_self_issued() && !self.follows_etcd => {
                "this certificate is no authority; put the certificate of its issuer in its place"
            }
            Ok(()) if issuers.is_empty() && self.revocations.names(certificate) => {
                "the list of this root names the root's own serial number, which has no effect; remove the root to \
                 end its trust"
            }
            Ok(()) => return self.about_expiry(index, now),
        };
        Some(why.to_string())
    }

    /// The own line has a warning of its own, and a renewed authority needs none.
    fn about_expiry(&self, index: usize, now: SystemTime) -> Option<String> {
        let Certificate { lifetime, signer, .. } = &self.entries[index].certificate;
        let when = lifetime.warning(now)?;
        let mut twins = self.entries.iter().enumerate().filter(|(_, other)| other.certificate.signer == *signer);
        let is_covered = twins.any(|(at, twin)| {
            self.own_line.contains(&at)
                || (at < self.anchors.len() && twin.certificate.lifetime.expires > lifetime.expires)
        });
        (!is_covered).then(|| format!("this authority {when}, and then admits nobody; renew it or remove it"))
    }

    fn about_own(&self, index: usize) -> Option<String> {
        let (chain, name) = (&self.entries[self.anchors.len()..], &self.entries[index].certificate.subject.name);
        let is_needed = index == self.anchors.len() || chain.iter().any(|entry| entry.certificate.issuer.name == *name);
        (!is_needed).then(|| {
            "this certificate has no effect: only the first certificate of the file and its authorities count".into()
        })
    }

    /// Refuses this reading if it would lift revocations of the reading `in_use`. With etcd's flags, each list takes effect.
    pub fn succeed(&mut self, in_use: &Authorities) -> Result<(), CertificateError> {
        if self.follows_etcd {
            return Ok(());
        }
        let trusted = &self.entries[..self.anchors.len()];
        let is_trusted = |signer: &Signer| trusted.iter().any(|entry| entry.certificate.signer == *signer);
        let keeps_trust = |signer: Option<&Signer>| {
            let is_meant = |index: &usize| signer.is_none_or(|one| in_use.entries[*index].certificate.signer == *one);
            (0..in_use.entries.len()).filter(is_meant).any(|index| in_use.descends(index, &is_trusted, DEPTH_MAX))
        };
        self.revocations.succeed(&in_use.revocations, keeps_trust)
    }

    /// Whether the entry or an issuer above it is trusted.
    fn descends(&self, index: usize, is_trusted: &impl Fn(&Signer) -> bool, depth: usize) -> bool {
        let AuthorityEntry { certificate, issuers, .. } = &self.entries[index];
        is_trusted(&certificate.signer)
            || (depth > 0 && issuers.iter().any(|&issuer| self.descends(issuer, is_trusted, depth - 1)))
    }
}

impl AuthorityEntry {
    fn new(item: &Item) -> Result<AuthorityEntry, CertificateError> {
        let certificate = Certificate::parse(&item.block.der);
        let certificate = certificate.ok_or_else(|| item.location.error("this certificate is malformed"))?;
        Ok(AuthorityEntry { location: item.location.clone(), certificate, issuers: Vec::new(), is_revoked: false })
    }
}

fn anchor(item: &Item) -> Result<TrustAnchor<'static>, CertificateError> {
    match webpki::anchor_from_trusted_cert(&CertificateDer::from(item.block.der.as_slice())) {
        Ok(anchor) => Ok(anchor.to_owned()),
        Err(error) => Err(item.location.error(format_args!("this certificate is malformed ({error:?})"))),
    }
}

/// The entry and its issuers up to a root. Among several lines, it takes the one that lasts longest.
fn longest_line(entries: &[AuthorityEntry], index: usize, depth: usize) -> Vec<usize> {
    let issuers = entries[index].issuers.iter().filter(|&&issuer| depth > 0 && !entries[issuer].is_revoked);
    let lines = issuers.map(|&issuer| longest_line(entries, issuer, depth - 1));
    let line = lines.max_by_key(|line| line.iter().map(|&at| entries[at].certificate.lifetime.expires).min());
    [index].into_iter().chain(line.unwrap_or_default()).collect()
}
