//! The other members of the cluster: their addresses and connections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{InstanceId, Member, Members, Moment, NodeId, is_same_address};
use raftkv_interthread::foreign_addresses::ForeignAddresses;

/// Why a peer is missing although this node's link to it is up.
const ONE_WAY: &str = "this node reaches it, but it has no connection to this node; its log says why";

#[derive(Debug)]
pub struct PeerLink {
    /// The address at which the peer answers.
    address: Arc<str>,
    /// The peer itself says that it runs at `address`.
    is_announced: bool,
    /// The address in the log.
    listed: Arc<str>,
    /// The reason why this node's link to the peer is down. Empty while the link is up.
    down_because: String,
    /// The time at which the link came up, if it is up.
    up_since: Moment,
    /// The time of the peer's last message.
    heard_at: Moment,
    /// The peer's data directory, and whether it belonged to no cluster when the link came up. `None` before the first link.
    directory: Option<(InstanceId, bool)>,
    /// Whether the peer has a link to this node. The peer sends only on that link. `true` until the net thread reports
    /// that the link is missing.
    connects_back: bool,
}

impl PeerLink {
    fn new(member: &Member) -> PeerLink {
        PeerLink {
            address: member.address.clone(),
            is_announced: false,
            listed: member.address.clone(),
            down_because: "not connected yet".to_string(),
            up_since: Moment::ZERO,
            heard_at: Moment::ZERO,
            directory: None,
            connects_back: true,
        }
    }

    /// The link to a node whose address this node does not know.
    fn unlisted() -> PeerLink {
        PeerLink {
            address: "".into(),
            is_announced: false,
            listed: "".into(),
            down_because: String::new(),
            up_since: Moment::ZERO,
            heard_at: Moment::ZERO,
            directory: None,
            connects_back: true,
        }
    }

    pub fn address(&self) -> &Arc<str> {
        &self.address
    }

    pub fn up_since(&self) -> Moment {
        self.up_since
    }

    pub fn heard_at(&self) -> Moment {
        self.heard_at
    }

    pub fn directory(&self) -> Option<(InstanceId, bool)> {
        self.directory
    }

    /// Why messages don't pass in both directions. Empty if they do.
    pub fn missing_because(&self) -> &str {
        if self.is_reached() && !self.connects_back { ONE_WAY } else { &self.down_because }
    }

    /// Whether this node's own link to the peer is up.
    pub fn is_reached(&self) -> bool {
        self.down_because.is_empty()
    }

    pub fn is_missing(&self) -> bool {
        !self.missing_because().is_empty()
    }

    /// Whether the peer says that it runs at another address than the log lists.
    pub fn has_moved(&self) -> bool {
        self.is_announced && !is_same_address(&self.address, &self.listed)
    }

    /// Whether the link has been up for this long.
    pub fn is_steady(&self, now: Moment, least: Duration) -> bool {
        self.down_because.is_empty() && now.since(self.up_since) >= least
    }
}

#[derive(Debug, Default)]
pub struct Peers {
    members: BTreeMap<NodeId, PeerLink>,
    /// The links to nodes that this node's log does not name. Mostly, they know later members than this node.
    /// Each of these links is up, and no such node is in `members`.
    unlisted: BTreeMap<NodeId, PeerLink>,
    foreign: ForeignAddresses,
}

impl Peers {
    /// From now on, no link has a `foreign` address. Clients get the addresses of the links.
    pub fn confine(&mut self, foreign: ForeignAddresses) {
        for (id, link) in &mut self.members {
            link.address = foreign.address_of(*id, &link.address);
        }
        self.foreign = foreign;
    }

    /// The member's address in the log, unless that is foreign.
    pub fn address_for_clients(&self, member: &Member) -> Arc<str> {
        if !self.foreign.contains(member.id, &member.address) {
            return Arc::clone(&member.address);
        }
        self.foreign.address_of(member.id, self.members.get(&member.id).map_or(&member.address, PeerLink::address))
    }

    /// The peers that the log lists at an inherited address, each with the address that stands in for it.
    pub fn with_inherited_address(&self) -> impl Iterator<Item = (NodeId, &Arc<str>)> {
        let has_stand_in = |(id, link): &(&NodeId, &PeerLink)| {
            link.address != link.listed && self.foreign.is_inherited(**id, &link.listed)
        };
        self.members.iter().filter(has_stand_in).map(|(id, link)| (*id, &link.address))
    }

    pub fn get(&self, peer: &NodeId) -> Option<&PeerLink> {
        self.members.get(peer)
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&NodeId, &PeerLink)> {
        self.members.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn on_link_up(&mut self, now: Moment, peer: NodeId, directory: (InstanceId, bool)) {
        let known = self.members.get_mut(&peer);
        let link = known.unwrap_or_else(|| self.unlisted.entry(peer).or_insert_with(PeerLink::unlisted));
        link.down_because.clear();
        link.directory = Some(directory);
        link.up_since = now;
        link.connects_back = true;
    }

    pub fn on_link_down(&mut self, peer: NodeId, why: String) {
        self.unlisted.remove(&peer);
        if let Some(link) = self.members.get_mut(&peer) {
            link.down_because = why;
        }
    }

    pub fn set_connects_back(&mut self, peer: NodeId, connects_back: bool) {
        if let Some(link) = self.members.get_mut(&peer) {
            link.connects_back = connects_back;
        }
    }

    pub fn on_heard(&mut self, now: Moment, peer: NodeId) {
        if let Some(link) = self.members.get_mut(&peer) {
            link.heard_at = now;
        }
    }

    pub fn on_moved(&mut self, peer: NodeId, address: Arc<str>, is_announced: bool) {
        if let Some(link) = self.members.get_mut(&peer) {
            (link.address, link.is_announced) = (address, is_announced);
        }
    }

    /// The address at which a peer answers.
    pub fn address_of(&self, peer: NodeId) -> Option<&str> {
        self.members.get(&peer).map(|peer| &*peer.address)
    }

    /// The peers without a connection, each with its address and the reason.
    pub fn missing(&self) -> impl Iterator<Item = (NodeId, &str, &str)> {
        self.members
            .iter()
            .filter(|(_, peer)| peer.is_missing())
            .map(|(id, peer)| (*id, &*peer.address, peer.missing_because()))
    }

    /// Whether this node can send nothing to `peer`.
    pub fn has_no_link(&self, peer: NodeId) -> bool {
        self.members.get(&peer).is_some_and(|link| !link.down_because.is_empty())
    }

    pub fn is_down(&self, peer: NodeId) -> bool {
        self.members.get(&peer).is_some_and(PeerLink::is_missing)
    }

    /// The directories of members are no longer new. So a node that is removed can't return with its directory, even if its
    /// connection has outlived the removal.
    pub fn note_directories(&mut self, members: &Members) {
        for member in members.all().filter(|member| member.instance.is_some()) {
            if let Some((instance, is_new)) = self.members.get_mut(&member.id).and_then(|peer| peer.directory.as_mut())
            {
                *is_new &= member.instance != Some(*instance) || mutant(Guard::RemovedStaysOut);
            }
        }
    }

    /// Takes the members from the log. A peer that has moved keeps its new address, unless the log has a new one too.
    pub fn set_members(&mut self, me: NodeId, members: &Members) {
        let mut known = std::mem::take(&mut self.members);
        for member in members.all().filter(|member| member.id != me) {
            // During a change, most voters are in two sets.
            if self.members.contains_key(&member.id) {
                continue;
            }
            let link = known.remove(&member.id).or_else(|| self.unlisted.remove(&member.id));
            let link = link.unwrap_or_else(|| PeerLink::new(member));
            let address = if link.listed == member.address { link.address } else { member.address.clone() };
            let address = self.foreign.address_of(member.id, &address);
            self.members.insert(member.id, PeerLink { address, listed: member.address.clone(), ..link });
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        for (id, link) in &self.unlisted {
            assert!(!self.members.contains_key(id), "node {id} is both a member and unlisted");
            assert!(link.is_reached(), "the link to the unlisted node {id} stays, although it is down: {link:?}");
        }
        for link in self.members.values() {
            turn.check_past("the start of a link", link.up_since);
            turn.check_past("the last message of a peer", link.heard_at);
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::EntryKind;

    use super::*;
    use crate::testing::{Rig, entry, instance, members, node};

    /// A new node has links to the members before it gets the entry that names them.
    #[test]
    fn a_link_that_is_up_before_the_log_names_its_node_stays_up() {
        let mut peers = Peers::default();
        peers.on_link_up(Moment::ZERO, node(6), (instance(6), false));
        let mut later = members();
        later.learners.push(Member { id: node(6), instance: None, address: "h:6".into() });
        peers.set_members(node(1), &later);
        assert!(!peers.is_down(node(6)) && peers.is_down(node(5)));
        assert_eq!(peers.address_of(node(6)), Some("h:6"));
    }

    #[test]
    fn a_new_node_reports_another_directory_only_when_it_has_caught_up() {
        let with_own = |own: Option<InstanceId>| {
            let mut members = members();
            members.voters[0].instance = own;
            members.encode()
        };
        let mut rig = Rig::start(0);
        for (index, own, commit, is_reported) in
            [(2, None, 2, false), (3, Some(instance(9)), 4, false), (4, Some(instance(9)), 4, true)]
        {
            let previous = (index - 1, if index == 2 { 1 } else { 2 });
            let effects = rig.append(2, 2, previous, vec![entry(index, 2, EntryKind::Members, with_own(own))], commit);
            let said = rig.problems().into_iter().chain(effects.raft.role_changes.into_iter().map(|change| change.why));
            assert_eq!(
                said.filter(|text| text.contains("by data directory")).count() > 0,
                is_reported,
                "entry {index}"
            );
        }
    }

    #[test]
    fn a_change_of_the_members_interrupts_no_connection() {
        let mut peers = Peers::default();
        peers.set_members(node(1), &members());
        (2..=5).for_each(|peer| peers.on_link_up(Moment::ZERO, node(peer), (instance(peer), false)));
        let joint = Members { outgoing: members().voters, ..members() };
        peers.set_members(node(1), &joint);
        assert_eq!(peers.missing().count(), 0);
    }
}
