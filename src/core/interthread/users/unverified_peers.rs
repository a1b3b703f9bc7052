//! The rule for authentication on a node that takes peers without a certificate. Pure.
//!
//! A peer names the callers of its requests. So each process that can pose as a peer can act as any user.

use raftkv_base::address::is_loopback;
use raftkv_base::{Members, NodeId};

/// With the value `on`, a node that runs as etcd has [`UnverifiedPeers::Trusted`].
pub const TRUST_VARIABLE: &str = "RAFTKV_ETCD_TRUST_UNVERIFIED_PEERS";

/// The clusters in which such a node allows authentication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnverifiedPeers {
    /// All members are on loopback.
    #[default]
    OnLoopback,
    /// Also a single member at another address, which then admits no peer.
    OnLoopbackOrAbsent,
    /// Any cluster, because the operator accepts the risk.
    Trusted,
}

impl UnverifiedPeers {
    /// The ways to get authentication between members that are not on loopback.
    pub fn advice(self) -> String {
        if self == UnverifiedPeers::OnLoopback {
            return "start all nodes with --certs, and without --tls-mode optional; see raftkv manual \
                    security#tls-and-certificates"
                .to_string();
        }
        format!(
            "use peer URLs with https:// and --peer-trusted-ca-file, or accept the risk with {TRUST_VARIABLE}=on on all members; \
             see raftkv manual etcd-flags#peers"
        )
    }

    /// Whether `own` may have authentication at any address, because it has no peer.
    pub fn exempts(self, members: &Members, own: NodeId) -> bool {
        self == UnverifiedPeers::OnLoopbackOrAbsent
            && members.is_voter(own)
            && members.all().all(|member| member.id == own)
    }

    /// Whether `own` must refuse all peers while authentication is on, also those on its own machine.
    pub fn closes_port(self, members: &Members, own: NodeId) -> bool {
        self.exempts(members, own) && members.all().any(|member| !is_loopback(&member.address))
    }
}
