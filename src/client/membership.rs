//! The cluster's members, as a client last heard of them. This module does no input or output.
//!
//! A client shares this knowledge with its clones, watchers and leases. Some of these are idle for months, such as the client that
//! revokes a lock at its end. By then, all machines that it knew may be replaced.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raftkv_api::Status;
use raftkv_base::{LogIndex, NodeId, Revision, is_same_address};

#[derive(Clone, Debug, Default)]
pub(super) struct Membership {
    /// The name and the id of the cluster. `None`: no node has named its members yet.
    pub(super) cluster: Option<String>,
    /// The progress of the node that has named the members. A lagging node still names former members.
    applied: LogIndex,
    /// The revision of that node. A restore of the cluster begins above it.
    pub(super) revision: Revision,
    /// A member may have several addresses: its own, and those under which the caller reaches it.
    members: Vec<(NodeId, String)>,
    /// The caller's addresses whose members have left the cluster.
    retired: Vec<String>,
}

impl Membership {
    pub(super) fn addresses(&self) -> impl Iterator<Item = &str> {
        self.members.iter().map(|(_, address)| address.as_str())
    }

    pub(super) fn is_retired(&self, address: &str) -> bool {
        self.retired.iter().any(|retired| retired == address)
    }

    pub(super) fn has_address(&self, wanted: &str) -> bool {
        self.addresses().any(|address| is_same_address(address, wanted))
    }

    /// Whether `self` is later knowledge of the same cluster.
    pub(super) fn is_newer_than(&self, other: &Membership) -> bool {
        self.cluster == other.cluster && self.applied > other.applied
    }

    /// The members that the node at `address` names in its `status`. `given` are the caller's addresses.
    pub(super) fn updated(&self, address: &str, status: &Status, given: &[String]) -> Membership {
        let mut members = Vec::from_iter(status.peers.iter().map(|peer| (peer.id, peer.address.to_string())));
        members.push((status.id, address.to_string()));
        let is_same_cluster = self.cluster.as_ref() == Some(&status.cluster);
        for earlier @ (id, earlier_address) in self.members.iter().filter(|_| is_same_cluster) {
            // A status names neither the address of its own node, nor the caller's other names for a peer.
            let is_alias = given.contains(earlier_address) && status.peers.iter().any(|peer| peer.id == *id);
            if (*id == status.id || is_alias) && members.iter().all(|(_, address)| address != earlier_address) {
                members.push(earlier.clone());
            }
        }
        let mut updated = Membership {
            cluster: Some(status.cluster.clone()),
            applied: status.applied,
            revision: status.revision,
            members,
            retired: Vec::new(),
        };
        let has_left = |address: &&String| {
            (self.has_address(address) || self.is_retired(address)) && !updated.has_address(address)
        };
        updated.retired = given.iter().filter(has_left).cloned().collect();
        updated
    }
}

/// The latest [`Membership`] among the clients that descend from one constructor.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedMembership(Arc<Mutex<Membership>>);

impl SharedMembership {
    pub(super) fn latest(&self) -> Membership {
        self.locked().clone()
    }

    pub(super) fn publish(&self, membership: &Membership) {
        let mut latest = self.locked();
        if !latest.is_newer_than(membership) {
            *latest = membership.clone();
        }
    }

    /// The value is only ever replaced as a whole, so a panic leaves it valid.
    fn locked(&self) -> MutexGuard<'_, Membership> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
