//! The steps that a state allows.

use super::Ticks;
use super::leader::{DeposedLeader, Leader};
use super::scenario::{Guard, Scenario};
use super::state::State;
use super::store::Command;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Node {
    Leader,
    Deposed,
}

/// How a leader begins, once it has applied its no-op.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Election {
    pub(super) clock: Ticks,
    /// Whether any lease is marked. The model's lease need not be among them.
    pub(super) finds_marks: bool,
    pub(super) follows_outage: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Tick,
    /// A tick that the leader's cluster time misses, because it advances in capped steps.
    Pause,
    /// A keep-alive arrives, and the leader lease or a round confirms it.
    ConfirmKeepAlive(Node),
    AnswerFromMemory(Node),
    Propose(Command),
    /// The first uncommitted entry is committed. Without a leader, the next leader has inherited it.
    Commit,
    SendHeartbeat,
    ReceiveEcho(Node),
    /// The leader sends `TakeOver`. It may go on proposing, as after an abandoned transfer.
    Transfer,
    RestartVoters,
    /// The leader loses its memory.
    Crash,
    /// A majority votes in a later term, and the leader does not notice.
    Depose,
    Elect(Election),
    /// A continuous backup begins.
    TakeBase,
    /// A new cluster begins with the image of the continuous backup, or else with that of the committed state.
    Restore,
}

impl Scenario {
    pub(super) fn list_steps(&self, state: &State, steps: &mut Vec<Step>) {
        if !state.store.is_live() {
            return;
        }
        if state.timestamp_age < self.timestamp_age_max {
            steps.push(Step::Tick);
            if self.has_lagging_clocks && state.leader.is_some() {
                steps.push(Step::Pause);
            }
        }
        if !state.uncommitted.is_empty() {
            steps.push(Step::Commit);
        }
        match &state.leader {
            Some(leader) => self.list_steps_of_leader(state, leader, steps),
            None => self.list_elections(state, steps),
        }
        if let Some(deposed) = &state.deposed {
            self.list_steps_of_deposed(deposed, steps);
        }
        if self.has_restores {
            steps.extend([Step::TakeBase, Step::Restore]);
        }
    }

    fn list_steps_of_leader(&self, state: &State, leader: &Leader, steps: &mut Vec<Step>) {
        steps.extend([Step::ConfirmKeepAlive(Node::Leader), Step::Crash]);
        if leader.confirmation.has_keep_alive() {
            steps.push(Step::AnswerFromMemory(Node::Leader));
        }
        if state.uncommitted.len() < self.uncommitted_max {
            // Each keep-alive may take the log, as those of a session do. Other writes bring timestamps at any time.
            steps.extend([Command::KeepAlive, Command::Expire].map(Step::Propose));
            let removals = leader.due_commands(self, &state.store).filter(|command| *command != Command::Expire);
            steps.extend(removals.map(Step::Propose));
            if self.has_logged_renewals {
                steps.extend(leader.unlogged_renewal(&state.store).map(Step::Propose));
            }
        }
        if state.voters.may_depose(self, &leader.confirmation) {
            steps.push(Step::Depose);
        }
        if self.promise > 0 {
            steps.extend([Step::SendHeartbeat, Step::Transfer, Step::RestartVoters]);
        }
        if leader.confirmation.awaits_echo() {
            steps.push(Step::ReceiveEcho(Node::Leader));
        }
    }

    fn list_steps_of_deposed(&self, deposed: &DeposedLeader, steps: &mut Vec<Step>) {
        if deposed.admits(self, Guard::KeepAliveConfirmed) {
            steps.push(Step::ConfirmKeepAlive(Node::Deposed));
        }
        if deposed.confirmation.has_keep_alive() {
            steps.push(Step::AnswerFromMemory(Node::Deposed));
        }
        if deposed.confirmation.awaits_echo() {
            steps.push(Step::ReceiveEcho(Node::Deposed));
        }
    }

    fn list_elections(&self, state: &State, steps: &mut Vec<Step>) {
        let least = if self.has_lagging_clocks { state.store.time } else { state.clock_max() };
        // A clock that ignores a lagging timestamp stays ahead of it.
        let lead = if self.mutant(Guard::TimeFromLastTimestamp) { 1 } else { 0 };
        let marks: &[bool] = if state.store.is_marked() { &[true] } else { &[false, true] };
        let outages: &[bool] = if self.has_outages { &[false, true] } else { &[false] };
        for clock in least..=state.clock_max() + lead {
            for &finds_marks in marks {
                for &follows_outage in outages {
                    steps.push(Step::Elect(Election { clock, finds_marks, follows_outage }));
                }
            }
        }
    }

    pub(super) fn take_step(&self, state: &mut State, step: Step) {
        match step {
            Step::Tick => state.tick(),
            Step::Pause => state.pass_real_time(),
            Step::ConfirmKeepAlive(node) => state.confirm_keep_alive(self, node),
            Step::AnswerFromMemory(node) => state.answer_from_memory(self, node),
            Step::Propose(command) => state.propose(self, command),
            Step::Commit => state.commit(self),
            Step::SendHeartbeat => {
                state.leader_mut().confirmation.send_heartbeat(self);
                state.voters.promise(self);
            }
            Step::ReceiveEcho(node) => state.confirmation_mut(node).receive_echo(self),
            Step::Transfer => state.leader_mut().confirmation.has_transferred = true,
            Step::RestartVoters => state.voters.restart(self),
            Step::Crash => state.crash(),
            Step::Depose => state.depose(self),
            Step::Elect(election) => state.elect(self, election),
            Step::TakeBase => state.replay = Some(state.store.base(self)),
            Step::Restore => state.restore(self),
        }
        state.collect_reports(self);
        state.normalise(self);
    }
}
