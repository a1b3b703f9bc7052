//! Whether all nodes are well, for `raftkv status --check`. It needs only answers that every released version gives.

use std::collections::{BTreeMap, BTreeSet};

use raftkv_api::health::ProblemReport;
use raftkv_api::{MemberList, Status, StoredData};
use raftkv_base::{LogIndex, NodeId, Role};

use crate::reports::disk_free_report;
use crate::{Consequence, Problem, ProblemKind, reports_of};

/// The answers to one round of questions.
pub struct Answers<'a> {
    pub nodes: Vec<AskedNode<'a>>,
    pub leader: Option<NodeId>,
    /// `None`: there is no leader, or its version can't list the members.
    pub members: Option<&'a MemberList>,
}

pub struct AskedNode<'a> {
    /// If the node has not answered, its peers may have named the id.
    pub id: Option<NodeId>,
    pub address: &'a str,
    /// The error says why the node has not answered.
    pub status: Result<&'a Status, String>,
    pub storage: StorageAnswer<'a>,
}

/// The storage report has the codes of a node's problems.
pub enum StorageAnswer<'a> {
    Report(&'a StoredData),
    /// The node was not asked, or its version has no such report.
    Unavailable,
    /// The user lacks the role monitor. The status then has an empty list of problems too.
    Denied,
    Failed(String),
}

impl StorageAnswer<'_> {
    fn report(&self) -> Option<&StoredData> {
        if let StorageAnswer::Report(stored) = self { Some(stored) } else { None }
    }
}

/// One reason why the cluster is not well.
#[derive(Debug, PartialEq, Eq)]
pub struct CheckFault {
    /// `None`: the fault concerns no single node, or the node's id is unknown.
    pub node: Option<NodeId>,
    pub problem: ProblemReport,
}

impl CheckFault {
    fn new(node: Option<NodeId>, problem: &Problem) -> CheckFault {
        CheckFault { node, problem: problem.report() }
    }

    /// Whether the fault usually ends within a moment.
    pub fn is_awaited(&self) -> bool {
        is_awaited(&self.problem)
    }
}

impl Answers<'_> {
    pub(crate) fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.nodes.iter().filter_map(|node| node.status.as_ref().ok().copied())
    }

    /// The status of each node that has answered, with its storage report.
    pub(crate) fn reports(&self) -> impl Iterator<Item = (&Status, Option<&StoredData>)> {
        self.nodes.iter().filter_map(|node| Some((*node.status.as_ref().ok()?, node.storage.report())))
    }

    pub(crate) fn lacks_monitor_role(&self) -> bool {
        self.nodes.iter().any(|node| matches!(node.storage, StorageAnswer::Denied))
    }

    fn member_ids(&self) -> BTreeSet<NodeId> {
        match self.members {
            Some(list) => list.members.iter().map(|member| member.id).collect(),
            None => {
                self.statuses().flat_map(|status| status.peers.iter().map(|peer| peer.id).chain([status.id])).collect()
            }
        }
    }

    /// Each node must have applied the log up to `goal`.
    pub fn faults(&self, goal: LogIndex) -> Vec<CheckFault> {
        if self.statuses().next().is_none() {
            return self.nodes.iter().map(|node| CheckFault::new(node.id, &unreachable(Some(node)))).collect();
        }
        let of_cluster = [
            mixed_clusters(self.statuses()),
            self.leader.is_none().then_some(Problem::NoLeader),
            self.lacks_monitor_role().then_some(Problem::Unchecked),
        ];
        let mut faults = Vec::from_iter(of_cluster.iter().flatten().map(|problem| CheckFault::new(None, problem)));
        // An address without an answer counts only if a member has it. `--server` may still name a removed node.
        for id in self.member_ids().into_iter().filter(|id| self.statuses().all(|status| status.id != *id)) {
            let node = self.nodes.iter().find(|node| node.id == Some(id));
            faults.push(CheckFault::new(Some(id), &unreachable(node)));
        }
        for node in &self.nodes {
            let Ok(status) = node.status else { continue };
            let problems = self.problems_of(status, &node.storage, goal);
            faults.extend(problems.into_iter().map(|problem| CheckFault { node: Some(status.id), problem }));
        }
        faults
    }

    /// The problems that a node reports, and those that the answers of the others show.
    fn problems_of(&self, status: &Status, storage: &StorageAnswer<'_>, goal: LogIndex) -> Vec<ProblemReport> {
        let stored = storage.report();
        let mut problems = reports_of(status, stored);
        problems.retain(|problem| !problem.is_notice());
        let mut found = broken_links(status, |id| self.statuses().any(|other| other.id == id));
        match (self.leader, &status.leader) {
            (Some(_), None) => found.push(Problem::KnowsNoLeader),
            (Some(leader), Some(known)) if known.id != leader => {
                found.push(Problem::FollowsOtherLeader { known: known.id, leader });
            }
            _ => {}
        }
        if !self.member_ids().contains(&status.id) {
            found.push(Problem::NoMember);
        }
        if let StorageAnswer::Failed(why) = storage
            && !self.lacks_monitor_role()
        {
            found.push(Problem::NoStorageReport(why.clone()));
        }
        problems.extend(found.iter().map(Problem::report));
        let listed = self.listed_problem(status.id);
        if problems.iter().all(is_awaited) {
            // These signs mostly repeat a lasting problem that the node has named itself.
            let sign = listed.or_else(|| disk_free_report(stored)).or_else(|| further_sign(status, &problems, goal));
            problems.extend(sign);
        } else {
            // Only the leader knows why it sends a new member no data.
            problems.extend(listed.filter(|listed| is_of_kind(listed, ProblemKind::JoinBlocked)));
        }
        problems
    }

    /// The problem that the leader names in its list of members.
    fn listed_problem(&self, id: NodeId) -> Option<ProblemReport> {
        let member = self.members?.members.iter().find(|member| member.id == id && !member.problem.is_empty())?;
        let kind = ProblemKind::from_code(&member.problem_code).unwrap_or(ProblemKind::Unclassified);
        Some(kind.report(member.problem.clone()))
    }
}

fn further_sign(status: &Status, problems: &[ProblemReport], goal: LogIndex) -> Option<ProblemReport> {
    // A new node does not count while it reads old entries, which may name an earlier directory of its id.
    let is_new = problems.iter().any(|problem| is_of_kind(problem, ProblemKind::Unlisted));
    if status.role == Role::Uncounted && !is_new {
        Some(Problem::MemberUncounted.report())
    } else {
        (status.applied < goal).then(|| Problem::Lagging { entries: goal.0 - status.applied.0 }.report())
    }
}

fn is_of_kind(problem: &ProblemReport, kind: ProblemKind) -> bool {
    ProblemKind::from_code(&problem.code) == Some(kind)
}

/// After a recovery, an old node may run beside the new cluster, and take a part of its clients.
pub fn mixed_clusters<'a>(statuses: impl Iterator<Item = &'a Status>) -> Option<Problem> {
    let mut clusters: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
    // A node that belongs to no cluster yet may join this one.
    for status in statuses.filter(|status| status.cluster_name_and_id().1.is_some()) {
        clusters.entry(status.cluster.clone()).or_default().push(status.id);
    }
    (clusters.len() > 1).then(|| Problem::MixedClusters(clusters.into_iter().collect()))
}

/// The node's missing links to nodes that run. An unreachable node has a fault of its own.
pub fn broken_links(status: &Status, has_answered: impl Fn(NodeId) -> bool) -> Vec<Problem> {
    let broken = status.peers.iter().filter(|peer| !peer.down_because.is_empty() && has_answered(peer.id));
    broken.map(|peer| Problem::MemberDown { member: peer.id, why: peer.down_because.clone() }).collect()
}

fn is_awaited(problem: &ProblemReport) -> bool {
    ProblemKind::from_code(&problem.code).is_some_and(|kind| kind.has(Consequence::AwaitedByCheck))
}

fn unreachable(node: Option<&AskedNode<'_>>) -> Problem {
    Problem::Unreachable(node.and_then(|node| Some((node.address.to_string(), node.status.clone().err()?))))
}
