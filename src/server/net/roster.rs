//! The members and their HTTP ports, as this node knows them. The net thread writes the roster, and the HTTP thread reads it.
//!
//! Peers name their port in each handshake. So the roster needs no leader, but lacks the port of a peer that has been down since
//! this node started.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use raftkv_base::NodeId;

use super::{KnownMembers, Me};

#[derive(Clone, Debug, Default)]
pub struct Roster {
    pub own: Option<NodeId>,
    pub known: KnownMembers,
    /// An empty URL stands for a node without an HTTP port.
    pub http_urls: BTreeMap<NodeId, String>,
    /// The peers whose last link had no TLS.
    pub plain_links: BTreeSet<NodeId>,
}

/// A reader holds the lock only to clone the pointer.
#[derive(Clone, Debug, Default)]
pub struct SharedRoster(Arc<Mutex<Arc<Roster>>>);

impl SharedRoster {
    pub(super) fn of(me: &Me) -> SharedRoster {
        let http_urls = [(me.id, me.http_url.clone())].into();
        let roster = Roster { own: Some(me.id), known: me.known.clone(), http_urls, plain_links: BTreeSet::new() };
        SharedRoster(Arc::new(Mutex::new(Arc::new(roster))))
    }

    pub fn get(&self) -> Arc<Roster> {
        self.0.lock().clone()
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Roster)) {
        change(Arc::make_mut(&mut self.0.lock()));
    }
}
