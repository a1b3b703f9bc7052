//! The *roster* lists the members of the cluster and the URLs of their HTTP ports, as this node knows them.
//!
//! The event loop that serves the peers writes the roster, and the loops of the HTTP port read it. Each peer names its
//! HTTP port in its handshake, so the roster needs no leader. But if a peer has been down since this node started, the
//! roster lacks the URL of that peer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use raftkv_base::NodeId;
use raftkv_interthread::events::KnownMembers;
use raftkv_metrics::PeerCounters;

use super::Me;

#[derive(Clone, Debug, Default)]
pub struct Roster {
    pub known: KnownMembers,
    /// An empty URL stands for a node without an HTTP port.
    pub http_urls: BTreeMap<NodeId, String>,
    /// The peers whose last link had no TLS. Each of them is in `http_urls` too.
    pub plain_links: BTreeSet<NodeId>,
    pub peer_counters: BTreeMap<NodeId, Arc<PeerCounters>>,
}

/// Shares the roster between threads. A reader holds the lock only to clone the `Arc`. If a reader still uses the
/// roster, a writer changes a copy (copy-on-write).
#[derive(Clone, Debug, Default)]
pub struct SharedRoster {
    roster: Arc<Mutex<Arc<Roster>>>,
    own: Option<NodeId>,
    /// See [`SharedRoster::short_cluster_id`].
    cluster: Arc<AtomicU64>,
}

impl SharedRoster {
    pub(super) fn new(me: &Me) -> SharedRoster {
        let http_urls = [(me.id, me.http_url.clone())].into();
        let roster = Roster { known: me.known.clone(), http_urls, ..Roster::default() };
        let shared = SharedRoster { own: Some(me.id), ..SharedRoster::default() };
        shared.change(|empty| *empty = roster);
        shared
    }

    pub fn get(&self) -> Arc<Roster> {
        self.roster.lock().clone()
    }

    pub fn own(&self) -> Option<NodeId> {
        self.own
    }

    /// The low 64 bits of the cluster's id. Each reply in etcd's protocols contains them, so they are stored outside
    /// the lock.
    pub fn short_cluster_id(&self) -> u64 {
        self.cluster.load(Ordering::Relaxed)
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Roster)) {
        let mut roster = self.roster.lock();
        change(Arc::make_mut(&mut roster));
        self.cluster.store(roster.known.members.cluster.0 as u64, Ordering::Relaxed);
    }
}

#[cfg(any(test, feature = "mutants"))]
impl SharedRoster {
    /// Only the loop that writes the roster may call this.
    pub(super) fn check_invariants(&self) {
        let roster = self.get();
        assert_eq!(self.short_cluster_id(), roster.known.members.cluster.0 as u64, "the short cluster id is outdated");
        for node in roster.plain_links.iter().chain(&self.own) {
            assert!(roster.http_urls.contains_key(node), "the roster lacks node {node}: {:?}", roster.http_urls);
        }
    }
}
