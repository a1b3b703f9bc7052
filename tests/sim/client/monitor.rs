//! The monitor asks all nodes as `raftkv status --check` does, and the production code gives the verdict.
//!
//! The check must never pass while a voter lacks its vote, and `availability` judges it further. After the faults, `healing` also acts on the answers.

use raftkv_api::{MemberList, Status, StoredData};
use raftkv_health::check::{Answers, AskedNode, CheckFault, StorageAnswer};
use raftkv_health::stop_safety::add_own_problem;

use crate::availability::RoundStart;
use crate::bounds::STATUS_ANSWER_MAX;
use crate::prelude::*;

/// Its number among the owners of connections.
pub const MONITOR: usize = FIRST_AGENT - 2;

/// The answers keep this order, and the last one may wait for a hanging disk.
const QUESTIONS: [Request; 3] = [Request::Status, Request::Members, Request::Storage];
const PAUSE_DURING_FAULTS: Time = 4 * SECOND;
/// The verdicts matter most while a voter has a fault.
const PAUSE_WITH_UNFIT_VOTER: Time = 1500 * MILLI;
const PAUSE_WHILE_HEALING: Time = 500 * MILLI;

#[derive(Default)]
pub struct Monitor {
    /// Empty between two rounds.
    nodes: Vec<NodeAnswers>,
    /// The last committed entry when the previous round began, and when this one began. Under steady writes, no node has the latest one.
    goal: LogIndex,
    next_goal: LogIndex,
    start: RoundStart,
    /// The processes that ran in the place of a voter without its directory, when the round began.
    without_vote: Vec<ProcessId>,
}

#[derive(Default)]
struct NodeAnswers {
    id: Option<NodeId>,
    conn: u32,
    input: BytesMut,
    unanswered: usize,
    status: Option<Box<Status>>,
    storage: Option<StoredData>,
    members: Option<Box<MemberList>>,
}

/// The result of one round.
pub struct Findings {
    pub faults: Vec<CheckFault>,
    /// Each node should have applied the log up to here.
    pub goal: LogIndex,
    pub leader: Option<NodeId>,
    pub statuses: Vec<Status>,
    /// According to the leader, with the stalls and the full disks that the members report themselves.
    pub members: Option<Box<MemberList>>,
}

impl NodeAnswers {
    fn take_replies(&mut self) {
        while let Some((_, answer)) = take_frame(&mut self.input) {
            self.unanswered -= 1;
            match answer {
                Ok(Outcome::Status(status)) => self.status = Some(status),
                Ok(Outcome::Storage(storage)) => self.storage = Some(*storage),
                Ok(Outcome::Members(members)) => self.members = Some(members),
                _ => {}
            }
        }
    }

    fn asked(&self) -> AskedNode<'_> {
        let no_answer = || "no answer".to_string();
        AskedNode {
            id: self.id,
            address: "",
            status: self.status.as_deref().ok_or_else(no_answer),
            storage: self.storage.as_ref().map_or_else(|| StorageAnswer::Failed(no_answer()), StorageAnswer::Report),
        }
    }
}

fn findings_of(nodes: &[NodeAnswers], goal: LogIndex) -> Findings {
    let highest_term = nodes.iter().filter_map(|node| Some(node.status.as_ref()?.term)).max();
    let leads = |status: &Status| status.role == Role::Leader && Some(status.term) == highest_term;
    let leader = nodes.iter().find(|node| node.status.as_deref().is_some_and(leads));
    let mut members = leader.and_then(|leader| leader.members.clone());
    let answers = Answers {
        nodes: nodes.iter().map(NodeAnswers::asked).collect(),
        leader: leader.and_then(|leader| leader.id),
        members: members.as_deref(),
    };
    let faults = answers.faults(goal);
    for node in nodes {
        if let (Some(list), Some(status)) = (&mut members, &node.status) {
            add_own_problem(list, status, node.storage.as_ref());
        }
    }
    let statuses = nodes.iter().filter_map(|node| node.status.as_deref().cloned()).collect();
    Findings { faults, goal, leader: leader.and_then(|leader| leader.id), statuses, members }
}

impl World {
    /// The first round comes after `pause`, and demands all entries that are committed now.
    pub fn start_monitor(&mut self, pause: Time) {
        self.monitor.next_goal = self.checks.commit.last();
        self.monitor_after(pause);
    }

    /// Drops the present round, and begins another one after `pause`.
    fn monitor_after(&mut self, pause: Time) {
        for node in std::mem::take(&mut self.monitor.nodes) {
            self.close_to_server(node.conn);
        }
        self.set_timer(Timer::Monitor, pause);
    }

    pub fn on_monitor_wake(&mut self) -> Verdict {
        if !matches!(self.phase, Phase::Safety | Phase::Healing) {
            return Ok(());
        }
        if !self.monitor.nodes.is_empty() {
            return self.end_monitor_round();
        }
        self.monitor.goal = std::mem::replace(&mut self.monitor.next_goal, self.checks.commit.last());
        self.monitor.start = self.round_start();
        self.monitor.without_vote = self.processes_without_vote();
        for at in 0..self.plan.nodes {
            let (conn, mut out) = (self.open_connection(MONITOR, at), BytesMut::new());
            for (number, question) in (0..).zip(&QUESTIONS) {
                raftkv_wire::encode_request(number, question, IfNotLeading::Refuse, &mut out);
            }
            self.send_to_server(conn, &out);
            let id = Some(self.nodes[at].id);
            self.monitor.nodes.push(NodeAnswers { id, conn, unanswered: QUESTIONS.len(), ..NodeAnswers::default() });
        }
        self.set_timer(Timer::Monitor, STATUS_ANSWER_MAX);
        Ok(())
    }

    /// A second process may have the voter's directory.
    fn processes_without_vote(&self) -> Vec<ProcessId> {
        let voters = self.checks.roster.voters();
        let slots = voters.iter().filter(|voter| !self.is_mounted(voter)).map(|voter| slot_of(voter.id));
        slots.filter(|at| self.second_process_of() != Some(*at)).map(|at| self.process_in(at)).collect()
    }

    pub(super) fn on_input_for_monitor(&mut self, conn: u32, received: &SocketInput) -> Verdict {
        let Some(node) = self.monitor.nodes.iter_mut().find(|node| node.conn == conn && node.unanswered > 0) else {
            self.on_input_for_probe(conn, received);
            return Ok(());
        };
        if let SocketInput::Bytes(bytes) = received {
            node.input.extend_from_slice(bytes);
            node.take_replies();
        } else {
            node.unanswered = 0;
        }
        if self.monitor.nodes.iter().all(|node| node.unanswered == 0) { self.end_monitor_round() } else { Ok(()) }
    }

    fn end_monitor_round(&mut self) -> Verdict {
        let findings = findings_of(&self.monitor.nodes, self.monitor.goal);
        let faults = &findings.faults;
        note!(self, 0, Kind::Answer, faults.len() as u64, "status --check: {}", describe(faults));
        if let Some(process) =
            self.processes_without_vote().iter().find(|process| self.monitor.without_vote.contains(process))
        {
            ensure("status --check fails while a voter lacks its vote", self.fails_check(&findings), || {
                format!("all started nodes are well, although node {} runs without its directory", process.at + 1)
            })?;
            self.tally.count(Fault::CheckFailedWithoutVote);
        }
        let start = std::mem::take(&mut self.monitor.start);
        self.check_verdicts(&start, &findings)?;
        if self.phase == Phase::Healing {
            self.monitor_after(PAUSE_WHILE_HEALING);
            return self.on_findings(&findings);
        }
        let voters = self.checks.roster.voters();
        let are_fit = voters.iter().all(|voter| self.availability.conditions[slot_of(voter.id)].is_fit);
        self.monitor_after(if are_fit { PAUSE_DURING_FAULTS } else { PAUSE_WITH_UNFIT_VOTER });
        Ok(())
    }
}

pub fn describe(faults: &[CheckFault]) -> String {
    let line = |CheckFault { node, problem }: &CheckFault| {
        format!("[node {}, {}: {}]", node.map_or(0, NodeId::get), problem.code, problem.message)
    };
    faults.iter().map(line).collect()
}
