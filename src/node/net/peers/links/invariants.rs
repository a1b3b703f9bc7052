//! Asserts the invariants of the links between two turns. Only the unit tests and the simulator compile this file. Pure.

use std::sync::Arc;

use raftkv_base::{InstanceId, Moment, NodeId};
use raftkv_interthread::events::ConnectionId;

use super::accepting::REFUSALS_LOGGED_MAX;
use super::arrival::REPORT_INTERVAL;
use super::{Link, Links};

impl Links {
    pub(in crate::peers) fn get(&self, peer: NodeId) -> Option<&Link> {
        self.links.get(&peer)
    }

    pub(in crate::peers) fn dialed_connections(&self) -> impl Iterator<Item = (NodeId, ConnectionId)> {
        self.links.iter().filter_map(|(peer, link)| Some((*peer, link.connection()?)))
    }

    pub(in crate::peers) fn inbound_connections(&self) -> impl Iterator<Item = (NodeId, ConnectionId)> {
        self.inbound.iter().map(|(peer, inbound)| (*peer, inbound.connection))
    }

    /// Panics if an invariant is violated. `now` is the start of the last turn.
    pub(in crate::peers) fn check_invariants(&self, now: Moment) {
        for member in self.me.peers() {
            assert!(self.links.contains_key(&member.id), "the member {} has no link", member.id);
        }
        for (&peer, link) in &self.links {
            link.check_invariants(peer, &self.limits, now);
            assert_eq!(self.me.another_cluster(peer, link.cluster()), None, "a link leads to another cluster");
        }
        for (&peer, inbound) in &self.inbound {
            inbound.arrival.check_invariants(now);
            assert_eq!(self.me.another_cluster(peer, inbound.cluster), None, "a link comes from another cluster");
            assert!(
                self.arrivals_due.is_some() || !inbound.arrival.is_progressing(now),
                "a frame from node {peer} is arriving, and no report is due: {:?}",
                inbound.arrival
            );
        }
        for peer in self.processes.keys() {
            assert!(self.links.contains_key(peer), "the process of node {peer} is remembered without a link");
        }
        for detector in self.duplicates.values() {
            detector.check_invariants(now);
        }
        assert!(self.refusals.len() <= REFUSALS_LOGGED_MAX, "{} refusals are remembered", self.refusals.len());
        self.check_deadline(now);
        // The loops without peers share the roster, but don't write it.
        if !self.links.is_empty() {
            self.check_roster();
        }
    }

    /// Panics unless the connection `id`, which this node has dialed, belongs to the link to `peer`.
    pub(in crate::peers) fn check_dialed(&self, peer: NodeId, id: ConnectionId, is_encrypted: bool) {
        let link = self.links.get(&peer);
        assert_eq!(link.and_then(Link::connection), Some(id), "a connection to node {peer} is not its link");
        if link.is_some_and(Link::is_up) {
            let is_listed_as_plain = self.roster.get().plain_links.contains(&peer);
            assert_eq!(is_listed_as_plain, !is_encrypted, "the roster is wrong about TLS on the link to node {peer}");
        }
    }

    /// Panics unless the connection `id`, on which `peer` sends, is the inbound link of that peer.
    pub(in crate::peers) fn check_inbound(&self, peer: NodeId, instance: InstanceId, id: ConnectionId) {
        let inbound = self.inbound.get(&peer).map(|inbound| (inbound.connection, inbound.process.instance));
        assert_eq!(inbound, Some((id, instance)), "a connection from node {peer} is not its link");
    }

    fn check_deadline(&self, now: Moment) {
        assert!(
            self.arrivals_due.is_none_or(|due| due <= now + REPORT_INTERVAL),
            "arriving frames are reported at {:?}, and it is {now:?}",
            self.arrivals_due
        );
        let deadline = self.deadline();
        for due in self.links.values().filter_map(|link| link.deadline(&self.limits)).chain(self.arrivals_due) {
            assert!(deadline.is_some_and(|at| at <= due), "a link is due at {due:?}, and the links at {deadline:?}");
        }
    }

    fn check_roster(&self) {
        self.roster.check_invariants();
        let roster = self.roster.get();
        assert_eq!(roster.known.index, self.me.known.index, "the roster has other members than the links");
        for peer in roster.http_urls.keys().filter(|id| **id != self.me.id).chain(roster.peer_counters.keys()) {
            assert!(self.links.contains_key(peer), "the roster keeps node {peer}, which has no link");
        }
        for (peer, link) in &self.links {
            assert!(!link.is_up() || roster.http_urls.contains_key(peer), "the roster lacks the URL of node {peer}");
            let is_published = roster.peer_counters.get(peer).is_some_and(|shown| Arc::ptr_eq(shown, &link.counters));
            let is_guest = self.me.known.members.all().all(|member| member.id != *peer);
            assert!(is_published || is_guest, "the roster lacks the counters of the link to node {peer}");
        }
    }
}
