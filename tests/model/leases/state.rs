//! The cluster, and what each step does to it.

use super::Ticks;
use super::confirmation::{Confirmation, Voters};
use super::leader::{DeposedLeader, InheritedMarks, Leader};
use super::observer::Observer;
use super::scenario::{Guard, Scenario};
use super::step::{Election, Node};
use super::store::{Command, Entry, Status, Store};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// The state after all committed entries.
    pub(super) store: Store,
    /// The real time since the proposal of the last committed timestamp.
    pub(super) timestamp_age: Ticks,
    pub(super) uncommitted: Vec<Entry>,
    pub(super) leader: Option<Leader>,
    pub(super) deposed: Option<DeposedLeader>,
    pub(super) voters: Voters,
    /// The base of a continuous backup, with all later committed entries.
    pub(super) replay: Option<Store>,
    pub(super) observer: Observer,
}

impl State {
    pub(super) fn at_grant(scenario: &Scenario) -> State {
        State {
            store: Store { time: 0, deadline: scenario.ttl, status: Status::Plain },
            timestamp_age: 0,
            uncommitted: Vec::new(),
            leader: Some(Leader::new(0, InheritedMarks::Gone)),
            deposed: None,
            voters: Voters::default(),
            replay: None,
            observer: Observer::at_grant(scenario),
        }
    }

    pub(super) fn leader_mut(&mut self) -> &mut Leader {
        self.leader.as_mut().expect("only a state with a leader allows this step")
    }

    pub(super) fn confirmation_mut(&mut self, node: Node) -> &mut Confirmation {
        match node {
            Node::Leader => &mut self.leader_mut().confirmation,
            Node::Deposed => &mut self.deposed.as_mut().expect("only its steps name a deposed leader").confirmation,
        }
    }

    /// The greatest cluster time that any node can have.
    pub(super) fn clock_max(&self) -> Ticks {
        self.store.time + self.timestamp_age
    }

    /// One tick passes on all clocks, except for the cluster time of the leader.
    pub(super) fn pass_real_time(&mut self) {
        self.timestamp_age += 1;
        for entry in &mut self.uncommitted {
            entry.age += 1;
        }
        if let Some(leader) = &mut self.leader {
            leader.confirmation.tick();
        }
        if let Some(deposed) = &mut self.deposed {
            deposed.confirmation.tick();
        }
        self.voters.tick();
        self.observer.tick();
    }

    pub(super) fn tick(&mut self) {
        self.pass_real_time();
        if let Some(leader) = &mut self.leader {
            leader.advance_clock();
        }
    }

    pub(super) fn confirm_keep_alive(&mut self, scenario: &Scenario, node: Node) {
        self.confirmation_mut(node).keep_alive_left = scenario.ttl;
        if !scenario.has_late_answers {
            self.answer_from_memory(scenario, node);
        }
    }

    /// Does nothing if the keep-alive needs the log. The step that proposes one is possible in any case.
    pub(super) fn answer_from_memory(&mut self, scenario: &Scenario, node: Node) {
        let left = std::mem::take(&mut self.confirmation_mut(node).keep_alive_left);
        match (node, &mut self.leader, self.deposed) {
            (Node::Leader, Some(leader), _) if leader.may_renew(scenario, &self.store) => {
                leader.renew(scenario);
                self.observer.on_keep_alive(scenario, leader.clock);
                self.observer.on_acknowledgement(left);
            }
            (Node::Deposed, _, Some(deposed)) if deposed.may_renew => self.observer.on_acknowledgement(left),
            _ => {}
        }
    }

    pub(super) fn propose(&mut self, scenario: &Scenario, command: Command) {
        let leader = self.leader_mut();
        let has_timestamp = match command {
            Command::KeepAlive | Command::RemoveMark | Command::NoteRenewal { .. } | Command::Expire => true,
            Command::RemoveAllMarks => !scenario.mutant(Guard::InheritedMarksTimestamped),
            Command::ExtendAfterOutage { .. } => false,
        };
        leader.on_proposed(command);
        let timestamp = has_timestamp.then_some(leader.clock);
        self.uncommitted.push(Entry { command, timestamp, age: 0 });
    }

    pub(super) fn commit(&mut self, scenario: &Scenario) {
        let entry = self.uncommitted.remove(0);
        let old_deadline = self.store.deadline;
        self.store.apply(scenario, entry);
        if let Some(leader) = &mut self.leader {
            leader.on_applied(scenario, entry.command);
        }
        if let Some(replay) = &mut self.replay {
            replay.apply(scenario, entry);
        }
        if entry.timestamp.is_some() {
            self.timestamp_age = entry.age;
        }
        match entry.command {
            Command::KeepAlive if self.store.is_live() => {
                self.observer.on_keep_alive(scenario, self.store.time);
                self.observer.on_acknowledgement(scenario.ttl.saturating_sub(entry.age));
                if self.store.deadline < old_deadline {
                    self.observer.on_shortened();
                }
            }
            Command::RemoveAllMarks => self.observer.on_committed_extension(scenario, self.store.time),
            Command::ExtendAfterOutage { now } if self.store.is_live() => {
                self.observer.on_committed_outage(now, self.store.deadline);
            }
            _ => {}
        }
    }

    /// Promises to a leader that is gone would only delay the election.
    pub(super) fn crash(&mut self) {
        self.leader = None;
        self.voters = Voters::default();
    }

    pub(super) fn depose(&mut self, scenario: &Scenario) {
        self.deposed = self.leader.map(|leader| leader.depose(scenario, &self.store));
        self.crash();
    }

    pub(super) fn elect(&mut self, scenario: &Scenario, election: Election) {
        let Election { clock, finds_marks, follows_outage } = election;
        let removes_marks = finds_marks && !scenario.mutant(Guard::InheritedMarksRemoved);
        let inherited_marks = if removes_marks { InheritedMarks::RemovalDue } else { InheritedMarks::Gone };
        self.uncommitted.clear();
        self.leader = Some(Leader::new(clock, inherited_marks));
        self.observer.on_election(scenario, clock);
        if follows_outage {
            self.propose(scenario, Command::ExtendAfterOutage { now: clock });
            self.observer.on_outage(clock);
        }
    }

    pub(super) fn restore(&mut self, scenario: &Scenario) {
        self.crash();
        self.deposed = None;
        self.uncommitted.clear();
        self.store = self.replay.take().unwrap_or(self.store).image(scenario);
        self.timestamp_age = 0;
        self.observer.on_restore(scenario, self.store.time);
    }

    /// A client asks each member for the time left in each state. A late answer would only promise less.
    pub(super) fn collect_reports(&mut self, scenario: &Scenario) {
        if !self.store.is_live() {
            return;
        }
        if let Some(leader) = self.leader {
            self.observer.on_report(self.reliable_report(scenario, &leader));
        }
        if let Some(deposed) = self.deposed.filter(|deposed| deposed.admits(scenario, Guard::ReportConfirmed)) {
            self.observer.on_report(deposed.time_left);
        }
        if scenario.mutant(Guard::ReportByLeader) {
            // This follower has only just applied the last timestamp.
            self.observer.on_report(self.store.deadline.saturating_sub(self.store.time));
        }
    }

    /// The part of the leader's report on which a client may rely.
    fn reliable_report(&self, scenario: &Scenario, leader: &Leader) -> Ticks {
        let report = leader.time_left(scenario, &self.store);
        if scenario.demands_exact_reports || (self.store.is_marked() && leader.owns_marks()) {
            return report;
        }
        // A successor without the leader's lag reaches a logged deadline that much sooner.
        let lag = self.clock_max().saturating_sub(leader.clock);
        report.saturating_sub(lag)
    }

    /// Makes states equal that allow the same runs. Cluster time then counts from the last committed timestamp.
    pub(super) fn normalise(&mut self, scenario: &Scenario) {
        self.deposed.take_if(|deposed| !deposed.may_still_answer(scenario));
        let origin = self.store.time;
        self.store.move_origin(origin);
        self.observer.move_origin(origin);
        for entry in &mut self.uncommitted {
            entry.move_origin(origin);
        }
        if let Some(leader) = &mut self.leader {
            leader.move_origin(origin);
        }
        if let Some(replay) = &mut self.replay {
            replay.move_origin(origin);
        }
    }
}
