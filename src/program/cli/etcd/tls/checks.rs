//! Judges certificates without a connection, for the takeover and its rehearsal. It binds no port, and writes no file.
//!
//! Loading the files has already checked the own certificates against the own authority, usages, dates and revocation list.

use std::path::Path;

use raftkv_base::url::Url;
use raftkv_net::NodeTls;
use raftkv_tls::{ClientVerdict, Counterpart, TlsMode};

use super::EtcdTls;

/// The verdict of the client URLs with TLS about the chain in a PEM file. `None`: there is no such URL. Fails if the file has no
/// certificate.
pub fn judge_client(tls: &EtcdTls, chain: &Path) -> Result<Option<ClientVerdict>, String> {
    let verdict = tls.clients.as_ref().map(|clients| clients.certificates.trust().judge_client(chain));
    verdict.transpose().map_err(|error| error.to_string())
}

/// Says why this member could not link with its peers. Returns warnings about faults that depend on later members, or on the
/// flags of the other members.
///
/// `own_urls` are the peer URLs of this member in the cluster's data, and `dialed_urls` has the first URL of each other member. The
/// takeover's own connections prove less: they may use any URL of a member, and accept the host of any member.
pub fn check_links(tls: &EtcdTls, own_urls: &[Url], dialed_urls: &[Url]) -> Result<Vec<String>, String> {
    let peers = tls.peers.as_ref();
    let mut warnings = Vec::new();
    if let Some((peers, own)) = peers.zip(own_urls.first())
        && let Err(why) = check_accepting(peers, own)
    {
        if !dialed_urls.is_empty() {
            return Err(why);
        }
        warnings.push(format!("no member can be added: {why}"));
    }
    if let Some(url) = dialed_urls.iter().find(|url| url.scheme.has_tls()) {
        let peers =
            peers.ok_or_else(|| format!("the member at {url} needs TLS; give --peer-cert-file and --peer-key-file"))?;
        warnings.extend(check_dialing(peers, own_urls)?);
    }
    if peers.is_some_and(|peers| !peers.certificates.trust().allows_own_names()) && !dialed_urls.is_empty() {
        warnings.push(
            "the certificate for peers has none of this member's own allowed names, so members with the same flags refuse it"
                .to_string(),
        );
    }
    Ok(warnings)
}

/// The other members dial this one at `own`.
fn check_accepting(peers: &NodeTls, own: &Url) -> Result<(), String> {
    let trust = peers.certificates.trust();
    if peers.mode == TlsMode::Optional {
        // A proxy may end the TLS of an https:// URL.
        return Ok(());
    }
    if !own.scheme.has_tls() {
        return Err(format!(
            "peers dial this member at {own}, and --listen-peer-urls needs TLS; correct the URL with etcdctl member update"
        ));
    }
    if trust.counterpart() == Some(Counterpart::AnonymousPeers) {
        return Ok(());
    }
    check_authority(peers)?;
    if !trust.names(own.host()) {
        return Err(format!(
            "--peer-cert-file lacks the name {}, and peers dial this member at {own}; add the name to the certificate, or \
             correct the URL with etcdctl member update",
            own.host()
        ));
    }
    Ok(())
}

/// The other members expect a host of `own_urls` in the certificate with which this member dials.
fn check_dialing(peers: &NodeTls, own_urls: &[Url]) -> Result<Option<String>, String> {
    let trust = peers.certificates.trust();
    if trust.counterpart() == Some(Counterpart::AnonymousPeers) {
        return Ok(None);
    }
    check_authority(peers)?;
    let hosts: Vec<&str> = own_urls.iter().map(Url::host).collect();
    if hosts.iter().any(|host| trust.dials_as(host)) {
        return Ok(None);
    }
    let fault = format!("the certificate with which this member dials its peers lacks the name {}", hosts.join(" or "));
    if trust.counterpart() == Some(Counterpart::PeersOfAnyHost) {
        return Ok(Some(format!("{fault}, so each other member needs --peer-skip-client-san-verification too")));
    }
    Err(format!("{fault}; add the name, or give all members --peer-skip-client-san-verification"))
}

fn check_authority(peers: &NodeTls) -> Result<(), String> {
    if peers.certificates.trust().asks_for_certificate() {
        return Ok(());
    }
    Err("links with TLS need --peer-trusted-ca-file, because raftkv never trusts the authorities of the system".into())
}
