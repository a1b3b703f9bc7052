//! The flags for the versions of TLS and the cipher suites. They hold for clients and for peers.

use raftkv_tls::{Protocols, TlsVersion};

use super::flags::Flags;

/// The suites that Go has and rustls lacks.
const MISSING_SUITES: [&str; 16] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

pub fn protocols(flags: &Flags) -> Result<Protocols, String> {
    let min = version(flags, "tls-min-version")?.unwrap_or(TlsVersion::V1_2);
    let max = version(flags, "tls-max-version")?.unwrap_or(TlsVersion::V1_3);
    if min > max {
        return Err("--tls-min-version is greater than --tls-max-version".to_string());
    }
    let names: Vec<&str> = flags.list("cipher-suites").into_iter().map(iana_name).collect();
    if min == TlsVersion::V1_3 && !names.is_empty() {
        return Err("--cipher-suites can't be combined with --tls-min-version TLS1.3".to_string());
    }
    let missing: Vec<&str> = names.iter().copied().filter(|name| !Protocols::is_implemented(name)).collect();
    if let Some(unknown) = missing.iter().find(|name| !MISSING_SUITES.contains(name)) {
        return Err(format!("--cipher-suites has the unknown name {unknown:?}"));
    }
    if !missing.is_empty() {
        log::warn!("raftkv lacks these --cipher-suites, and offers no others in their place: {}", missing.join(", "));
    }
    Protocols::restricted(min, max, &names).ok_or_else(|| {
        "raftkv has none of the --cipher-suites for TLS 1.2; add one with ECDHE, and GCM or CHACHA20".to_string()
    })
}

fn version(flags: &Flags, name: &str) -> Result<Option<TlsVersion>, String> {
    match flags.text(name) {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(TlsVersion::V1_2)),
        "TLS1.3" => Ok(Some(TlsVersion::V1_3)),
        other => Err(format!("--{name} is {other:?}; use TLS1.2 or TLS1.3")),
    }
}

/// Go has two older names.
fn iana_name(name: &str) -> &str {
    match name {
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305" => "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305" => "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        name => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restriction_that_leaves_nothing_or_has_an_unknown_name_stops_the_start() {
        for (flags, expected) in [
            ("--tls-min-version=TLS1.1", "use TLS1.2"),
            ("--tls-min-version=TLS1.3 --tls-max-version=TLS1.2", "greater"),
            ("--tls-min-version=TLS1.3 --cipher-suites=TLS_AES_128_GCM_SHA256", "combined"),
            ("--cipher-suites=AES", "unknown name"),
            ("--tls-max-version=TLS1.2 --cipher-suites=TLS_RSA_WITH_RC4_128_SHA", "has none"),
        ] {
            assert!(protocols(&Flags::from_line(flags)).unwrap_err().contains(expected), "{flags}");
        }
    }
}
