//! The rules that a handshake between two nodes must pass. The dialing node sends a *hello* with its identity, and the
//! accepting node replies with its own identity. Both nodes check the same rules, each on its first event loop. The
//! code is pure: it does no I/O.
//!
//! A *link*, the connection between two nodes, requires that both belong to the same cluster and expect each other.
//! Both sides check this before the first message. So no message can reach another cluster, another node or an
//! incompatible version. The refused node logs the reason for the refusal. So each reason names the mistake and the
//! node that made it.
//!
//! A *guest* is a member that this node does not know yet, because this node's log lacks the latest members. A guest
//! gets a link too.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::sync::Arc;

use raftkv_api::release::{HOLD_VARIABLE, Release, UpgradeHold};
use raftkv_api::sentences;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{LEVEL_FLOOR, PEER_PROTOCOL_LEVEL, PEER_PROTOCOL_LEVEL_MIN};
use raftkv_base::url::Url;
use raftkv_base::{ClusterId, InstanceId, LogIndex, Member, NodeId, NodeOption, OptionNames, is_same_address};
use raftkv_interthread::events::{ClusterSign, KnownMembers, OtherCluster};
use raftkv_wire::{Hello, HelloReply, Identity};

/// Most characters of a peer's reason that the log shows.
const REASON_CHARS_MAX: usize = 500;

/// The identity that this node sends in handshakes, and compares with the identity of peers.
#[derive(Clone, Debug)]
pub struct Me {
    pub id: NodeId,
    /// Identifies the node's data directory.
    pub instance: InstanceId,
    /// The name that the operator gave the cluster. Nodes refuse peers whose cluster has another name.
    pub cluster_name: String,
    /// `None` until the node knows the first entry of the log. After that, the id never changes.
    pub cluster: Option<ClusterId>,
    /// The address at which other nodes reach this node, as `HOST:PORT`.
    pub advertise: Arc<str>,
    /// The node has enough memory for this many bytes of data. The value 0 means that the node states no amount.
    pub data_bytes_max: u64,
    pub known: KnownMembers,
    /// The URL of the node's HTTP port. It is empty if the node has no HTTP port.
    pub http_url: String,
    pub hold: Option<UpgradeHold>,
}

impl Me {
    /// The other members.
    pub fn peers(&self) -> impl Iterator<Item = &Member> {
        self.known.members.all().filter(|member| member.id != self.id)
    }

    /// The peer URLs of a member. They come from the member's *profile*, which records its name and URLs. The list is
    /// empty for a guest, and for a member without a profile.
    pub fn peer_urls(&self, id: NodeId) -> &[Url] {
        self.known.members.peer_urls(id)
    }

    /// Whether this node has a recorded name and URLs, as with etcd's flags. Such a node has computed its id from its
    /// options, or has received the id from the cluster.
    fn has_profile(&self) -> bool {
        self.known.members.profiles.contains_key(&self.id)
    }

    pub fn hello(&self, to: NodeId) -> Hello {
        Hello::new(self.identity(), to)
    }

    pub fn welcome(&self) -> HelloReply {
        HelloReply {
            from: self.identity(),
            refusal: None,
            removed_at: LogIndex::ZERO,
            replaced_by: None,
            is_duplicate_id: None,
        }
    }

    pub fn refusal(&self, why: String) -> HelloReply {
        HelloReply { refusal: Some(why), is_duplicate_id: Some(false), ..self.welcome() }
    }

    /// A refusal for a process without the right certificate. It reveals nothing about the cluster.
    pub fn refusal_of_unauthenticated(&self, why: String) -> HelloReply {
        let (cluster_name, address, founders, members_index) = Default::default();
        let from = Identity {
            cluster: None,
            instance: InstanceId(0),
            hold: None,
            http_url: String::new(),
            cluster_name,
            address,
            founders,
            members_index,
            data_bytes_max: 0,
            ..self.identity()
        };
        HelloReply { from, ..self.refusal(why) }
    }

    /// Refuses `hello`. If its sender was removed from the cluster, the refusal names the log entry of the removal.
    pub fn refusal_of(&self, hello: &Hello, why: String) -> HelloReply {
        let removed_at = self.removed_at(&hello.from).unwrap_or_default();
        HelloReply { removed_at, replaced_by: self.replacement_of(&hello.from), ..self.refusal(why) }
    }

    /// The ids of the first members according to this node's options. The list is empty once the cluster has formed.
    fn founders(&self) -> Vec<NodeId> {
        let KnownMembers { members, index, .. } = &self.known;
        if *index > LogIndex::ZERO || members.voters.is_empty() || self.cluster.is_some() {
            return Vec::new();
        }
        let mut founders: Vec<NodeId> = members.voters.iter().map(|member| member.id).collect();
        founders.push(self.id);
        founders.sort_unstable();
        founders.dedup();
        founders
    }

    /// Whether this node is waiting to be added to a cluster.
    fn is_joining(&self) -> bool {
        self.cluster.is_none() && self.known.index == LogIndex::ZERO && self.known.members.voters.is_empty()
    }

    /// Checks whether this cluster has removed `other`. If so, returns the log index of a committed member list without
    /// `other`. Returns `None` if `other` is a member, or may become a member.
    fn removed_at(&self, other: &Identity) -> Option<LogIndex> {
        let is_known =
            self.known.members.all().any(|member| (member.id, member.instance) == (other.id, Some(other.instance)));
        let was_member =
            other.members_index > LogIndex::ZERO && self.cluster.is_some() && other.cluster == self.cluster;
        let committed = self.known.committed;
        (!is_known && was_member && committed > other.members_index && committed == self.known.index)
            .then_some(committed)
    }

    /// The data directory that has taken the id of `other`, if the cluster has removed `other`.
    fn replacement_of(&self, other: &Identity) -> Option<InstanceId> {
        self.removed_at(other)?;
        self.known.members.get(other.id)?.instance
    }

    /// The data directory by which the cluster knows the id of `other`. The log of `other` counts if it has later members.
    pub fn known_directory(&self, other: &Identity) -> Option<InstanceId> {
        if other.members_index > self.known.index {
            return Some(other.instance);
        }
        self.known.members.get(other.id)?.instance
    }

    /// Refuses a directory that the cluster has replaced. Its process may have the address at which the new directory ran.
    fn check_not_replaced(&self, other: &Identity) -> Result<(), String> {
        let Some(successor) = self.replacement_of(other) else { return Ok(()) };
        Err(format!(
            "node {} runs on data directory {}, which the cluster has replaced by directory {successor}; the log of that \
             node says what to do",
            other.id, other.instance
        ))
    }

    /// Whether `other` is a guest. A newer log entry lists a guest as a member, but this node does not know that entry
    /// yet. This node must accept a guest, because the guest may be the only node that can lead.
    fn is_guest(&self, other: &Identity) -> bool {
        // A new node records its cluster id only when its log names it as a member. Until then, compare with the
        // cluster id in the log.
        let in_log = (self.known.index > LogIndex::ZERO).then_some(self.known.members.cluster);
        let is_same = other.cluster.is_some() && (other.cluster == self.cluster.or(in_log) || self.is_joining());
        // A removed node could pose as a guest by claiming a high `members_index`. But the removed node can't change
        // its id, because its certificate names the id. So this node refuses the ids of removed members (`retired`).
        let is_retired = self.known.members.retired.contains(&other.id) && !mutant(Guard::RetiredIdRefused);
        is_same && other.members_index > self.known.committed && !is_retired
    }

    fn identity(&self) -> Identity {
        Identity {
            id: self.id,
            level: PEER_PROTOCOL_LEVEL,
            level_min: PEER_PROTOCOL_LEVEL_MIN,
            hold: self.hold,
            cluster_name: self.cluster_name.clone(),
            cluster: self.cluster,
            instance: self.instance,
            address: self.advertise.clone(),
            data_bytes_max: self.data_bytes_max,
            members_index: match self.known.members.get(self.id) {
                Some(own) if own.instance == Some(self.instance) => self.known.index,
                Some(_) => LogIndex::ZERO,
                // The latest entry has removed this node, so it was a member before that entry.
                None => self.known.index.prev(),
            },
            founders: self.founders(),
            http_url: self.http_url.clone(),
            takes_addresses: true,
        }
    }

    /// Checks a hello on the accepting node. The error text is meant for the log of the dialing node.
    pub fn check_hello(&self, hello: &Hello, peers: &[NodeId], names: OptionNames) -> Result<(), String> {
        let (me, from) = (self.id, hello.from.id);
        if mutant(Guard::HelloChecked) {
            return Ok(());
        }
        if hello.to != me {
            let or_flags = if self.has_profile() { ", or --initial-cluster or its token differs" } else { "" };
            return Err(format!(
                "this is node {me}, and node {from} dialed it as node {}: one address is wrong{or_flags}",
                hello.to
            ));
        }
        if from == me {
            return Err(format!("node {from} says that it is node {me}, which is this one: two nodes share an id"));
        }
        self.check_founders(&hello.from)?;
        self.check_not_replaced(&hello.from)?;
        if let Some(at) = self.removed_at(&hello.from) {
            let members: Vec<String> = self.known.members.voters.iter().map(|member| member.id.to_string()).collect();
            return Err(format!(
                "node {from} with data directory {} is no member of the cluster since log entry {at}; the voters are nodes {}",
                hello.from.instance,
                members.join(", ")
            ));
        }
        if !peers.contains(&from) && !self.is_guest(&hello.from) {
            let known: Vec<String> = peers.iter().map(NodeId::to_string).collect();
            let known = if known.is_empty() {
                "it is the only member".to_string()
            } else {
                format!("its peers are {}", known.join(", "))
            };
            let join = names.name(NodeOption::Join);
            return Err(format!(
                "node {me} has no peer {from}; {known}. A new node needs the command member add, or joins a cluster with {join}"
            ));
        }
        self.check_common(&hello.from)
    }

    /// Detects that this node may have lost its data. Returns a report if this node is alone in its cluster, and a
    /// member of another cluster dials it as a peer.
    pub fn other_cluster(&self, hello: &Hello) -> Option<OtherCluster> {
        let from = &hello.from;
        let cluster = from.cluster.filter(|cluster| Some(*cluster) != self.cluster)?;
        let is_alone = self.peers().next().is_none() && !self.is_joining();
        let names_this_node = hello.to == self.id && from.id != self.id && from.cluster_name == self.cluster_name;
        // When a member with a profile loses its data directory, it also loses its id and its cluster's name. So the
        // other node can recognize that member only by its address.
        let means_this_node = names_this_node || (self.has_profile() && hello.expects_directory);
        if !is_alone || !means_this_node || from.members_index == LogIndex::ZERO {
            return None;
        }
        // The log may already name the sender's cluster id while `self.cluster` does not. The data directory records
        // the id a moment after the log. In that case, the hello comes from this node's own cluster.
        if self.known.index > LogIndex::ZERO && self.known.members.cluster == cluster {
            return None;
        }
        let sign = if hello.expects_directory { ClusterSign::Lists } else { ClusterSign::Dials };
        let address = printable(&from.address).replace(char::is_control, " ").into();
        Some(OtherCluster { node: from.id, address, cluster: cluster.to_string(), sign })
    }

    /// Whether the log lists `peer` with a data directory at `address`.
    pub fn expects_directory(&self, peer: NodeId, address: &str) -> bool {
        let member = self.known.members.get(peer);
        member.is_some_and(|member| member.instance.is_some() && self.known.members.lists_at(member, address))
    }

    /// Checks the reply of `peer` on the dialing node.
    pub fn check_reply(&self, reply: &HelloReply, peer: NodeId) -> Result<(), String> {
        if let Some(why) = reason(reply) {
            return Err(format!("{}: {why}", sentences::PEER_REFUSES));
        }
        if reply.from.id != peer {
            return Err(format!("node {} answers there instead of node {peer}: one address is wrong", reply.from.id));
        }
        self.check_founders(&reply.from)?;
        self.check_not_replaced(&reply.from)?;
        self.check_common(&reply.from)
    }

    /// Checks that both nodes were started with the same first members. With different lists, the nodes could form two
    /// clusters, or one cluster with unintended members.
    fn check_founders(&self, other: &Identity) -> Result<(), String> {
        let (ours, theirs) = (self.founders(), &other.founders);
        if ours.is_empty() || theirs.is_empty() || ours == *theirs || mutant(Guard::SameFounders) {
            return Ok(());
        }
        if self.has_profile() {
            return Err(format!("nodes {} and {} differ in --initial-cluster, so no cluster forms", self.id, other.id));
        }
        let missing = |from: &[NodeId], other: &[NodeId]| -> Vec<String> {
            other.iter().filter(|id| !from.contains(id)).map(NodeId::to_string).collect()
        };
        let without = |node: NodeId, missing: &[String]| {
            let options: Vec<String> = missing.iter().map(|id| format!("--peer {id}=...")).collect();
            (!missing.is_empty()).then(|| format!("node {node} was started without {}", options.join(" and ")))
        };
        let sides = [without(self.id, &missing(&ours, theirs)), without(other.id, &missing(theirs, &ours))];
        let sides: Vec<String> = sides.into_iter().flatten().collect();
        Err(format!("the nodes don't agree on the members, so no cluster forms: {}", sides.join(", and ")))
    }

    /// Checks that both programs can work together, and that the peer agrees to the floor.
    fn check_version(&self, other: &Identity) -> Result<(), String> {
        let (me, id) = (self.id, other.id);
        if other.level < PEER_PROTOCOL_LEVEL_MIN {
            let (this, previous) = (Release::this_program(), Release::oldest_peer());
            return Err(format!(
                "node {id} runs a version before {previous}, and node {me} runs {this}: upgrade all nodes to {previous} first, \
                 or stop all nodes and start them with {this}; see raftkv manual upgrades"
            ));
        }
        if other.level_min > PEER_PROTOCOL_LEVEL {
            return Err(format!("node {id} runs a version that is too new for node {me}: upgrade node {me}"));
        }
        // The level decides. A peer lifts an outdated hold to the level of its data, but keeps the hold's name.
        if let Some(UpgradeHold { release, .. }) = other.hold.filter(|hold| hold.level < LEVEL_FLOOR) {
            return Err(format!(
                "node {id} holds the upgrade at {release}, to which node {me} can't return: restart node {id} without \
                 {HOLD_VARIABLE}, or with the value {}",
                Release::oldest_peer()
            ));
        }
        Ok(())
    }

    /// The checks that both sides make: the versions, the cluster, and the data directory.
    fn check_common(&self, other: &Identity) -> Result<(), String> {
        let (me, id) = (self.id, other.id);
        self.check_version(other)?;
        if other.cluster_name != self.cluster_name {
            let names = (printable(&other.cluster_name), printable(&self.cluster_name));
            return Err(format!("node {id} is in cluster {:?}, and node {me} in {:?} (--cluster)", names.0, names.1));
        }
        if let Some(why) = self.another_cluster(id, other.cluster) {
            return Err(why);
        }
        if let Some(address) = self.new_address_of(other) {
            return Err(format!(
                "node {id} has moved to {address}, and the process at {} may run on an older copy of its data directory: stop \
                 that process. If it is the right one, run raftkv member move {id} {}. Without a leader, start it at {address}",
                printable(&other.address),
                printable(&other.address)
            ));
        }
        if other.instance == self.instance {
            return Err(format!(
                "nodes {id} and {me} both run on data directory {}, or on copies of it: start each node with its own \
                 directory, and keep both",
                self.instance
            ));
        }
        Ok(())
    }

    /// Detects a process that runs on an old copy of a moved node's data directory. Returns the node's new address if
    /// `other` runs at the old address and does not know of the move. The old copy may lack entries that the node has
    /// acknowledged at the new address. So a vote of that process could make the cluster lose those entries.
    fn new_address_of(&self, other: &Identity) -> Option<&str> {
        let members = &self.known.members;
        let moved = members.moved.iter().find(|moved| moved.id == other.id)?;
        let address = &members.get(other.id)?.address;
        let is_unaware = other.members_index <= moved.after && !mutant(Guard::MovedCopyRefused);
        (is_same_address(&moved.from, &other.address) && is_unaware && other.cluster == self.cluster).then_some(address)
    }

    /// Returns the reason for a refusal if the cluster id `theirs` differs from this node's cluster id. Returns `None`
    /// if either node does not know its cluster id yet.
    pub fn another_cluster(&self, id: NodeId, theirs: Option<ClusterId>) -> Option<String> {
        let (ours, theirs) = (self.cluster?, theirs?);
        let sentence = || {
            let me = self.id;
            format!(
                "node {id} belongs to cluster id {theirs}, and node {me} to {ours}: their data have nothing in common"
            )
        };
        (ours != theirs).then(sentence)
    }
}

/// Returns the peer's reason for refusing the link, in a form that is safe to log. Any program may have sent the text,
/// so this function shortens it and replaces control characters.
pub fn reason(reply: &HelloReply) -> Option<String> {
    let why = reply.refusal.as_ref()?;
    Some(why.chars().take(REASON_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect())
}

fn printable(name: &str) -> String {
    name.chars().take(64).collect()
}

#[cfg(test)]
mod tests {
    use raftkv_base::{Members, Moved};

    use super::*;

    fn node(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn me(id: u32) -> Me {
        let (instance, cluster) = (InstanceId(u128::from(id)), Some(ClusterId(7)));
        let (cluster_name, advertise, known) = ("test".into(), "h:1".into(), KnownMembers::default());
        Me {
            id: node(id),
            instance,
            cluster_name,
            cluster,
            advertise,
            http_url: String::new(),
            hold: None,
            data_bytes_max: 0,
            known,
        }
    }

    fn refused(change: impl FnOnce(&mut Hello)) -> String {
        let mut hello = me(2).hello(node(1));
        change(&mut hello);
        me(1).check_hello(&hello, &[node(2), node(3)], OptionNames::OF_NODE).expect_err("it was accepted")
    }

    #[test]
    fn a_peer_that_means_this_node_is_welcome_also_while_a_cluster_id_is_unknown() {
        let peers = [node(2), node(3)];
        assert_eq!(me(1).check_hello(&me(2).hello(node(1)), &peers, OptionNames::OF_NODE), Ok(()));
        assert_eq!(me(2).check_reply(&me(1).welcome(), node(1)), Ok(()));
        for (ours, theirs) in [(None, Some(ClusterId(7))), (Some(ClusterId(7)), None), (None, None)] {
            let (mut one, mut two) = (me(1), me(2));
            (one.cluster, two.cluster) = (ours, theirs);
            assert_eq!(one.check_hello(&two.hello(node(1)), &peers, OptionNames::OF_NODE), Ok(()));
            assert_eq!(two.check_reply(&one.welcome(), node(1)), Ok(()));
        }
    }

    #[test]
    fn a_hold_is_judged_by_its_level_and_not_by_its_name() {
        let hold = |level| Some(UpgradeHold { release: Release::new(0, 3, 2), level });
        let refusal = refused(|hello| hello.from.hold = hold(LEVEL_FLOOR - 1));
        assert!(refusal.contains("restart node 2 without RAFTKV_NODE_COMPATIBLE_WITH"), "{refusal}");
        let lifted = Me { hold: hold(LEVEL_FLOOR), ..me(2) };
        assert_eq!(me(1).check_reply(&lifted.welcome(), node(2)), Ok(()));
    }

    #[test]
    fn every_other_hello_is_refused_with_its_mistake() {
        assert!(refused(|hello| hello.to = node(3)).contains("dialed it as node 3"));
        assert!(refused(|hello| hello.from.id = node(1)).contains("two nodes share an id"));
        assert!(refused(|hello| hello.from.id = node(9)).contains("no peer 9; its peers are 2, 3"));
        assert!(refused(|hello| hello.from.level = 20).contains("upgrade all nodes to 0.3.5 first"));
        assert!(refused(|hello| (hello.from.level, hello.from.level_min) = (99, 99)).contains("upgrade node 1"));
        assert!(refused(|hello| hello.from.cluster_name = "prod".into()).contains("in cluster \"prod\""));
        assert!(refused(|hello| hello.from.cluster = Some(ClusterId(8))).contains("cluster id"));
        assert!(refused(|hello| hello.from.instance = InstanceId(1)).contains("both run on data directory"));
    }

    #[test]
    fn nodes_whose_options_name_different_members_form_no_cluster() {
        let founder = |id: u32, others: &[u32]| {
            let member = |id: &u32| Member { id: node(*id), instance: None, address: "h:1".into() };
            let members = Arc::new(Members::new(ClusterId(1), others.iter().map(member).collect()));
            Me { cluster: None, known: KnownMembers { members, ..KnownMembers::default() }, ..me(id) }
        };
        let (one, two, peers) = (founder(1, &[2, 3]), founder(2, &[1]), [node(2), node(3)]);
        let why = one
            .check_hello(&two.hello(node(1)), &peers, OptionNames::OF_NODE)
            .expect_err("one node does not know node 3");
        assert!(why.contains("node 2 was started without --peer 3=..."), "{why}");
        assert!(two.check_reply(&one.welcome(), node(1)).is_err());
        assert_eq!(one.check_hello(&founder(2, &[1, 3]).hello(node(1)), &peers, OptionNames::OF_NODE), Ok(()));
    }

    #[test]
    fn a_new_node_with_the_beginning_of_the_log_hears_a_leader_that_joined_later() {
        let known = |ids: &[u32], index: u64| {
            let instance = |id: u32| Some(InstanceId(u128::from(id)));
            let member = |id: &u32| Member { id: node(*id), instance: instance(*id), address: "h:1".into() };
            let members = Arc::new(Members::new(ClusterId(7), ids.iter().map(member).collect()));
            KnownMembers { members, index: LogIndex(index), committed: LogIndex(index) }
        };
        let leader = Me { known: known(&[5, 6], 9), ..me(5) };
        let new = Me { cluster: None, known: known(&[2, 3], 1), ..me(1) };
        assert_eq!(new.check_hello(&leader.hello(node(1)), &[node(2), node(3)], OptionNames::OF_NODE), Ok(()));
        let mut foreign = leader.hello(node(1));
        foreign.from.cluster = Some(ClusterId(8));
        assert!(new.check_hello(&foreign, &[node(2), node(3)], OptionNames::OF_NODE).is_err());
    }

    #[test]
    fn an_older_copy_at_the_old_address_of_a_moved_node_gets_no_link() {
        let known = |address: &str, index: u64| {
            let member = |id: u32| Member {
                id: node(id),
                instance: Some(InstanceId(u128::from(id))),
                address: if id == 2 { address.into() } else { "h:1".into() },
            };
            let moved =
                Vec::from_iter((index > 3).then_some(Moved { id: node(2), from: "old:2".into(), after: LogIndex(3) }));
            let members = Members { moved, ..Members::new(ClusterId(7), vec![member(1), member(2)]) };
            KnownMembers { members: members.into(), index: LogIndex(index), committed: LogIndex(index) }
        };
        let one = Me { known: known("new:2", 8), ..me(1) };
        let two = |address: &str, index| Me { advertise: address.into(), known: known(address, index), ..me(2) };
        let replies = |two: &Me| {
            let dialed = one.check_reply(&two.welcome(), node(2));
            assert_eq!(one.check_hello(&two.hello(node(1)), &[node(2)], OptionNames::OF_NODE), dialed);
            dialed
        };
        let why = replies(&two("old:2", 3)).expect_err("it may lack what node 2 has acknowledged since");
        assert!(why.contains("has moved to new:2") && why.contains("raftkv member move 2 old:2"), "{why}");
        assert_eq!(replies(&two("new:2", 3)), Ok(()), "the log with its new address follows");
        assert_eq!(replies(&two("newer:2", 3)), Ok(()), "it has moved again");
        assert_eq!(replies(&two("old:2", 8)), Ok(()), "it has moved back");
    }

    #[test]
    fn a_replaced_directory_gets_no_link_once_the_rejoin_is_committed() {
        let known = |directory: u128, index: u64, committed: u64| {
            let member =
                |id, instance| Member { id: node(id), instance: Some(InstanceId(instance)), address: "h:1".into() };
            let members = Members::new(ClusterId(7), vec![member(1, 1), member(2, directory)]).into();
            KnownMembers { members, index: LogIndex(index), committed: LogIndex(committed) }
        };
        let old = Me { known: known(2, 1, 1), ..me(2) };
        let hello = old.hello(node(1));
        let unsure = Me { known: known(102, 5, 1), ..me(1) };
        assert_eq!(
            unsure.check_hello(&hello, &[node(2)], OptionNames::OF_NODE),
            Ok(()),
            "the old directory may still lead"
        );
        let sure = Me { known: known(102, 6, 6), ..me(1) };
        let why = sure.check_hello(&hello, &[node(2)], OptionNames::OF_NODE).unwrap_err();
        assert_eq!(sure.check_reply(&old.welcome(), node(2)), Err(why.clone()));
        let refusal = sure.refusal_of(&hello, why);
        assert_eq!((refusal.removed_at, refusal.replaced_by), (LogIndex(6), Some(InstanceId(102))));
        let new = Me { instance: InstanceId(102), known: known(102, 6, 6), ..me(2) };
        let outdated = Me { known: known(2, 1, 1), ..me(1) };
        assert_eq!(outdated.check_hello(&new.hello(node(1)), &[node(2)], OptionNames::OF_NODE), Ok(()));
        assert_eq!(outdated.known_directory(&new.hello(node(1)).from), Some(InstanceId(102)));
    }

    #[test]
    fn the_dialer_holds_the_reply_to_the_same_rules() {
        let refused = |change: &dyn Fn(&mut HelloReply)| {
            let mut reply = me(1).welcome();
            change(&mut reply);
            me(2).check_reply(&reply, node(1)).expect_err("it was accepted")
        };
        assert!(refused(&|reply| reply.from.id = node(3)).contains("node 3 answers there instead of node 1"));
        assert!(refused(&|reply| reply.from.cluster = Some(ClusterId(8))).contains("cluster id"));
        assert!(refused(&|reply| reply.from.cluster_name = "prod".into()).contains("in cluster \"prod\""));
        assert_eq!(refused(&|reply| reply.refusal = Some("not\ntoday".into())), "it refuses: not today");
    }
}
