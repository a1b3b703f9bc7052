//! Faults that choose their nodes by role: the leader, its successor, its learners, or the largest minority of the voters.

use super::FaultEnd;
use crate::disk::has_unfinished_snapshot;
use crate::prelude::*;

/// Mostly longer than the bound on the time without writes, so that a leader must give way.
const HANG_MIN: Time = 12 * SECOND;
const HANG_MAX: Time = 26 * SECOND;
/// Long enough for the nodes' reports. The cluster writes nothing meanwhile.
const SHARED_HANG: Time = 9 * SECOND;

const ISOLATIONS_MAX: u64 = 2;

impl World {
    pub fn stall_disk(&mut self, at: usize, until: Time) {
        if self.nodes[at].stalled_until <= self.now {
            self.availability.conditions[at].on_stall_begun();
        }
        self.nodes[at].stalled_until = until.max(self.nodes[at].stalled_until);
        self.stall(at, until);
    }

    /// Imitates rented volumes and a stop by the CPU quota, so that the nodes pace their batches and reads.
    /// The pacing outlasts this fault, and meets the next faults.
    pub(super) fn throttle_disks(&mut self) {
        self.tally.count(Fault::Throttled);
        for net in (0..self.plan.nodes).filter_map(|at| self.ports(at)) {
            net.shared.status.add_throttled_time(Duration::from_millis(50));
        }
        let period = self.random.within(80 * MILLI, 300 * MILLI);
        self.stall_for_rest_of_period(period, self.now + 12 * period);
    }

    pub(super) fn stall_for_rest_of_period(&mut self, period: Time, until: Time) {
        for at in 0..self.plan.nodes {
            self.stall_disk(at, self.now + period * 2 / 3);
        }
        if self.now + period < until {
            self.heal_after(period, FaultEnd::Throttle { period, until });
        }
    }

    /// Hangs the disk of the leader, of node `at`, of all followers, or of all nodes. That takes much of a run, so it happens once.
    pub(super) fn hang_disks(&mut self, at: usize) {
        let Some(leader) = self.leader_slot().filter(|_| self.tally.times(Fault::DiskHung) == 0) else { return };
        let mut slots = Vec::from_iter(0..self.plan.nodes);
        match self.random.below(8) {
            0..4 => slots = vec![leader],
            4..6 => slots = vec![at],
            6 => slots.retain(|other| *other != leader),
            _ => {}
        }
        let others = self.plan.nodes_except(&slots);
        let lasts = if self.are_enough(&others) { self.random.within(HANG_MIN, HANG_MAX) } else { SHARED_HANG };
        self.tally.count_if(Fault::LeaderDiskHung, slots == [leader]);
        for at in slots {
            self.tally.count(Fault::DiskHung);
            note!(self, at + 1, Kind::Nemesis, lasts, "disk hangs for {} ms", lasts / MILLI);
            self.stall_disk(at, (self.now + lasts).min(self.plan.faults_end()));
        }
    }

    /// After a hang under load, a node mostly installs another node's snapshot, and gives up its own jobs. So call this in a silent phase.
    pub fn hang_disk_within_job(&mut self) -> Verdict {
        let Some(&at) = self.fit_followers(self.checks.roster.voters()).first() else { return Ok(()) };
        let deadline = self.now + SECOND;
        self.order_directly(at, Request::Snapshot { at_least: self.applied_by(at) });
        while !has_unfinished_snapshot(&self.nodes[at].disk) && self.now < deadline {
            self.run_for(MILLI / 10)?;
        }
        self.stall_disk(at, self.now + HANG_MIN);
        self.run_for(HANG_MIN + SECOND)
    }

    /// The clients ask nothing for a while. Mostly the leader also loses its last entries and its lead, and is elected again. No
    /// request then overwrites the state that it has kept from its earlier term.
    pub(super) fn fall_silent(&mut self) {
        let (absence, rest) = (3 * self.plan.election_time(), self.random.within(2 * SECOND, 5 * SECOND));
        self.tally.count(Fault::Silence);
        self.begin_silent_phase((absence + rest).min(self.plan.faults_end().saturating_sub(self.now)));
        if let Some(leader) = self.leader_slot().filter(|at| *at < self.plan.nodes && self.random.below(3) > 0) {
            self.cut_off(&[leader], absence);
            self.strike_with_burst(leader);
            self.heal_after(absence + SECOND / 2, FaultEnd::Reelect(self.nodes[leader].id));
        }
    }

    /// Some transfers name node `at`, which may lag, be down, or have no vote.
    pub(super) fn transfer_at_random(&mut self, at: usize) {
        match self.random.below(5) {
            0 | 1 => self.transfer_to(None),
            2 => self.transfer_to(Some(self.nodes[at].id)),
            _ => self.transfer_to_failing_node(),
        }
    }

    /// The successor fails before the leader can know, so the leader must give up the hand-over.
    fn transfer_to_failing_node(&mut self) {
        let followers = self.fit_followers(self.checks.roster.voters());
        let Some(at) = self.random.try_pick(&followers) else { return self.transfer_to(None) };
        let lasts = self.random.within(2, 5) * self.plan.election_time();
        self.tally.count(Fault::SuccessorFailed);
        self.take_out(at, lasts);
        self.transfer_to(Some(self.nodes[at].id));
    }

    /// The slots of those `members` that have no fault, except the leader. There are none without a leader.
    fn fit_followers(&self, members: &[Member]) -> Vec<usize> {
        let Some(leader) = self.leader_slot() else { return Vec::new() };
        let slots = members.iter().map(|member| slot_of(member.id));
        slots.filter(|at| *at != leader && self.availability.conditions[*at].is_fit).collect()
    }

    fn take_out(&mut self, at: usize, lasts: Time) {
        note!(self, at + 1, Kind::Nemesis, lasts, "is out for {} ms", lasts / MILLI);
        match self.random.below(5) {
            0 | 1 => self.leave_down(at, lasts),
            2 => self.cut_off(&[at], lasts),
            3 => self.stand_still(at, lasts, Fault::Suspended),
            _ => self.stall_disk(at, self.now + lasts),
        }
    }

    /// Takes out followers until the cluster needs each remaining voter.
    pub fn leave_bare_quorum(&mut self) {
        let voters = self.checks.roster.voters().len();
        let mut followers = self.fit_followers(self.checks.roster.voters());
        let lasts = self.plan.election_time() + self.random.within(SECOND, 3 * SECOND);
        while followers.len() > voters / 2 {
            let at = followers.swap_remove(self.random.index(followers.len()));
            self.take_out(at, lasts);
        }
    }

    /// The leader reaches only its learners, while the voters elect another one. The learners' answers must neither extend its lease
    /// nor confirm its reads. So some clients go on reading from this side, while the others write.
    pub fn maybe_leave_leader_with_learners(&mut self) {
        let Some((leader, members)) = self.leader_slot().zip(self.checks.roster.members()) else { return };
        let (mut side, followers) = (self.fit_followers(&members.learners), self.fit_followers(&members.voters));
        let is_due = self.tally.times(Fault::LeaderWithLearners) < ISOLATIONS_MAX
            && self.clients.iter().all(|client| client.reads_from.is_none());
        if side.is_empty() || leader >= self.plan.nodes || !is_due || !self.are_enough(&followers) {
            return;
        }
        self.tally.count(Fault::LeaderWithLearners);
        note!(self, leader + 1, Kind::Nemesis, 0, "reaches only its learners");
        for (who, at) in (0..self.plan.clients / 2).zip([leader, side[0], leader]) {
            self.clients[who].reads_from = Some(at);
        }
        side.push(leader);
        let lasts = 2 * self.plan.election_time() + self.random.within(SECOND, 2 * SECOND);
        self.cut_off(&side, lasts);
        self.heal_after(lasts, FaultEnd::ReadersFreed);
    }

    pub fn free_readers(&mut self) {
        self.clients.iter_mut().for_each(|client| client.reads_from = None);
    }
}
