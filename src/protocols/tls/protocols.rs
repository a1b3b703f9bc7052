//! The versions of TLS and the cipher suites that a node may use. Pure.

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, SupportedCipherSuite};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[doc(hidden)]
pub enum TlsVersion {
    V1_2,
    V1_3,
}

/// At least one cipher suite. A version without a suite is off.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Protocols(Vec<CipherSuite>);

impl Default for Protocols {
    fn default() -> Protocols {
        Protocols(aws_lc_rs::DEFAULT_CIPHER_SUITES.iter().map(SupportedCipherSuite::suite).collect())
    }
}

impl Protocols {
    /// `names` are IANA's names of cipher suites, and an empty list allows all suites. The list restricts TLS 1.3 only if it has
    /// a suite of that version. `None`: no suite remains.
    pub fn restricted(min: TlsVersion, max: TlsVersion, names: &[&str]) -> Option<Protocols> {
        let all = aws_lc_rs::DEFAULT_CIPHER_SUITES;
        let is_named = |suite: &SupportedCipherSuite| names.contains(&iana_name(suite).as_str());
        let names_1_3 = all.iter().any(|suite| version(suite) == TlsVersion::V1_3 && is_named(suite));
        let is_allowed = |suite: &&SupportedCipherSuite| {
            let is_unrestricted = names.is_empty() || (version(suite) == TlsVersion::V1_3 && !names_1_3);
            (min..=max).contains(&version(suite)) && (is_unrestricted || is_named(suite))
        };
        let suites: Vec<_> = all.iter().filter(is_allowed).map(SupportedCipherSuite::suite).collect();
        (!suites.is_empty()).then_some(Protocols(suites))
    }

    pub fn is_implemented(name: &str) -> bool {
        aws_lc_rs::DEFAULT_CIPHER_SUITES.iter().any(|suite| iana_name(suite) == name)
    }

    /// The cipher that TLS 1.3 requires comes first, as in Go. Processors have instructions for its SHA-256, but rarely for
    /// SHA-384, which would take a third of a resumed handshake. A server follows the order of its client.
    pub(super) fn provider(&self) -> CryptoProvider {
        let mut provider = aws_lc_rs::default_provider();
        provider.cipher_suites.retain(|suite| self.0.contains(&suite.suite()));
        provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
        provider
    }
}

/// The versions for which `provider` has a cipher suite.
pub(super) fn versions(provider: &CryptoProvider) -> Vec<&'static rustls::SupportedProtocolVersion> {
    let mut versions = vec![&TLS13, &TLS12];
    versions.retain(|version| provider.cipher_suites.iter().any(|suite| suite.version() == *version));
    versions
}

fn version(suite: &SupportedCipherSuite) -> TlsVersion {
    if suite.tls13().is_some() { TlsVersion::V1_3 } else { TlsVersion::V1_2 }
}

fn iana_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

#[cfg(test)]
mod tests {
    use super::TlsVersion::{V1_2, V1_3};
    use super::*;

    #[test]
    fn a_restriction_is_never_widened() {
        let (old, new) = ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384");
        let missing = "TLS_RSA_WITH_AES_128_CBC_SHA";
        let names = |protocols: Protocols| protocols.provider().cipher_suites.iter().map(iana_name).collect::<Vec<_>>();
        assert_eq!(names(Protocols::restricted(V1_2, V1_2, &[old, missing, new]).unwrap()), [old]);
        assert_eq!(names(Protocols::restricted(V1_2, V1_3, &[old, new]).unwrap()), [new, old]);
        assert_eq!(Protocols::restricted(V1_2, V1_3, &[missing]), Protocols::restricted(V1_3, V1_3, &[]));
        assert_eq!(Protocols::restricted(V1_2, V1_2, &[missing]), None);
        assert_eq!(Protocols::restricted(V1_2, V1_3, &[]), Some(Protocols::default()));
    }
}
