//! Sentences for the errors of rustls.

use std::time::SystemTime;
use std::{fmt, io};

use rustls::{AlertDescription as Alert, CertificateError as Fault, Error};

use super::go_rules::Violation;
use super::lifetime::Lifetime;

#[derive(Debug)]
struct TlsRefusal(Error);

impl fmt::Display for TlsRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `raftkv_api::sentences` searches for this label, and for the words "has expired".
        write!(f, "TLS: {}", reason(&self.0))
    }
}

impl std::error::Error for TlsRefusal {}

/// The error of a connection. No socket returns its kind for a read or a write.
pub fn refusal(error: &Error) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, TlsRefusal(error.clone()))
}

/// Whether a check has failed because the other side's certificate or its authority has expired.
pub fn is_expiry(error: &io::Error) -> bool {
    let refusal = error.get_ref().and_then(|inner| inner.downcast_ref::<TlsRefusal>());
    matches!(refusal, Some(TlsRefusal(Error::InvalidCertificate(Fault::Expired | Fault::ExpiredContext { .. }))))
}

/// TLS has one alert for both ends of a lifetime. The dates of the refused certificate, `shown`, tell which end is meant.
pub(super) fn explain_alert(error: Error, shown: Option<Lifetime>, now: SystemTime) -> Error {
    let (Error::AlertReceived(Alert::CertificateExpired), Some(shown)) = (&error, shown) else { return error };
    let sentence = if now > shown.expires {
        "it refuses this side's certificate, which has expired or has an expired authority"
    } else if now < shown.start {
        "it refuses this side's certificate, because the certificate or its authority is not valid yet; check the clocks"
    } else {
        "it refuses the dates of this side's certificate, which is valid by this side's clock; check both clocks, and the dates of \
         the other side's authorities"
    };
    Error::General(sentence.to_string())
}

pub fn reason(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(fault) => format!("its certificate {}", of_fault(fault)),
        Error::AlertReceived(Alert::CertificateRevoked) => {
            "it refuses this side's certificate, which is revoked".into()
        }
        Error::AlertReceived(Alert::UnknownCA) => {
            "it does not trust the authority of this side's certificate, or this side's file lacks an intermediate authority".into()
        }
        Error::AlertReceived(Alert::DecryptError) => "it does not trust the authority of this side's certificate".into(),
        // Operators and their tools search logs for the words in parentheses, here and for the allowed names.
        Error::AlertReceived(Alert::BadCertificate | Alert::CertificateUnknown) => {
            "it refuses this side's certificate; its own message names the cause (remote error: tls: bad certificate)"
                .into()
        }
        Error::AlertReceived(Alert::CertificateRequired) => {
            "it needs a certificate from this side; only a node with --tls-mode login does not. A peer URL of raftkv etcd \
             needs a certificate of the peers' authority, unless the node has RAFTKV_ETCD_PEER_URL_AS_CLIENT_URL=on"
                .into()
        }
        Error::NoCertificatesPresented => "it has shown no certificate".into(),
        Error::PeerIncompatible(what) => {
            format!("it offers no common version and cipher ({what:?}); a client needs TLS 1.2 or 1.3, a node TLS 1.3")
        }
        Error::General(sentence) => sentence.clone(),
        other => other.to_string(),
    }
}

fn of_fault(fault: &Fault) -> String {
    match fault {
        Fault::Revoked => "is revoked".into(),
        Fault::Expired => "is from an authority that has expired; renew or change the authority".into(),
        Fault::ExpiredContext { .. } => "has expired; renew it".into(),
        Fault::NotValidYet => "is from an authority that is not valid yet; check the clocks".into(),
        Fault::UnknownRevocationStatus => "may be revoked: the list of its authority has no valid signature".into(),
        Fault::NotValidYetContext { .. } => "is not valid yet; check the clocks".into(),
        // A certificate does not show whether its issuer is a root.
        Fault::UnknownIssuer => {
            "is from another authority, or lacks an intermediate authority, which must follow it in its file".into()
        }
        Fault::BadSignature => "is from another authority".into(),
        Fault::NotValidForName => "has none of the allowed names (client certificate authentication failed)".into(),
        Fault::NotValidForNameContext { expected, presented } => {
            // rustls writes DnsName("a") and IpAddress(::1).
            let names: Vec<_> = presented
                .iter()
                .filter_map(|name| name.trim_end_matches(['"', ')']).rsplit(['"', '(']).next())
                .collect();
            format!("lacks the name {}; its names are [{}]", expected.to_str(), names.join(", "))
        }
        Fault::InvalidPurpose | Fault::InvalidPurposeContext { .. } => {
            "is for another purpose; a node needs serverAuth and clientAuth, a client needs clientAuth".into()
        }
        Fault::Other(other) if other.to_string() == "UnsupportedCertVersion" => {
            "needs version 3; give it extensions, as with openssl x509 -extfile".into()
        }
        Fault::Other(other) if other.to_string() == "CaUsedAsEndEntity" => {
            "is that of an authority; issue it with basicConstraints=CA:FALSE".into()
        }
        Fault::Other(other) if other.0.is::<Violation>() => other.to_string(),
        Fault::Other(other) if other.to_string() == "UnsupportedCriticalExtension" => {
            "has a critical extension that raftkv can't check; issue it without the mark critical".into()
        }
        Fault::UnsupportedSignatureAlgorithmContext { .. } => {
            "has a signature of an unsupported kind, such as SHA-1; issue it with SHA-256".into()
        }
        other => format!("is refused: {other}"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn only_a_certificate_past_its_end_is_called_expired() {
        for (second, cause) in [(9, "not valid yet"), (15, "check both clocks"), (21, "has expired")] {
            let (alert, now) =
                (Error::AlertReceived(Alert::CertificateExpired), UNIX_EPOCH + Duration::from_secs(second));
            let sentence = reason(&explain_alert(alert, Some(Lifetime::between(10, 20)), now));
            assert!(sentence.contains(cause), "{sentence}");
            assert_eq!(sentence.contains("expired"), second > 20, "{sentence}");
        }
    }
}
