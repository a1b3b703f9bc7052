//! Decides who may use the node's own port if peers and clients have separate TLS rules, as with etcd's flags. The
//! first event loop calls this code for each accepted connection.
//!
//! The own port listens at the peer URL, but it serves clients too. The client URLs have separate listeners. A client
//! must not bypass the rules of those listeners through the own port. So the own port looks for a client listener at
//! the connection's local IP address, and applies the rules of that listener:
//!
//! | listener for clients at that address | the own port serves |
//! |---|---|
//! | without TLS | each client |
//! | only with TLS | a client that completes a handshake under the clients' rules |
//! | none | only peers |
//!
//! If the peer URL has TLS, each client must also pass the peers' rules. The client then needs TLS and a certificate.
//! That certificate is checked against the peers' authority, allowed names and revocation list. With
//! [`PeerUrlRules::OfClients`], a client need not pass the peers' rules.

use std::fmt::Display;
use std::io;
use std::net::IpAddr;

use raftkv_base::NodeId;
use raftkv_interthread::users::unverified_peers::UnverifiedPeers;
use raftkv_tls::{Anonymous, Counterpart, TlsMode, node_name};

use crate::NodeTls;
use crate::connections::transport::Transport;
use crate::network::Socket;
use crate::tls::UnauthenticatedSlot;

/// If this environment variable has the value `on`, the node uses [`PeerUrlRules::OfClients`].
pub const CLIENT_RULES_VARIABLE: &str = "RAFTKV_ETCD_PEER_URL_AS_CLIENT_URL";

/// The rules that a client must pass at a peer URL with TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerUrlRules {
    #[default]
    OfClientsAndPeers,
    /// Only the clients' rules apply. If peers and clients have separate authorities, no certificate passes both sets
    /// of rules. raftkv's own commands then need this setting.
    OfClients,
}

#[derive(Clone, Debug, Default)]
pub struct SplitTls {
    /// With [`TlsMode::Optional`], peers may also connect without TLS.
    pub peers: Option<NodeTls>,
    pub clients: Option<NodeTls>,
    /// The addresses of the plain listeners for clients.
    pub plain_addresses: Vec<IpAddr>,
    /// The addresses of the listeners for clients with TLS.
    pub tls_addresses: Vec<IpAddr>,
    pub peer_url_rules: PeerUrlRules,
    pub unverified_peers: UnverifiedPeers,
}

impl SplitTls {
    pub fn encrypts_peers(&self) -> bool {
        self.peers.as_ref().is_some_and(|tls| tls.mode != TlsMode::Optional)
    }

    /// Whether every peer must show a certificate.
    pub fn certifies_peers(&self) -> bool {
        let counterpart = self.peers.as_ref().and_then(|tls| tls.certificates.counterpart());
        self.encrypts_peers() && counterpart != Some(Counterpart::AnonymousPeers)
    }

    /// Whether the certificates of clients name their users.
    pub fn certifies_users(&self) -> bool {
        self.clients.as_ref().is_some_and(|tls| tls.certificates.counterpart() == Some(Counterpart::Users))
    }

    /// Whether the cluster's certificates name node ids. In that case, several nodes' certificates may name the same
    /// host. Only the node id then identifies a peer.
    pub fn has_node_names(&self, own: NodeId) -> bool {
        self.peers.as_ref().is_some_and(|tls| tls.certificates.trust().names(&node_name(own)))
    }

    /// Describes where TLS is on, for the log and for the node's reports.
    pub fn describe(&self) -> String {
        let describe = |tls: Option<&NodeTls>| match tls.and_then(|tls| tls.certificates.counterpart()) {
            None => "off",
            Some(counterpart) if counterpart.is_anonymous() => "on without authentication",
            Some(_) => "on",
        };
        let peers = describe(self.peers.as_ref().filter(|_| self.encrypts_peers()));
        let clients = describe(self.clients.as_ref().filter(|_| !self.tls_addresses.is_empty()));
        let is_mixed = !self.tls_addresses.is_empty() && !self.plain_addresses.is_empty();
        format!("{peers} for peers, and {clients} for {}", if is_mixed { "some client URLs" } else { "clients" })
    }

    /// Chooses the TLS rules for an accepted connection. `take_slot` marks the connection as unauthenticated. The node
    /// runs no request of an unauthenticated connection. A client authenticates the connection by completing a TLS
    /// handshake under the clients' rules. A peer authenticates it by sending a valid first message, the *hello*.
    pub(crate) fn admit(
        &self,
        socket: Socket,
        take_slot: impl FnOnce() -> io::Result<UnauthenticatedSlot>,
    ) -> io::Result<Transport> {
        let local = socket.local_ip();
        if let Some(peers) = self.peer_rules_for_clients(local) {
            // If clients may be anonymous, the clients' handshake asks for no certificate. No client could then pass
            // the peers' rules, so the node uses the peers' handshake instead.
            let needs_peer_handshake =
                |clients: &NodeTls| clients.mode == TlsMode::Login && peers.certificates.trust().asks_for_certificate();
            let tls = self.tls_of_clients(local).filter(|clients| !needs_peer_handshake(clients)).unwrap_or(peers);
            return Ok(Transport::under_peer_rules(socket, tls.clone(), peers.clone(), take_slot()?));
        }
        let slot = if covers(&self.plain_addresses, local) { None } else { Some(take_slot()?) };
        let (tls, for_peers) = match self.tls_of_clients(local) {
            Some(clients) => (Some(clients.clone()), self.peers.clone()),
            None => (self.peers.clone(), None),
        };
        if tls.is_none() && slot.is_none() {
            return Ok(Transport::plain(socket));
        }
        Ok(Transport::undecided(socket, tls, for_peers, Anonymous::Refused, slot))
    }

    /// The message for a client that has connected without TLS, or at an address without a client URL.
    pub(crate) fn why_refused(&self, local: Option<IpAddr>) -> String {
        if covers(&self.plain_addresses, local) && self.peer_rules_for_clients(local).is_some() {
            about_peer_rules("it has connected without TLS; name the folder of its files with --certs DIR")
        } else if self.tls_of_clients(local).is_some() {
            "this port requires TLS from clients, as the client URL does; name the folder of a client's files with --certs DIR".into()
        } else {
            "this port serves only peers, because no client URL listens on its IP address; see raftkv manual etcd-flags"
                .into()
        }
    }

    /// The peers' rules, if a client at this address must pass them too. Returns `None` at an address that serves no
    /// clients.
    fn peer_rules_for_clients(&self, local: Option<IpAddr>) -> Option<&NodeTls> {
        let serves_clients = covers(&self.plain_addresses, local) || covers(&self.tls_addresses, local);
        let applies = self.peer_url_rules == PeerUrlRules::OfClientsAndPeers && self.encrypts_peers() && serves_clients;
        self.peers.as_ref().filter(|_| applies)
    }

    fn tls_of_clients(&self, local: Option<IpAddr>) -> Option<&NodeTls> {
        self.clients.as_ref().filter(|_| covers(&self.tls_addresses, local))
    }
}

/// The refusal of a client that fails the peers' rules for the reason `why`.
pub(crate) fn about_peer_rules(why: impl Display) -> String {
    format!(
        "this https:// peer URL applies the peers' rules to each client, and this client fails them: {why}. With \
         {CLIENT_RULES_VARIABLE}=on, the node applies only the rules of its client URL"
    )
}

/// Whether a listener at one of the `bound` addresses accepts connections to `local`. A listener at a wildcard address
/// accepts both IPv4 and IPv6.
fn covers(bound: &[IpAddr], local: Option<IpAddr>) -> bool {
    let Some(local) = local.map(|local| local.to_canonical()) else { return false };
    let mut bound = bound.iter().map(IpAddr::to_canonical);
    bound.any(|bound| bound == local || bound.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_covers_its_own_address_and_a_wildcard_covers_all() {
        for (bound, local, is_covered) in [
            ("127.0.0.1", "::ffff:127.0.0.1", true),
            ("127.0.0.1", "127.0.0.2", false),
            ("127.0.0.1", "192.0.2.1", false),
            ("0.0.0.0", "192.0.2.1", true),
            ("0.0.0.0", "2001:db8::1", true),
            ("::", "192.0.2.1", true),
            ("::", "unknown", false),
        ] {
            assert_eq!(covers(&[bound.parse().unwrap()], local.parse().ok()), is_covered, "{bound} {local}");
        }
    }
}
