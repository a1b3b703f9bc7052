//! The other members of the cluster: their addresses and connections.

use std::sync::Arc;
use std::time::Duration;

use raftkv_api::Leader;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::SILENCE_REPORT_AFTER;
use raftkv_base::{InstanceId, LogIndex, Member, Members, Moment, NodeId, Role, is_same_address};
use raftkv_raft::Input;

use crate::{Effects, Replica};

/// Why a peer is missing although this node's link to it is up.
const ONE_WAY: &str = "this node reaches it, but it has no connection to this node; its log says why";

#[derive(Debug)]
pub struct PeerLink {
    /// The address at which the peer answers.
    pub address: Arc<str>,
    /// The peer itself says that it runs at `address`.
    is_announced: bool,
    /// The address in the log.
    listed: Arc<str>,
    /// The reason why this node's link to the peer is down. Empty while the link is up.
    down_because: String,
    /// The time at which the link came up, if it is up.
    pub up_since: Moment,
    /// The time of the peer's last message.
    pub heard_at: Moment,
    /// The peer's data directory, and whether it belonged to no cluster when the link came up. `None` before the first link.
    pub directory: Option<(InstanceId, bool)>,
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
    fn of_guest() -> PeerLink {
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

    /// Why messages don't pass in both directions. Empty if they do.
    pub fn missing_because(&self) -> &str {
        if self.down_because.is_empty() && !self.connects_back { ONE_WAY } else { &self.down_because }
    }

    fn is_missing(&self) -> bool {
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

impl Replica {
    pub fn on_link_up(&mut self, now: Moment, peer: NodeId, level: u32, directory: (InstanceId, bool)) {
        self.levels.on_announced(peer, level);
        self.expiring.owes_stamp = self.knows_time() && self.served.store().view().next_deadline_ms().is_some();
        let known = self.peers.get_mut(&peer);
        let link = known.unwrap_or_else(|| self.guests.entry(peer).or_insert_with(PeerLink::of_guest));
        link.down_because.clear();
        link.directory = Some(directory);
        (link.up_since, link.connects_back) = (now, true);
    }

    pub fn on_link_down(&mut self, now: Moment, peer: NodeId, why: String, effects: &mut Effects) {
        self.on_forwards_lost(now, peer, effects);
        self.guests.remove(&peer);
        if let Some(link) = self.peers.get_mut(&peer) {
            link.down_because = why;
        }
        self.raft.step(now, Input::LinkDown { peer }, &mut effects.raft);
    }

    pub fn on_heard(&mut self, now: Moment, peer: NodeId) {
        if let Some(link) = self.peers.get_mut(&peer) {
            link.heard_at = now;
        }
    }

    pub fn on_moved(&mut self, peer: NodeId, address: Arc<str>, is_announced: bool) {
        if let Some(link) = self.peers.get_mut(&peer) {
            (link.address, link.is_announced) = (address, is_announced);
        }
    }

    pub fn on_inbound(&mut self, now: Moment, peer: NodeId, connects_back: bool, effects: &mut Effects) {
        if let Some(link) = self.peers.get_mut(&peer) {
            link.connects_back = connects_back;
        }
        if !connects_back {
            self.raft.step(now, Input::Unheard { peer }, &mut effects.raft);
        }
    }

    /// The address at which a peer answers.
    pub fn peer_address(&self, peer: NodeId) -> Option<&str> {
        self.peers.get(&peer).map(|peer| &*peer.address)
    }

    /// The peers without a connection, each with its address and the reason.
    pub fn peers_down(&self) -> impl Iterator<Item = (NodeId, &str, &str)> {
        self.peers
            .iter()
            .filter(|(_, peer)| peer.is_missing())
            .map(|(id, peer)| (*id, &*peer.address, peer.missing_because()))
    }

    /// Whether this node can send nothing to `peer`.
    pub fn has_no_link(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|link| !link.down_because.is_empty())
    }

    pub fn is_down(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(PeerLink::is_missing)
    }

    /// How long `peer` has not answered this leader although its link is up, if that is longer than normal. A stopped
    /// process, for example, keeps its connections.
    pub fn silence_of(&self, peer: NodeId, now: Moment) -> Option<Duration> {
        let link = self.peers.get(&peer).filter(|link| !link.is_missing())?;
        // The time before the link came up does not count.
        let silence = self.raft.silence_of(peer, now)?.min(now.since(link.up_since));
        self.raft.is_silence(silence).then_some(silence)
    }

    /// Whether this node leads and has a connection to `peer`.
    pub fn hears(&self, peer: NodeId) -> bool {
        self.raft.role() == Role::Leader && !self.is_down(peer)
    }

    /// The peers that have been silent for `SILENCE_REPORT_AFTER`, and their addresses.
    pub fn silent_peers(&self, now: Moment) -> impl Iterator<Item = (NodeId, &str)> {
        let is_silent =
            move |id: &NodeId| self.silence_of(*id, now).is_some_and(|silence| silence >= SILENCE_REPORT_AFTER);
        self.peers.iter().filter(move |(id, _)| is_silent(id)).map(|(id, peer)| (*id, &*peer.address))
    }

    /// The peers without a connection and the reasons, in one line.
    pub fn who_is_missing(&self) -> String {
        let peers: Vec<String> =
            self.peers_down().map(|(peer, address, why)| format!("node {peer} at {address}: {why}")).collect();
        match peers.is_empty() {
            _ if self.peers.is_empty() => "this node knows no other".to_string(),
            true => "all peers are connected".to_string(),
            false => peers.join("; "),
        }
    }

    pub fn leader(&self) -> Option<Leader> {
        self.leader_with(self.raft.term_and_leader().1?)
    }

    /// This node, as the leader in answers to clients.
    pub fn me(&self) -> Leader {
        Leader { id: self.id, address: self.own_address.clone() }
    }

    pub fn leader_in(&self, view: &raftkv_raft::RaftView) -> Option<Leader> {
        self.leader_with(view.leader?)
    }

    fn leader_with(&self, id: NodeId) -> Option<Leader> {
        if id == self.id {
            return Some(self.me());
        }
        Some(Leader { id, address: self.peers.get(&id)?.address.clone() })
    }

    /// Takes the cluster's id from the applied state, which includes the entry at `index`.
    pub fn take_cluster(&mut self, index: LogIndex, members: &Members) {
        self.cluster = Some(members.cluster);
        self.unrecorded = Some((index, members.cluster));
    }

    /// The directories of members are no longer new. So a node that is removed can't return with its directory, even if its
    /// connection has outlived the removal.
    pub fn note_directories(&mut self, members: &Members) {
        for member in members.all().filter(|member| member.instance.is_some()) {
            if let Some((instance, is_new)) = self.peers.get_mut(&member.id).and_then(|peer| peer.directory.as_mut()) {
                *is_new &= member.instance != Some(*instance) || !holds(Guard::RemovedStaysOut);
            }
        }
    }

    /// Takes the members from the log. A peer that has moved keeps its new address, unless the log has a new one too.
    pub fn take_addresses(&mut self, members: &Members) {
        let mut known = std::mem::take(&mut self.peers);
        for member in members.all().filter(|member| member.id != self.id) {
            // During a change, most voters are in two sets.
            if self.peers.contains_key(&member.id) {
                continue;
            }
            let link = known.remove(&member.id).or_else(|| self.guests.remove(&member.id));
            let link = link.unwrap_or_else(|| PeerLink::new(member));
            let address = if link.listed == member.address { link.address } else { member.address.clone() };
            self.peers.insert(member.id, PeerLink { address, listed: member.address.clone(), ..link });
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::{EntryKind, InstanceId, Member, Members};

    use crate::testing::{Rig, entry, instance, link_up, members, node};

    /// A new node has links to the members before it gets the entry that names them.
    #[test]
    fn a_link_that_is_up_before_the_log_names_its_node_stays_up() {
        let mut rig = Rig::start(0);
        rig.on_net(link_up(6));
        let mut later = members();
        later.learners.push(Member { id: node(6), instance: None, address: "h:6".into() });
        rig.replica.take_addresses(&later);
        assert!(!rig.replica.is_down(node(6)) && rig.replica.is_down(node(5)));
        assert_eq!(rig.replica.peer_address(node(6)), Some("h:6"));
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
            let said = rig
                .replica
                .problems(rig.now)
                .into_iter()
                .chain(effects.raft.role_changes.into_iter().map(|change| change.why));
            assert_eq!(
                said.filter(|text| text.contains("by data directory")).count() > 0,
                is_reported,
                "entry {index}"
            );
        }
    }

    #[test]
    fn a_change_of_the_members_interrupts_no_connection() {
        let mut rig = Rig::start(0);
        (2..=5).for_each(|peer| drop(rig.on_net(link_up(peer))));
        let joint = Members { outgoing: members().voters, ..members() };
        rig.replica.take_addresses(&joint);
        assert_eq!(rig.replica.peers_down().count(), 0);
    }
}
