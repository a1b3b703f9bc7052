//! Faults that are aimed at a rejoin. Its two entries take a few milliseconds, so random faults rarely hit them.

use super::{Standing, VolumeEvent};
use crate::prelude::*;

/// A rejoin in this last part of the faults may stay unknown to its new directory until they end.
const UNAWARE_BEFORE_END: Time = 12 * SECOND;

impl World {
    /// The leader in slot `leader` has appended an entry with these members. It has sent the entry to nobody yet.
    pub fn aim_at_rejoin(&mut self, leader: usize, members: &Members) {
        let joint = members.voters.iter().find(|voter| members.is_rejoining(voter.id)).map(|voter| slot_of(voter.id));
        // The entry after a joint entry ends its change.
        let Some(rejoiner) = joint.or(std::mem::replace(&mut self.volumes.rejoiner, joint)) else { return };
        let is_late = self.now + UNAWARE_BEFORE_END >= self.plan.faults_end();
        if joint.is_some() && is_late && !self.volumes.rests && self.volumes.random.one_in(2) {
            self.volumes.rests = true;
            return self.cut_off(&[rejoiner], UNAWARE_BEFORE_END);
        }
        if self.volumes.random.one_in(if joint.is_some() { 2 } else { 4 }) {
            let round_trip = 2 * self.plan.network.delay.high + self.plan.delays.persist.high;
            let delay = if self.volumes.random.one_in(2) { 0 } else { self.volumes.random.within(MICRO, round_trip) };
            self.schedule(delay, Event::Volumes(VolumeEvent::Strike { leader, rejoiner }));
        }
    }

    /// Disturbs the spread of the entry, and often changes the rejoiner's directory meanwhile.
    pub(super) fn strike_rejoin(&mut self, leader: usize, rejoiner: usize) {
        self.tally.count(Fault::RejoinStruck);
        let election = self.plan.election_time();
        let lasts = self.volumes.random.within(election / 2, 4 * election);
        if self.volumes.random.one_in(4) {
            return self.leave_entry_with_rejoiner(leader, rejoiner, election);
        }
        match self.volumes.random.below(8) {
            0..3 => {
                let side = self.minority_with(leader, rejoiner);
                self.cut_off(&side, lasts);
            }
            3 => self.cut_off(&[rejoiner], lasts),
            4 => self.leave_down(leader, lasts),
            5 => self.lose_power(&(0..self.plan.nodes).collect::<Vec<_>>()),
            6 if !self.plan.nemeses.is_empty() => self.strike_at_random(),
            _ => {}
        }
        let delay = if self.volumes.random.one_in(2) { 0 } else { self.volumes.random.skewed(MILLI, lasts) };
        if !self.volumes.random.one_in(3) {
            self.schedule(delay, Event::Volumes(VolumeEvent::Exchange(rejoiner)));
        }
    }

    /// Only the rejoiner gets the entry, and the leader restarts. The others are back when the election begins.
    fn leave_entry_with_rejoiner(&mut self, leader: usize, rejoiner: usize, election: Time) {
        let sent = self.plan.delays.wake.high + self.plan.network.delay.high;
        self.cut_off(&[leader, rejoiner], sent + election / 4);
        self.schedule(sent, Event::Volumes(VolumeEvent::Crash(leader)));
    }

    /// The leader, the rejoiner, and so many other voters that they are a majority only if the rejoiner counts.
    fn minority_with(&mut self, leader: usize, rejoiner: usize) -> Vec<usize> {
        let voters = self.checks.roster.voters();
        let mut others: Vec<usize> = voters.iter().map(|voter| slot_of(voter.id)).collect();
        let majority = others.len() / 2 + 1;
        let mut side = vec![leader, rejoiner];
        while side.len() < majority {
            others.retain(|at| !side.contains(at));
            side.extend(self.volumes.random.try_pick(&others));
        }
        side
    }

    /// Mostly the directory that ran before the rejoiner's returns. Sometimes the rejoiner loses its volume again.
    pub(super) fn exchange_rejoiner(&mut self, at: usize) {
        let Some(last) = self.nodes[at].kept.len().checked_sub(1) else { return };
        match self.standing(at) {
            _ if self.volumes.random.one_in(6) => self.lose_volume(at),
            Standing::New => self.return_seat(at),
            _ => self.return_directory(at, last),
        }
    }
}
