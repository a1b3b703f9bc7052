//! The world of one seed: its time, its scheduled events, its nodes and its clients.
//!
//! Nothing here takes real time. The time jumps from one event to the next, and the seed decides the order of events at
//! the same moment. A run begins with a phase of faults, in which no fault may do lasting harm. Then the faults end for
//! a majority of the nodes, which must serve every client within a fixed number of ticks.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::Bytes;
use linearizability::{History, Limits};
use raftkv_base::{NodeId, Random, Role};
use raftkv_interthread::events::{ConnectionId, ToNet};
use raftkv_workers::consensus::ConsensusEvent;

use super::agents::{Agent, EtcdAgent};
use super::chance::Chance;
use super::checkers::{Verdict, Violation, state};
use super::checks::Checks;
use super::client::greedy::GreedyClient;
use super::client::{Client, Conn, Parcel};
use super::clock::ClockBounds;
use super::disk::{fault_counts, reliable_copy};
use super::drills::Course;
use super::faults::{Fault, Tally};
use super::nemesis::Healing;
use super::network::{Network, Stage, WireId};
use super::node::{Actor, Node, ProcessState};
use super::operator::Operator;
use super::plan::{Damages, Load, MILLI, Plan, SECOND};
use super::rejoins::{Standing, VolumeEvent, VolumeOperator};
use super::shrink::Cuts;
use super::slow_election::SlowElection;
use super::trace::{Kind, Readers, Trace};

/// Nanoseconds since the start of the world.
pub type Time = u64;

/// When the faults have ended, a majority must elect a leader, commit a write of each client, and converge within this
/// many ticks of consensus.
const LIVENESS_TICKS: u64 = 1500;
/// They have at least this time: a node waits for 20 s if the sender of its snapshot is gone.
const LIVENESS_MIN: Time = 40 * SECOND;

/// A scheduled event. Nodes are numbered from 0.
pub enum Event {
    Wake {
        at: u8,
        epoch: u32,
        actor: Actor,
    },
    Started {
        at: usize,
        epoch: u32,
    },
    Restart {
        at: usize,
        epoch: u32,
    },
    Resume {
        at: usize,
        epoch: u32,
    },
    /// The node is killed in the middle of its work. `while_it` says what it does.
    Shot {
        at: usize,
        epoch: u32,
        while_it: Fault,
    },
    Dial {
        at: u8,
        epoch: u32,
        peer: NodeId,
    },
    Hello {
        wire: WireId,
        bytes: Bytes,
    },
    Welcome {
        wire: WireId,
        bytes: Bytes,
    },
    WireGone {
        wire: WireId,
        why: &'static str,
    },
    /// The node that was dialed learns that the connection is gone.
    InboundGone {
        wire: WireId,
    },
    /// The connection is closed if its path is still blocked.
    Doomed {
        wire: WireId,
    },
    Frame {
        wire: WireId,
        frame: Bytes,
    },
    /// The net thread of a node continues with the reads of a connection.
    Reading {
        at: usize,
        epoch: u32,
        connection: ConnectionId,
        stage: Stage,
    },
    /// The time of a session on the HTTP port has come.
    HttpWake {
        at: usize,
        epoch: u32,
    },
    ToServer {
        conn: u32,
        parcel: Parcel,
    },
    ToClient {
        conn: u32,
        parcel: Parcel,
    },
    ClientWake {
        client: u8,
        wake: u64,
    },
    AgentWake {
        agent: usize,
        wake: u64,
    },
    GreedyBurst,
    Nemesis,
    /// The operator or a new node asks for a change of the members.
    Ask {
        who: u8,
        wake: u64,
    },
    /// A new node starts in a slot that was empty.
    Arrive {
        at: usize,
    },
    /// The node was removed some time ago.
    Retire {
        at: usize,
    },
    Volumes(VolumeEvent),
    /// The next stage of the drill.
    Drill {
        turn: u64,
    },
    /// The node's clock jumps.
    Hurry {
        at: usize,
        by: Time,
    },
    Heal(Box<Healing>),
    FaultsEnd,
    Converged,
    /// Looks at the progress of the election with slow disks.
    SlowElection,
}

struct Scheduled {
    due: Time,
    tie: u32,
    number: u32,
    event: Event,
}

impl Scheduled {
    fn key(&self) -> (Time, u32, u32) {
        (self.due, self.tie, self.number)
    }
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Scheduled) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Scheduled) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Scheduled) -> std::cmp::Ordering {
        self.key().cmp(&other.key())
    }
}

/// The scheduled events, in order.
pub struct Queue {
    heap: BinaryHeap<Reverse<Scheduled>>,
    random: Random,
    number: u32,
}

impl Queue {
    pub fn push(&mut self, due: Time, event: Event) {
        self.number = self.number.wrapping_add(1);
        let tie = self.random.next() as u32;
        self.heap.push(Reverse(Scheduled { due, tie, number: self.number, event }));
    }

    fn pop(&mut self) -> Option<(Time, Event)> {
        self.heap.pop().map(|Reverse(scheduled)| (scheduled.due, scheduled.event))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Safety,
    /// Each client writes until one write has succeeded.
    Liveness,
    /// The clients ask nothing, and the nodes converge.
    Quiet,
    Over,
}

pub struct World {
    pub plan: Plan,
    pub now: Time,
    pub queue: Queue,
    pub random: Random,
    pub nodes: Vec<Node>,
    pub network: Network,
    pub clients: Vec<Client>,
    pub greedy: GreedyClient,
    pub agents: Vec<Agent>,
    pub etcd_agents: Vec<EtcdAgent>,
    pub clocks: ClockBounds,
    pub conns: Vec<Conn>,
    pub keys: Vec<Bytes>,
    pub checks: Checks,
    pub history: History,
    pub trace: Trace,
    pub tally: Tally,
    pub phase: Phase,
    pub slow_election: Option<SlowElection>,
    pub course: Course,
    pub operator: Operator,
    pub volumes: VolumeOperator,
    pub faults_are_on: bool,
    /// When the liveness phase began.
    healed_at: Time,
    /// In the liveness phase: the nodes without faults.
    pub majority: Vec<usize>,
    /// Counted at most once in each seed.
    pub majority_was_damaged: bool,
    pub asked: u64,
    pub answered: u64,
    pub refused: u64,
    pub scratch_consensus: Vec<ConsensusEvent>,
    pub scratch_net: Vec<ToNet>,
}

impl World {
    /// The world that the seed has planned, without the parts that `cuts` removes.
    pub fn new(seed: u64, load: Load, readers: Readers, cuts: &Cuts) -> World {
        let mut random = Random::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5851_f42d_4c95_7f2d);
        let mut plan = Plan::draw(seed, &mut random.split(), load);
        cuts.apply(&mut plan);
        let queue = Queue { heap: BinaryHeap::new(), random: random.split(), number: 0 };
        let mut nodes: Vec<Node> = (0..plan.nodes).map(|at| Node::new(at, &mut random)).collect();
        nodes.iter_mut().zip(&plan.levels).for_each(|(node, level)| node.level = *level);
        let clients = (0..plan.clients).map(|_| Client::new(random.split(), plan.readers)).collect();
        World {
            now: 0,
            queue,
            nodes,
            network: Network::new(plan.nodes),
            clients,
            greedy: GreedyClient::default(),
            agents: Vec::new(),
            etcd_agents: Vec::new(),
            clocks: ClockBounds::default(),
            conns: Vec::new(),
            keys: (0..plan.keys).map(|key| format!("k{key}").into()).collect(),
            checks: Checks::new(&plan),
            history: History::default(),
            trace: Trace::new(readers),
            tally: Tally::default(),
            phase: Phase::Safety,
            slow_election: None,
            course: Course::default(),
            operator: Operator::new(seed ^ 0x6f70_6572_6174, plan.nodes),
            volumes: VolumeOperator::new(seed ^ 0x766f_6c75_6d65),
            faults_are_on: true,
            healed_at: 0,
            majority: Vec::new(),
            majority_was_damaged: false,
            asked: 0,
            answered: 0,
            refused: 0,
            scratch_consensus: Vec::new(),
            scratch_net: Vec::new(),
            random,
            plan,
        }
    }

    pub fn schedule(&mut self, delay: Time, event: Event) {
        self.queue.push(self.now + delay, event);
    }

    pub fn schedule_at(&mut self, due: Time, event: Event) {
        self.queue.push(due, event);
    }

    /// When a paused node will handle an event that comes now. The events keep their order.
    pub fn after_pause(&mut self, at: usize) -> Time {
        let node = &mut self.nodes[at];
        node.pause_backlog += 1;
        node.paused_until + node.pause_backlog
    }

    /// The nodes to which a client may connect.
    pub fn reachable(&self) -> Vec<usize> {
        let some = if self.majority.is_empty() { (0..self.plan.nodes).collect() } else { self.majority.clone() };
        let Some(members) = self.checks.roster.members().filter(|_| self.plan.has_operator()) else { return some };
        let is_asked = |at: &usize| match self.phase {
            Phase::Safety => !self.nodes[*at].is_absent,
            _ => self.has_seat(*at, members),
        };
        some.into_iter().filter(is_asked).collect()
    }

    /// Runs to the end, or to the first violation.
    pub fn run(&mut self) -> Verdict {
        self.begin_changes();
        self.begin_rejoins();
        for at in 0..self.plan.nodes {
            self.start(at);
        }
        for who in 0..self.plan.clients {
            self.connect(who);
        }
        if self.plan.has_expiry {
            self.start_agents();
        }
        if self.plan.has_users {
            self.start_users();
        } else if self.plan.work_bytes_min.is_some() {
            self.schedule(SECOND, Event::GreedyBurst);
        }
        if !self.plan.nemeses.is_empty() {
            self.schedule(self.plan.nemesis_every, Event::Nemesis);
        }
        if self.plan.drill.is_some() {
            self.schedule(SECOND, Event::Drill { turn: 0 });
        }
        self.schedule(self.plan.faults_end(), Event::FaultsEnd);
        while self.phase != Phase::Over {
            let (due, event) = self.queue.pop().expect("nodes tick for ever");
            assert!(due >= self.now, "time goes back");
            self.now = due;
            self.on_event(event)?;
        }
        self.finish()
    }

    fn on_event(&mut self, event: Event) -> Verdict {
        match event {
            Event::Wake { at, epoch, actor } => self.on_wake(usize::from(at), epoch, actor),
            Event::Frame { wire, frame } => self.on_frame(wire, frame),
            Event::Reading { at, epoch, connection, stage } if self.nodes[at].epoch == epoch => {
                self.on_reading(at, connection, stage)
            }
            Event::HttpWake { at, epoch } if self.nodes[at].epoch == epoch => {
                self.on_http_wake(at, epoch);
                Ok(())
            }
            Event::Reading { .. } | Event::HttpWake { .. } => Ok(()),
            Event::ToServer { conn, parcel } => self.on_parcel_for_server(conn, parcel),
            Event::ToClient { conn, parcel } => self.on_parcel_for_client(conn, parcel),
            Event::ClientWake { client, wake } => self.on_client_wake(usize::from(client), wake),
            Event::Started { at, epoch } if self.nodes[at].epoch == epoch => self.on_started(at),
            Event::Restart { at, epoch } if self.nodes[at].epoch == epoch => {
                self.tally.count(Fault::Restarted);
                self.maybe_upgrade(at);
                self.start(at);
                Ok(())
            }
            Event::Resume { at, epoch } if self.nodes[at].epoch == epoch => {
                self.go_on(at);
                Ok(())
            }
            Event::Shot { at, epoch, while_it } => {
                if self.nodes[at].epoch == epoch && self.faults_are_on {
                    self.on_shot(at, while_it);
                }
                Ok(())
            }
            Event::Started { .. } | Event::Restart { .. } | Event::Resume { .. } => Ok(()),
            Event::Dial { at, epoch, peer } => {
                self.on_dial(usize::from(at), epoch, peer);
                Ok(())
            }
            Event::Hello { wire, bytes } => {
                self.on_hello(wire, bytes);
                Ok(())
            }
            Event::Welcome { wire, bytes } => self.on_welcome(wire, bytes),
            Event::WireGone { wire, why } => {
                self.on_wire_gone(wire, why);
                Ok(())
            }
            Event::InboundGone { wire } => {
                self.on_inbound_gone(wire);
                Ok(())
            }
            Event::Doomed { wire } => {
                self.on_doomed(wire);
                Ok(())
            }
            Event::AgentWake { agent, wake } => {
                self.on_agent_wake(agent, wake);
                Ok(())
            }
            Event::GreedyBurst => {
                self.on_greedy_burst();
                Ok(())
            }
            Event::Nemesis => self.on_nemesis(),
            Event::Ask { who, wake } => {
                self.on_ask(usize::from(who), wake);
                Ok(())
            }
            Event::Arrive { at } => {
                self.on_arrive(at);
                Ok(())
            }
            Event::Retire { at } => {
                self.on_retire(at);
                Ok(())
            }
            Event::Drill { turn } => {
                self.on_drill(turn);
                Ok(())
            }
            Event::Hurry { at, by } => {
                self.on_hurry(at, by);
                Ok(())
            }
            Event::Heal(healing) => self.on_heal(*healing),
            Event::Volumes(event) => self.on_volume_event(event),
            Event::FaultsEnd => self.end_faults_with_rejoins(),
            Event::Converged => self.check_converged(),
            Event::SlowElection => self.check_slow_election(),
        }
    }

    // ---- the phase without faults ----------------------------------------------------------------------------

    /// The faults end for a majority of intact nodes. The other members stay down.
    pub fn end_faults(&mut self) -> Verdict {
        self.faults_are_on = false;
        self.healed_at = self.now;
        self.course = Course::default();
        self.phase = Phase::Liveness;
        // The node whose disk may have any fault is allowed to refuse a start, now or later.
        let is_given_up = |at: usize| self.plan.damages == Damages::One(at) && self.nodes[at].is_damaged;
        let is_gone = |at: &usize| {
            let node = &self.nodes[*at];
            let members = self.checks.roster.members().filter(|_| self.plan.has_operator());
            let has_slot = members.map_or(*at < self.plan.founders(), |members| self.has_seat(*at, members));
            let is_wiped = node.is_wiped && self.plan.changes.is_none();
            is_wiped || !has_slot || is_given_up(*at) || matches!(node.process_state, ProcessState::Refused)
        };
        let intact: Vec<usize> = (0..self.plan.nodes).filter(|at| !is_gone(at)).collect();
        let may_run = |at: &usize| !is_given_up(*at) && !matches!(self.nodes[*at].process_state, ProcessState::Refused);
        let rejoining: Vec<usize> = (0..self.plan.nodes).filter(|at| self.awaits_rejoin(*at) && may_run(at)).collect();
        let is_damaged = self.nodes.iter().any(|node| node.is_damaged);
        if !self.are_enough(&intact) {
            self.trace.note(self.now, 0, Kind::Phase, 0, format_args!("no majority is intact"));
            self.phase = Phase::Over;
            return Ok(());
        }
        let right: Vec<usize> = intact.iter().copied().filter(|at| !self.nodes[*at].is_wrong).collect();
        let is_any_wrong = self.nodes.iter().any(|node| node.is_wrong);
        if is_any_wrong && !self.are_enough(&right) {
            self.trace.note(self.now, 0, Kind::Phase, 0, format_args!("no majority has the right state"));
            self.phase = Phase::Over;
            return Ok(());
        }
        // What one disk has lost may exist on only one other disk, so all intact nodes take part.
        let mut majority = intact;
        while !is_damaged && !is_any_wrong && self.may_lose_any(&majority) && self.random.below(2) == 0 {
            let gone = self.random.index(majority.len());
            // Nodes that have moved find each other only through the node that stays.
            if majority[gone] != 0 || !self.plan.nemeses.contains(&super::plan::Nemesis::Move) {
                majority.remove(gone);
            }
        }
        self.tally.add(Fault::RejoinAfterFaults, rejoining.len() as u64);
        majority.extend(rejoining);
        self.trace.note(self.now, 0, Kind::Phase, majority.len() as u64, format_args!("faults end for {majority:?}"));
        for at in 0..self.plan.nodes {
            // A replaced directory must not keep the majority from its work.
            let disturbs = self.plan.rejoins.is_some() && self.standing(at) == Standing::Replaced;
            self.end_faults_of(at, majority.contains(&at) || disturbs);
        }
        self.majority = majority;
        self.heal()?;
        for who in 0..self.plan.clients {
            self.connect_anew(who)?;
        }
        self.schedule(100 * MILLI, Event::Converged);
        Ok(())
    }

    /// Whether a majority is left without any one of these nodes.
    fn may_lose_any(&self, some: &[usize]) -> bool {
        let without = |gone: &usize| some.iter().copied().filter(|at| at != gone).collect::<Vec<_>>();
        some.iter().all(|at| self.are_enough(&without(at)))
    }

    fn end_faults_of(&mut self, at: usize, is_in: bool) {
        let now = self.now;
        let node = &mut self.nodes[at];
        node.mend_disk();
        node.stalled_until = 0;
        node.clock.drift(now, 0);
        if !is_in {
            return self.kill(at);
        }
        node.end_pause();
        if node.is_up() { self.arm(at) } else { self.start(at) }
    }

    fn check_converged(&mut self) -> Verdict {
        let tick = self.plan.heartbeat.as_nanos() as Time / 5;
        let late = self.now >= self.healed_at + LIVENESS_MIN.max(LIVENESS_TICKS * tick);
        let unanswered = self.clients.iter().filter(|client| !client.is_content).count();
        if self.phase == Phase::Liveness && unanswered == 0 {
            self.phase = Phase::Quiet;
            self.trace.note(self.now, 0, Kind::Phase, 1, format_args!("every client was served"));
        }
        let backlog = if self.phase == Phase::Quiet { self.describe_backlog() } else { None };
        if self.phase == Phase::Quiet && backlog.is_none() && self.are_equal() {
            if self.random.below(2) == 0 {
                self.begin_slow_election();
            } else {
                self.phase = Phase::Over;
            }
            return Ok(());
        }
        if late && self.names_a_lost_entry() {
            self.tally.count(Fault::EntryNamedLost);
            self.phase = Phase::Over;
            return Ok(());
        }
        if let Some(what) = backlog.filter(|_| late) {
            return Err(Violation { property: "each request gets its turn, and returns its charge", what });
        }
        if late {
            return Err(Violation {
                property: "a majority without faults serves and converges",
                what: format!(
                    "{LIVENESS_TICKS} ticks after the faults, {unanswered} clients have written nothing; {}",
                    self.describe_nodes()
                ),
            });
        }
        self.schedule(100 * MILLI, Event::Converged);
        Ok(())
    }

    /// The agents never stop, so it is enough that each node has been drained at one of these calls.
    fn describe_backlog(&mut self) -> Option<String> {
        let mut backlog = None;
        for net in self.nodes.iter_mut().filter_map(Node::running).map(|running| &mut running.actors.net) {
            net.was_drained |= net.is_drained();
            if !net.was_drained {
                backlog = Some(format!("the windows and queues of node {} never become empty", net.me.id));
            }
        }
        let open = self.greedy.open_connections();
        backlog.or_else(|| (open > 0).then(|| format!("{open} connections of the greedy client lack answers")))
    }

    fn are_equal(&mut self) -> bool {
        let last = self.checks.commit.last();
        let mut digests = Vec::new();
        let members = self.checks.roster.members().cloned().filter(|_| self.plan.has_operator());
        for at in self.majority.clone() {
            if self.awaits_rejoin(at) {
                return false;
            }
            if members.as_ref().is_some_and(|members| !self.has_seat(at, members)) {
                continue; // a change that was in progress has removed it
            }
            let keys = self.keys.iter().map(|key| &key[..]);
            let Some(running) = self.nodes[at].running() else { return false };
            let replica = running.replica();
            // The leader may still report the full disk of a node that is down.
            let is_in = |id: NodeId| self.majority.iter().any(|at| *at as u32 + 1 == id.get());
            let has_space = !replica.short_of_space().any(|(id, _)| is_in(id));
            // Without new entries, a leader does not learn that another node's state was replaced.
            let is_intact = replica.is_intact() || replica.view().role == Role::Leader && !replica.health().suspect;
            if replica.applied() != last || replica.view().commit != last || !is_intact || !has_space {
                return false;
            }
            digests.push(state::digest(replica, keys));
        }
        digests.windows(2).all(|pair| pair[0] == pair[1])
    }

    /// Whether a node reports that no node is intact, or names a lost entry of which no disk has a copy.
    fn names_a_lost_entry(&mut self) -> bool {
        let health = |node: &mut Node| Some(node.running()?.replica().health());
        if self.nodes.iter_mut().filter_map(health).any(|health| health.nobody_is_intact) {
            return true;
        }
        let lost = |node: &mut Node| health(node)?.lost;
        let Some(lost) = self.nodes.iter_mut().find_map(lost) else { return false };
        let disks: Vec<_> = self.nodes.iter().map(|node| reliable_copy(&node.disk)).collect();
        !disks.iter().any(|disk| self.held_by(disk).is_some_and(|held| held.has(lost.index, lost.term)))
    }

    pub fn describe_nodes(&mut self) -> String {
        let mut words = Vec::new();
        for at in 0..self.plan.nodes {
            let is_in = self.majority.contains(&at);
            let word = match self.nodes[at].running() {
                None => "down".to_string(),
                Some(running) => {
                    let (view, applied) = (running.replica().view(), running.replica().applied());
                    format!(
                        "{} term {} commit {} last {} durable {} applied {applied} {:?}",
                        view.role.as_str(),
                        view.term,
                        view.commit,
                        view.last,
                        view.durable,
                        running.replica().known_problems()
                    )
                }
            };
            words.push(format!("n{}{}: {word}", at + 1, if is_in { "" } else { " (out)" }));
        }
        words.join("; ")
    }

    // ---- the end -------------------------------------------------------------------------------------------

    fn finish(&mut self) -> Verdict {
        self.checks.finish()?;
        let digest = self.checks.model.revision().0;
        self.trace.mix(digest);
        for record in self.history.records() {
            self.trace.mix(record.completed_ns.unwrap_or(0));
        }
        let wrong = |violation: linearizability::Violation| Violation {
            property: "linearizability of all answers to clients",
            what: violation.to_string(),
        };
        linearizability::check(&self.history, Limits::default()).map_err(wrong)?;
        self.tally.add(Fault::Trimmed, self.checks.past.trims());
        self.tally.add(Fault::HistoryLost, u64::from(self.checks.past.has_loss()));
        self.tally.add(Fault::ExpiredAfterPromise, self.checks.early.ends_checked());
        self.tally.add(Fault::MarkRemoved, self.checks.keep_alives.removals);
        self.tally.add(Fault::MarksInherited, self.checks.keep_alives.inheritances);
        self.tally.add(Fault::StampChecked, self.checks.early.stamps_checked);
        self.tally.add(Fault::ExpiredUndisturbed, self.checks.late.ends_checked);
        if let Some(rights) = &self.checks.rights {
            self.tally.add(Fault::DeniedAtApply, rights.denied_at_apply);
        }
        self.count_disk_faults();
        Ok(())
    }

    fn count_disk_faults(&mut self) {
        let kept = self.nodes.iter().flat_map(|node| &node.kept).map(|directory| &directory.disk);
        for (fault, times) in self.nodes.iter().map(|node| &node.disk).chain(kept).flat_map(fault_counts) {
            self.tally.add(fault, times);
        }
    }
}
