//! Whether the cluster goes on without a node, for `raftkv status --safe-to-stop`.

use raftkv_api::{MemberList, MemberRole, MemberStatus, Status, StoredData};
use raftkv_base::{LogIndex, NodeId, counted, words};

use crate::reports::disk_free_report;
use crate::{Consequence, ProblemKind, reports_of};

/// The answer, and its reason.
#[derive(Debug, PartialEq, Eq)]
pub enum StopSafety {
    Safe(String),
    Unsafe(String),
    /// Members work, but lack entries or links that they may get soon.
    NotYet(String),
    NoMember(String),
    /// Stopping is unsafe, and no wait will change that.
    NeverSafe(String),
}

/// Whether a majority of the voters is intact and connected without node `id`, and has the log up to `goal`.
/// The `statuses` of the members show their links. An unknown link counts as working.
pub fn assess(list: &MemberList, statuses: &[Status], id: NodeId, goal: LogIndex) -> StopSafety {
    let Some(member) = list.members.iter().find(|member| member.id == id) else {
        let ids: Vec<String> = list.members.iter().map(|member| member.id.to_string()).collect();
        return StopSafety::NoMember(format!("node {id} is no member; the members are nodes {}", ids.join(", ")));
    };
    let votes = |member: &MemberStatus| matches!(member.role, MemberRole::Voter | MemberRole::Leaving);
    if !votes(member) {
        return StopSafety::Safe(format!("node {id} can be stopped: it has no vote"));
    }
    if list.is_changing {
        return StopSafety::NotYet(format!("keep node {id} running: a change of the members is not complete yet"));
    }
    let voters = list.members.iter().filter(|member| votes(member));
    let (count, others) = (voters.clone().count(), voters.filter(|member| member.id != id));
    let needed = count / 2 + 1;
    if count - 1 < needed {
        let voters = counted(count as u64, "voter", "voters");
        let why = format!("keep node {id} running: the cluster has {voters}, and can write only with {needed}");
        let gets_voter = list.members.iter().any(may_add_a_vote);
        return if gets_voter { StopSafety::Unsafe(why) } else { StopSafety::NeverSafe(why) };
    }
    let (intact, broken): (Vec<_>, Vec<_>) = others.partition(|member| member.problem.is_empty());
    let (ready, late): (Vec<_>, Vec<_>) = intact.into_iter().partition(|member| member.matched >= goal);
    if ready.len() >= needed {
        return assess_links(&Vec::from_iter(ready.iter().map(|member| member.id)), needed, statuses, id);
    }
    let lacks = |member: &&MemberStatus| {
        if member.matched == LogIndex::ZERO {
            return format!("node {} has acknowledged no log entry to this leader yet", member.id);
        }
        let entries = counted(goal.0 - member.matched.0, "log entry", "log entries");
        format!("node {} still lacks {entries}", member.id)
    };
    let reasons = broken.iter().map(|member| format!("node {}: {}", member.id, member.problem));
    let reasons: Vec<String> = reasons.chain(late.iter().map(lacks)).collect();
    let why = format!("keep node {id} running: {}", reasons.join("; "));
    if ready.len() + late.len() >= needed {
        StopSafety::NotYet(why)
    } else if is_shutting_down(list) {
        StopSafety::NeverSafe(format!("{why}; all voters that run wait to stop, so the wait can't save the quorum"))
    } else {
        StopSafety::Unsafe(why)
    }
}

/// The next leader needs links in both directions to a quorum of the `remaining` voters. Its followers need none to each other.
fn assess_links(remaining: &[NodeId], needed: usize, statuses: &[Status], id: NodeId) -> StopSafety {
    let link = |one, other| reported_link(statuses, one, other).min(reported_link(statuses, other, one));
    let has_quorum = |least: LinkReport| {
        let reached = |candidate| remaining.iter().filter(|voter| link(candidate, **voter) >= least).count();
        remaining.iter().any(|candidate| reached(*candidate) >= needed)
    };
    if !has_quorum(LinkReport::Unknown) {
        let pairs = remaining.iter().flat_map(|one| remaining.iter().map(move |other| (*one, *other)));
        let broken = pairs.filter(|(one, other)| one < other && link(*one, *other) == LinkReport::Down);
        let broken = Vec::from_iter(broken.map(|(one, other)| format!("{one} and {other}"))).join(", ");
        // A node that has just restarted may reach the leader a moment before it reaches the others.
        return StopSafety::NotYet(format!(
            "keep node {id} running: without it, no voter reaches a quorum; check the network between nodes {broken}, which \
             have no connection"
        ));
    }
    let ids = Vec::from_iter(remaining.iter().map(NodeId::to_string)).join(" and ");
    let why = format!("node {id} can be stopped: nodes {ids} go on with all data");
    if has_quorum(LinkReport::Up) {
        return StopSafety::Safe(why);
    }
    let has_unknown_link =
        |from: &NodeId| remaining.iter().any(|to| reported_link(statuses, *from, *to) == LinkReport::Unknown);
    let unknown = words::nodes(&Vec::from_iter(remaining.iter().copied().filter(has_unknown_link))).unwrap_or_default();
    StopSafety::Safe(format!(
        "{why}; the links of {unknown} are unknown, so check that the remaining voters reach each other"
    ))
}

/// The state of a link, from the worst to the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LinkReport {
    Down,
    Unknown,
    Up,
}

fn reported_link(statuses: &[Status], from: NodeId, to: NodeId) -> LinkReport {
    if from == to {
        return LinkReport::Up;
    }
    let mut peers = statuses.iter().filter(|status| status.id == from).flat_map(|status| &status.peers);
    match peers.find(|peer| peer.id == to) {
        Some(peer) if peer.down_because.is_empty() => LinkReport::Up,
        Some(_) => LinkReport::Down,
        None => LinkReport::Unknown,
    }
}

/// Adds a stall or a full disk from a member's own answers to the leader's list. A leader can't see that a follower applies nothing.
/// It learns of a full disk only when the follower's log has used up its prepared space.
pub fn add_own_problem(list: &mut MemberList, status: &Status, stored: Option<&StoredData>) {
    let is_stall = |code: &str| ProblemKind::from_code(code).is_some_and(|kind| kind.has(Consequence::NoProgress));
    let stall = reports_of(status, None).into_iter().find(|report| is_stall(&report.code));
    if let Some(problem) = stall.or_else(|| disk_free_report(stored))
        && let Some(member) = list.members.iter_mut().find(|member| member.id == status.id)
    {
        member.problem = problem.message;
        member.problem_code = problem.code;
    }
}

/// An operator who follows etcd's runbooks promotes a learner by hand.
fn may_add_a_vote(member: &MemberStatus) -> bool {
    match member.role {
        MemberRole::Joining => member.replaces.is_none(),
        MemberRole::Learner => member.problem.is_empty(),
        _ => false,
    }
}

/// Whether somebody stops the whole cluster, as the deletion of a namespace does. If a missing voter returned, all waiting voters would
/// stop at once, and the quorum would be lost too.
fn is_shutting_down(list: &MemberList) -> bool {
    let is_down = |member: &MemberStatus| {
        ProblemKind::from_code(&member.problem_code)
            .is_some_and(|kind| matches!(kind, ProblemKind::MemberDown | ProblemKind::MemberSilent))
    };
    list.members
        .iter()
        .filter(|member| member.role == MemberRole::Voter)
        .all(|voter| voter.waits_to_stop || is_down(voter))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    /// Voters with these last log entries.
    fn list(matched: &[u64]) -> MemberList {
        let member = |(position, matched): (usize, &u64)| {
            let id = node(position as u32 + 1);
            let mut member = MemberStatus::new(id, format!("h:{id}").into(), MemberRole::Voter);
            member.matched = LogIndex(*matched);
            member
        };
        let mut list = MemberList::default();
        (list.members, list.commit) = (matched.iter().enumerate().map(member).collect(), LogIndex(9));
        list
    }

    fn judged(list: &MemberList, id: u32) -> StopSafety {
        assess(list, &[], node(id), LogIndex(9))
    }

    #[test]
    fn a_node_can_be_stopped_if_the_others_are_an_intact_majority() {
        let safe = "node 2 can be stopped: nodes 1 and 3 go on with all data; the links of nodes 1 and 3 are unknown, \
                    so check that the remaining voters reach each other";
        assert_eq!(judged(&list(&[9, 4, 9]), 2), StopSafety::Safe(safe.to_string()));
        let late = "keep node 2 running: node 3 still lacks 5 log entries";
        assert_eq!(judged(&list(&[9, 9, 4]), 2), StopSafety::NotYet(late.to_string()));
        let unheard = "keep node 2 running: node 3 has acknowledged no log entry to this leader yet";
        assert_eq!(judged(&list(&[9, 9, 0]), 2), StopSafety::NotYet(unheard.to_string()));
        let mut one_is_down = list(&[9, 9, 9]);
        one_is_down.members[2].problem = "connection refused".to_string();
        let down = "keep node 2 running: node 3: connection refused";
        assert_eq!(judged(&one_is_down, 2), StopSafety::Unsafe(down.to_string()));
        assert!(matches!(judged(&one_is_down, 3), StopSafety::Safe(_)), "the cluster goes on without it already");
    }

    #[test]
    fn a_wait_for_a_missing_voter_ends_only_if_all_other_voters_wait_too() {
        let mut list = list(&[9, 9, 9]);
        list.members[2].problem = "connection refused".to_string();
        list.members[2].problem_code = ProblemKind::MemberDown.row().code.to_string();
        list.members[0].waits_to_stop = true;
        assert!(matches!(judged(&list, 1), StopSafety::Unsafe(_)));
        list.members[1].waits_to_stop = true;
        assert!(matches!(judged(&list, 1), StopSafety::NeverSafe(_)));
        list.members[2].problem_code = ProblemKind::DiskFull.row().code.to_string();
        assert!(matches!(judged(&list, 1), StopSafety::Unsafe(_)), "node 3 runs, and is not being stopped");
    }

    #[test]
    fn small_clusters_need_all_nodes_and_learners_are_never_needed() {
        let two = "keep node 1 running: the cluster has 2 voters, and can write only with 2";
        assert_eq!(judged(&list(&[9, 9]), 1), StopSafety::NeverSafe(two.to_string()));
        assert!(matches!(judged(&list(&[9]), 1), StopSafety::NeverSafe(_)));
        let mut growing = list(&[9, 9, 0]);
        growing.members[2].role = MemberRole::Joining;
        assert_eq!(judged(&growing, 1), StopSafety::Unsafe(two.to_string()));
        let mut with_learner = list(&[9, 9]);
        with_learner.members[1].role = MemberRole::Learner;
        assert_eq!(judged(&with_learner, 2), StopSafety::Safe("node 2 can be stopped: it has no vote".to_string()));
        let no_member = "node 7 is no member; the members are nodes 1, 2";
        assert_eq!(judged(&list(&[9, 9]), 7), StopSafety::NoMember(no_member.to_string()));
        let mut changing = list(&[9, 9, 9]);
        changing.is_changing = true;
        assert!(matches!(judged(&changing, 1), StopSafety::NotYet(_)));
    }
}
