//! Checks the chain of the other side for rustls. webpki builds and verifies the chain, and [`Authorities::check`] adds
//! the revocations and the anchor's dates.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError as Fault, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use webpki::{EndEntityCert, VerifiedPath};

use super::authorities::Authorities;
use super::go_rules::Purpose;
use super::names::check_server_name;
use super::x509::Certificate;
use super::{Anonymous, Counterpart, TlsRules};

/// The memory for the chains of one second.
const PASSED_BYTES_MAX: usize = 1024 * 1024;

/// The chains that have passed in one second. The verdict depends only on the files, the chain, its use and the second. So a
/// client that connects again and again costs one check of signatures a second.
#[derive(Debug, Default)]
struct PassedChains {
    second: u64,
    chains: BTreeSet<(Side, Vec<Vec<u8>>)>,
    bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    Server,
    Client,
}

#[derive(Debug)]
pub(super) struct Verifier {
    pub authorities: Arc<Authorities>,
    algorithms: WebPkiSupportedAlgorithms,
    anonymous: Anonymous,
    rules: Option<TlsRules>,
    /// A browser selects its certificate by these names.
    hints: Vec<DistinguishedName>,
    passed: Mutex<PassedChains>,
}

impl Verifier {
    pub fn new(
        authorities: Arc<Authorities>,
        algorithms: WebPkiSupportedAlgorithms,
        anonymous: Anonymous,
        rules: Option<TlsRules>,
    ) -> Verifier {
        let hints = RootCertStore { roots: authorities.of_clients().to_vec() }.subjects();
        Verifier { authorities, algorithms, anonymous, rules, hints, passed: Mutex::default() }
    }

    pub fn counterpart(&self) -> Option<Counterpart> {
        self.rules.as_ref().map(|rules| rules.counterpart)
    }

    /// Whether the other side of an accepted connection is asked for a certificate. Without an authority, none could pass.
    pub fn asks_for_certificate(&self) -> bool {
        self.counterpart().is_none_or(|counterpart| !counterpart.is_anonymous() && !self.hints.is_empty())
    }

    /// Refuses a new connection while nobody can tell whether its certificate is revoked.
    pub fn check_list_is_readable(&self) -> Result<(), Error> {
        match self.authorities.list_fault() {
            Some(fault) => Err(Error::General(format!("its certificate may be revoked: {fault}"))),
            None => Ok(()),
        }
    }

    /// Also applies the allowed names. Their fault has no context, unlike the fault for a dialed host.
    pub fn verify_other(
        &self,
        first: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<(), Error> {
        self.verify_chain(first, rest, side, now)?;
        if self.allows_name(first) { Ok(()) } else { Err(Fault::NotValidForName.into()) }
    }

    pub fn allows_name(&self, certificate: &CertificateDer<'_>) -> bool {
        self.rules.as_ref().is_none_or(|rules| rules.allowed.admit(certificate))
    }

    pub fn verify_chain(
        &self,
        first: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<(), Error> {
        let chain = (side, [first].into_iter().chain(rest).map(|certificate| certificate.to_vec()).collect::<Vec<_>>());
        let passed_now = || {
            let mut passed = self.passed.lock().unwrap_or_else(PoisonError::into_inner);
            if passed.second != now.as_secs() {
                *passed = PassedChains { second: now.as_secs(), ..PassedChains::default() };
            }
            passed
        };
        if passed_now().chains.contains(&chain) {
            return Ok(());
        }
        self.authorities.check_shown(&chain.1)?;
        self.check_chain(first, rest, side, now)?;
        let mut passed = passed_now();
        passed.bytes += chain.1.iter().map(Vec::len).sum::<usize>();
        if passed.bytes <= PASSED_BYTES_MAX {
            passed.chains.insert(chain);
        }
        Ok(())
    }

    fn check_chain(
        &self,
        first: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<(), Error> {
        let anchors = match side {
            Side::Server => self.authorities.of_nodes(),
            Side::Client => self.authorities.of_clients(),
        };
        // raftkv's commands have no rules, and must accept the certificate of a node that runs as etcd.
        let may_be_for_etcd = self.rules.is_some() || side == Side::Server;
        let purpose = Purpose { side, accepts_any: may_be_for_etcd };
        let time = UNIX_EPOCH + Duration::from_secs(now.as_secs());
        // etcd takes a certificate that is itself in the file of the authorities.
        let is_trusted_itself =
            || may_be_for_etcd && self.authorities.is_valid_anchor(first, anchors.len(), side, time);
        let refusal = Cell::new(None);
        // After a refusal, webpki tries the other chains. One of them may end at a renewed authority.
        let check = |path: &VerifiedPath<'_>| {
            self.authorities.check(path, side, time).map_err(|error| {
                refusal.set(Some(error));
                webpki::Error::UnknownIssuer
            })
        };
        let has_valid_dates =
            || Certificate::parse(first).is_some_and(|own| (own.lifetime.start..=own.lifetime.expires).contains(&time));
        let end_entity = EndEntityCert::try_from(first).map_err(fault)?;
        match end_entity.verify_for_usage(self.algorithms.all, anchors, rest, now, purpose, None, Some(&check)) {
            Ok(_) => Ok(()),
            Err(webpki::Error::CaUsedAsEndEntity) if is_trusted_itself() => Ok(()),
            Err(webpki::Error::UnknownIssuer) if self.rules.is_some() && is_trusted_itself() => Ok(()),
            Err(error) => Err(refusal.take().unwrap_or_else(|| match error {
                // webpki does not say whose dates are wrong. A fault without a context stands for an authority's dates.
                webpki::Error::CertExpired { .. } if has_valid_dates() => Fault::Expired.into(),
                webpki::Error::CertNotValidYet { .. } if has_valid_dates() => Fault::NotValidYet.into(),
                error => fault(error).into(),
            })),
        }
    }
}

/// The fault selects the alert for the other side. rustls keeps its own conversion private.
fn fault(error: webpki::Error) -> Fault {
    use webpki::Error as Pki;
    match error {
        Pki::BadDer | Pki::BadDerTime | Pki::TrailingData(_) | Pki::InvalidCertValidity => Fault::BadEncoding,
        Pki::CertNotValidYet { time, not_before } => Fault::NotValidYetContext { time, not_before },
        Pki::CertExpired { time, not_after } => Fault::ExpiredContext { time, not_after },
        Pki::UnknownIssuer => Fault::UnknownIssuer,
        Pki::InvalidSignatureForPublicKey | Pki::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            Fault::BadSignature
        }
        Pki::UnsupportedSignatureAlgorithmContext(context) => Fault::UnsupportedSignatureAlgorithmContext {
            signature_algorithm_id: context.signature_algorithm_id,
            supported_algorithms: context.supported_algorithms,
        },
        Pki::RequiredEkuNotFoundContext(_) => Fault::InvalidPurpose,
        other => Fault::Other(OtherError(Arc::new(other))),
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        first: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.counterpart() == Some(Counterpart::AnonymousPeers) {
            return Ok(ServerCertVerified::assertion());
        }
        self.verify_other(first, rest, Side::Server, now)?;
        check_server_name(first, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn offer_client_auth(&self) -> bool {
        self.asks_for_certificate()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.counterpart().map_or(self.anonymous == Anonymous::Refused, |_| self.asks_for_certificate())
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        first: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check_list_is_readable()?;
        self.verify_other(first, rest, Side::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contents::Contents;
    use crate::files::TlsFiles;

    #[test]
    fn a_passed_chain_counts_only_for_its_use_and_its_second() {
        let [authority_key, key] = [(); 2].map(|()| rcgen::KeyPair::generate().unwrap());
        let mut authority = rcgen::CertificateParams::default();
        authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.pem"), authority.self_signed(&authority_key).unwrap().pem()).unwrap();
        let mut client = rcgen::CertificateParams::default();
        client.distinguished_name.push(rcgen::DnType::CommonName, "client");
        client.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
        client.not_after = rcgen::date_time_ymd(2030, 1, 1);
        let end = client.not_after.unix_timestamp().cast_unsigned();
        let certificate = client.signed_by(&key, &rcgen::Issuer::new(authority, authority_key)).unwrap();

        let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
        let files = TlsFiles::of_authority(folder.path().join("ca.pem")).read(None).unwrap();
        let authorities = Arc::new(Authorities::new(&files, &Contents::new(&files).unwrap(), algorithms.all).unwrap());
        let verifier = Verifier::new(authorities, algorithms, Anonymous::Refused, None);
        let passes = |(side, second)| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(second));
            verifier.verify_chain(certificate.der(), &[], side, now).is_ok()
        };
        let checks =
            [(Side::Client, end - 1), (Side::Server, end - 1), (Side::Client, end + 1), (Side::Client, end + 1)];
        assert_eq!(checks.map(passes), [true, false, false, false]);
    }
}
