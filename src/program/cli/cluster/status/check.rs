//! `raftkv status --check`: whether all nodes are well. It needs only requests that every released version knows.

use std::collections::BTreeSet;
use std::time::Instant;

use raftkv_api::health::ProblemReport;
use raftkv_api::{ErrorCode, MemberList, Status, StoredData};
use raftkv_base::{LogIndex, NodeId, Role, counted};
use raftkv_client::{Client, ClusterStatus, Deadline, Error, Leading, Seen};
use raftkv_health::{Consequence, Problem, ProblemKind, reports_of};
use serde_json::{Value, json};

use super::{CATCH_UP, LOOK_AGAIN, broken_links, login_refusal, members, mixed_clusters, storage, verdict};
use crate::arguments::client::ServerArgs;
use crate::output::{complain, emit, emit_json};
use crate::{Exit, output};

/// How long the command asks while a node is not well.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// Only nodes that lack the last entries get some time.
    CatchUp,
    UntilTimeout,
}

/// One reason why the cluster is not well.
#[derive(Debug, PartialEq, Eq)]
struct Fault {
    /// `None`: the fault concerns no single node, or the node's id is unknown.
    node: Option<NodeId>,
    problem: ProblemReport,
}

impl Fault {
    fn new(node: Option<NodeId>, problem: &Problem) -> Fault {
        Fault { node, problem: problem.report() }
    }
}

/// One round of questions to all nodes.
struct Round {
    cluster_status: ClusterStatus,
    /// The storage report of each node, which has the codes of its problems.
    storage: Vec<Option<Result<StoredData, Error>>>,
    leading: Option<Leading>,
    /// `None`: there is no leader, or its version can't list the members.
    members: Option<MemberList>,
}

pub fn run(server: &ServerArgs, patience: Patience) -> Exit {
    let mut client = server.client();
    let until = Instant::now() + client.settings().timeout;
    let (round, faults) = loop {
        let (round, faults) = await_catch_up(&mut client, until);
        let is_denied = login_refusal(&round.cluster_status).is_some() || round.lacks_monitor_role();
        if faults.is_empty() || is_denied || patience == Patience::CatchUp || Instant::now() >= until {
            break (round, faults);
        }
        Deadline::until(until).pause(LOOK_AGAIN);
    };
    let printed = print(&round, &faults, server);
    if round.statuses().next().is_none() {
        return printed.max(verdict(&round.cluster_status, None));
    }
    printed.max(if faults.is_empty() { Exit::Done } else { Exit::Refused })
}

/// Asks again while nodes only lag. The goal stays the first round's commit index, because under load no node ever has the latest entry.
fn await_catch_up(client: &mut Client, timeout_at: Instant) -> (Round, Vec<Fault>) {
    let until = timeout_at.min(Instant::now() + CATCH_UP);
    let mut goal = None;
    loop {
        let round = Round::ask(client);
        let faults = round.faults(*goal.get_or_insert(round.commit()));
        if faults.is_empty() || faults.iter().any(|fault| !is_awaited(&fault.problem)) || Instant::now() >= until {
            return (round, faults);
        }
        Deadline::until(until).pause(LOOK_AGAIN);
    }
}

fn print(round: &Round, faults: &[Fault], server: &ServerArgs) -> Exit {
    if server.answers.json {
        let reason = |Fault { node, problem }: &Fault| {
            let ProblemReport { code, message, next_step, .. } = problem;
            json!({ "node": node.map(NodeId::get), "code": code, "reason": message, "next_step": next_step })
        };
        return emit_json(
            &json!({ "well": faults.is_empty(), "reasons": faults.iter().map(reason).collect::<Value>() }),
        );
    }
    if faults.is_empty() {
        return emit(format!("{} well\n", counted(round.statuses().count() as u64, "node is", "nodes are")).as_bytes());
    }
    for Fault { node, problem } in faults {
        complain(&node.map_or(problem.message.clone(), |node| format!("node {node}: {}", problem.message)));
    }
    Exit::Done
}

impl Round {
    fn ask(client: &mut Client) -> Round {
        let cluster_status = client.cluster_status();
        let leading = client.leading(&cluster_status);
        let storage = storage::ask_each(client, &cluster_status);
        Round { members: members(client, leading.as_ref()), cluster_status, storage, leading }
    }

    /// A node shows a user without that role an empty list of problems, and refuses the request for its storage.
    fn lacks_monitor_role(&self) -> bool {
        self.storage
            .iter()
            .flatten()
            .any(|answer| answer.as_ref().is_err_and(|error| error.is(ErrorCode::PermissionDenied)))
    }

    fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.cluster_status.nodes.iter().filter_map(|seen| seen.status.as_ref().ok())
    }

    fn commit(&self) -> LogIndex {
        self.statuses().map(|status| status.commit).max().unwrap_or_default()
    }

    fn member_ids(&self) -> BTreeSet<NodeId> {
        match &self.members {
            Some(list) => list.members.iter().map(|member| member.id).collect(),
            None => {
                self.statuses().flat_map(|status| status.peers.iter().map(|peer| peer.id).chain([status.id])).collect()
            }
        }
    }

    /// Each node must have applied the log up to `goal`.
    fn faults(&self, goal: LogIndex) -> Vec<Fault> {
        if self.statuses().next().is_none() {
            return self
                .cluster_status
                .nodes
                .iter()
                .map(|seen| Fault::new(seen.id, &unreachable(Some(seen))))
                .collect();
        }
        let of_cluster = [
            mixed_clusters(&self.cluster_status),
            self.leading.is_none().then_some(Problem::NoLeader),
            self.lacks_monitor_role().then_some(Problem::Unchecked),
        ];
        let mut faults = Vec::from_iter(of_cluster.iter().flatten().map(|problem| Fault::new(None, problem)));
        // An address without an answer counts only if a member has it. `--server` may still name a removed node.
        for id in self.member_ids().into_iter().filter(|id| self.statuses().all(|status| status.id != *id)) {
            let seen = self.cluster_status.nodes.iter().find(|seen| seen.id == Some(id));
            faults.push(Fault::new(Some(id), &unreachable(seen)));
        }
        for (seen, storage) in self.cluster_status.nodes.iter().zip(&self.storage) {
            let (Ok(status), Some(storage)) = (&seen.status, storage) else { continue };
            let problems = self.problems_of(status, storage, goal);
            faults.extend(problems.into_iter().map(|problem| Fault { node: Some(status.id), problem }));
        }
        faults
    }

    /// The problems that a node reports, and those that the answers of the others show.
    fn problems_of(&self, status: &Status, storage: &Result<StoredData, Error>, goal: LogIndex) -> Vec<ProblemReport> {
        let mut problems = reports_of(status, storage.as_ref().ok());
        problems.retain(|problem| !problem.is_notice());
        let mut found = broken_links(status, &self.cluster_status);
        match (&self.leading, &status.leader) {
            (Some(_), None) => found.push(Problem::KnowsNoLeader),
            (Some(leading), Some(known)) if known.id != leading.id => {
                found.push(Problem::FollowsOtherLeader { known: known.id, leader: leading.id });
            }
            _ => {}
        }
        if !self.member_ids().contains(&status.id) {
            found.push(Problem::NoMember);
        }
        if let Err(error) = storage
            && !output::is_from_older_node(error)
            && !self.lacks_monitor_role()
        {
            found.push(Problem::NoStorageReport(error.why()));
        }
        problems.extend(found.iter().map(Problem::report));
        // The remaining signs mostly repeat a lasting problem that the node has named itself.
        if problems.iter().all(is_awaited) {
            problems.extend(self.further_sign(status, goal));
        }
        problems
    }

    fn further_sign(&self, status: &Status, goal: LogIndex) -> Option<ProblemReport> {
        let listed = self.members.iter().flat_map(|list| &list.members).find(|member| member.id == status.id);
        if let Some(member) = listed.filter(|member| !member.problem.is_empty()) {
            let kind = ProblemKind::of_code(&member.problem_code).unwrap_or(ProblemKind::Unclassified);
            Some(kind.report(member.problem.clone()))
        } else if status.role == Role::Uncounted {
            Some(Problem::MemberUncounted.report())
        } else {
            (status.applied < goal).then(|| Problem::Lagging { entries: goal.0 - status.applied.0 }.report())
        }
    }
}

/// Whether the problem usually ends within a moment.
fn is_awaited(problem: &ProblemReport) -> bool {
    ProblemKind::of_code(&problem.code).is_some_and(|kind| kind.has(Consequence::AwaitedByCheck))
}

fn unreachable(seen: Option<&Seen>) -> Problem {
    Problem::Unreachable(seen.and_then(|seen| Some((seen.address.clone(), seen.status.as_ref().err()?.why()))))
}

#[cfg(test)]
mod tests {
    use raftkv_api::{CapacityLimit, MemberRole, MemberStatus};

    use super::*;
    use crate::cluster::status::tests::{id, node, silent};

    /// Three members that are well, and have applied entry 11.
    fn well() -> Round {
        let mut nodes = vec![node(1, Role::Leader, 4), node(2, Role::Follower, 4), node(3, Role::Follower, 4)];
        nodes.iter_mut().for_each(|seen| seen.status.as_mut().unwrap().peers[0].down_because.clear());
        let address = nodes[0].address.clone();
        let cluster_status = ClusterStatus { nodes };
        let leading = Client::new(vec![address], Default::default()).leading(&cluster_status);
        let mut members = MemberList::default();
        members.members =
            (1..=3).map(|number| MemberStatus::new(id(number), "h:1".into(), MemberRole::Voter)).collect();
        Round { cluster_status, storage: vec![Some(Ok(StoredData::default())); 3], leading, members: Some(members) }
    }

    fn second(round: &mut Round) -> &mut Status {
        round.cluster_status.nodes[1].status.as_mut().unwrap()
    }

    #[track_caller]
    fn assert_only_fault(change: impl FnOnce(&mut Round), node: Option<u32>, part: &str) {
        let mut round = well();
        change(&mut round);
        let faults = round.faults(LogIndex(11));
        let [fault] = &faults[..] else { panic!("{faults:?}") };
        assert!(fault.node == node.map(id) && fault.problem.message.contains(part), "{fault:?}");
        assert_eq!(is_awaited(&fault.problem), part.contains("not applied"));
    }

    #[test]
    fn each_fault_of_one_node_fails_the_check() {
        assert_only_fault(|round| second(round).problems.push("its disk is full".into()), Some(2), "disk is full");
        assert_only_fault(|round| second(round).leader = None, Some(2), "knows no leader");
        assert_only_fault(|round| second(round).leader.as_mut().unwrap().id = id(3), Some(2), "but node 1 leads");
        assert_only_fault(|round| second(round).applied = LogIndex(4), Some(2), "not applied 7 committed");
        assert_only_fault(|round| second(round).role = Role::Uncounted, Some(2), "no majority");
        assert_only_fault(|round| second(round).peers[0].down_because = "reset".into(), Some(2), "node 3: reset");
        assert_only_fault(|round| round.members.as_mut().unwrap().members[1].problem = "old".into(), Some(2), "old");
        assert_only_fault(|round| round.members.as_mut().unwrap().members.truncate(2), Some(3), "no member");
        assert_only_fault(|round| round.leading = None, None, "no leader");
    }

    #[test]
    fn the_rate_limit_of_an_older_node_is_only_a_notice_but_its_overload_fails_the_check() {
        let refusals = |limit| Problem::Refusals { limit, total: 1, is_over: false }.to_string();
        let mut round = well();
        second(&mut round).problems.push(refusals(CapacityLimit::UserRate));
        assert_eq!(round.faults(LogIndex(11)), []);
        assert_only_fault(
            |round| second(round).problems.push(refusals(CapacityLimit::Queues)),
            Some(2),
            "queued requests",
        );
    }

    #[test]
    fn each_member_must_answer_even_if_the_leader_lists_no_members() {
        assert_only_fault(|round| round.cluster_status.nodes[2] = silent(3), Some(3), "connection refused");
        let older = |round: &mut Round| {
            round.members = None;
            round.cluster_status.nodes.truncate(2);
        };
        assert_only_fault(older, Some(3), "does not answer");
    }

    #[test]
    fn neither_the_address_of_a_former_member_nor_a_later_commit_fails_the_check() {
        let mut round = well();
        round.cluster_status.nodes.extend([silent(4), Seen { id: None, ..silent(5) }]);
        assert_eq!((round.commit(), round.faults(LogIndex(11))), (LogIndex(12), Vec::new()));
    }
}
