//! The last phase of a run: all members run again while the clients go on writing, and the whole cluster must heal.
//!
//! The cluster is *whole* if each client has written, each member has caught up, each voter votes, and the feature level is the highest
//! that the versions and the holds allow. It must be whole, and pass `status --check`, within [`HEALING_MAX`]. If a fault does not end by
//! itself, a node must report it. The operator then takes the next step of that problem, and the time begins again.
//! A state that needs `raftkv recover` ends the run.
//!
//! | file | content |
//! |---|---|
//! | `next_steps` | the operator's step for each problem |
//! | `safe_stop` | stops a node for which `--safe-to-stop` agrees |

mod next_steps;
mod safe_stop;

use raftkv_health::ProblemKind;
use raftkv_health::check::CheckFault;

use self::safe_stop::SafeStop;
use crate::bounds::{ALL_STEPS_MAX, HEALING_MAX};
use crate::client::monitor::{Findings, describe};
use crate::plan::Program;
use crate::prelude::*;

pub const HEALS: &str = "the cluster heals";
const PASSES_CHECK: &str = "a whole cluster passes status --check";

#[derive(Default)]
pub struct HealingState {
    began_at: Time,
    /// The time of the operator's last step.
    stepped_at: Time,
    /// The slots whose node the operator has started in this phase.
    started: BTreeSet<usize>,
    /// The slots whose member the operator removes, and those whose new node has not joined yet.
    removing: BTreeSet<usize>,
    adding: BTreeSet<usize>,
    safe_stop: SafeStop,
}

impl World {
    pub fn begin_healing(&mut self) -> Verdict {
        self.phase = Phase::Healing;
        note!(self, 0, Kind::Phase, 4, "all members run again");
        self.healing = HealingState { began_at: self.now, stepped_at: self.now, ..HealingState::default() };
        self.liveness.majority.clear();
        // With the smallest parts and appends, a slow disk would send them more slowly than the clients write.
        let background = &mut self.plan.delays.background;
        (background.low, background.high) = (background.low.min(MILLI), background.high.min(10 * MILLI));
        for at in self.started_members() {
            self.start_for_healing(at);
        }
        self.clients.iter_mut().for_each(|client| client.is_content = false);
        self.start_monitor(SECOND);
        (0..self.plan.clients).try_for_each(|who| self.hang_up(who))
    }

    fn start_for_healing(&mut self, at: usize) {
        self.healing.started.insert(at);
        self.nodes[at].is_absent = false;
        if self.nodes[at].is_up() && self.nodes[at].joins && self.standing(at) != Standing::Seated {
            self.ask_to_join(at);
        }
        self.start(at);
    }

    fn committed_members(&self) -> &Members {
        self.checks.roster.members().expect("the cluster has served its clients")
    }

    /// The slots of all members, except the one that never starts.
    fn started_members(&self) -> Vec<usize> {
        let slots = self.committed_members().all().map(|member| slot_of(member.id));
        BTreeSet::from_iter(slots.filter(|at| self.plan.unstarted != Some(*at))).into_iter().collect()
    }

    /// Follows each round of the monitor.
    pub fn on_findings(&mut self, findings: &Findings) -> Verdict {
        if self.continue_safe_stop(findings)? {
            return Ok(());
        }
        let (shortfall, faults) = (self.describe_shortfall(findings.goal), self.lasting_faults(findings));
        let is_healed = shortfall.is_none() && faults.is_empty();
        if is_healed && self.maybe_finish_upgrade() {
            return Ok(());
        }
        if !is_healed {
            self.take_next_steps(findings);
            if self.now < (self.healing.stepped_at + HEALING_MAX).min(self.healing.began_at + ALL_STEPS_MAX) {
                return Ok(());
            }
            if let Some(loss) = self.confirmed_loss() {
                return self.end_unhealed(loss);
            }
        }
        ensure(HEALS, shortfall.is_none(), || {
            let faults = describe(&findings.faults);
            format!("{}; status --check: {faults}; {}", shortfall.unwrap_or_default(), self.describe_nodes())
        })?;
        self.tally.count(Fault::Healed);
        self.phase = Phase::Over;
        if is_healed && self.fails_check(findings) {
            return excuse(PASSES_CHECK);
        }
        ensure(PASSES_CHECK, is_healed, || describe(&findings.faults))
    }

    /// Leaves out the faults that are true of a whole cluster, too.
    fn lasting_faults<'a>(&self, findings: &'a Findings) -> Vec<&'a CheckFault> {
        let is_expected = |fault: &CheckFault| match ProblemKind::from_code(&fault.problem.code) {
            Some(ProblemKind::Unreachable) => fault.node.is_some_and(|id| Some(slot_of(id)) == self.plan.unstarted),
            // A leader reports this until its term ends.
            Some(ProblemKind::WritesMayBeLost) => fault.node == findings.leader && self.availability.was_quorum_damaged,
            // The faults may keep root from its first steps.
            Some(ProblemKind::AuthenticationOff) => !self.checks.model.latest.users.is_on,
            _ => false,
        };
        findings.faults.iter().filter(|fault| !is_expected(fault)).collect()
    }

    /// Why the cluster is not whole. The facts come from the simulated world, and not from the nodes' reports.
    fn describe_shortfall(&self, goal: LogIndex) -> Option<String> {
        let (members, slots) = (self.committed_members().clone(), self.started_members());
        if members.is_joint() || !self.healing.adding.is_empty() {
            return Some("a change of the members is not complete".to_string());
        }
        if let Some(who) = self.clients.iter().position(|client| !client.is_content) {
            return Some(format!("client {who} has written nothing"));
        }
        for &at in &slots {
            let (id, has_seat, is_wrong) = (self.nodes[at].id, self.has_seat(at, &members), self.nodes[at].is_wrong);
            let why = match self.nodes[at].replica() {
                None => "does not run",
                Some(replica) if !has_seat || replica.role() == Role::Uncounted => "does not count",
                Some(_) if members.joining.iter().any(|joining| joining.id == id) => "has no vote yet",
                Some(replica) if replica.applied() < goal => "has not caught up",
                Some(replica) if !replica.is_intact() || is_wrong => "is not intact",
                Some(_) => continue,
            };
            return Some(format!("node {id} {why}"));
        }
        let allowed = slots.iter().map(|at| self.nodes[*at].program.agreed_level()).min()?;
        let level = self.checks.level;
        (level < allowed).then(|| format!("the level is {level}, and all members agree to {allowed}"))
    }

    /// Takes the next step for an older member and for a hold. They are only notices, so the operator first waits for all else.
    fn maybe_finish_upgrade(&mut self) -> bool {
        let mut older = self.started_members();
        older.retain(|at| self.nodes[*at].program != Program::NEWEST);
        for &at in &older {
            self.restart_with_newest_program(at);
        }
        !older.is_empty()
    }
}
