//! The rules of a node that has one set of files for its clients, and another set for its peers. Pure.

use std::path::PathBuf;

use super::{AllowedNames, Protocols};

/// The rules for one set of files.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct TlsRules {
    pub counterpart: Counterpart,
    /// The certificate and the key for the connections that this node opens. `None`: the files of its server.
    pub dialing: Option<(PathBuf, PathBuf)>,
    pub allowed: AllowedNames,
    pub protocols: Protocols,
}

impl TlsRules {
    pub fn new(counterpart: Counterpart) -> TlsRules {
        TlsRules { counterpart, dialing: None, allowed: AllowedNames::Any, protocols: Protocols::default() }
    }
}

/// The other side of the connections, and the proof that it owes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum Counterpart {
    /// The node asks for no certificate.
    AnonymousClients,
    /// Each client needs a certificate, whose name gives no rights.
    Clients,
    /// Each client needs a certificate, whose common name is a user.
    Users,
    /// The links are encrypted, and neither side verifies the other one.
    AnonymousPeers,
    /// Each peer needs a certificate with `serverAuth` and its host.
    Peers,
    /// Like `Peers`, but only the dialed side needs its host.
    PeersOfAnyHost,
}

impl Counterpart {
    pub fn is_peer(self) -> bool {
        matches!(self, Counterpart::AnonymousPeers | Counterpart::Peers | Counterpart::PeersOfAnyHost)
    }

    pub fn is_anonymous(self) -> bool {
        matches!(self, Counterpart::AnonymousClients | Counterpart::AnonymousPeers)
    }
}
