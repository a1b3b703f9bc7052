//! The operator takes the next step of each problem that will not end by itself. Only a node's report makes it act.
//!
//! The kind of the problem names the step. For details, such as whether the old directory still exists, it asks the simulated world.
//!
//! | report | step |
//! |---|---|
//! | a start is refused; a node has formed a cluster of its own, or has a log beyond repair | replace the node |
//! | a node runs on another directory than the cluster knows, and will not rejoin | start it with that directory, or replace it |
//! | a new member has a directory that was used before | replace the node |
//! | a new member's version is too old | upgrade it |
//! | a new member has too little memory | give it as much as the others have |
//! | a new member would be one voter too many | remove it |
//! | a member that a late request has added is down | start it |
//! | an empty node refuses the leader, which its options don't name | start it with the present voters as peers |
//! | a node is no member | stop it |
//! | a store is full | `agents::filler` deletes keys and compacts |
//!
//! A stalled rejoin has no step here. The old process has ended, and the other voters are sound, so nothing may stall it.

use raftkv_api::MemberChange;
use raftkv_base::limits::CLUSTER_MEMBERS_MAX;
use raftkv_health::{DirectoryAdvice, Problem, ProblemKind};

use crate::bounds::STEP_SETTLES_WITHIN;
use crate::client::monitor::Findings;
use crate::prelude::*;

#[derive(Clone, Copy, Debug)]
enum NextStep {
    Replace,
    BringDirectoryBack,
    Upgrade,
    GiveMemory,
    NamePeers,
    Remove,
    Start,
    Stop,
}

impl World {
    pub(super) fn take_next_steps(&mut self, findings: &Findings) {
        self.continue_replacements();
        if self.now < self.healing.stepped_at + STEP_SETTLES_WITHIN {
            return;
        }
        for fault in &findings.faults {
            let Some((id, kind)) = fault.node.zip(ProblemKind::from_code(&fault.problem.code)) else { continue };
            let at = slot_of(id);
            if !self.healing.removing.contains(&at)
                && let Some(step) = self.choose_step(at, kind)
            {
                note!(self, at + 1, Kind::Members, step as u64, "next step: {step:?}");
                self.healing.stepped_at = self.now;
                return self.take_step(at, step);
            }
        }
    }

    fn choose_step(&self, at: usize, kind: ProblemKind) -> Option<NextStep> {
        let is_member = self.started_members().contains(&at);
        match kind {
            ProblemKind::NoMember => (!self.healing.adding.contains(&at)).then_some(NextStep::Stop),
            _ if !is_member => None,
            ProblemKind::Unreachable if self.nodes[at].has_refused() => Some(NextStep::Replace),
            ProblemKind::Unreachable if !self.healing.started.contains(&at) && !self.nodes[at].is_up() => {
                Some(NextStep::Start)
            }
            ProblemKind::WrongCluster | ProblemKind::LogBeyondRepair => Some(NextStep::Replace),
            ProblemKind::Uncounted if self.will_rejoin(at) => None,
            ProblemKind::Uncounted if self.is_seat_kept(at) => Some(NextStep::BringDirectoryBack),
            ProblemKind::Uncounted => Some(NextStep::Replace),
            ProblemKind::JoinBlocked => self.step_for_new_member(at),
            ProblemKind::NoLeader if self.lacks_leader_in_options(at) => Some(NextStep::NamePeers),
            _ => None,
        }
    }

    /// Without a log and without `--join`, a node can't tell a later member from a node of another cluster.
    fn lacks_leader_in_options(&self, at: usize) -> bool {
        let Some(leader) = (0..self.plan.nodes).find(|other| self.nodes[*other].leads()) else { return false };
        let leader = self.nodes[leader].id;
        let relies_on_options = !self.nodes[at].joins && self.checks.shadows[at].queued.is_empty();
        relies_on_options && self.nodes[at].replica().is_some_and(|replica| replica.peer_address(leader).is_none())
    }

    /// Whether the node tells its operator to wait.
    fn will_rejoin(&self, at: usize) -> bool {
        let waits = |problem: &Problem| {
            matches!(problem, Problem::ForeignDirectory { advice: DirectoryAdvice::Rejoins { .. }, .. })
        };
        self.nodes[at].replica().is_some_and(|replica| replica.known_problems().iter().any(waits))
    }

    fn step_for_new_member(&self, at: usize) -> Option<NextStep> {
        if self.nodes[at].program.level < self.checks.level {
            Some(NextStep::Upgrade)
        } else if self.standing(at) == Standing::Outside {
            Some(NextStep::Replace)
        } else if self.nodes[at].memory.limits().memory_bytes < self.largest_memory_bytes() {
            Some(NextStep::GiveMemory)
        } else {
            (self.committed_members().voters.len() >= CLUSTER_MEMBERS_MAX).then_some(NextStep::Remove)
        }
    }

    fn largest_memory_bytes(&self) -> u64 {
        self.nodes.iter().map(|node| node.memory.limits().memory_bytes).max().expect("there are nodes")
    }

    fn take_step(&mut self, at: usize, step: NextStep) {
        match step {
            NextStep::Replace => {
                self.tally.count(Fault::NodeReplaced);
                self.healing.adding.insert(at);
                self.healing.removing.insert(at);
            }
            NextStep::Remove => {
                self.healing.removing.insert(at);
            }
            NextStep::BringDirectoryBack => {
                self.tally.count(Fault::DirectoryBroughtBack);
                self.return_seat(at);
            }
            NextStep::Upgrade => self.restart_with_newest_program(at),
            NextStep::GiveMemory => {
                let limit_bytes = self.largest_memory_bytes();
                self.nodes[at].memory.change(|figures| figures.limit_bytes = limit_bytes);
            }
            // Each start takes the present voters into the options.
            NextStep::NamePeers => {
                self.kill(at);
                self.restart_after(at, MILLI, SECOND);
            }
            NextStep::Start => self.start_for_healing(at),
            NextStep::Stop => self.kill(at),
        }
    }

    pub(super) fn restart_with_newest_program(&mut self, at: usize) {
        self.tally.count(Fault::UpgradeFinished);
        self.healing.stepped_at = self.now;
        self.kill(at);
        self.upgrade(at);
        self.restart_after(at, MILLI, SECOND);
    }

    /// Removes the old members, starts a new node in the place of each, and notices when it has joined.
    fn continue_replacements(&mut self) {
        for at in self.healing.adding.clone() {
            if !self.healing.removing.contains(&at) && self.standing(at) == Standing::Seated {
                self.healing.adding.remove(&at);
            }
        }
        for at in self.healing.removing.clone() {
            let id = self.nodes[at].id;
            if self.committed_members().get(id).is_some() {
                self.order_change(MemberChange::Remove { id });
                continue;
            }
            self.healing.removing.remove(&at);
            self.clear_slot(at);
            // The member that never starts may have the last place for a voter.
            let members = self.committed_members();
            if members.voters.len() + members.joining.len() >= CLUSTER_MEMBERS_MAX {
                self.healing.adding.remove(&at);
            }
            if self.healing.adding.contains(&at) {
                self.start(at);
            }
        }
    }
}
