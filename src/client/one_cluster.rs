//! Makes sure that the caller's addresses lead to one cluster. Otherwise, the order of the addresses would decide which data the
//! caller sees.
//!
//! A node names its peers in its greeting, which mostly explains all addresses. The client asks only the remaining ones, and only
//! once for each cluster. So a client outlives a restore, after which a new cluster has the old addresses.
//!
//! Some nodes give way to a node of another cluster, so that they stop no client: see [`gives_way`].

use std::time::{Duration, Instant};

use raftkv_api as api;
use raftkv_api::{ErrorCode, Outcome, PeerStatus, Request, Status};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{Role, is_same_address};

use super::connecting::formed_cluster;
use super::retry::Failure;
use super::{Client, Deadline, Error, Tried};

/// How long the client waits for an address that its node does not know. The machine may be gone.
const OTHERS_AWAITED: Duration = Duration::from_millis(300);

impl Client {
    /// Checks the greeting of the node at `address` against the other addresses of the caller, except those that have just
    /// `failed`. After [`Failure::Elsewhere`], the client may use another address. After any other failure, it must use none.
    pub(super) fn check_cluster(
        &mut self,
        address: &str,
        status: &Status,
        failed: &[String],
        deadline: Deadline<'_>,
    ) -> Result<(), Failure> {
        if self.checked_cluster.as_ref() == Some(&status.cluster) || !holds(Guard::ClientSeesOneCluster) {
            return Ok(());
        }
        let answers = self.ask_unexplained(address, status, failed, deadline);
        let competes = |(_, other): &(String, Status)| other.cluster != status.cluster && !gives_way(other, status);
        let Some((other_address, other)) = answers.into_iter().find(competes) else {
            self.checked_cluster = formed_cluster(status);
            return Ok(());
        };
        if gives_way(status, &other) {
            let why = format!("it is no node of cluster {} at {other_address}", other.cluster);
            return Err(Failure::Elsewhere(Error::Unreachable {
                tried: vec![Tried { address: address.to_string(), why }],
            }));
        }
        let message = format!(
            "the addresses lead to two clusters: {address} is a node of {}, and {other_address} of {}; nothing was done; name \
             only the nodes of the cluster with the right data",
            status.cluster, other.cluster
        );
        let error = Error::Refused(api::Error::new(ErrorCode::BadArguments, message));
        // A node that has just started may still find out that it is the wrong cluster.
        let may_withdraw = |node: &Status| node.peers.is_empty() && node.role == Role::Follower;
        Err(if may_withdraw(status) || may_withdraw(&other) { Failure::Again(error) } else { Failure::Final(error) })
    }

    fn ask_unexplained(
        &self,
        address: &str,
        status: &Status,
        failed: &[String],
        deadline: Deadline<'_>,
    ) -> Vec<(String, Status)> {
        let deadline = Deadline { until: deadline.half().until.min(Instant::now() + OTHERS_AWAITED), ..deadline };
        let ask = |other: &String| match self.ask_about_node(other, &Request::Status, deadline) {
            Ok(Outcome::Status(answer)) => Some((other.clone(), *answer)),
            _ => None,
        };
        let is_unexplained = |other: &&String| !failed.contains(other) && !is_explained(other, address, status);
        let others = self.addresses.given().iter().filter(is_unexplained);
        std::thread::scope(|scope| {
            let asked: Vec<_> = others.map(|other| scope.spawn(|| ask(other))).collect();
            asked.into_iter().filter_map(|thread| thread.join().expect("asking for a status does not panic")).collect()
        })
    }
}

/// Whether `given` belongs to the node at `address`, or to one of its peers. A peer that refuses the node's link may have become
/// a node of another cluster.
fn is_explained(given: &str, address: &str, status: &Status) -> bool {
    let mut peers = status.peers.iter().filter(|peer| !peer.down_because.starts_with(PeerStatus::REFUSES));
    is_same_address(given, address) || peers.any(|peer| is_same_address(given, &peer.address))
}

/// Whether `node` certainly has no data that the caller could mean instead of those of `other`.
fn gives_way(node: &Status, other: &Status) -> bool {
    let is_wrong_cluster = node.role == Role::Uncounted && node.peers.is_empty();
    if formed_cluster(node).is_none() {
        true
    } else if is_wrong_cluster {
        !node.revision.follows_restore()
    } else {
        // An old node has returned after a restore or a recovery.
        node.leader.is_none()
            && !node.peers.is_empty()
            && other.revision.follows_restore()
            && other.revision > node.revision
    }
}
