//! Random faults of the nodes, the network, the clocks and the disks, and how each fault ends.
//!
//! `aimed` chooses its nodes by their roles, `storm` aims at pipelines, and `disk_faults` starts the faults of disks.

mod aimed;
mod storm;

use raftkv_base::limits::LEASE_DRIFT_PERCENT;
use raftkv_disk::DiskRates;
use raftkv_interthread::events::{FromNet, LoopId, Origin, ReplyAddress, RequestHandle, Requester};
use raftkv_replica::MemoryUse;
use raftkv_workers::event_sink::EventSink as _;

pub use self::storm::StormEvent;
use crate::prelude::*;

/// Largest drift of any clock. So no two clocks differ by more than the drift bound of leases: 95 is less than a tenth
/// below 105.
pub const DRIFT_PPM: i64 = 50_000;
const _: () = assert!((1_000_000 - DRIFT_PPM) * 100 >= (1_000_000 + DRIFT_PPM) * (100 - LEASE_DRIFT_PERCENT as i64));

/// Longest time that a node is down while the others go on without it.
const ABSENCE_MAX: Time = 25 * SECOND;

const RECURRING_PAUSE_MAX: Time = 16 * SECOND;

/// No loop gets the answer to a request from this address.
pub const NOWHERE: ReplyAddress =
    ReplyAddress::Multiplexed(LoopId::FIRST, RequestHandle { slot: u32::MAX, generation: 0 });

/// Size of an identity or a suspect mark.
const SMALL_FILE_BYTES: u64 = 256;

/// How a fault ends.
pub enum FaultEnd {
    Unblock(Vec<(usize, usize)>),
    /// The rolling partition moves on to this slot.
    Roll(usize),
    Unclog {
        from: usize,
        to: usize,
    },
    DiskIsFine(usize),
    /// The throttled disks use up the allowance of their next period.
    Throttle {
        period: Time,
        until: Time,
    },
    BuffersFreed(usize),
    /// The clients choose their nodes again.
    ReadersFreed,
    /// The deposed leader gets its lead back.
    Reelect(NodeId),
}

pub type Pairs = Vec<(usize, usize)>;

/// The paths between the nodes of `left` and those of `right`, in both directions.
pub fn across(left: &[usize], right: &[usize]) -> Pairs {
    left.iter().flat_map(|l| right.iter().flat_map(|r| [(*l, *r), (*r, *l)])).collect()
}

impl World {
    pub fn on_nemesis(&mut self) {
        if self.faults_are_on {
            let next = self.random.within(self.plan.nemesis_every / 4, 2 * self.plan.nemesis_every);
            self.schedule(next, Event::Nemesis);
            self.strike_at_random();
        }
    }

    /// Causes one of the faults in the plan.
    pub fn strike_at_random(&mut self) {
        let nemesis = self.random.pick(&self.plan.nemeses);
        self.strike(nemesis);
    }

    /// Plans the next fault of a kind that a feature needs.
    pub fn schedule_recurring(&mut self, nemesis: Nemesis) {
        let pause = self.random.within(SECOND, RECURRING_PAUSE_MAX);
        self.schedule(pause, Event::Recurring(nemesis));
    }

    pub fn on_recurring(&mut self, nemesis: Nemesis) {
        if self.faults_are_on {
            self.schedule_recurring(nemesis);
            self.strike(nemesis);
        }
    }

    fn strike(&mut self, nemesis: Nemesis) {
        if !self.has_write_gap() {
            let at = self.random.index(self.plan.nodes);
            self.strike_node(nemesis, at);
        }
    }

    /// A fault that concerns several nodes may ignore `at`.
    fn strike_node(&mut self, nemesis: Nemesis, at: usize) {
        note!(self, 0, Kind::Nemesis, nemesis as u64, "{nemesis:?}");
        match nemesis {
            Nemesis::Split | Nemesis::OneWay | Nemesis::Bridge | Nemesis::Rolling => self.partition(nemesis),
            Nemesis::Clog => self.clog_some(),
            Nemesis::BreakLink => {
                let to = self.random.index(self.plan.nodes);
                match self.random.below(3) {
                    0 => self.break_client_connections(at),
                    1 => self.lose_link(at, to),
                    _ => self.break_link(at, to),
                }
            }
            Nemesis::Kill => self.kill_for_a_while(at, Fault::Killed, MILLI, self.plan.lasts_max),
            Nemesis::Stop => {
                self.tally.count_if(Fault::Stopped, self.nodes[at].leads());
                self.ask_to_stop(at);
            }
            Nemesis::Transfer => self.transfer_at_random(at),
            Nemesis::Names => self.fail_names(at),
            Nemesis::SilentPeer => self.silence_listener(at),
            Nemesis::DiskHang => self.hang_disks(at),
            Nemesis::BareQuorum => self.leave_bare_quorum(),
            Nemesis::Absence => self.kill_for_a_while(at, Fault::Absent, 5 * SECOND, ABSENCE_MAX),
            Nemesis::Move => self.move_some(),
            Nemesis::SecondProcess => self.start_second_process(at),
            Nemesis::Hang => self.hang_any_process(),
            Nemesis::ResizeMemory => self.resize_memory(at),
            Nemesis::FillMemory => self.fill_memory(at),
            Nemesis::Burst | Nemesis::Storm | Nemesis::Silence if self.is_silent_phase() => {}
            Nemesis::Burst => self.strike_with_burst(at),
            Nemesis::Storm => self.begin_storm(),
            Nemesis::Silence => self.fall_silent(),
            Nemesis::Pause => self.pause(at),
            Nemesis::Drift => {
                let drift = self.random.below(2 * DRIFT_PPM as u64 + 1) as i64 - DRIFT_PPM;
                self.nodes[at].clock.drift(self.now, drift);
                self.tally.count(Fault::ClockDrifted);
                self.rearm(at);
            }
            Nemesis::Jump => self.jump(at),
            Nemesis::PowerSome => {
                let some: Vec<usize> = (0..self.plan.nodes).filter(|_| self.random.one_in(2)).collect();
                self.tally.count_if(Fault::PowerSome, !some.is_empty());
                self.lose_power(&some);
            }
            Nemesis::PowerAll => {
                self.tally.count(Fault::PowerAll);
                self.lose_power(&(0..self.plan.nodes).collect::<Vec<_>>());
            }
            Nemesis::SyncErrors => {
                let rate = self.random.skewed(20_000, 500_000) as u32;
                self.disk_fails(at, DiskRates { sync_error: rate, ..DiskRates::default() });
            }
            Nemesis::Stall if self.random.one_in(3) => self.throttle_disks(),
            Nemesis::Stall => {
                let until = self.now + self.random.skewed(50 * MILLI, 4 * SECOND);
                self.stall_disk(at, until);
            }
            Nemesis::Full => {
                // Sometimes not even a small file, such as an identity or a mark, has space.
                let most = if self.random.one_in(2) { SMALL_FILE_BYTES } else { 2 * self.plan.segment_bytes };
                let free = self.random.below(most);
                let lasts = self.random.skewed(SECOND, 10 * SECOND);
                self.fill_disk(at, free, lasts);
            }
            Nemesis::Memory => {
                self.spoil_memory(at);
                self.show_holes();
            }
            Nemesis::BitFlip
            | Nemesis::BadSector
            | Nemesis::Rot
            | Nemesis::Astray
            | Nemesis::ReadErrors
            | Nemesis::Wipe => self.damage(nemesis),
        }
    }

    pub fn heal_after(&mut self, delay: Time, end: FaultEnd) {
        if let FaultEnd::DiskIsFine(at) | FaultEnd::BuffersFreed(at) = end {
            self.availability.conditions[at].on_shortage(self.now + delay);
        }
        self.schedule(delay, Event::Heal(Box::new(end)));
    }

    pub fn on_heal(&mut self, end: FaultEnd) {
        match end {
            _ if !self.faults_are_on => {}
            FaultEnd::Unblock(pairs) => self.network.paths.unblock(&pairs),
            FaultEnd::Throttle { period, until } => self.stall_for_rest_of_period(period, until),
            FaultEnd::ReadersFreed => self.free_readers(),
            FaultEnd::Reelect(id) => self.transfer_to(Some(id)),
            FaultEnd::Roll(next) => self.roll(next),
            FaultEnd::Unclog { from, to } => self.network.paths.unclog(from, to),
            FaultEnd::DiskIsFine(at) => self.nodes[at].repair_disk(),
            FaultEnd::BuffersFreed(at) => self.nodes[at].memory.change(|figures| figures.filled_percent = 0),
        }
    }

    // ---- network paths -------------------------------------------------------------------------------------

    fn partition(&mut self, nemesis: Nemesis) {
        let mut all: Vec<usize> = (0..self.plan.nodes).collect();
        if all.len() < 2 {
            return;
        }
        let lasts = self.random.skewed(50 * MILLI, self.plan.lasts_max);
        self.tally.count(match nemesis {
            Nemesis::Split => Fault::PartitionSymmetric,
            Nemesis::OneWay => Fault::PartitionOneWay,
            Nemesis::Bridge if all.len() >= 3 => Fault::PartitionBridge,
            Nemesis::Rolling => Fault::PartitionRolling,
            _ => return,
        });
        match nemesis {
            Nemesis::Rolling => return self.roll(0),
            Nemesis::Bridge => _ = all.remove(self.random.index(self.plan.nodes)),
            _ => {}
        }
        self.random.shuffle(&mut all);
        // Neither part is empty.
        let (left, right) = all.split_at(1 + self.random.index(all.len() - 1));
        let mut pairs = across(left, right);
        pairs.retain(|(from, _)| nemesis != Nemesis::OneWay || left.contains(from));
        self.network.paths.block(&pairs);
        self.heal_after(lasts, FaultEnd::Unblock(pairs));
    }

    /// For a while, the nodes of `side` reach only each other.
    pub fn cut_off(&mut self, side: &[usize], lasts: Time) {
        let pairs = across(side, &self.plan.nodes_except(side));
        self.network.paths.block(&pairs);
        self.heal_after(lasts, FaultEnd::Unblock(pairs));
    }

    /// Cuts off one node, then the next, until each node has been cut off once.
    fn roll(&mut self, at: usize) {
        let lasts = self.random.skewed(100 * MILLI, self.plan.lasts_max.min(2 * SECOND));
        self.cut_off(&[at], lasts);
        if at + 1 < self.plan.nodes {
            self.heal_after(lasts, FaultEnd::Roll(at + 1));
        }
    }

    /// Some links carry little or nothing for a while. Each of them opens again at its own time.
    fn clog_some(&mut self) {
        for from in 0..self.plan.nodes {
            for to in (0..self.plan.nodes).filter(|to| *to != from) {
                if self.random.below(3) > 0 {
                    continue;
                }
                self.tally.count(Fault::Clogged);
                let bytes_per_second = self.random.below(2) * self.random.skewed(2_000, 100_000);
                self.network.paths.clog(from, to, bytes_per_second);
                let lasts = self.random.skewed(50 * MILLI, self.plan.lasts_max);
                self.heal_after(lasts, FaultEnd::Unclog { from, to });
            }
        }
    }

    // ---- processes -----------------------------------------------------------------------------------------

    pub fn restart_after(&mut self, at: usize, low: Time, high: Time) {
        let delay = self.random.skewed(low, high);
        self.schedule_for(at, delay, ProcessEvent::Restart);
    }

    /// An operator's request to each node that believes that it leads. The answer goes nowhere.
    pub fn transfer_to(&mut self, to: Option<NodeId>) {
        for at in 0..self.plan.nodes {
            if self.nodes[at].leads() {
                self.tally.count(Fault::Transferred);
                self.order_directly(at, Request::Transfer { to });
            }
        }
    }

    /// An operator's request reaches the consensus of a node at once. The answer goes nowhere.
    pub fn order_directly(&mut self, at: usize, request: Request) {
        let caller = if self.plan.has(Feature::Users) { Caller::RESCUE } else { Caller::ANONYMOUS };
        let origin = Origin { requester: Requester::local(caller), ..Origin::new(NOWHERE, 0) };
        let (if_not_leading, delivered_at) = (IfNotLeading::Refuse, Moment::ZERO);
        let event = FromNet::Request { origin, request, if_not_leading, delivered_at };
        self.tell_consensus(at, ConsensusEvent::FromNet(event));
    }

    /// Each node sees its memory grow far beyond its data, and so defragments it. Such holes need ample memory.
    fn show_holes(&mut self) {
        if self.plan.memory_bytes_min.is_some() {
            return;
        }
        for at in 0..self.plan.nodes {
            for resident in [0, 0, 1 << 32] {
                self.tell_consensus(at, ConsensusEvent::Memory(MemoryUse { resident, limit: u64::MAX }));
            }
        }
    }

    pub fn tell_consensus(&mut self, at: usize, event: ConsensusEvent) {
        if let Some((_, mut outbox)) = self.turn(at, Actor::Net) {
            outbox.to_consensus(event);
            self.arm(at);
        }
    }

    /// Kills the node at some moment of a write or a start.
    pub fn on_shot(&mut self, at: usize, while_it: Fault) {
        let in_drill = while_it == Fault::KilledVoting && self.on_drill_shot(at);
        self.tally.count(while_it);
        note!(self, at + 1, Kind::Kill, 1, "{}", while_it.name());
        self.kill(at);
        if in_drill || self.random.one_in(2) {
            self.nodes[at].disk.lose_power();
        }
        self.restart_after(at, MILLI / 10, 20 * MILLI);
    }

    fn kill_for_a_while(&mut self, at: usize, fault: Fault, low: Time, high: Time) {
        self.tally.count(fault);
        note!(self, at + 1, Kind::Kill, 0, "killed");
        self.kill(at);
        self.restart_after(at, low, high);
    }

    fn jump(&mut self, at: usize) {
        let by = self.random.skewed(10 * MILLI, 5 * SECOND);
        if self.plan.has_leases() {
            // With leases, the operator guarantees that no clock jumps. So this node stalls instead while its clock goes on,
            // which looks like a jump to the node.
            return self.stand_still(at, by, Fault::Suspended);
        }
        self.availability.conditions[at].on_clock_jump(self.now);
        self.advance_clock(at, by);
    }

    pub fn advance_clock(&mut self, at: usize, by: Time) {
        self.nodes[at].clock.jump(self.now, by);
        self.tally.count(Fault::ClockJumped);
        self.rearm(at);
    }

    fn pause(&mut self, at: usize) {
        let election = self.plan.election_time();
        let lasts = self.random.within(election + election / 4, 4 * election + SECOND);
        self.stand_still(at, lasts, Fault::Paused);
    }

    /// Stalls all threads of a node. Does nothing if the node is already stalled or does not run.
    pub fn stand_still(&mut self, at: usize, lasts: Time, fault: Fault) {
        let node = &mut self.nodes[at];
        if !node.is_up() || node.paused_until > self.now {
            return;
        }
        self.tally.count(fault);
        node.paused_until = self.now + lasts;
        node.consensus_paused_until = node.paused_until + self.random.below(MILLI);
        let shown = node.clock.now(self.now);
        if let Some(running) = node.running_mut() {
            running.actors.stood_since = Some(shown);
        }
        note!(self, at + 1, Kind::Pause, lasts, "for {} ms", lasts / MILLI);
        // After all events that came during the pause.
        self.schedule_for(at, lasts + MILLI, ProcessEvent::Resume);
    }

    /// The node has handled the events that waited for the end of its pause.
    pub fn resume(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.paused_until > self.now {
            return; // the node is paused again
        }
        if let Some(running) = node.running_mut() {
            running.actors.stood_since = None;
        }
        self.arm(at);
    }

    pub fn lose_power(&mut self, some: &[usize]) {
        for &at in some {
            note!(self, at + 1, Kind::Power, 0, "lost");
            self.network.kernel.lock().power_off(at);
            self.kill(at);
            self.nodes[at].disk.lose_power();
        }
        for &at in some {
            self.restart_after(at, 50 * MILLI, 3 * SECOND);
        }
    }
}
