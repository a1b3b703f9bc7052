//! The first phase after the faults. They end only for a majority of the nodes, which must serve every client and converge.
//!
//! That majority must also complete each pending rejoin. A cluster that has lost a majority of its directories must commit nothing until
//! they return.

mod catch_up;
mod idle;
mod progress;
mod unhealed;

use raftkv_health::Problem;

use self::catch_up::CatchUp;
pub use self::progress::ANSWERS;
use self::progress::NodeJobs;
pub use self::unhealed::{Unhealed, UnhealedCounts};
use crate::bounds::{LIVENESS_MIN, LIVENESS_TICKS};
use crate::checkers::state;
use crate::plan::Damages;
use crate::prelude::*;
use crate::slow_election::SlowElection;

const SERVES: &str = "a majority without faults serves and converges";
const DRAINS: &str = "each request gets its turn, and returns its charge";

/// A multiple of the time between two runs of [`World::check_converged`].
const OPTIONS_RENEWED_AFTER: Time = 10 * SECOND;

#[derive(Default)]
pub struct Liveness {
    pub faults_ended_at: Time,
    /// The nodes without faults, until the healing begins.
    pub majority: Vec<usize>,
    catch_up: CatchUp,
    /// The members for which the operator has last renewed the options.
    renewed_for: Option<Arc<Members>>,
    /// By slot, for the fit nodes.
    jobs: BTreeMap<usize, NodeJobs>,
    pub slow_election: Option<SlowElection>,
    /// Why the run has ended without healing.
    pub unhealed: Option<Unhealed>,
}

impl World {
    /// The faults end for a majority of intact nodes. The other members stay down.
    pub fn end_faults(&mut self) -> Verdict {
        self.faults_are_on = false;
        self.liveness.faults_ended_at = self.now;
        let stays_down = std::mem::take(&mut self.course).stays_down;
        self.phase = Phase::Liveness;
        self.free_readers();
        if self.plan.rejoins.is_some() && !self.are_enough(&self.intact_slots()) {
            self.return_voters();
        }
        let intact = self.intact_slots();
        let may_run = |at: &usize| {
            let node = &self.nodes[*at];
            !self.is_given_up(*at) && !node.is_absent && !node.has_refused()
        };
        let rejoining: Vec<usize> = (0..self.plan.nodes).filter(|at| self.awaits_rejoin(*at) && may_run(at)).collect();
        let is_damaged = self.nodes.iter().any(|node| node.is_damaged);
        if !self.are_enough(&intact) {
            let has_formed = self.checks.roster.members().is_some();
            return self.end_unhealed(if has_formed { Unhealed::NoIntactMajority } else { Unhealed::NeverFormed });
        }
        let right: Vec<usize> = intact.iter().copied().filter(|at| !self.needs_right_state(*at)).collect();
        let is_any_wrong = (0..self.nodes.len()).any(|at| self.needs_right_state(at));
        let agrees = |members: &Members| is_quorum(members, |member| right.contains(&slot_of(member.id)));
        if is_any_wrong && !self.checks.needed().iter().all(agrees) {
            return self.end_unhealed(Unhealed::NoRightMajority);
        }
        // What one disk has lost may exist on only one other disk, so all intact nodes take part.
        let mut majority = intact;
        majority.retain(|at| Some(*at) != stays_down);
        while !is_damaged && !is_any_wrong && self.may_lose_any(&majority) && self.random.one_in(2) {
            let gone = self.random.index(majority.len());
            // Nodes that have moved find each other only through the node that stays.
            if majority[gone] != 0 || !self.plan.first_node_stays {
                majority.remove(gone);
            }
        }
        self.tally.add(Fault::RejoinAfterFaults, rejoining.len() as u64);
        majority.extend(rejoining);
        note!(self, 0, Kind::Phase, majority.len() as u64, "faults end for {majority:?}");
        for at in 0..self.plan.nodes {
            // A replaced directory must not keep the majority from its work.
            let disturbs = self.plan.rejoins.is_some() && self.standing(at) == Standing::Replaced;
            self.end_faults_of(at, majority.contains(&at) || disturbs);
        }
        self.liveness.majority = majority;
        self.heal();
        for who in 0..self.plan.clients {
            self.hang_up(who)?;
        }
        self.schedule(100 * MILLI, Event::Converged);
        Ok(())
    }

    /// The node whose disk may have any fault is allowed to refuse a start, now or later.
    fn is_given_up(&self, at: usize) -> bool {
        self.plan.damages == Damages::One(at) && self.nodes[at].is_damaged
    }

    fn intact_slots(&self) -> Vec<usize> {
        let is_gone = |at: &usize| {
            let node = &self.nodes[*at];
            let members = self.checks.roster.members().filter(|_| self.plan.has_operator());
            let has_slot = members.map_or(*at < self.plan.founders(), |members| self.has_seat(*at, members));
            let is_wiped = node.is_wiped && self.plan.changes.is_none();
            is_wiped || !has_slot || self.is_given_up(*at) || node.has_refused()
        };
        (0..self.plan.nodes).filter(|at| !is_gone(at)).collect()
    }

    /// Such a node gets another state only if a majority of the others agrees on it.
    fn needs_right_state(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        let differs = |problem: &Problem| matches!(problem, Problem::StateDiffers { .. });
        node.is_wrong
            || node.spoils_snapshot
            || node.replica().is_some_and(|replica| replica.known_problems().iter().any(differs))
    }

    /// Whether a majority is left without any one of these nodes.
    fn may_lose_any(&self, some: &[usize]) -> bool {
        let without = |gone: &usize| some.iter().copied().filter(|at| at != gone).collect::<Vec<_>>();
        some.iter().all(|at| self.are_enough(&without(at)))
    }

    fn end_faults_of(&mut self, at: usize, is_in: bool) {
        let now = self.now;
        let node = &mut self.nodes[at];
        node.repair_disk();
        node.memory.change(|figures| figures.filled_percent = 0);
        node.stalled_until = 0;
        node.clock.drift(now, 0);
        if !is_in {
            return self.kill(at);
        }
        node.end_pause();
        if self.depends_on_options(at) {
            self.kill(at);
        }
        if self.nodes[at].is_up() { self.arm(at) } else { self.start(at) }
    }

    /// A node without a log accepts only the peers in its options, so the operator restarts it with the present members.
    fn depends_on_options(&self, at: usize) -> bool {
        self.plan.changes.is_some() && !self.nodes[at].joins && self.checks.shadows[at].queued.is_empty()
    }

    /// A change of the members that was under way at the end of the faults may have made the options outdated again.
    /// The renewal can let the next change go on, so it may be needed again.
    fn renew_options(&mut self) {
        let members = self.checks.roster.members().cloned();
        if members.is_some() && members == self.liveness.renewed_for {
            return;
        }
        self.liveness.renewed_for = members;
        for at in self.liveness.majority.clone() {
            if self.nodes[at].is_up() && self.depends_on_options(at) {
                self.kill(at);
                self.start(at);
            }
        }
    }

    /// A directory may show its damage only at its first start after the faults. `checkers::ends` judges that refusal. Returns whether
    /// the majority has lost a node.
    fn drop_refused_nodes(&mut self) -> bool {
        let count = self.liveness.majority.len();
        self.liveness.majority.retain(|at| !self.nodes[*at].has_refused());
        self.liveness.majority.len() < count
    }

    pub fn check_converged(&mut self) -> Verdict {
        if self.drop_refused_nodes() && !self.are_enough(&self.liveness.majority) {
            return self.end_unhealed(Unhealed::NoIntactMajority);
        }
        if (self.now - self.liveness.faults_ended_at).is_multiple_of(OPTIONS_RENEWED_AFTER) {
            self.renew_options();
        }
        let running = self.liveness.majority.iter().filter_map(|at| self.nodes[*at].replica());
        if let Some(shortest_log) = running.map(|replica| replica.view().last).min() {
            self.liveness.catch_up.observe(self.now, shortest_log);
        }
        let tick = self.plan.heartbeat.as_nanos() as Time / 5;
        let late = self.now >= self.liveness.faults_ended_at + LIVENESS_MIN.max(LIVENESS_TICKS * tick);
        let unanswered = self.clients.iter().filter(|client| !client.is_content).count()
            + self.agents.values().filter(|agent| !agent.is_content()).count();
        // A rejoin must not need a pause in the writes.
        let has_rejoin = self.liveness.majority.iter().any(|at| self.awaits_rejoin(*at));
        if self.phase == Phase::Liveness && unanswered == 0 && !has_rejoin {
            self.phase = Phase::Quiet;
            note!(self, 0, Kind::Phase, 1, "every client was served");
        }
        let backlog = if self.phase == Phase::Quiet { self.describe_backlog() } else { None };
        let has_converged = self.phase == Phase::Quiet && backlog.is_none() && self.are_equal();
        if !has_converged {
            if !late {
                self.schedule(100 * MILLI, Event::Converged);
                return Ok(());
            }
            if let Some(loss) = self.confirmed_loss() {
                excuse(SERVES)?;
                return self.end_unhealed(loss);
            }
            // A leader that has just heard a node may still accept a change that needs this node, although the node stays down now.
            if self.plan.changes.is_some() && (!self.are_enough(&self.liveness.majority) || self.has_unannounced_move())
            {
                excuse(SERVES)?;
                return self.begin_healing();
            }
            let task_time_max = self.plan.delays.background.high;
            if self.liveness.catch_up.extends_deadline(self.now, self.checks.commit.last(), task_time_max) {
                self.schedule(100 * MILLI, Event::Converged);
                return Ok(());
            }
        }
        ensure(DRAINS, backlog.is_none(), || backlog.unwrap_or_default())?;
        ensure(SERVES, has_converged, || {
            let nodes = self.describe_nodes();
            format!("{LIVENESS_TICKS} ticks after the faults, {unanswered} clients have written nothing; {nodes}")
        })?;
        if self.random.one_in(2) {
            self.begin_slow_election();
            return Ok(());
        }
        self.begin_healing()
    }

    /// A node can announce its new address only to the members in its log. They may all stay down, if that log is old.
    fn has_unannounced_move(&self) -> bool {
        let majority = &self.liveness.majority;
        majority.iter().filter(|at| majority.len() > 1 && self.nodes[**at].addresses.len() > 1).any(|at| {
            let is_running_peer = |slot: usize| slot != *at && majority.contains(&slot);
            let members = self.checks.members_in_log_of(*at);
            members.is_some_and(|members| !members.all().any(|member| is_running_peer(slot_of(member.id))))
        })
    }

    fn describe_backlog(&mut self) -> Option<String> {
        let mut backlog = None;
        for at in 0..self.nodes.len() {
            let id = self.nodes[at].id;
            if !self.has_drained(at) {
                backlog =
                    Some(format!("the windows, the queues and the memory for watches of node {id} never become empty"));
            }
            if let Some(client) = self.leaked_connection(at, self.liveness.faults_ended_at) {
                backlog = Some(format!("node {id} keeps a connection that client {client} has closed"));
            }
        }
        backlog
    }

    fn are_equal(&self) -> bool {
        let last = self.checks.commit.last();
        let mut digests = Vec::new();
        let members = self.checks.roster.members().cloned().filter(|_| self.plan.has_operator());
        for at in self.liveness.majority.clone() {
            if self.awaits_rejoin(at) {
                return false;
            }
            if members.as_ref().is_some_and(|members| !self.has_seat(at, members)) {
                continue; // a change that was in progress has removed it
            }
            let Some(replica) = self.nodes[at].replica() else { return false };
            // The leader may still report the full disk of a node that is down.
            let is_in = |id: NodeId| self.liveness.majority.iter().any(|at| *at as u32 + 1 == id.get());
            let has_space = !replica.short_of_space().any(|(id, _)| is_in(id));
            // Without new entries, a leader does not learn that another node's state was replaced.
            let is_intact = replica.is_intact() || replica.view().role == Role::Leader && !replica.health().suspect;
            let is_current = replica.applied() == last && replica.store().is_settled() && replica.view().commit == last;
            if !is_current || !is_intact || !has_space {
                return false;
            }
            digests.push(state::digest(replica, &self.keys));
        }
        digests.windows(2).all(|pair| pair[0] == pair[1])
    }

    pub fn describe_nodes(&self) -> String {
        let describe = |at: usize| {
            let out = if self.liveness.majority.contains(&at) { "" } else { " (out)" };
            format!("n{}{out}: {}", at + 1, self.nodes[at].replica().map_or("down".to_string(), describe_replica))
        };
        Vec::from_iter((0..self.plan.nodes).map(describe)).join("; ")
    }
}

fn describe_replica(replica: &Replica) -> String {
    let view = replica.view();
    let log =
        format!("commit {} last {} durable {} applied {}", view.commit, view.last, view.durable, replica.applied());
    format!("{} term {} {log} {:?}", view.role.as_str(), view.term, replica.known_problems())
}
