//! Checks that all of the caller's addresses lead to one cluster. If the addresses led to two clusters, the order of
//! the addresses would decide which data the caller reads and writes.
//!
//! The check usually needs no extra request. Each new connection fetches the node's status, which names the node's
//! peers. The client compares the caller's addresses with the addresses of this node and its peers. Each address
//! without a match is an *outsider*. The client asks only the outsiders for their status.
//!
//! Each address may later pass to another cluster, also an address of the caller. For example, nodes that have lost their disks form an
//! empty cluster. So a client stays with the first cluster that it has reached. It only moves to the [successor](is_successor) that
//! a restore or a recovery has made of this cluster, and only if no known member of the old cluster answers. It then repeats the check.
//!
//! Sometimes an address leads to a node that the caller certainly does not mean, such as a new node without data. Such
//! a node is a *stray node*. A stray node must not block all clients, so the check ignores stray nodes: see
//! [`is_stray`].

use std::time::Duration;

use raftkv_api as api;
use raftkv_api::sentences::has_refused_link;
use raftkv_api::{ErrorCode, Outcome, Request, Status};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{ClusterId, Revision, Role, is_same_address};

use super::connecting::formed_cluster;
use super::retry::Failure;
use super::threads::map_in_parallel;
use super::{Channel, Client, Deadline, Error};

/// How long the client waits for the status of an address outside the cluster. The time is short, because the address
/// may belong to a machine that no longer exists.
const OUTSIDER_TIMEOUT: Duration = Duration::from_millis(300);

impl Client {
    /// Compares the `status` of the node at `address` with the nodes at the caller's other addresses. Skips the
    /// addresses in `failed`, which have just failed.
    ///
    /// [`Failure::TryOtherNode`] means that this node is a stray node. Any other failure means that the addresses lead to
    /// two clusters, and the client must use neither.
    pub(super) fn check_cluster(
        &mut self,
        address: &str,
        status: &Status,
        failed: &[String],
        deadline: Deadline<'_>,
    ) -> Result<(), Failure> {
        if self.checked_cluster.as_ref() == Some(&status.cluster) || mutant(Guard::ClientSeesOneCluster) {
            return Ok(());
        }
        self.check_succession(address, status, deadline)?;
        let outsiders = self.ask_outsiders(address, status, failed, deadline);
        let is_second_cluster = |other: &Status| other.cluster != status.cluster && !is_stray(other, status);
        let Some((other_address, other)) = outsiders.into_iter().find(|(_, other)| is_second_cluster(other)) else {
            self.checked_cluster = formed_cluster(status).or(self.checked_cluster.take());
            return Ok(());
        };
        if is_stray(status, &other) {
            let why = format!("it is no node of cluster {} at {other_address}", other.cluster);
            return Err(Failure::TryOtherNode(Error::unusable_node(address, why)));
        }
        let message = format!(
            "the addresses lead to two clusters: {address} is a node of {}, and {other_address} of {}; nothing was done; name \
             only the nodes of the cluster with the right data",
            status.cluster, other.cluster
        );
        let error = Error::Refused(api::Error::new(ErrorCode::BadArguments, message));
        // A newly started node without peers may have formed a cluster of its own by mistake. If the node notices the
        // mistake, it becomes a stray node, and a retry succeeds.
        let may_become_stray = |node: &Status| node.peers.is_empty() && node.role == Role::Follower;
        if may_become_stray(status) || may_become_stray(&other) {
            return Err(Failure::Retry(error));
        }
        Err(Failure::Final(error))
    }

    /// Fails unless the client may leave its cluster for the cluster of the node at `address`, which has sent `status`.
    fn check_succession(&self, address: &str, status: &Status, deadline: Deadline<'_>) -> Result<(), Failure> {
        let Some(old_cluster) = &self.checked_cluster else { return Ok(()) };
        let try_other_node = || Err(Failure::TryOtherNode(in_other_cluster(address, status, old_cluster)));
        let old = self.addresses.membership();
        let succeeds_old = |node: &Status| is_successor(node, old_cluster, old.revision);
        let is_given = self.addresses.given().iter().any(|given| is_same_address(given, address));
        let is_restored_member = old.has_address(address) && succeeds_old(status);
        if formed_cluster(status).is_none() || !(is_given || is_restored_member) {
            return try_other_node();
        }
        let deadline = deadline.half();
        let is_hurried = deadline.time_left() < OUTSIDER_TIMEOUT.min(self.settings.timeout / 8);
        let answers = self.ask_for_statuses(self.addresses.current().filter(|other| *other != address), deadline);
        let may_be_old_member = |(_, answer): &(String, Result<Status, Error>)| match answer {
            Ok(other) => other.cluster == *old_cluster && !knows_it_is_wrong_cluster(other),
            // A node that is busy, or that refuses the login, does not name its cluster.
            Err(Error::Refused(_) | Error::Interrupted) => true,
            Err(_) => is_hurried && deadline.has_passed(),
        };
        if answers.iter().any(may_be_old_member) {
            return try_other_node();
        }
        if succeeds_old(status) {
            return Ok(());
        }
        if answers.iter().any(|(_, answer)| answer.as_ref().is_ok_and(succeeds_old)) {
            return try_other_node();
        }
        let message = format!(
            "{address} belongs to another cluster now, {}, and no node of this program's cluster {old_cluster} answers; nothing was \
             done; bring that cluster back or restore it, or restart this program to use the other cluster",
            status.cluster
        );
        Err(Failure::Final(Error::Refused(api::Error::new(ErrorCode::BadArguments, message))))
    }

    /// Like [`Client::greet_for_status`], but only a node of the client's cluster passes.
    pub(super) fn greet_member(
        &self,
        address: &str,
        deadline: Deadline<'_>,
    ) -> Result<(Box<dyn Channel>, Box<Status>), Error> {
        let (channel, status) = self.greet_for_status(address, deadline)?;
        match &self.checked_cluster {
            Some(cluster) if *cluster != status.cluster => Err(in_other_cluster(address, &status, cluster)),
            _ => Ok((channel, status)),
        }
    }

    /// Asks all outsiders for their status, in parallel. `status` comes from the node at `address`, and names its
    /// peers. Returns each address that answers, with its status.
    fn ask_outsiders(
        &self,
        address: &str,
        status: &Status,
        failed: &[String],
        deadline: Deadline<'_>,
    ) -> Vec<(String, Status)> {
        let deadline = deadline.half().at_most(OUTSIDER_TIMEOUT);
        let is_outsider = |other: &&String| !failed.contains(other) && !is_node_or_peer(other, address, status);
        let answers = self.ask_for_statuses(self.addresses.given().iter().filter(is_outsider), deadline);
        answers.into_iter().filter_map(|(other, answer)| Some((other, answer.ok()?))).collect()
    }

    /// Asks the nodes in parallel. Returns each address with its answer.
    fn ask_for_statuses<'a>(
        &self,
        addresses: impl Iterator<Item = &'a String>,
        deadline: Deadline<'_>,
    ) -> Vec<(String, Result<Status, Error>)> {
        let ask = |address: &String| match self.ask_about_node(address, &Request::Status, deadline)? {
            Outcome::Status(status) => Ok(*status),
            other => Err(Error::mismatched_answer(address, &other)),
        };
        map_in_parallel(addresses, |address| (address.clone(), ask(address)))
    }
}

fn in_other_cluster(address: &str, status: &Status, own_cluster: &str) -> Error {
    Error::unusable_node(
        address,
        format!("it belongs to another cluster, {}, and not to {own_cluster}", status.cluster),
    )
}

/// Whether the node has formed a cluster of its own by mistake, and has noticed that.
fn knows_it_is_wrong_cluster(node: &Status) -> bool {
    node.role == Role::Uncounted && node.peers.is_empty()
}

/// Whether the address `given` belongs to the node at `address`, or to one of the peers in its `status`. A peer does
/// not count if it refuses connections from the node. Such a peer may have joined another cluster.
fn is_node_or_peer(given: &str, address: &str, status: &Status) -> bool {
    let mut peers = status.peers.iter().filter(|peer| !has_refused_link(peer));
    is_same_address(given, address) || peers.any(|peer| is_same_address(given, &peer.address))
}

/// Whether `node` is a stray node: the caller certainly means the cluster of `other`.
fn is_stray(node: &Status, other: &Status) -> bool {
    if formed_cluster(node).is_none() {
        // The node has not joined a cluster yet, so it has no data.
        return true;
    }
    if knows_it_is_wrong_cluster(node) {
        // If the node's data come from a restore, the caller may want them.
        return !node.revision.follows_restore();
    }
    // A restore or a recovery may have replaced the cluster of `node` with the cluster of `other`. `node` is then a
    // leftover member: it has no leader, and its revision is lower.
    let is_leaderless_member = node.leader.is_none() && !node.peers.is_empty();
    is_leaderless_member && may_be_restore_of(other, node.revision)
}

/// Whether the cluster of `node` may come from a restore or a recovery of any cluster that has reached `old_revision`.
fn may_be_restore_of(node: &Status, old_revision: Revision) -> bool {
    node.revision.follows_restore() && node.revision > old_revision
}

/// Whether a restore or a recovery has made the cluster of `node` from `old_cluster`, after that had reached `old_revision`.
fn is_successor(node: &Status, old_cluster: &str, old_revision: Revision) -> bool {
    let ids = id_of(&node.cluster).zip(id_of(old_cluster));
    ids.is_some_and(|(new, old)| new.shares_lineage_with(old)) && may_be_restore_of(node, old_revision)
}

/// The id in a [`Status::cluster`].
fn id_of(cluster: &str) -> Option<ClusterId> {
    let (_, id) = cluster.split_once(' ')?;
    u128::from_str_radix(id, 16).ok().map(ClusterId)
}
