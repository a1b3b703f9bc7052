//! Makes sure that the caller's addresses lead to one cluster. Otherwise, the order of the addresses would decide which data the
//! caller sees.
//!
//! A node names its peers in its greeting, which mostly explains all addresses. The client asks only the remaining ones, and only
//! once for each cluster. So a client outlives a restore, after which a new cluster has the old addresses.
//!
//! Only a cluster with a leader counts. An old node that returns after a recovery therefore stops no client.

use std::time::{Duration, Instant};

use raftkv_base::api::{self, ErrorCode, Outcome, Request, Status};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::is_same_address;

use super::retry::Failure;
use super::{Client, Error, Patience, Tried};

/// How long the client waits for an address that its node does not know. The machine may be gone.
const OTHERS_AWAITED: Duration = Duration::from_millis(300);

impl Client {
    /// Checks the greeting of the node at `address` against the other addresses of the caller, except those
    /// that have just `failed`.
    pub(super) fn check_cluster(
        &mut self,
        address: &str,
        status: &Status,
        failed: &[String],
        patience: Patience<'_>,
    ) -> Result<(), Failure> {
        if self.checked_cluster.as_ref() == Some(&status.cluster) || !holds(Guard::ClientSeesOneCluster) {
            return Ok(());
        }
        let Some((other_address, other)) = self.other_cluster(address, status, failed, patience) else {
            self.checked_cluster = status.leader.is_some().then(|| status.cluster.clone());
            return Ok(());
        };
        let (one, other) = (&status.cluster, other.cluster);
        if status.leader.is_none() {
            let why = format!("it has no leader, and is no node of cluster {other} at {other_address}");
            return Err(Failure::Again(Error::Unreachable {
                tried: vec![Tried { address: address.to_string(), why }],
            }));
        }
        let message = format!(
            "the addresses lead to two clusters: {address} is a node of {one}, and {other_address} of {other}; nothing was \
             done; name only the nodes of the cluster with the right data"
        );
        Err(Failure::Final(Error::Refused(api::Error::new(ErrorCode::BadArguments, message))))
    }

    fn other_cluster(
        &self,
        address: &str,
        status: &Status,
        failed: &[String],
        patience: Patience<'_>,
    ) -> Option<(String, Status)> {
        let patience = Patience { until: patience.half().until.min(Instant::now() + OTHERS_AWAITED), ..patience };
        let ask = |other: &String| match self.greet(other, &Request::Status, patience).ok()?.1.result {
            Ok(Outcome::Status(answer)) => Some((other.clone(), *answer)),
            _ => None,
        };
        let others = self
            .addresses
            .given()
            .iter()
            .filter(|other| !failed.contains(other) && !is_explained(other, address, status));
        std::thread::scope(|scope| {
            let asked: Vec<_> = others.map(|other| scope.spawn(|| ask(other))).collect();
            let mut answers =
                asked.into_iter().filter_map(|thread| thread.join().expect("asking for a status does not panic"));
            answers.find(|(_, answer)| answer.leader.is_some() && is_other_cluster(status, answer))
        })
    }
}

/// Whether `given` belongs to the node at `address`, or to one of its peers. A peer that refuses the node's link may have become
/// a node of another cluster.
fn is_explained(given: &str, address: &str, status: &Status) -> bool {
    let mut peers = status.peers.iter().filter(|peer| !peer.down_because.starts_with("it refuses"));
    is_same_address(given, address) || peers.any(|peer| is_same_address(given, &peer.address))
}

/// A node that has only just heard of its leader does not know the id of its cluster yet.
fn is_other_cluster(own: &Status, other: &Status) -> bool {
    let has_id = |status: &Status| status.cluster_name_and_id().1.is_some();
    own.cluster != other.cluster && has_id(other) && (has_id(own) || own.leader.is_none())
}
