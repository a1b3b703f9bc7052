//! Translates the flags for TLS into one set of rules for clients and one for peers. A flag that can't take effect stops the start.
//!
//! `checks` judges certificates without a connection, for the takeover and its rehearsal.

pub mod checks;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use raftkv_base::url::{Scheme, Url};
use raftkv_disk::{OwnerRights, explain_denial};
use raftkv_interthread::users::unverified_peers::{TRUST_VARIABLE, UnverifiedPeers};
use raftkv_net::{CLIENT_RULES_VARIABLE, NodeTls, PeerUrlRules, SplitTls};
use raftkv_tls::{AllowedNames, Certificates, Counterpart, Protocols, TlsFiles, TlsMode, TlsRules};

use super::flags::Flags;
use super::node_options::word;
use super::{Setup, ciphers};
use crate::certs::SelfSigned;

/// X.509 has no date after the year 9999.
const VALIDITY_YEARS_MAX: u64 = 7000;

pub struct EtcdTls {
    pub clients: Option<NodeTls>,
    pub peers: Option<NodeTls>,
}

/// The names of the flags for clients, or of those for peers.
struct SideFlags {
    listeners: &'static [&'static str],
    /// A certificate and its key.
    own: [&'static str; 2],
    dialing: [&'static str; 2],
    automatic: &'static str,
    /// The location of the self-signed certificate in the data directory.
    folder: &'static str,
    authority: &'static str,
    authenticates: &'static str,
    revocations: &'static str,
    allowed_hosts: &'static str,
    allowed_common_names: &'static str,
}

const CLIENT_FLAGS: SideFlags = SideFlags {
    listeners: &["listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"],
    own: ["cert-file", "key-file"],
    dialing: ["client-cert-file", "client-key-file"],
    automatic: "auto-tls",
    folder: "fixtures/client",
    authority: "trusted-ca-file",
    authenticates: "client-cert-auth",
    revocations: "client-crl-file",
    allowed_hosts: "client-cert-allowed-hostname",
    allowed_common_names: "client-cert-allowed-cn",
};

const PEER_FLAGS: SideFlags = SideFlags {
    listeners: &["listen-peer-urls"],
    own: ["peer-cert-file", "peer-key-file"],
    dialing: ["peer-client-cert-file", "peer-client-key-file"],
    automatic: "peer-auto-tls",
    folder: "fixtures/peer",
    authority: "peer-trusted-ca-file",
    authenticates: "peer-client-cert-auth",
    revocations: "peer-crl-file",
    allowed_hosts: "peer-cert-allowed-hostname",
    allowed_common_names: "peer-cert-allowed-cn",
};

/// The destination of a certificate that `--auto-tls` or `--peer-auto-tls` has to make.
#[derive(Clone, Copy)]
enum NewCertificates {
    InDataDirectory,
    InMemory,
}

pub fn load(flags: &Flags, data_dir: &Path) -> Result<EtcdTls, String> {
    load_with(flags, data_dir, NewCertificates::InDataDirectory)
}

/// Like [`load`], with the same refusals. It changes no file.
pub fn load_without_writing(flags: &Flags, data_dir: &Path) -> Result<EtcdTls, String> {
    load_with(flags, data_dir, NewCertificates::InMemory)
}

fn load_with(flags: &Flags, data_dir: &Path, new_certificates: NewCertificates) -> Result<EtcdTls, String> {
    let protocols = ciphers::protocols(flags)?;
    let (clients, peers) = (client_rules(flags)?, peer_rules(flags)?);
    let load = |side: &SideFlags, (counterpart, mode)| {
        side.load(flags, data_dir, new_certificates, counterpart, &protocols)
            .map(|certificates| NodeTls { certificates, mode })
    };
    Ok(EtcdTls {
        clients: clients.map(|rules| load(&CLIENT_FLAGS, rules)).transpose()?,
        peers: peers.map(|rules| load(&PEER_FLAGS, rules)).transpose()?,
    })
}

pub fn apply(flags: &Flags, tls: &EtcdTls, setup: &mut Setup) -> Result<(), String> {
    let urls = flags.urls("listen-client-urls");
    let addresses = |scheme| urls.iter().filter(|url| url.scheme == scheme).filter_map(bound_address).collect();
    setup.more.split_tls = Some(SplitTls {
        peers: tls.peers.clone(),
        clients: tls.clients.clone(),
        plain_addresses: addresses(Scheme::Http),
        tls_addresses: addresses(Scheme::Https),
        peer_url_rules: if is_on(CLIENT_RULES_VARIABLE)? {
            PeerUrlRules::OfClients
        } else {
            PeerUrlRules::OfClientsAndPeers
        },
        unverified_peers: if is_on(TRUST_VARIABLE)? {
            UnverifiedPeers::Trusted
        } else {
            UnverifiedPeers::OnLoopbackOrAbsent
        },
    });
    setup.settings.warnings.extend(tls.peers.as_ref().and_then(|peers| about_peers(flags, peers)));
    Ok(())
}

/// An empty variable counts as unset.
fn is_on(variable: &str) -> Result<bool, String> {
    match std::env::var_os(variable).unwrap_or_default().to_string_lossy().trim() {
        "on" => Ok(true),
        "off" | "" => Ok(false),
        _ => Err(format!("{variable} takes on or off")),
    }
}

fn bound_address(url: &Url) -> Option<IpAddr> {
    if url.host() == "localhost" { Some(Ipv4Addr::LOCALHOST.into()) } else { url.host().parse().ok() }
}

/// `None`: the clients have no TLS.
fn client_rules(flags: &Flags) -> Result<Option<(Counterpart, TlsMode)>, String> {
    let side = &CLIENT_FLAGS;
    side.check(flags)?;
    let Some(source) = side.certificate_flag(flags) else { return Ok(None) };
    if side.tls_url(flags).is_none() {
        return Err(side.needs_tls_url(source));
    }
    Ok(Some(if flags.is_on(side.authenticates) {
        (Counterpart::Users, TlsMode::Required)
    } else if flags.path(side.authority).is_some() {
        (Counterpart::Clients, TlsMode::Required)
    } else {
        (Counterpart::AnonymousClients, TlsMode::Login)
    }))
}

/// A member with a plain peer URL may have certificates, with which it dials the members that have changed to TLS.
fn peer_rules(flags: &Flags) -> Result<Option<(Counterpart, TlsMode)>, String> {
    let side = &PEER_FLAGS;
    side.check(flags)?;
    let Some(source) = side.certificate_flag(flags) else { return Ok(None) };
    let mode = if side.tls_url(flags).is_some() { TlsMode::Required } else { TlsMode::Optional };
    if let Some(restriction) = side.restriction(flags).filter(|_| mode == TlsMode::Optional) {
        return Err(side.needs_tls_url(restriction));
    }
    let has_authority = flags.path(side.authority).is_some();
    if source == side.automatic {
        if has_authority {
            return Err("--peer-trusted-ca-file can't take effect with --peer-auto-tls, whose certificates have no \
                        authority; give --peer-cert-file and --peer-key-file"
                .to_string());
        }
        return Ok(Some((Counterpart::AnonymousPeers, mode)));
    }
    if !has_authority && names_other_members(flags) {
        return Err(side.needs_authority(source));
    }
    let skips_host = flags.is_on("peer-skip-client-san-verification");
    Ok(Some((if skips_host { Counterpart::PeersOfAnyHost } else { Counterpart::Peers }, mode)))
}

fn names_other_members(flags: &Flags) -> bool {
    let mut entries = flags.text("initial-cluster").split(',').filter_map(|entry| entry.split_once('='));
    entries.any(|(name, _)| name.trim() != flags.text("name"))
}

/// A warning if the peers' certificates admit everybody or nobody.
fn about_peers(flags: &Flags, peers: &NodeTls) -> Option<String> {
    let warning = if peers.mode == TlsMode::Optional {
        "--listen-peer-urls is plain, so a peer needs no certificate; this member uses TLS only to dial https:// URLs"
    } else if peers.certificates.counterpart() == Some(Counterpart::AnonymousPeers) {
        "--peer-auto-tls verifies nobody: each program that reaches the peer URL can pose as a member"
    } else if flags.path(PEER_FLAGS.authority).is_none() {
        "without --peer-trusted-ca-file, this member accepts no peer"
    } else {
        let (urls, trust) = (flags.urls("initial-advertise-peer-urls"), peers.certificates.trust());
        let url = urls.iter().find(|url| url.scheme.has_tls() && !trust.names(url.host()))?;
        return Some(format!("--peer-cert-file lacks the name {}, so peers refuse this member at {url}", url.host()));
    };
    Some(warning.to_string())
}

impl SideFlags {
    fn tls_url(&self, flags: &Flags) -> Option<Url> {
        self.listeners.iter().flat_map(|name| flags.urls(name)).find(|url| url.scheme.has_tls())
    }

    /// The flag that provides the own certificate.
    fn certificate_flag(&self, flags: &Flags) -> Option<&'static str> {
        flags.path(self.own[0]).map(|_| self.own[0]).or(flags.is_on(self.automatic).then_some(self.automatic))
    }

    /// A given flag that judges the certificate of the other side.
    fn restriction(&self, flags: &Flags) -> Option<&'static str> {
        let mut lists = [self.allowed_common_names, self.allowed_hosts].into_iter();
        let switch = flags.is_on(self.authenticates).then_some(self.authenticates);
        let file = flags.path(self.revocations).map(|_| self.revocations);
        switch.or(file).or(lists.find(|name| !flags.list(name).is_empty()))
    }

    fn needs_tls_url(&self, flag: &str) -> String {
        format!(
            "--{flag} can't take effect, because --{} has no https:// URL; change the URL, or remove the flag",
            self.listeners[0]
        )
    }

    fn needs_authority(&self, flag: &str) -> String {
        format!("--{flag} needs --{}, because raftkv never trusts the authorities of the system", self.authority)
    }

    fn check(&self, flags: &Flags) -> Result<(), String> {
        for [certificate, key] in [self.own, self.dialing] {
            if flags.path(certificate).is_some() != flags.path(key).is_some() {
                return Err(format!("--{certificate} and --{key} must both be present or both absent"));
            }
        }
        if let Some(restriction) = self.restriction(flags).filter(|_| flags.path(self.authority).is_none()) {
            return Err(self.needs_authority(restriction));
        }
        if self.certificate_flag(flags).is_some() {
            return Ok(());
        }
        let file = [self.authority, self.dialing[0]].into_iter().find(|name| flags.path(name).is_some());
        let is_for_metrics = self.tls_url(flags).is_some_and(|url| flags.urls("listen-metrics-urls").contains(&url));
        if is_for_metrics {
            // Tools search for this sentence of etcd.
            return Err("client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url".into());
        }
        match self.tls_url(flags).map(|url| url.to_string()).or(file.map(|name| format!("--{name}"))) {
            Some(user) => Err(format!("{user} needs --{} and --{}", self.own[0], self.own[1])),
            None => Ok(()),
        }
    }

    fn allowed_names(&self, flags: &Flags) -> Result<AllowedNames, String> {
        let list = |name| flags.list(name).into_iter().map(str::to_string).collect::<Vec<_>>();
        let hosts = list(self.allowed_hosts);
        let common_names = list(self.allowed_common_names);
        match (common_names.is_empty(), hosts.is_empty()) {
            (true, true) => Ok(AllowedNames::Any),
            (true, false) => Ok(AllowedNames::Hosts(hosts)),
            (false, true) => Ok(AllowedNames::CommonNames(common_names)),
            (false, false) => {
                Err(format!("--{} and --{} are mutually exclusive", self.allowed_common_names, self.allowed_hosts))
            }
        }
    }

    fn load(
        &self,
        flags: &Flags,
        data_dir: &Path,
        new_certificates: NewCertificates,
        counterpart: Counterpart,
        protocols: &Protocols,
    ) -> Result<Certificates, String> {
        let path = |name| flags.path(name).map(Path::to_path_buf);
        let dialing = path(self.dialing[0]).zip(path(self.dialing[1]));
        let rules =
            TlsRules { counterpart, dialing, allowed: self.allowed_names(flags)?, protocols: protocols.clone() };
        let given = path(self.own[0]).zip(path(self.own[1]));
        if given.is_some() && flags.is_on(self.automatic) {
            log::warn!("--{} makes no certificate, because --{} names one", self.automatic, self.own[0]);
        }
        let mut files = match given {
            Some((certificate, key)) => TlsFiles::new(certificate, key, ""),
            None => self.self_signed(flags, data_dir, new_certificates)?,
        };
        files.authority = path(self.authority).unwrap_or_default();
        files.revocations = path(self.revocations);
        Certificates::load(files.with_rules(rules)).map_err(|error| error.to_string())
    }

    /// An existing certificate stays, also one that etcd has made, because clients may trust exactly that certificate.
    fn self_signed(
        &self,
        flags: &Flags,
        data_dir: &Path,
        new_certificates: NewCertificates,
    ) -> Result<TlsFiles, String> {
        let years = flags.number("self-signed-cert-validity").unsigned_abs();
        if !(1..=VALIDITY_YEARS_MAX).contains(&years) {
            return Err(format!("--self-signed-cert-validity is {years}; use 1 to {VALIDITY_YEARS_MAX} years"));
        }
        let [certificate, key] = ["cert.pem", "key.pem"].map(|name| data_dir.join(self.folder).join(name));
        let files = TlsFiles::new(&certificate, &key, "");
        if certificate.exists() && key.exists() {
            check_readable(data_dir, &certificate)?;
            check_readable(data_dir, &key)?;
            return Ok(files);
        }
        let urls = self.listeners.iter().flat_map(|name| flags.urls(name));
        let host = |url: Url| if url.scheme.is_unix() { "localhost" } else { url.host() }.to_string();
        let failed = |error| format!("--{} can't make its certificate: {error}", self.automatic);
        let made = SelfSigned::new(urls.map(host).collect(), years * 365).map_err(failed)?;
        match new_certificates {
            NewCertificates::InMemory => Ok(files.with_unwritten(made.certificate, made.key)),
            NewCertificates::InDataDirectory => {
                let _rights = OwnerRights::assume_with_etcd_log(data_dir, flags.path("wal-dir")).map_err(word)?;
                made.write(&certificate, &key).map_err(|error| failed(error) + &denial_of(data_dir, &key))?;
                log::info!("--{} has made the certificate {}", self.automatic, certificate.display());
                Ok(files)
            }
        }
    }
}

fn check_readable(data_dir: &Path, path: &Path) -> Result<(), String> {
    match std::fs::File::open(path) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            Err(format!("cannot open {}: {error}{}", path.display(), denial_of(data_dir, path)))
        }
        _ => Ok(()),
    }
}

/// The end of a message. Empty unless an owner or a mode keeps this process from using `path`.
fn denial_of(data_dir: &Path, path: &Path) -> String {
    explain_denial(data_dir, path).map_or_else(String::new, |explanation| format!("; {explanation}"))
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    const CLIENTS: &str = "--listen-client-urls=https://127.0.0.1:1 --advertise-client-urls=https://127.0.0.1:1";
    const PEERS: &str = "--listen-peer-urls=https://127.0.0.1:2";
    const PEER_FILES: &str = "--peer-cert-file=c --peer-key-file=k";

    #[test]
    fn a_flag_that_cannot_take_effect_stops_the_start_before_any_file_is_made() {
        let folder = tempfile::tempdir().unwrap();
        let cases: &[(&[&str], &str)] = &[
            (&[CLIENTS], "needs --cert-file"),
            (&[PEERS], "needs --peer-cert-file"),
            (&["--listen-metrics-urls=https://localhost:1"], "for metrics"),
            (&["--trusted-ca-file=a"], "needs --cert-file"),
            (&["--auto-tls"], "has no https:// URL"),
            (&["--key-file=k"], "both be present"),
            (&["--peer-client-key-file=k"], "both be present"),
            (&[CLIENTS, "--auto-tls --client-cert-auth"], "needs --trusted-ca-file"),
            (&[CLIENTS, "--auto-tls --client-crl-file=l"], "needs --trusted-ca-file"),
            (&[CLIENTS, "--auto-tls --client-cert-allowed-hostname=h"], "needs --trusted-ca-file"),
            (&[CLIENTS, "--auto-tls --self-signed-cert-validity=9000"], "use 1 to"),
            (&[PEERS, "--peer-auto-tls --peer-cert-allowed-cn=n"], "needs --peer-trusted-ca-file"),
            (&[PEERS, "--peer-auto-tls --peer-trusted-ca-file=a"], "no authority"),
            (&[PEER_FILES, "--peer-trusted-ca-file=a --peer-client-cert-auth"], "has no https:// URL"),
            (&[PEERS, PEER_FILES, "--initial-cluster=b=https://b:1"], "needs --peer-trusted-ca-file"),
            (
                &[
                    PEERS,
                    PEER_FILES,
                    "--peer-trusted-ca-file=a --peer-cert-allowed-cn=n --peer-cert-allowed-hostname=h",
                ],
                "exclusive",
            ),
        ];
        for (words, expected) in cases {
            let error = load(&Flags::from_line(&words.join(" ")), folder.path()).err().unwrap_or_default();
            assert!(error.contains(expected), "{words:?}: {error}");
        }
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    }

    #[test]
    fn a_load_without_writing_makes_its_certificates_in_memory() {
        let folder = tempfile::tempdir().unwrap();
        let flags = Flags::from_line(&format!("{CLIENTS} {PEERS} --auto-tls --peer-auto-tls"));
        let tls = load_without_writing(&flags, folder.path()).unwrap();
        assert!([tls.clients, tls.peers].iter().flatten().all(|tls| tls.certificates.trust().names("127.0.0.1")));
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    }

    #[test]
    fn a_self_signed_certificate_has_the_hosts_and_the_validity_of_its_first_start() {
        let folder = tempfile::tempdir().unwrap();
        for years in [3, 9] {
            let flags = Flags::from_line(&format!("{CLIENTS} --auto-tls --self-signed-cert-validity={years}"));
            let certificates = load(&flags, folder.path()).unwrap().clients.unwrap().certificates;
            let left = certificates.expires().duration_since(SystemTime::now()).unwrap();
            assert_eq!(left.as_secs().div_ceil(86_400), 3 * 365);
            assert!(certificates.trust().names("127.0.0.1") && certificates.problems().is_empty());
        }
    }
}
