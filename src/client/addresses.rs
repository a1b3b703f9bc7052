//! The addresses of the nodes, and the order in which the client tries them. This module does no input or
//! output, and reads no clock.

use std::time::{Duration, Instant};

use raftkv_api::{Leader, ReadBy, Status};
use raftkv_base::NodeId;

use super::membership::{Membership, SharedMembership};

/// How long the client avoids a node that was unreachable or busy. The client does not move to an avoided node, even if
/// that node leads. Meanwhile, the other nodes forward the requests.
const AVOIDANCE_TIME: Duration = Duration::from_secs(5);
/// A client remembers at most this many addresses. The addresses from its caller count too.
const ADDRESSES_MAX: usize = 64;

/// The addresses from the caller, the addresses of the present members, and the last known leader.
#[derive(Clone, Debug, Default)]
pub struct Addresses {
    known: Vec<String>,
    /// `known` begins with this many addresses from the caller.
    given_count: usize,
    leader: Option<Leader>,
    membership: Membership,
    shared: SharedMembership,
    /// The known addresses whose last use has failed, with the most recent failure last.
    failed: Vec<String>,
    /// The addresses that have failed recently. The client avoids each address until the time beside it.
    avoided: Vec<(String, Instant)>,
}

impl Addresses {
    pub fn new(given: Vec<String>) -> Addresses {
        let mut addresses = Addresses::default();
        given.into_iter().for_each(|address| addresses.learn(&address));
        addresses.given_count = addresses.known.len();
        addresses
    }

    /// The addresses from the caller.
    pub fn given(&self) -> &[String] {
        &self.known[..self.given_count]
    }

    pub fn known(&self) -> &[String] {
        &self.known
    }

    pub fn leader(&self) -> Option<&Leader> {
        self.leader.as_ref()
    }

    pub(super) fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Whether the caller has named `address`, and its member has left the cluster. The machine may be gone, or belong to
    /// another cluster.
    pub fn is_retired(&self, address: &str) -> bool {
        self.membership.is_retired(address)
    }

    /// The known addresses without the retired ones.
    pub fn current(&self) -> impl Iterator<Item = &String> {
        self.known.iter().filter(|address| !self.is_retired(address))
    }

    /// Takes the members from the `status` of the node at `address`. The client has checked that the node belongs to its cluster.
    pub fn on_member_status(&mut self, address: &str, status: &Status) {
        self.failed.retain(|failed| failed != address);
        // A node without a leader may be cut off or removed, so its members count only if the client knows no others.
        let is_first_status = self.membership.cluster.as_ref() != Some(&status.cluster);
        if (status.leader.is_some() || is_first_status) && status.cluster_name_and_id().1.is_some() {
            let named = self.membership.updated(address, status, self.given());
            if !self.membership.is_newer_than(&named) {
                if status.leader.is_some() {
                    self.shared.publish(&named);
                }
                self.replace_members(named);
            }
        }
        self.on_status(status);
    }

    /// Takes the members that a related client has learned meanwhile, unless they belong to another cluster than
    /// `checked_cluster`. A client without a cluster also takes that client's cluster.
    pub fn adopt_shared_members(&mut self, checked_cluster: &mut Option<String>) {
        let latest = self.shared.latest();
        let is_own_cluster =
            latest.cluster.is_some() && (checked_cluster.is_none() || *checked_cluster == latest.cluster);
        if is_own_cluster && (self.membership.cluster.is_none() || latest.is_newer_than(&self.membership)) {
            checked_cluster.clone_from(&latest.cluster);
            self.replace_members(latest);
        }
    }

    fn replace_members(&mut self, membership: Membership) {
        self.known.truncate(self.given_count);
        membership.addresses().for_each(|address| self.learn(address));
        self.failed.retain(|failed| self.known.contains(failed));
        self.leader.take_if(|leader| membership.addresses().all(|address| address != &*leader.address));
        self.membership = membership;
    }

    fn learn(&mut self, address: &str) {
        let is_new = !address.is_empty() && !self.known.iter().any(|known| known == address);
        if is_new && self.known.len() < ADDRESSES_MAX {
            self.known.push(address.to_string());
        }
    }

    /// Adds the peers and the leader that any node has named.
    pub fn on_status(&mut self, status: &Status) {
        for peer in &status.peers {
            self.learn(&peer.address);
        }
        self.on_leader(status.leader.as_ref());
    }

    /// Learns the leader that an answer has named. If the answer names no leader, the client keeps the last known
    /// leader, which may still lead.
    pub fn on_leader(&mut self, leader: Option<&Leader>) {
        if let Some(leader) = leader.filter(|leader| Some(*leader) != self.leader.as_ref()) {
            self.learn(&leader.address);
            self.leader = Some(leader.clone());
        }
    }

    /// Records that `address` has failed, so that the client tries it last. If `address` belongs to the leader, the
    /// client forgets the leader.
    pub fn on_failure(&mut self, address: &str) {
        self.move_to_end(address);
        self.leader.take_if(|leader| &*leader.address == address);
    }

    /// Records that no connection to `address` came about. The node may still lead.
    pub fn on_unreachable(&mut self, address: &str, now: Instant) {
        self.move_to_end(address);
        self.avoid(address, now);
    }

    fn move_to_end(&mut self, address: &str) {
        self.failed.retain(|failed| failed != address && self.known.contains(failed));
        self.failed.push(address.to_string());
    }

    /// Returns the leader's address if the client should move there. The client is now connected to `current_node` at
    /// `current_address`. Returns `None` if that node leads, or if the leader is unknown or avoided.
    pub fn leader_to_move_to(&self, current_address: &str, current_node: NodeId, now: Instant) -> Option<String> {
        let leader = self.usable_leader(now)?;
        let is_other_node = leader.id != current_node && &*leader.address != current_address;
        is_other_node.then(|| leader.address.to_string())
    }

    /// The leader, unless its address is unknown or avoided.
    fn usable_leader(&self, now: Instant) -> Option<&Leader> {
        self.leader.as_ref().filter(|leader| !leader.address.is_empty() && !self.is_avoided(&leader.address, now))
    }

    /// Notes that the node at `address` was unreachable or busy. For `AVOIDANCE_TIME`, the client does not prefer this
    /// node, even if the node leads.
    pub fn avoid(&mut self, address: &str, now: Instant) {
        self.avoided.retain(|(avoided, until)| avoided != address && now < *until);
        self.avoided.push((address.to_string(), now + AVOIDANCE_TIME));
    }

    fn is_avoided(&self, address: &str, now: Instant) -> bool {
        self.avoided.iter().any(|(avoided, until)| avoided == address && now < *until)
    }

    /// All addresses in the order in which to try them: the leader, the addresses without a failure, the failed ones, and the
    /// retired ones. The oldest failure comes first, so repeated failures cycle through all addresses. An avoided leader has no
    /// priority. With `ReadBy::Any`, the leader has no priority either.
    pub fn candidates(&self, read_by: ReadBy, now: Instant) -> Vec<String> {
        let mut candidates = self.known.clone();
        candidates
            .sort_by_key(|address| (self.is_retired(address), self.failed.iter().position(|failed| failed == address)));
        if read_by == ReadBy::Leader
            && let Some(leader) = self.usable_leader(now)
        {
            candidates.retain(|address| **address != *leader.address);
            candidates.insert(0, leader.address.to_string());
        }
        candidates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn leader(number: u32, address: &str) -> Leader {
        Leader { id: id(number), address: address.into() }
    }

    fn abc() -> Addresses {
        Addresses::new(["a:1", "b:1", "c:1", "a:1"].map(String::from).to_vec())
    }

    #[test]
    fn the_leader_comes_first_and_the_failed_one_last() {
        let mut addresses = abc();
        assert_eq!(addresses.candidates(ReadBy::Leader, Instant::now()), ["a:1", "b:1", "c:1"]);
        addresses.on_leader(Some(&leader(3, "c:1")));
        assert_eq!(addresses.candidates(ReadBy::Leader, Instant::now()), ["c:1", "a:1", "b:1"]);
        assert_eq!(addresses.candidates(ReadBy::Any, Instant::now()), ["a:1", "b:1", "c:1"]);
        addresses.on_failure("c:1");
        assert_eq!(addresses.candidates(ReadBy::Leader, Instant::now()), ["a:1", "b:1", "c:1"]);
    }

    #[test]
    fn failures_go_round_all_addresses() {
        let mut addresses = abc();
        let mut asked = Vec::new();
        for _ in 0..6 {
            let next = addresses.candidates(ReadBy::Leader, Instant::now()).remove(0);
            addresses.on_failure(&next);
            asked.push(next);
        }
        assert_eq!(asked, ["a:1", "b:1", "c:1", "a:1", "b:1", "c:1"]);
    }

    #[test]
    fn a_leader_that_cannot_be_dialed_is_left_alone_until_it_changes_or_time_passes() {
        let (mut addresses, now) = (abc(), Instant::now());
        addresses.on_leader(Some(&leader(2, "inside:1")));
        assert_eq!(addresses.leader_to_move_to("a:1", id(1), now).as_deref(), Some("inside:1"));
        assert_eq!(addresses.leader_to_move_to("tunnel:1", id(2), now), None, "already there, by another name");
        addresses.avoid("inside:1", now);
        assert_eq!(addresses.leader_to_move_to("a:1", id(1), now), None);
        assert!(addresses.leader_to_move_to("a:1", id(1), now + AVOIDANCE_TIME).is_some());
        addresses.on_leader(Some(&leader(3, "c:1")));
        assert!(addresses.leader_to_move_to("a:1", id(1), now).is_some());
    }
}
