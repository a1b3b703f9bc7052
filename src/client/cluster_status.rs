//! Asks all nodes for their status at the same time. This file serves `raftkv status`, tests, and programs that wait
//! for a leader.
//!
//! A leader may work although this client can't reach it. For example, the leader's port may be mapped to another port,
//! or the leader may be at its limit of connections. The followers still name this leader. But followers also keep
//! naming a dead leader until their election timeout. So the client checks a follower's claim by sending a read through
//! that follower. The read succeeds only if the leader confirms it.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_api::{ErrorCode, Leader, Request, Status};
use raftkv_base::{NodeId, Role, is_same_address};

use super::retry::{Failure, RetryPacing, retry};
use super::threads::map_in_parallel;
use super::{Client, Error};

/// The status of the node at one address, or the error of the status request.
#[derive(Clone, Debug)]
pub struct Seen {
    pub address: String,
    /// The id of the node at this address. If the node did not answer, its peers may have named the id.
    pub id: Option<NodeId>,
    pub status: Result<Status, Error>,
}

/// The status of all known nodes, ordered by id. A node with several addresses appears once.
#[derive(Clone, Debug)]
pub struct ClusterStatus {
    pub nodes: Vec<Seen>,
}

/// The leader of the cluster, as [`Client::leading`] returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leading {
    pub id: NodeId,
    pub address: String,
    /// The reason why this client can't reach the leader. It is `None` if the leader is reachable. If only this client
    /// can't reach the leader, the other nodes forward its requests.
    pub unreachable_because: Option<String>,
}

impl ClusterStatus {
    /// The node that reports itself as leader. Only the highest term among the answers counts. A leader of an older
    /// term has been replaced without knowing it. If the leader did not answer, [`Client::leading`] may still find it.
    pub fn leader(&self) -> Option<&Seen> {
        self.nodes_in_highest_term().find(|(_, status)| status.role == Role::Leader).map(|(seen, _)| seen)
    }

    fn nodes_in_highest_term(&self) -> impl Iterator<Item = (&Seen, &Status)> {
        let statuses = || self.nodes.iter().filter_map(|seen| Some((seen, seen.status.as_ref().ok()?)));
        let highest_term = statuses().map(|(_, status)| status.term).max();
        statuses().filter(move |(_, status)| Some(status.term) == highest_term)
    }

    /// Why the client got no status from `leader`. Returns `None` if the leader has sent its status.
    fn why_unreachable(&self, leader: &Leader) -> Option<String> {
        let is_leader = |seen: &&Seen| seen.id == Some(leader.id) || seen.address == *leader.address;
        match self.nodes.iter().find(is_leader) {
            Some(seen) => seen.status.as_ref().err().map(Error::why),
            None => Some("its address is not known".to_string()),
        }
    }
}

impl Client {
    /// Asks all known nodes for their status, in parallel. If the answers name further nodes, the client asks those
    /// nodes too.
    pub fn cluster_status(&mut self) -> ClusterStatus {
        let mut answers: Vec<Seen> = Vec::new();
        loop {
            let is_unasked = |address: &&String| answers.iter().all(|seen| seen.address != **address);
            let unasked: Vec<String> = self.addresses().iter().filter(is_unasked).cloned().collect();
            if unasked.is_empty() {
                return ClusterStatus { nodes: one_entry_per_node(answers) };
            }
            for seen in self.ask_in_parallel(&unasked) {
                if let Ok(status) = &seen.status {
                    self.addresses.on_status(status);
                }
                answers.push(seen);
            }
        }
    }

    /// Returns the leader of the cluster. If `cluster_status` has no answer from a leader, the client sends a read
    /// through each node that names a leader. A successful read shows that the named leader works.
    pub fn leading(&self, cluster_status: &ClusterStatus) -> Option<Leading> {
        if let Some(Seen { id: Some(id), address, .. }) = cluster_status.leader() {
            return Some(Leading { id: *id, address: address.clone(), unreachable_because: None });
        }
        let followers = cluster_status.nodes_in_highest_term().filter(|(_, status)| status.leader.is_some());
        let confirmed = map_in_parallel(followers, |(seen, _)| self.confirm_leader_through(&seen.address));
        let leader = confirmed.into_iter().flatten().next()?;
        let unreachable_because = cluster_status.why_unreachable(&leader);
        Some(Leading { id: leader.id, address: leader.address.to_string(), unreachable_because })
    }

    /// Sends a read through the node at `address`. Returns the leader that has confirmed the read.
    fn confirm_leader_through(&self, address: &str) -> Option<Leader> {
        let settings = self.settings();
        let deadline = settings.deadline_in(settings.timeout.min(settings.dial_timeout));
        // The user may lack the right to read this key. Nodes recognize the key, and keep that refusal out of the audit
        // log: see `is_status_query` in the replica.
        let read = Request::Get { key: Bytes::from_static(b"\0"), revision: None };
        let confirmed = retry(deadline, RetryPacing::SteadyUntilDeadline, || {
            let (_, reply) = self.greet(address, &read, deadline).map_err(Failure::Final)?;
            match reply.result {
                Ok(_) => Ok(reply.leader),
                // A node checks the permission only after the leader has confirmed the read, so the leader works.
                Err(error) if error.code == ErrorCode::PermissionDenied => Ok(reply.leader),
                // The node may soon have capacity again, and may be the only node that knows the leader.
                Err(error) if error.code == ErrorCode::Busy => Err(Failure::Retry(Error::Refused(error))),
                Err(error) => Err(Failure::Final(Error::Refused(error))),
            }
        });
        confirmed.ok().flatten()
    }

    fn ask_in_parallel(&self, addresses: &[String]) -> Vec<Seen> {
        let ask = |address: &String| {
            let status = self.status(address);
            Seen { address: address.clone(), id: status.as_ref().ok().map(|status| status.id), status }
        };
        map_in_parallel(addresses.iter(), ask)
    }
}

/// Keeps one entry for each node, and sorts the entries by id. If a node has several addresses, this function prefers
/// an address at which the node has answered. If a node did not answer, this function looks up its id by address in the
/// answers of its peers.
fn one_entry_per_node(answers: Vec<Seen>) -> Vec<Seen> {
    let mut peer_ids: BTreeMap<String, NodeId> = BTreeMap::new();
    for status in answers.iter().filter_map(|seen| seen.status.as_ref().ok()) {
        peer_ids.extend(status.peers.iter().map(|peer| (peer.address.to_string(), peer.id)));
    }
    // The peers may use 127.0.0.1 where the user has written localhost, so a comparison of the exact text would miss
    // the address.
    let id_at = |wanted: &str| peer_ids.iter().find(|(address, _)| is_same_address(address, wanted)).map(|(_, id)| *id);
    let (reached, silent): (Vec<Seen>, Vec<Seen>) = answers.into_iter().partition(|seen| seen.status.is_ok());
    let mut nodes: Vec<Seen> = Vec::new();
    for mut seen in reached.into_iter().chain(silent) {
        seen.id = seen.id.or_else(|| id_at(&seen.address));
        let is_duplicate = seen.id.is_some() && nodes.iter().any(|node| node.id == seen.id);
        if !is_duplicate {
            nodes.push(seen);
        }
    }
    // Nodes without an id come last.
    nodes.sort_by_key(|seen| (seen.id.is_none(), seen.id));
    nodes
}
