//! A storm: all nodes get pipelines at once, while links break, the leader leaves and rights change.
//!
//! Faults at random times seldom meet a connection that has several requests on their way.

use crate::client::greedy::Burst;
use crate::prelude::*;

/// With few connections, the pipelines before and after a fault often share a connection.
const CONNECTIONS: usize = 3;

pub enum StormEvent {
    /// The other clients send their pipelines now.
    Gust,
    Fault,
}

impl World {
    /// A long storm lasts through an election.
    pub(super) fn begin_storm(&mut self) {
        self.tally.count(Fault::Storm);
        let lasts = self.random.skewed(10 * MILLI, 2 * self.plan.election_time());
        for at in self.reachable() {
            let pipelines = self.random.within(4, 16);
            self.begin_burst(Burst { at, pipelines, interval: lasts / pipelines, connections: CONNECTIONS });
        }
        for _ in 0..self.random.within(1, 4) {
            let delay = self.random.below(lasts);
            self.schedule(delay, Event::Storm(StormEvent::Gust));
        }
    }

    pub fn on_storm_event(&mut self, event: StormEvent) -> Verdict {
        match event {
            _ if !self.faults_are_on || self.has_write_gap() => {}
            StormEvent::Gust => self.send_gust()?,
            StormEvent::Fault => self.strike_within_storm(),
        }
        Ok(())
    }

    /// Makes all clients send at once, and schedules a fault within the time that a write takes.
    fn send_gust(&mut self) -> Verdict {
        for at in self.reachable() {
            self.begin_burst(Burst { at, pipelines: 2, interval: MILLI, connections: CONNECTIONS });
        }
        (0..self.plan.clients).for_each(|who| self.set_timer(Timer::Client(who), 0));
        for who in Vec::from_iter(self.agents.keys().copied()) {
            self.with_agent(who, |agent, world| agent.on_gust(world))?;
        }
        let delay = self.random.below(4 * self.plan.network.delay.high + self.plan.delays.persist.high);
        self.schedule(delay, Event::Storm(StormEvent::Fault));
        Ok(())
    }

    fn strike_within_storm(&mut self) {
        let Some(leader) = self.leader_slot() else { return };
        let other = self.random.index(self.plan.nodes);
        if self.plan.has(Feature::Users) && self.random.one_in(2) {
            return self.change_rights_of_greedy_user(leader);
        }
        match self.random.below(8) {
            0 | 1 => self.break_link(other, leader),
            2 | 3 => self.break_link(leader, other),
            4 => self.transfer_to(None),
            5 => self.cut_off(&[leader], 2 * self.plan.election_time()),
            _ => {
                let nemesis = self.random.pick(&[Nemesis::Stop, Nemesis::Kill, Nemesis::Pause]);
                self.strike_node(nemesis, leader);
            }
        }
    }
}
