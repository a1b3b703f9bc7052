//! Derives the state of each member from the answers of all nodes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use raftkv_api::{QuorumFacts, Status};
use raftkv_base::{InstanceId, NodeId, Role, is_same_address};

use super::{NodeAnswer, Survivor, has_data};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// It runs on the directory that the cluster knows.
    Intact,
    /// It runs on an empty directory, or on another one than the cluster knows.
    Lost,
    /// It runs, but has sent no status.
    Unknown,
    /// Nothing shows that it runs.
    Missing,
}

#[derive(Clone, Copy)]
struct AnsweringNode<'a> {
    status: &'a Status,
    facts: Option<&'a QuorumFacts>,
    address: Option<&'a str>,
}

impl<'a> AnsweringNode<'a> {
    fn counts(self) -> bool {
        has_data(self.status) && self.status.role != Role::Uncounted
    }

    fn cluster(self) -> Option<&'a str> {
        self.status.cluster_name_and_id().1
    }

    /// The directory of `member` according to this node's log.
    fn directory_of(self, member: NodeId) -> Option<InstanceId> {
        self.facts?.member_directories.get(&member).copied()
    }

    /// The directory that has replaced this node's, according to the log of `newest`. Only a leader's commit makes a node aware
    /// of that, so the node's role does not show it. A new directory that awaits its rejoin is not in its own log.
    fn successor_in(self, newest: AnsweringNode<'_>) -> Option<InstanceId> {
        let id = self.status.id;
        let own = self.facts?.directory.filter(|own| self.directory_of(id) == Some(*own))?;
        newest.directory_of(id).filter(|known| *known != own)
    }

    /// `None`: the node does not list this peer.
    fn has_link_to(self, peer: NodeId) -> Option<bool> {
        self.status.peers.iter().find(|known| known.id == peer).map(|known| known.down_because.is_empty())
    }
}

struct VoterSet {
    voters: Vec<NodeId>,
    /// The set knows these voters by an earlier data directory.
    replaced: Vec<NodeId>,
}

impl VoterSet {
    fn from_voters(voters: Vec<NodeId>) -> VoterSet {
        VoterSet { voters, replaced: Vec::new() }
    }
}

pub struct MemberStates<'a> {
    nodes: BTreeMap<NodeId, AnsweringNode<'a>>,
    refusing: BTreeSet<NodeId>,
    /// The nodes with data of the cluster, the newest first.
    with_data: Vec<AnsweringNode<'a>>,
    /// A quorum needs a majority of each set. There are two during a change of the members.
    voter_sets: Vec<VoterSet>,
    /// The voters and the learners that the node with the newest data lists.
    listed: Vec<NodeId>,
}

impl<'a> MemberStates<'a> {
    /// `None`: no node has sent its status.
    pub fn from_answers(answers: &'a [NodeAnswer]) -> Option<MemberStates<'a>> {
        let (mut nodes, mut refusing) = (BTreeMap::new(), BTreeSet::new());
        for answer in answers {
            match answer {
                NodeAnswer::Status { status, facts, address } => {
                    nodes.insert(
                        status.id,
                        AnsweringNode { status, facts: facts.as_ref(), address: address.as_deref() },
                    );
                }
                NodeAnswer::Refusal(id) => _ = refusing.insert(*id),
            }
        }
        let with_data = newest_first(&nodes);
        let voter_sets = match with_data.first() {
            Some(newest) => voter_sets_of(*newest, &nodes),
            None => vec![VoterSet::from_voters(members_listed_by(nodes.values().copied()))],
        };
        let listed = with_data.first().map_or(Vec::new(), |newest| members_of(*newest, &nodes));
        (!nodes.is_empty()).then_some(MemberStates { nodes, refusing, with_data, voter_sets, listed })
    }

    pub fn has_several_clusters(&self) -> bool {
        self.with_data.iter().filter_map(|node| node.cluster()).collect::<BTreeSet<_>>().len() > 1
    }

    pub fn with_history_conflict(&self) -> Vec<NodeId> {
        let conflicting = self.nodes.values().filter(|node| node.facts.is_some_and(|facts| facts.has_history_conflict));
        conflicting.map(|node| node.status.id).collect()
    }

    /// Otherwise, all members count as voters.
    pub fn knows_voters(&self) -> bool {
        self.with_data.first().is_some_and(|newest| newest.facts.is_some())
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        self.voter_sets.iter().flat_map(|set| &set.voters).copied().collect()
    }

    pub fn voters_in(&self, state: MemberState) -> Vec<NodeId> {
        self.voters().into_iter().filter(|id| self.state_of(*id) == state).collect()
    }

    /// Includes the learners.
    pub fn members_in(&self, state: MemberState) -> Vec<NodeId> {
        self.listed.iter().copied().filter(|id| self.state_of(*id) == state).collect()
    }

    /// The members that run on a replaced directory, each with the directory that the cluster knows.
    pub fn successors(&self) -> BTreeMap<NodeId, InstanceId> {
        let Some((newest, others)) = self.with_data.split_first() else { return BTreeMap::new() };
        others.iter().filter_map(|node| Some((node.status.id, node.successor_in(*newest)?))).collect()
    }

    fn state_of(&self, id: NodeId) -> MemberState {
        let is_linked = || self.nodes.values().any(|node| node.has_link_to(id) == Some(true));
        match self.nodes.get(&id) {
            Some(node) if node.counts() && !self.successors().contains_key(&id) => MemberState::Intact,
            Some(_) => MemberState::Lost,
            None if self.refusing.contains(&id) || is_linked() => MemberState::Unknown,
            None => MemberState::Missing,
        }
    }

    pub fn is_quorum(&self, ids: &[NodeId]) -> bool {
        let has_majority = |set: &VoterSet| {
            let counting = set.voters.iter().filter(|id| ids.contains(id) && !set.replaced.contains(id));
            counting.count() > set.voters.len() / 2
        };
        self.voter_sets.iter().filter(|set| !set.voters.is_empty()).all(has_majority)
    }

    /// The running voters that an election can use. Empty nodes take part only in the first election of a cluster.
    fn electors(&self) -> Vec<NodeId> {
        let answering = if self.with_data.is_empty() { MemberState::Lost } else { MemberState::Intact };
        let mut electors = [self.voters_in(answering), self.voters_in(MemberState::Unknown)].concat();
        electors.sort();
        electors
    }

    /// A pair counts as connected unless one of its nodes says otherwise.
    fn are_connected(&self, one: NodeId, other: NodeId) -> bool {
        let lacks_link = |from, to| self.nodes.get(&from).is_some_and(|node| node.has_link_to(to) == Some(false));
        !lacks_link(one, other) && !lacks_link(other, one)
    }

    pub fn unconnected_pairs(&self) -> Vec<(NodeId, NodeId)> {
        let electors = self.electors();
        let pairs = electors.iter().flat_map(|one| electors.iter().map(move |other| (*one, *other)));
        pairs.filter(|(one, other)| one < other && !self.are_connected(*one, *other)).collect()
    }

    /// Whether an intact voter is connected to enough others to be elected.
    pub fn has_connected_quorum(&self) -> bool {
        self.voters_in(MemberState::Intact).into_iter().any(|candidate| {
            let mut reached = self.electors();
            reached.retain(|other| self.are_connected(candidate, *other));
            self.is_quorum(&reached)
        })
    }

    pub fn survivor(&self) -> Option<Survivor> {
        let (newest, others) = self.with_data.split_first()?;
        let id = newest.status.id;
        let mut listings = self.nodes.values().flat_map(|node| &node.status.peers);
        let listed = listings.find(|peer| peer.id == id).map(|peer| &*peer.address);
        let is_certain = knows_terms(&self.with_data);
        Some(Survivor {
            id,
            address: listed.or(newest.address).unwrap_or_default().to_string(),
            last: newest.status.last,
            runs_as_etcd: newest.facts.is_some_and(|facts| facts.runs_as_etcd),
            other_candidates: if is_certain { Vec::new() } else { others.iter().map(|node| node.status.id).collect() },
        })
    }
}

fn voter_sets_of(newest: AnsweringNode<'_>, nodes: &BTreeMap<NodeId, AnsweringNode<'_>>) -> Vec<VoterSet> {
    let mut sets = match newest.facts {
        Some(facts) => vec![
            VoterSet::from_voters(facts.voters.clone()),
            VoterSet { voters: facts.outgoing_voters.clone(), replaced: facts.rejoining_voters.clone() },
        ],
        None => vec![VoterSet::from_voters(members_listed_by([newest]))],
    };
    for id in sets.iter_mut().flat_map(|set| &mut set.voters) {
        *id = empty_node_in_place_of(*id, newest, nodes).unwrap_or(*id);
    }
    sets
}

fn members_of(newest: AnsweringNode<'_>, nodes: &BTreeMap<NodeId, AnsweringNode<'_>>) -> Vec<NodeId> {
    members_listed_by([newest]).into_iter().map(|id| empty_node_in_place_of(id, newest, nodes).unwrap_or(id)).collect()
}

/// A member that runs as etcd reads its id from its directory. Without data, it may run at its old address under another id.
fn empty_node_in_place_of(
    member: NodeId,
    newest: AnsweringNode<'_>,
    nodes: &BTreeMap<NodeId, AnsweringNode<'_>>,
) -> Option<NodeId> {
    if nodes.contains_key(&member) {
        return None;
    }
    let listed = &newest.status.peers.iter().find(|peer| peer.id == member)?.address;
    let is_there = |node: &&AnsweringNode<'_>| node.address.is_some_and(|address| is_same_address(address, listed));
    nodes.values().find(is_there).filter(|node| !has_data(node.status)).map(|node| node.status.id)
}

fn knows_terms(nodes: &[AnsweringNode<'_>]) -> bool {
    nodes.iter().all(|node| node.facts.is_some())
}

/// A node without a vote may still have got the newest entries. But one that has lost its volume may have formed a cluster of its
/// own before it withdrew, and that log is of no use.
fn newest_first<'a>(nodes: &BTreeMap<NodeId, AnsweringNode<'a>>) -> Vec<AnsweringNode<'a>> {
    let counting: Vec<AnsweringNode<'a>> = nodes.values().copied().filter(|node| node.counts()).collect();
    let is_of_cluster = |node: &AnsweringNode<'a>| {
        counting.is_empty()
            || node.cluster().is_none()
            || counting.iter().any(|known| known.cluster() == node.cluster())
    };
    let mut with_data: Vec<AnsweringNode<'a>> =
        nodes.values().copied().filter(|node| has_data(node.status)).filter(is_of_cluster).collect();
    let is_by_term = knows_terms(&with_data);
    with_data.sort_by_key(|node| {
        let term = node.facts.filter(|_| is_by_term).map(|facts| facts.last_term);
        Reverse((term, node.status.last, node.counts()))
    });
    with_data
}

fn members_listed_by<'a>(nodes: impl IntoIterator<Item = AnsweringNode<'a>>) -> Vec<NodeId> {
    let listed = |node: AnsweringNode<'a>| node.status.peers.iter().map(|peer| peer.id).chain([node.status.id]);
    nodes.into_iter().flat_map(listed).collect::<BTreeSet<_>>().into_iter().collect()
}
