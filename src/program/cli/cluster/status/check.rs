//! `raftkv status --check`: whether all nodes are well. It needs only requests that every released version knows.

use std::collections::BTreeSet;
use std::time::Instant;

use raftkv_api::{ErrorCode, MemberList, Status};
use raftkv_base::{LogIndex, NodeId, Role, counted};
use raftkv_client::{Client, ClusterStatus, Deadline, Error, Leading, Seen};
use serde_json::{Value, json};

use super::{CATCH_UP, LOOK_AGAIN, broken_links, login_refusal, members, mixed_clusters, verdict};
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
    reason: String,
    /// The node works, and only lacks entries that it may get soon.
    is_lag: bool,
}

impl Fault {
    fn new(node: Option<NodeId>, reason: String) -> Fault {
        Fault { node, reason, is_lag: false }
    }

    fn of_storage_error(node: Option<NodeId>, error: &Error) -> Fault {
        if error.is(ErrorCode::PermissionDenied) {
            Fault::new(
                None,
                "the problems of the nodes can't be checked, because that needs the role monitor".to_string(),
            )
        } else {
            Fault::new(node, format!("it does not report its storage: {}", error.why()))
        }
    }
}

/// One round of questions to all nodes.
struct Round {
    cluster_status: ClusterStatus,
    leading: Option<Leading>,
    /// `None`: there is no leader, or its version can't list the members.
    members: Option<MemberList>,
}

pub fn run(server: &ServerArgs, patience: Patience) -> Exit {
    let mut client = server.client();
    let until = Instant::now() + client.settings().timeout;
    let (round, faults) = loop {
        let (round, mut faults) = await_catch_up(&mut client, until);
        let mut is_denied = login_refusal(&round.cluster_status).is_some();
        if faults.is_empty()
            && let Some((node, error)) = storage_error(&client, &round)
        {
            is_denied = error.is(ErrorCode::PermissionDenied);
            faults.push(Fault::of_storage_error(node, &error));
        }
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
        if faults.is_empty() || faults.iter().any(|fault| !fault.is_lag) || Instant::now() >= until {
            return (round, faults);
        }
        Deadline::until(until).pause(LOOK_AGAIN);
    }
}

/// A node shows a user without the role monitor an empty list of problems. The request for the storage needs the same role.
fn storage_error(client: &Client, round: &Round) -> Option<(Option<NodeId>, Error)> {
    let seen = round.cluster_status.nodes.iter().find(|seen| seen.status.is_ok())?;
    let error = client.storage(&seen.address).err().filter(|error| !output::is_from_older_node(error))?;
    Some((seen.id, error))
}

fn print(round: &Round, faults: &[Fault], server: &ServerArgs) -> Exit {
    if server.answers.json {
        let reason = |fault: &Fault| json!({ "node": fault.node.map(NodeId::get), "reason": fault.reason });
        return emit_json(
            &json!({ "well": faults.is_empty(), "reasons": faults.iter().map(reason).collect::<Value>() }),
        );
    }
    if faults.is_empty() {
        return emit(format!("{} well\n", counted(round.statuses().count() as u64, "node is", "nodes are")).as_bytes());
    }
    for Fault { node, reason, .. } in faults {
        complain(&node.map_or(reason.clone(), |node| format!("node {node}: {reason}")));
    }
    Exit::Done
}

impl Round {
    fn ask(client: &mut Client) -> Round {
        let cluster_status = client.cluster_status();
        let leading = client.leading(&cluster_status);
        Round { members: members(client, leading.as_ref()), cluster_status, leading }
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
            let fault = |seen: &Seen| Some(Fault::new(seen.id, why_silent(seen)?));
            return self.cluster_status.nodes.iter().filter_map(fault).collect();
        }
        let mut faults = Vec::new();
        if let Some(reason) = mixed_clusters(&self.cluster_status) {
            faults.push(Fault::new(None, reason));
        }
        if self.leading.is_none() {
            faults.push(Fault::new(None, "the cluster has no leader; raftkv status names the next step".to_string()));
        }
        // An address without an answer counts only if a member has it. `--server` may still name a removed node.
        let member_ids = self.member_ids();
        for id in member_ids.iter().copied().filter(|id| self.statuses().all(|status| status.id != *id)) {
            let seen = self.cluster_status.nodes.iter().find(|seen| seen.id == Some(id));
            faults.push(Fault::new(Some(id), seen.and_then(why_silent).unwrap_or("it does not answer".to_string())));
        }
        for status in self.statuses() {
            let mut reasons = self.reasons_of(status);
            if !member_ids.contains(&status.id) {
                reasons.push("it is no member of the cluster".to_string());
            }
            if reasons.is_empty() && status.applied < goal {
                let entries = counted(goal.0 - status.applied.0, "committed log entry", "committed log entries");
                faults.push(Fault {
                    node: Some(status.id),
                    reason: format!("it has not applied {entries}"),
                    is_lag: true,
                });
            }
            faults.extend(reasons.into_iter().map(|reason| Fault::new(Some(status.id), reason)));
        }
        faults
    }

    /// The faults of a node that has answered, apart from its lag.
    fn reasons_of(&self, status: &Status) -> Vec<String> {
        let mut reasons = status.problems.clone();
        reasons.extend(broken_links(status, &self.cluster_status));
        match (&self.leading, &status.leader) {
            (Some(_), None) => reasons.push("it knows no leader".to_string()),
            (Some(leading), Some(known)) if known.id != leading.id => {
                reasons.push(format!("it takes node {} for the leader, but node {} leads", known.id, leading.id));
            }
            _ => {}
        }
        // The remaining signs mostly repeat a problem that the node has named itself.
        let listed = self.members.iter().flat_map(|list| &list.members).find(|member| member.id == status.id);
        if let Some(member) = listed
            && reasons.is_empty()
            && !member.problem.is_empty()
        {
            reasons.push(member.problem.clone());
        }
        if reasons.is_empty() && status.role == Role::Uncounted {
            reasons.push("it counts in no quorum".to_string());
        }
        reasons
    }
}

fn why_silent(seen: &Seen) -> Option<String> {
    Some(format!("no status from {}: {}", seen.address, seen.status.as_ref().err()?.why()))
}

#[cfg(test)]
mod tests {
    use raftkv_api::{MemberRole, MemberStatus};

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
        Round { cluster_status, leading, members: Some(members) }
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
        assert!(fault.node == node.map(id) && fault.reason.contains(part), "{fault:?}");
        assert_eq!(fault.is_lag, part.contains("not applied"));
    }

    #[test]
    fn each_fault_of_one_node_fails_the_check() {
        assert_only_fault(|round| second(round).problems.push("its disk is full".into()), Some(2), "disk is full");
        assert_only_fault(|round| second(round).leader = None, Some(2), "knows no leader");
        assert_only_fault(|round| second(round).leader.as_mut().unwrap().id = id(3), Some(2), "but node 1 leads");
        assert_only_fault(|round| second(round).applied = LogIndex(4), Some(2), "not applied 7 committed");
        assert_only_fault(|round| second(round).role = Role::Uncounted, Some(2), "no quorum");
        assert_only_fault(|round| second(round).peers[0].down_because = "reset".into(), Some(2), "node 3: reset");
        assert_only_fault(|round| round.members.as_mut().unwrap().members[1].problem = "old".into(), Some(2), "old");
        assert_only_fault(|round| round.members.as_mut().unwrap().members.truncate(2), Some(3), "no member");
        assert_only_fault(|round| round.leading = None, None, "no leader");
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
