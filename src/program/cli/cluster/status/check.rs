//! `raftkv status --check`: whether all nodes are well. This file asks the nodes, and [`Answers`] has the verdict.

use std::time::Instant;

use raftkv_api::health::ProblemReport;
use raftkv_api::{ErrorCode, MemberList, Status, StoredData};
use raftkv_base::{LogIndex, NodeId, counted};
use raftkv_client::{Client, ClusterStatus, Deadline, Error, Leading};
use raftkv_health::check::{Answers, AskedNode, CheckFault, StorageAnswer};
use serde_json::{Value, json};

use super::{CATCH_UP, LOOK_AGAIN, login_refusal, members, storage, verdict};
use crate::Exit;
use crate::arguments::client::ServerArgs;
use crate::output::{emit, emit_json, print_error};

/// How long the command asks while a node is not well.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// Only nodes that lack the last entries get some time.
    CatchUp,
    UntilTimeout,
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
fn await_catch_up(client: &mut Client, timeout_at: Instant) -> (Round, Vec<CheckFault>) {
    let until = timeout_at.min(Instant::now() + CATCH_UP);
    let mut goal = None;
    loop {
        let round = Round::ask(client);
        let faults = round.faults(*goal.get_or_insert(round.commit()));
        if faults.is_empty() || faults.iter().any(|fault| !fault.is_awaited()) || Instant::now() >= until {
            return (round, faults);
        }
        Deadline::until(until).pause(LOOK_AGAIN);
    }
}

fn print(round: &Round, faults: &[CheckFault], server: &ServerArgs) -> Exit {
    if server.answers.json {
        let reason = |CheckFault { node, problem }: &CheckFault| {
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
    for CheckFault { node, problem } in faults {
        print_error(&node.map_or(problem.message.clone(), |node| format!("node {node}: {}", problem.message)));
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

    /// Each node must have applied the log up to `goal`.
    fn faults(&self, goal: LogIndex) -> Vec<CheckFault> {
        let nodes = self.cluster_status.nodes.iter().zip(&self.storage).map(|(seen, storage)| AskedNode {
            id: seen.id,
            address: &seen.address,
            status: seen.status.as_ref().map_err(Error::why),
            storage: match storage {
                Some(Ok(stored)) => StorageAnswer::Report(stored),
                Some(Err(error)) if error.is(ErrorCode::PermissionDenied) => StorageAnswer::Denied,
                Some(Err(error)) => StorageAnswer::Failed(error.why()),
                None => StorageAnswer::Unavailable,
            },
        });
        let leader = self.leading.as_ref().map(|leading| leading.id);
        Answers { nodes: nodes.collect(), leader, members: self.members.as_ref() }.faults(goal)
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::health::HealthReport;
    use raftkv_api::{CapacityLimit, MemberRole, MemberStatus};
    use raftkv_base::Role;
    use raftkv_client::Seen;
    use raftkv_health::Problem;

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
        assert_eq!(fault.is_awaited(), part.contains("not applied"));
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
        let mut stored = StoredData::default();
        stored.disk_free = Some(4096);
        assert_only_fault(|round| round.storage[1] = Some(Ok(stored)), Some(2), "less than 16 MiB free");
    }

    #[test]
    fn a_new_node_that_reads_the_entries_of_its_predecessor_is_only_awaited() {
        let mut round = well();
        second(&mut round).role = Role::Uncounted;
        let mut stored = StoredData::default();
        stored.health = Some(HealthReport { node: id(2), problems: vec![Problem::Unlisted.report()] });
        round.storage[1] = Some(Ok(stored));
        let faults = round.faults(LogIndex(11));
        assert!(matches!(&faults[..], [fault] if fault.is_awaited()), "{faults:?}");
    }

    #[test]
    fn the_leader_s_reason_for_a_blocked_join_is_shown_beside_the_node_s_own_problems() {
        let mut round = well();
        second(&mut round).problems.push("it belongs to no cluster yet".into());
        let member = &mut round.members.as_mut().unwrap().members[1];
        (member.problem, member.problem_code) = ("its version is too old".into(), "join_blocked".into());
        let messages = Vec::from_iter(round.faults(LogIndex(11)).into_iter().map(|fault| fault.problem.message));
        assert_eq!(messages, ["it belongs to no cluster yet", "its version is too old"]);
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
