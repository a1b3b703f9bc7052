//! The TLS rules for *links*, the connections between two nodes. The rules say when a link uses TLS, which name a
//! member's certificate must have, and when a peer needs a certificate. The first event loop runs this code.
//!
//! A node with one set of certificates always dials with TLS. One exception applies while TLS is optional: if an
//! attempt with TLS fails, the node makes the next attempt without TLS. The peer's certificate must contain the peer's
//! *node name*, which is derived from its id.
//!
//! A node with separate rules for peers and clients ([`SplitTls`]) dials with TLS if the peer's URL has TLS. The peer's
//! certificate must name the host of one of the peer's URLs in the member list. But if this node's own certificate has
//! a node name, the peer's certificate needs the peer's node name instead.
//!
//! SAFETY: a peer announces its own address in its handshake. This node checks the certificate against that address
//! only if the member list lacks the peer's id. Otherwise a certificate for any host could claim the id of any member.

use std::io;
use std::net::IpAddr;

use raftkv_api::CloseReason;
use raftkv_api::access::AccessMode;
use raftkv_base::url::Url;
use raftkv_base::{NodeId, is_same_address};
use raftkv_interthread::events::Deliver;
use raftkv_interthread::users::unverified_peers::UnverifiedPeers;
use raftkv_tls::{PeerName, TlsMode};

use crate::SplitTls;
use crate::connections::ConnectionTable;
use crate::connections::connection::OpenConnection;
use crate::connections::transport::Transport;
use crate::peers::Peers;

impl Peers {
    /// Checks that the other side of an accepted connection may act as `peer`. `announced` is the address that the
    /// other side has named in its handshake.
    pub fn certify(&self, transport: &mut Transport, peer: NodeId, announced: &str) -> Result<(), String> {
        let Some(split) = self.tls.split() else { return transport.certify(peer) };
        if split.encrypts_peers() && !transport.is_encrypted() {
            return Err(format!("node {peer} has connected without TLS, which this peer URL requires"));
        }
        let mut addresses: Vec<&str> = self.links.me().peer_urls(peer).iter().map(|url| url.address.as_str()).collect();
        if addresses.is_empty() {
            addresses.push(self.links.me().known.members.get(peer).map_or(announced, |member| &member.address));
        }
        transport.admit_peer(peer, peer_name(split, self.links.me().id, peer, &addresses))
    }

    /// Returns the reason for refusing a peer without a certificate, if authentication is on. A peer forwards requests,
    /// and names the user of each request. So an unverified peer could act as any user.
    #[inline]
    pub fn why_certificate_needed(&self, peer: &OpenConnection) -> Option<String> {
        if self.shared.served.access_mode() != AccessMode::On || !self.needs_certificate(peer) {
            return None;
        }
        let advice = self.tls.unverified_peers().advice();
        Some(format!("authentication is on, so this peer must connect by TLS with a certificate; {advice}"))
    }

    /// The only member of a cluster refuses peers without a certificate while it replays its log, because the rest of
    /// the log may turn authentication on. This function returns the reason for that refusal. The refusal does no harm,
    /// because a single member needs no peer to catch up.
    pub fn why_too_early(&self, peer: &OpenConnection) -> Option<String> {
        let rule = self.tls.unverified_peers();
        let is_early =
            rule.exempts(&self.links.me().known.members, self.links.me().id) && !self.shared.served.has_caught_up();
        (is_early && self.needs_certificate(peer)).then(|| {
            format!(
                "this single member takes no peer without a certificate until it has applied its log; {}",
                rule.advice()
            )
        })
    }

    fn needs_certificate(&self, peer: &OpenConnection) -> bool {
        let rule = self.tls.unverified_peers();
        !peer.transport.has_certificate()
            && (rule.closes_port(&self.links.me().known.members, self.links.me().id)
                || !is_trusted_source(rule, peer.remote.ip()))
    }

    /// Checks the certificate of a peer's inbound connection again, after the members have changed. The member list may
    /// now name a new host for the peer: the peer has moved, or was not listed before.
    pub(super) fn certify_again(
        &mut self,
        table: &mut ConnectionTable,
        consensus: &mut dyn Deliver,
        peer: NodeId,
        address: &str,
    ) {
        let Some(id) = self.links.inbound_connection(peer).filter(|_| self.tls.split().is_some()) else { return };
        let Some(connection) = table.get_mut(id) else { return };
        if let Err(why) = self.certify(&mut connection.transport, peer, address) {
            // The peer may have renewed an expired certificate since the handshake: see `TlsPolicy::recheck`.
            if !connection.transport.recheck().is_err_and(|error| raftkv_tls::is_expiry(&error)) {
                self.tls.report(connection.remote, &io::Error::other(why));
            }
            self.close(table, consensus, id, CloseReason::Unauthenticated);
        }
    }

    /// Begins TLS on the new connection to `peer`, if the link needs it.
    pub(super) fn maybe_encrypt(&mut self, transport: &mut Transport, peer: NodeId) -> io::Result<()> {
        let link = self.links.get_mut(peer).ok_or(io::ErrorKind::NotFound)?;
        let Some(split) = self.tls.split() else {
            let tls = self.tls.settings().filter(|tls| tls.mode != TlsMode::Optional || link.alternate_tls());
            return tls.map_or(Ok(()), |tls| transport.encrypt(tls, PeerName::Node(peer)));
        };
        let (dialed, listed) = (link.dialed_address().clone(), link.listed_address().clone());
        let url = dialed_url(self.links.me().peer_urls(peer), &dialed);
        if !url.map_or(split.encrypts_peers(), |url| url.scheme.has_tls()) {
            return Ok(());
        }
        let Some(tls) = &split.peers else {
            return Err(io::Error::other("its URL needs TLS, and this node has no certificate for peers"));
        };
        let address = url.map_or(&*listed, |url| &url.address);
        transport.encrypt(tls, peer_name(split, self.links.me().id, peer, &[address]))
    }
}

fn is_trusted_source(rule: UnverifiedPeers, source: IpAddr) -> bool {
    rule == UnverifiedPeers::Trusted || source.to_canonical().is_loopback()
}

fn peer_name(split: &SplitTls, own: NodeId, peer: NodeId, addresses: &[&str]) -> PeerName {
    if split.has_node_names(own) { PeerName::Node(peer) } else { PeerName::from_addresses(addresses) }
}

/// Finds the URL in `listed` that has the dialed address. The connection follows the TLS rules of that URL. If no URL
/// has the address, this function prefers a URL with TLS, because its rules are stricter.
fn dialed_url<'a>(listed: &'a [Url], dialed_address: &str) -> Option<&'a Url> {
    listed.iter().rev().max_by_key(|url| (is_same_address(&url.address, dialed_address), url.scheme.has_tls()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_operator_can_trust_a_peer_without_a_certificate_on_another_machine() {
        let [remote, local] = ["192.0.2.1", "::ffff:127.0.0.1"].map(|text| text.parse().unwrap());
        for rule in [UnverifiedPeers::OnLoopback, UnverifiedPeers::OnLoopbackOrAbsent] {
            assert!(!is_trusted_source(rule, remote) && is_trusted_source(rule, local));
        }
        assert!(is_trusted_source(UnverifiedPeers::Trusted, remote));
    }

    #[test]
    fn an_unlisted_address_changes_neither_the_host_nor_the_need_for_tls() {
        let listed = ["http://a:1", "https://b:1", "https://c:1"].map(|text| text.parse::<Url>().unwrap());
        let hosts = ["a:1", "c:1", "moved:1"].map(|dialed_address| dialed_url(&listed, dialed_address).unwrap().host());
        assert_eq!(hosts, ["a", "c", "b"]);
    }
}
