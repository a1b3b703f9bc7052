//! The world of one seed: its time, its scheduled events, its nodes and its clients.
//!
//! Nothing here takes real time. The time jumps from one event to the next, and the seed decides the order of events at
//! the same moment. A run begins with a phase of faults, in which no fault may do lasting harm. Then the faults end for
//! a majority of the nodes, which must serve every client within a fixed number of ticks. At last, the whole cluster must heal.

use linearizability::Limits;
use raftkv_base::lowered_limits::lower;

use crate::agents::Agent;
use crate::availability::Availability;
use crate::client::greedy::{Burst, GreedyClient};
use crate::client::monitor::Monitor;
use crate::client::{Client, Connections};
use crate::clock::ClockBounds;
use crate::disk::fault_counts;
use crate::drills::Course;
use crate::faults::Tally;
use crate::healing::HealingState;
use crate::liveness::Liveness;
use crate::nemesis::{FaultEnd, StormEvent};
use crate::network::{Network, NetworkEvent};
use crate::operator::Operator;
use crate::plan::Load;
use crate::prelude::*;
use crate::rejoins::{VolumeEvent, VolumeOperator};
use crate::shrink::Cuts;
use crate::trace::{Readers, Trace};

/// Nanoseconds since the start of the world.
pub type Time = u64;

/// A scheduled event. Nodes are numbered from 0.
pub enum Event {
    /// It does nothing if the process has ended.
    Process(ProcessId, ProcessEvent),
    /// With the number of the timer's setting. It does nothing if the timer has a later setting.
    Timer(Timer, u64),
    Network(NetworkEvent),
    GreedyBurst(Burst),
    Storm(StormEvent),
    /// Looks at the availability of the cluster.
    Sample,
    Nemesis,
    /// A fault that a feature needs.
    Recurring(Nemesis),
    /// A new node starts in this slot, which was empty.
    Arrive(usize),
    /// The node in this slot was removed some time ago.
    Retire(usize),
    Volumes(VolumeEvent),
    /// The node's clock jumps.
    Hurry {
        at: usize,
        by: Time,
    },
    Heal(Box<FaultEnd>),
    FaultsEnd,
    Converged,
    /// Looks at the progress of the election with slow disks.
    SlowElection,
}

pub enum ProcessEvent {
    Wake(Actor),
    Started,
    Restart,
    Resume,
    /// The node is killed in the middle of its work. The fault names that work.
    Shot(Fault),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    Client(usize),
    Agent(usize),
    Monitor,
    /// The operator or a new node asks for a change of the members.
    Asker(usize),
    /// The next stage of the drill.
    Drill,
}

/// The scheduled events, in order.
pub struct Queue {
    /// By time, then by chance, then by number.
    events: BTreeMap<(Time, u32, u32), Event>,
    random: Random,
    number: u32,
}

impl Queue {
    pub fn push(&mut self, due: Time, event: Event) {
        self.number = self.number.wrapping_add(1);
        let tie = self.random.next() as u32;
        self.events.insert((due, tie, self.number), event);
    }

    fn next_due(&self) -> Time {
        self.events.keys().next().expect("nodes tick for ever").0
    }

    fn pop(&mut self) -> Event {
        self.events.pop_first().expect("nodes tick for ever").1
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Safety,
    /// The clients write until each has succeeded, and no rejoin is pending.
    Liveness,
    /// The clients ask nothing, and the nodes converge.
    Quiet,
    /// All members run, and the clients write again.
    Healing,
    /// Only the last checks remain.
    Over,
}

pub struct World {
    pub plan: Plan,
    pub now: Time,
    pub queue: Queue,
    /// The number of the last setting of each timer.
    pub timers: BTreeMap<Timer, u64>,
    pub random: Random,
    pub nodes: Vec<Node>,
    pub network: Network,
    pub clients: Vec<Client>,
    pub greedy: GreedyClient,
    pub monitor: Monitor,
    pub agents: BTreeMap<usize, Agent>,
    pub clocks: ClockBounds,
    pub conns: Connections,
    pub keys: Vec<Bytes>,
    pub checks: Checks,
    pub trace: Trace,
    pub tally: Tally,
    pub phase: Phase,
    silent_until: Time,
    pub liveness: Liveness,
    pub healing: HealingState,
    pub availability: Availability,
    pub course: Course,
    pub operator: Operator,
    pub volumes: VolumeOperator,
    pub faults_are_on: bool,
    pub asked: u64,
    pub answered: u64,
}

impl World {
    /// The world that the seed has planned, without the parts that `cuts` removes.
    pub fn new(seed: u64, load: Load, readers: Readers, cuts: &Cuts) -> World {
        let mut random = Random::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5851_f42d_4c95_7f2d);
        let mut plan = Plan::draw(seed, &mut random.split(), load, cuts.features());
        cuts.apply(&mut plan);
        let queue = Queue { events: BTreeMap::new(), random: random.split(), number: 0 };
        let nodes = (0..plan.slots()).map(|at| Node::new(at, &plan, &mut random)).collect();
        let clients = (0..plan.clients).map(|_| Client::new(random.split(), plan.readers)).collect();
        let network = Network::new(&plan, &mut random);
        World {
            now: 0,
            queue,
            timers: BTreeMap::new(),
            nodes,
            conns: Connections::new(&network),
            network,
            clients,
            greedy: GreedyClient::default(),
            monitor: Monitor::default(),
            liveness: Liveness::default(),
            healing: HealingState::default(),
            availability: Availability::new(plan.slots()),
            agents: BTreeMap::new(),
            clocks: ClockBounds::default(),
            keys: (0..plan.keys).map(|key| format!("k{key}").into()).collect(),
            checks: Checks::new(&plan),
            trace: Trace::new(readers),
            tally: Tally::default(),
            phase: Phase::Safety,
            silent_until: 0,
            course: Course::default(),
            operator: Operator::new(seed ^ 0x6f70_6572_6174, plan.nodes),
            volumes: VolumeOperator::new(seed ^ 0x766f_6c75_6d65),
            faults_are_on: true,
            asked: 0,
            answered: 0,
            random,
            plan,
        }
    }

    pub fn schedule(&mut self, delay: Time, event: Event) {
        self.queue.push(self.now + delay, event);
    }

    /// Schedules an event for the present process in slot `at`.
    pub fn schedule_for(&mut self, at: usize, delay: Time, event: ProcessEvent) {
        self.schedule(delay, Event::Process(self.process_in(at), event));
    }

    /// Replaces the earlier setting of `timer`.
    pub fn set_timer(&mut self, timer: Timer, delay: Time) {
        self.cancel_timer(timer);
        self.schedule(delay, Event::Timer(timer, self.timers[&timer]));
    }

    pub fn cancel_timer(&mut self, timer: Timer) {
        *self.timers.entry(timer).or_default() += 1;
    }

    /// Whether the clients and the agents must begin no request now. Steady requests would hide work that only a request sets off.
    pub fn is_silent_phase(&self) -> bool {
        self.now < self.silent_until
    }

    pub fn begin_silent_phase(&mut self, lasts: Time) {
        self.silent_until = self.now + lasts;
    }

    /// Whether the operator may change the members or the directories now.
    pub fn may_change_members(&self) -> bool {
        self.plan.has_operator() || self.phase == Phase::Healing
    }

    /// The nodes to which a client may connect.
    pub fn reachable(&self) -> Vec<usize> {
        let some = if self.liveness.majority.is_empty() {
            (0..self.plan.nodes).collect()
        } else {
            self.liveness.majority.clone()
        };
        let Some(members) = self.checks.roster.members().filter(|_| self.may_change_members()) else { return some };
        let is_asked = |at: &usize| match self.phase {
            Phase::Safety => !self.nodes[*at].is_absent,
            _ => self.has_seat(*at, members),
        };
        some.into_iter().filter(is_asked).collect()
    }

    /// Runs to the end, or to the first violation.
    pub fn run(&mut self) -> Verdict {
        lower(crate::limits::within_small_log(&self.plan.limits));
        self.begin_changes();
        self.begin_rejoins();
        for at in 0..self.plan.nodes {
            self.start(at);
        }
        for who in 0..self.plan.clients {
            self.connect(who);
        }
        self.start_agents();
        for nemesis in self.plan.recurring.clone() {
            self.schedule_recurring(nemesis);
        }
        if !self.plan.nemeses.is_empty() {
            self.schedule(self.plan.nemesis_every, Event::Nemesis);
        }
        if self.plan.drill.is_some() {
            self.set_timer(Timer::Drill, SECOND);
        } else {
            self.start_monitor(2 * SECOND);
        }
        self.schedule(0, Event::Sample);
        self.schedule(self.plan.faults_end(), Event::FaultsEnd);
        while self.phase != Phase::Over {
            self.step()?;
        }
        if self.liveness.unhealed.is_none() {
            self.check_progress()?;
        }
        self.finish()?;
        if self.plan.has_old_images {
            return self.return_old_images();
        }
        if self.liveness.unhealed.is_none() && self.random.one_in(3) { self.check_idle() } else { Ok(()) }
    }

    pub fn run_for(&mut self, time: Time) -> Verdict {
        let end = self.now + time;
        while self.now < end {
            self.step()?;
        }
        Ok(())
    }

    /// Goes to the next event of the queue or of the kernel.
    fn step(&mut self) -> Verdict {
        let mut kernel = self.network.kernel.lock();
        let queued = self.queue.next_due();
        let due = kernel.next_due().map_or(queued, |due| due.min(queued));
        assert!(due >= self.now, "time goes back");
        self.now = due;
        kernel.advance(due);
        drop(kernel);
        if due == queued {
            let event = self.queue.pop();
            self.on_event(event)?;
        }
        self.serve_polls()
    }

    fn on_event(&mut self, event: Event) -> Verdict {
        match event {
            Event::Process(process, _) if process != self.process_in(process.at) => {}
            Event::Process(ProcessId { at, .. }, event) => match event {
                ProcessEvent::Wake(actor) => self.on_wake(at, actor)?,
                ProcessEvent::Started => self.on_started(at)?,
                ProcessEvent::Restart => self.on_restart(at),
                ProcessEvent::Resume => self.resume(at),
                ProcessEvent::Shot(_) if !self.faults_are_on || self.has_write_gap() => {}
                ProcessEvent::Shot(while_it) => self.on_shot(at, while_it),
            },
            Event::Timer(timer, setting) if setting != self.timers[&timer] => {}
            Event::Timer(Timer::Client(who), _) => self.on_client_wake(who)?,
            Event::Timer(Timer::Agent(who), _) => self.with_agent(who, |agent, world| agent.on_wake(world))?,
            Event::Timer(Timer::Monitor, _) => self.on_monitor_wake()?,
            Event::Timer(Timer::Asker(who), _) => self.on_ask(who),
            Event::Timer(Timer::Drill, _) => self.on_drill()?,
            Event::Network(event) => self.on_network_event(event)?,
            Event::Recurring(nemesis) => self.on_recurring(nemesis),
            Event::GreedyBurst(burst) => self.on_greedy_burst(burst),
            Event::Storm(event) => self.on_storm_event(event)?,
            Event::Sample => self.on_sample()?,
            Event::Nemesis => self.on_nemesis(),
            Event::Arrive(at) => self.on_arrive(at),
            Event::Retire(at) => self.on_retire(at),
            Event::Hurry { .. } if !self.faults_are_on => {}
            Event::Hurry { at, by } => self.advance_clock(at, by),
            Event::Heal(healing) => self.on_heal(*healing),
            Event::Volumes(event) => self.on_volume_event(event)?,
            Event::FaultsEnd => self.end_faults_with_rejoins()?,
            Event::Converged => self.check_converged()?,
            Event::SlowElection => self.check_slow_election()?,
        }
        Ok(())
    }

    // ---- the end -------------------------------------------------------------------------------------------

    fn finish(&mut self) -> Verdict {
        self.checks.refused.iter().try_for_each(|value| self.checks.replies.check_refused(value))?;
        for replica in self.nodes.iter().filter_map(Node::replica) {
            self.checks.compare_contents(replica)?;
        }
        self.trace.mix(self.checks.model.revision().0);
        for record in self.checks.history.records() {
            self.trace.mix(record.completed_ns.unwrap_or(0));
        }
        let violation = linearizability::check(&self.checks.history, Limits::default()).err();
        ensure("linearizability of all answers to clients", violation.is_none(), || {
            violation.iter().map(ToString::to_string).collect()
        })?;
        self.tally.add(Fault::SessionEvicted, self.checks.model.sessions.evictions);
        self.tally.count_if(Fault::Compacted, self.checks.model.latest.compacted.is_some());
        self.tally.add(Fault::Trimmed, self.checks.model.trims());
        self.tally.count_if(Fault::HistoryLost, self.checks.past.has_loss());
        self.tally.add(Fault::ExpiredAfterPromise, self.checks.early.ends_checked());
        self.tally.add(Fault::MarkRemoved, self.checks.keep_alives.removals);
        self.tally.add(Fault::MarksInherited, self.checks.keep_alives.inheritances);
        self.tally.add(Fault::StampChecked, self.checks.early.stamps_checked);
        self.tally.add(Fault::ExpiredUndisturbed, self.checks.late.ends_checked);
        self.tally.add(Fault::DeniedAtApply, self.checks.transactions.denials);
        let kept = self.nodes.iter().flat_map(|node| &node.kept).map(|directory| &directory.disk);
        for (fault, times) in self.nodes.iter().map(|node| &node.disk).chain(kept).flat_map(fault_counts) {
            self.tally.add(fault, times);
        }
        Ok(())
    }
}
