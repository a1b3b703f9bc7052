//! Asks all nodes for their status at the same time. `raftkv status`, programs that wait for a leader, and tests use
//! this.
//!
//! A leader may work although this client can't reach it. For example, its port may be mapped to another one, or all
//! its connections may be taken. The other nodes still name this leader. But they also name a leader that has just
//! died, until their election timeout. So the client believes them only after the named leader has confirmed a read.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use raftkv_api::{ErrorCode, Leader, Request, Status};
use raftkv_base::{NodeId, Role, is_same_address};

use super::retry::{Failure, RetryPacing, retry};
use super::{Client, Deadline, Error};

/// The result for one address.
#[derive(Clone, Debug)]
pub struct Seen {
    pub address: String,
    /// The id of the node at this address. If the node did not answer, its peers may have named the id.
    pub id: Option<NodeId>,
    pub status: Result<Status, Error>,
}

/// All known nodes, ordered by id. A node with several addresses appears once.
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
    /// Why this client can't reach the leader; `None` if it can. The other nodes reach the leader, and forward requests
    /// to it.
    pub unreachable_because: Option<String>,
}

impl ClusterStatus {
    /// The node that answered that it leads, in the highest term of all answers. In an older term, the node has been
    /// replaced and does not know it yet. A leader that did not answer is missing here, but [`Client::leading`] may
    /// find it.
    pub fn leader(&self) -> Option<&Seen> {
        self.newest().find(|(_, status)| status.role == Role::Leader).map(|(seen, _)| seen)
    }

    /// The nodes that answered with the highest term of all answers.
    fn newest(&self) -> impl Iterator<Item = (&Seen, &Status)> {
        let statuses = || self.nodes.iter().filter_map(|seen| Some((seen, seen.status.as_ref().ok()?)));
        let newest = statuses().map(|(_, status)| status.term).max();
        statuses().filter(move |(_, status)| Some(status.term) == newest)
    }

    fn why_unreachable(&self, leader: &Leader) -> Option<String> {
        let is_leader = |seen: &&Seen| seen.id == Some(leader.id) || seen.address == *leader.address;
        let seen = self.nodes.iter().find(is_leader);
        seen.map_or_else(
            || Some("its address is not known".to_string()),
            |seen| Some(seen.status.as_ref().err()?.why()),
        )
    }
}

impl Client {
    /// Asks all known nodes for their status, in parallel. Then asks the nodes that their answers have named.
    pub fn cluster_status(&mut self) -> ClusterStatus {
        let mut answers: Vec<Seen> = Vec::new();
        loop {
            let new: Vec<String> = self
                .addresses()
                .iter()
                .filter(|address| !answers.iter().any(|seen| seen.address == **address))
                .cloned()
                .collect();
            if new.is_empty() {
                return ClusterStatus { nodes: each_node_once(answers) };
            }
            let found = self.ask_all(&new);
            for status in found.iter().filter_map(|seen| seen.status.as_ref().ok()) {
                self.learn(status);
            }
            answers.extend(found);
        }
    }

    /// Returns the leader of the cluster. If no node in `cluster_status` says that it leads, the client sends a read through
    /// each node that names a leader. An answer shows that this leader works.
    pub fn leading(&self, cluster_status: &ClusterStatus) -> Option<Leading> {
        if let Some(Seen { id: Some(id), address, .. }) = cluster_status.leader() {
            return Some(Leading { id: *id, address: address.clone(), unreachable_because: None });
        }
        let leader = std::thread::scope(|scope| {
            let naming = cluster_status.newest().filter(|(_, status)| status.leader.is_some());
            let asked: Vec<_> =
                naming.map(|(seen, _)| scope.spawn(|| self.leader_that_serves(&seen.address))).collect();
            asked.into_iter().find_map(|thread| thread.join().expect("asking for a leader does not panic"))
        })?;
        let unreachable_because = cluster_status.why_unreachable(&leader);
        Some(Leading { id: leader.id, address: leader.address.to_string(), unreachable_because })
    }

    /// The leader that confirmed a read through the node at `address`.
    fn leader_that_serves(&self, address: &str) -> Option<Leader> {
        let settings = self.settings();
        let until = Instant::now() + settings.timeout.min(settings.dial_timeout);
        let deadline = Deadline { until, interrupt: settings.interrupt.as_deref() };
        // Nodes recognize this key, and keep its refusal out of the audit log: see `is_status_query` in the replica.
        let read = Request::Get { key: Bytes::from_static(b"\0"), revision: None };
        let confirmed = retry(deadline, RetryPacing::SteadyUntilDeadline, || {
            let (_, reply) = self.greet(address, &read, deadline).map_err(Failure::Final)?;
            match reply.result {
                Ok(_) => Ok(reply.leader),
                // A node judges a user's read after the leader has confirmed it.
                Err(error) if error.code == ErrorCode::PermissionDenied => Ok(reply.leader),
                // The node may soon have room, and may be the only one that knows the leader.
                Err(error) if error.code == ErrorCode::Busy => Err(Failure::Again(Error::Refused(error))),
                Err(error) => Err(Failure::Final(Error::Refused(error))),
            }
        });
        confirmed.ok().flatten()
    }

    fn ask_all(&self, addresses: &[String]) -> Vec<Seen> {
        std::thread::scope(|scope| {
            let asked: Vec<_> =
                addresses.iter().map(|address| scope.spawn(move || (address, self.status(address)))).collect();
            let answered = asked.into_iter().map(|thread| thread.join().expect("asking for a status does not panic"));
            answered
                .map(|(address, status)| {
                    let id = status.as_ref().ok().map(|status| status.id);
                    Seen { address: address.clone(), id, status }
                })
                .collect()
        })
    }
}

/// Gives each node that did not answer the id that its peers have named. Removes all addresses of a node except one.
fn each_node_once(answers: Vec<Seen>) -> Vec<Seen> {
    let mut named: BTreeMap<String, NodeId> = BTreeMap::new();
    for status in answers.iter().filter_map(|seen| seen.status.as_ref().ok()) {
        named.extend(status.peers.iter().map(|peer| (peer.address.to_string(), peer.id)));
    }
    let (reached, silent): (Vec<Seen>, Vec<Seen>) = answers.into_iter().partition(|seen| seen.status.is_ok());
    let mut nodes: Vec<Seen> = Vec::new();
    for mut seen in reached.into_iter().chain(silent) {
        // The peers may use 127.0.0.1 where the user has written localhost.
        let name = || named.iter().find(|(address, _)| is_same_address(address, &seen.address)).map(|(_, id)| *id);
        seen.id = seen.id.or_else(name);
        if seen.id.is_none() || !nodes.iter().any(|node| node.id == seen.id) {
            nodes.push(seen);
        }
    }
    nodes.sort_by_key(|seen| (seen.id.is_none(), seen.id));
    nodes
}
