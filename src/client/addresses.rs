//! The addresses of the nodes, and the order in which the client tries them. Pure.

use std::time::{Duration, Instant};

use raftkv_api::{Leader, ReadBy, Status};
use raftkv_base::NodeId;

/// After a leader was unreachable or full, the client does not try it for this time. Meanwhile, other nodes forward the
/// requests.
const AVOID: Duration = Duration::from_secs(5);
/// Most addresses that a client remembers. This includes the addresses from its caller.
const ADDRESSES_MAX: usize = 64;

/// The addresses from the caller, the addresses that nodes have named, and the last known leader.
#[derive(Clone, Debug)]
pub struct Addresses {
    known: Vec<String>,
    /// How many of the first known addresses come from the caller.
    given: usize,
    leader: Option<Leader>,
    /// The address that failed last. The client tries all others before it.
    poor: Option<String>,
    /// If the leader has one of these addresses, the client does not try it before the given time.
    avoided: Vec<(String, Instant)>,
}

impl Addresses {
    pub fn new(given: Vec<String>) -> Addresses {
        let mut addresses = Addresses { known: Vec::new(), given: 0, leader: None, poor: None, avoided: Vec::new() };
        given.into_iter().for_each(|address| addresses.learn(&address));
        addresses.given = addresses.known.len();
        addresses
    }

    pub fn given(&self) -> &[String] {
        &self.known[..self.given]
    }

    pub fn known(&self) -> &[String] {
        &self.known
    }

    pub fn leader(&self) -> Option<&Leader> {
        self.leader.as_ref()
    }

    fn learn(&mut self, address: &str) {
        let new = !address.is_empty() && !self.known.iter().any(|known| known == address);
        if new && self.known.len() < ADDRESSES_MAX {
            self.known.push(address.to_string());
        }
    }

    /// Learns the peers and the leader that a node has named.
    pub fn on_status(&mut self, status: &Status) {
        for peer in &status.peers {
            self.learn(&peer.address);
        }
        self.on_leader(status.leader.as_ref());
    }

    /// Learns the leader that an answer has named. If the answer names no leader, the client keeps the last known one,
    /// which may still lead.
    pub fn on_leader(&mut self, leader: Option<&Leader>) {
        if let Some(leader) = leader.filter(|leader| Some(*leader) != self.leader.as_ref()) {
            self.learn(&leader.address);
            self.leader = Some(leader.clone());
        }
    }

    /// Moves an address that failed to the end of the order. If it is the leader's address, the client forgets the
    /// leader.
    pub fn on_failure(&mut self, address: &str) {
        self.poor = Some(address.to_string());
        self.leader.take_if(|leader| &*leader.address == address);
    }

    /// The leader's address, if the client should move there. `at` is the client's current node, and `address` is where
    /// the client has reached it. `None` if this node leads, or if the leader is unknown or avoided.
    pub fn better_than(&self, address: &str, at: NodeId, now: Instant) -> Option<String> {
        let leader = self.leader.as_ref()?;
        let elsewhere = at != leader.id && !leader.address.is_empty() && &*leader.address != address;
        (elsewhere && !self.is_avoided(&leader.address, now)).then(|| leader.address.to_string())
    }

    /// Avoids a node that was unreachable or full.
    pub fn avoid(&mut self, address: &str, now: Instant) {
        self.avoided.retain(|(avoided, until)| avoided != address && now < *until);
        self.avoided.push((address.to_string(), now + AVOID));
    }

    fn is_avoided(&self, address: &str, now: Instant) -> bool {
        self.avoided.iter().any(|(avoided, until)| avoided == address && now < *until)
    }

    /// All addresses in the order in which to try them: first the leader, at the end the address that failed last. The
    /// leader has no priority if it is avoided, or if any node may answer reads.
    pub fn candidates(&self, read_by: ReadBy, now: Instant) -> Vec<String> {
        let is_wanted = |leader: &&Leader| !leader.address.is_empty() && !self.is_avoided(&leader.address, now);
        let leader = self.leader.iter().filter(|_| read_by == ReadBy::Leader).filter(is_wanted);
        let leader = leader.map(|leader| leader.address.to_string());
        let mut candidates: Vec<String> = Vec::with_capacity(self.known.len() + 1);
        for address in leader.chain(self.known.iter().cloned()) {
            if !candidates.contains(&address) {
                candidates.push(address);
            }
        }
        if let Some(at) = candidates.iter().position(|address| Some(address) == self.poor.as_ref()) {
            // The addresses after the failed one come first. So repeated failures go through all addresses, instead of
            // back and forth between two of them.
            let poor = candidates.remove(at);
            candidates.rotate_left(at);
            candidates.push(poor);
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
        assert_eq!(addresses.better_than("a:1", id(1), now).as_deref(), Some("inside:1"));
        assert_eq!(addresses.better_than("tunnel:1", id(2), now), None, "already there, by another name");
        addresses.avoid("inside:1", now);
        assert_eq!(addresses.better_than("a:1", id(1), now), None);
        assert!(addresses.better_than("a:1", id(1), now + AVOID).is_some());
        addresses.on_leader(Some(&leader(3, "c:1")));
        assert!(addresses.better_than("a:1", id(1), now).is_some());
    }
}
