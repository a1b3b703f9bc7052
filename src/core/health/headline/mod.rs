//! The one line that says whether clients are served, for `raftkv status` and the live page.
//!
//! The line claims only what the answers prove. Nodes that have not answered may be a healthy majority behind a broken network. So
//! a line about an outage names the nodes that it speaks for, unless all members have answered.

use std::collections::BTreeSet;

use raftkv_api::{MemberRole, Status, StoredData};
use raftkv_base::{NodeId, Role, words};

use crate::check::{Answers, mixed_clusters};
use crate::{Consequence, ProblemKind, reports_of};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceState {
    /// No voter is known to be missing. The nodes may still have problems.
    Serving,
    /// Clients are served, but the cluster tolerates fewer failures than it should.
    Degraded,
    /// The cluster has a leader, but some kind of request fails.
    Limited,
    NotServing,
    Unknown,
}

impl ServiceState {
    /// The word in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            ServiceState::Serving => "serving",
            ServiceState::Degraded => "degraded",
            ServiceState::Limited => "limited",
            ServiceState::NotServing => "not_serving",
            ServiceState::Unknown => "unknown",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Headline {
    pub state: ServiceState,
    pub text: String,
}

impl Headline {
    fn new(state: ServiceState, text: impl Into<String>) -> Headline {
        Headline { state, text: text.into() }
    }

    /// `answers` may hold a single node. The leader's list of members then stands in for the other nodes.
    pub fn from_answers(answers: &Answers<'_>) -> Headline {
        use ServiceState::{NotServing, Unknown};
        let problems = OwnProblems::from_answers(answers);
        if answers.statuses().next().is_none() {
            return Headline::new(Unknown, "Unknown whether clients are served; no node has sent its status");
        }
        if mixed_clusters(answers.statuses()).is_some() {
            return Headline::new(
                Unknown,
                "Unknown whether clients are served; the nodes belong to different clusters",
            );
        }
        if problems.has(ProblemKind::EntryLost) || problems.has(ProblemKind::AllLogsIncomplete) {
            return Headline::new(NotServing, "Not serving; no node has an intact log");
        }
        let has_leader = answers.leader.is_some() || answers.members.is_some();
        let serves_nobody = [ProblemKind::WrongCluster, ProblemKind::TwoHistories, ProblemKind::AwaitsData];
        if !has_leader || answers.leader.is_some_and(|id| problems.of(id).any(|kind| serves_nobody.contains(&kind))) {
            return without_leader(answers, &problems);
        }
        with_leader(answers, &problems)
    }
}

/// The problems that each node reports about itself or the whole cluster.
struct OwnProblems(Vec<(NodeId, ProblemKind)>);

impl OwnProblems {
    fn from_answers(answers: &Answers<'_>) -> OwnProblems {
        let mut problems = Vec::new();
        for (status, stored) in answers.reports() {
            let own = reports_of(status, stored).into_iter().filter(|it| it.member.is_none() && !it.is_notice());
            problems.extend(own.filter_map(|report| Some((status.id, ProblemKind::from_code(&report.code)?))));
        }
        OwnProblems(problems)
    }

    fn of(&self, id: NodeId) -> impl Iterator<Item = ProblemKind> {
        self.0.iter().filter(move |(node, _)| *node == id).map(|(_, kind)| *kind)
    }

    fn has(&self, kind: ProblemKind) -> bool {
        self.0.iter().any(|(_, known)| *known == kind)
    }
}

/// What a voter contributes to a quorum, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum VoterState {
    Working,
    /// The leader names a problem whose kind this version does not know.
    Doubtful,
    /// The voter confirms reads, but acknowledges no new log entry.
    Stalled,
    /// As `Stalled`, because its disk is full.
    Full,
    Absent,
}

impl VoterState {
    fn from_problem(kind: ProblemKind) -> VoterState {
        match kind {
            ProblemKind::MemberDown | ProblemKind::MemberSilent | ProblemKind::Uncounted => VoterState::Absent,
            ProblemKind::DiskFull => VoterState::Full,
            ProblemKind::DiskStalled | ProblemKind::MemberStalled | ProblemKind::AwaitsData => VoterState::Stalled,
            _ => VoterState::Working,
        }
    }
}

/// The voters as the leader sees them. During a change, these are the new voters: each quorum needs a majority of them too.
/// Empty if the leader has sent neither its list of members nor its status.
fn voter_states(answers: &Answers<'_>, problems: &OwnProblems) -> Vec<VoterState> {
    let with_own = |id, state: VoterState| problems.of(id).map(VoterState::from_problem).fold(state, VoterState::max);
    if let Some(list) = answers.members {
        let voters = list.members.iter().filter(|member| member.role == MemberRole::Voter);
        let states = voters.map(|voter| match ProblemKind::from_code(&voter.problem_code) {
            Some(kind) => with_own(voter.id, VoterState::from_problem(kind)),
            None if voter.problem.is_empty() => with_own(voter.id, VoterState::Working),
            None => with_own(voter.id, VoterState::Doubtful),
        });
        return states.collect();
    }
    let Some((leader, stored)) = answers.reports().find(|(status, _)| status.role == Role::Leader) else {
        return Vec::new();
    };
    let is_absent = |id| leader.peers.iter().any(|it| it.id == id && (!it.down_because.is_empty() || !it.counted));
    // This leader has sent no list, so it may have lost its followers while the command waited for their answers.
    let is_silent = |id| answers.nodes.iter().any(|node| node.id == Some(id) && node.status.is_err());
    let state =
        |id| with_own(id, if is_absent(id) || is_silent(id) { VoterState::Absent } else { VoterState::Working });
    voters_known_to(leader, stored).into_iter().map(state).collect()
}

/// Without a storage report, the voters are unknown, so all peers count.
fn voters_known_to(status: &Status, stored: Option<&StoredData>) -> Vec<NodeId> {
    match stored.and_then(|stored| stored.quorum.as_ref()) {
        Some(facts) => facts.voters.clone(),
        None => status.peers.iter().map(|peer| peer.id).chain([status.id]).collect(),
    }
}

fn with_leader(answers: &Answers<'_>, problems: &OwnProblems) -> Headline {
    use ServiceState::{Limited, NotServing, Unknown};
    let voters = voter_states(answers, problems);
    let count_up_to = |worst: VoterState| voters.iter().filter(|state| **state <= worst).count();
    let lacks_quorum = |worst| !voters.is_empty() && count_up_to(worst) <= voters.len() / 2;
    if lacks_quorum(VoterState::Full) {
        let leader = answers.leader.map_or("the leader".to_string(), |id| format!("node {id}"));
        let (reached, all) = (count_up_to(VoterState::Full), voters.len());
        return Headline::new(
            NotServing,
            format!("Not serving at {leader}; it reaches only {reached} of {all} voters"),
        );
    }
    if problems.has(ProblemKind::TermAwaitsSpace) {
        return Headline::new(NotServing, "Not serving; the new leader waits for disk space");
    }
    if lacks_quorum(VoterState::Stalled) {
        return Headline::new(Limited, "Not serving writes; too few voters have disk space");
    }
    if lacks_quorum(VoterState::Doubtful) || is_leader_stalled(answers, problems) {
        return Headline::new(Limited, "Not serving writes; the log is stalled");
    }
    if problems.has(ProblemKind::NoSpace) {
        return Headline::new(Limited, "Serving reads and deletes; puts can fail for lack of space");
    }
    if problems.has(ProblemKind::AuthenticationPending) {
        return Headline::new(Limited, "Not serving all users; a node admits only root until authentication is on");
    }
    if lacks_quorum(VoterState::Working) || problems.has(ProblemKind::Unclassified) {
        return Headline::new(Unknown, "The cluster has a leader, but its problems may affect clients");
    }
    let (state, tolerance) = describe_tolerance(count_up_to(VoterState::Working), voters.len());
    if answers.lacks_monitor_role() {
        return Headline::new(state, format!("Serving reads; {tolerance} (checking writes needs the role monitor)"));
    }
    Headline::new(state, format!("Serving; {tolerance}"))
}

fn is_leader_stalled(answers: &Answers<'_>, problems: &OwnProblems) -> bool {
    let Some(leader) = answers.leader else { return false };
    let listed = answers.members.iter().flat_map(|list| &list.members).filter(|member| member.id == leader);
    let listed = listed.filter_map(|member| ProblemKind::from_code(&member.problem_code));
    listed.chain(problems.of(leader)).any(|kind| kind == ProblemKind::LogStalled)
}

/// The line promises no number of tolerated failures, because the leader does not see each problem of a follower.
fn describe_tolerance(working: usize, voters: usize) -> (ServiceState, String) {
    let state = if working == voters { ServiceState::Serving } else { ServiceState::Degraded };
    let text = match (voters, working - voters / 2) {
        (0, _) => "the cluster has a leader".to_string(),
        (1, _) => "the cluster stops if its only voter fails".to_string(),
        (2, _) => "the cluster stops if either of its 2 voters fails".to_string(),
        _ if working == voters => format!("all {voters} voters are up"),
        (_, 1) => "one more failure stops the cluster".to_string(),
        (_, failures) => format!("{working} of {voters} voters work, and {failures} more failures stop the cluster"),
    };
    (state, text)
}

fn without_leader(answers: &Answers<'_>, problems: &OwnProblems) -> Headline {
    let answering = Vec::from_iter(answers.statuses().map(|status| status.id));
    let peers = || answers.statuses().flat_map(|status| &status.peers);
    // A node that belongs to no cluster, or to the wrong one, does not know the members of the real cluster.
    let is_member = |id: &NodeId| !problems.of(*id).any(|kind| kind.has(Consequence::Unready));
    if answering.iter().any(is_member) && peers().all(|peer| answering.contains(&peer.id)) {
        return Headline::new(ServiceState::NotServing, "Not serving; the cluster has no leader");
    }
    let voters = BTreeSet::from_iter(answers.reports().flat_map(|(status, stored)| voters_known_to(status, stored)));
    let is_reached =
        |id: &&NodeId| answering.contains(id) || peers().any(|it| it.id == **id && it.down_because.is_empty());
    let reached = voters.iter().filter(is_reached).count();
    let subject = if answering.len() == 1 { "it reaches" } else { "they reach" };
    let object = if reached > 0 && reached <= voters.len() / 2 {
        format!("only {reached} of {} voters", voters.len())
    } else {
        "no leader".to_string()
    };
    let nodes = words::nodes(&answering).unwrap_or_default();
    Headline::new(ServiceState::NotServing, format!("Not serving at {nodes}; {subject} {object}"))
}

#[cfg(test)]
mod tests;
