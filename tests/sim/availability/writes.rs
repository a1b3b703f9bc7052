//! A cluster writes within a bound while a quorum of its voters is fit and connected. The other nodes may have any fault.
//!
//! Each new fault starts the time again, and could also end a stuck state by chance. So a *lull* begins when such a quorum has not written
//! for longer than a usual election: the present faults go on, but no further fault begins until the next write.

use crate::bounds::{ELECTIONS_MAX, QUICK_DISK_STALL, RECOVERY_MAX, REPLICATION_MAX, timer_max};
use crate::prelude::*;

const PROPERTY: &str = "a quorum without faults writes within a bound";

/// A set of slots, with one bit for each.
type Slots = u16;

fn contains(slots: Slots, at: usize) -> bool {
    slots & 1 << at != 0
}

/// The time since the last write.
#[derive(Default)]
pub struct WriteGap {
    /// The highest revision that a client has seen.
    revision: Revision,
    pub(super) written_at: Time,
    /// Since when the cluster should be able to write.
    able_since: Time,
    /// The last time at which a fault began, or a lagging node advanced.
    delayed_at: Time,
    /// For each fit slot: the fit slots with which it is connected, and itself.
    neighbours: Vec<Slots>,
    /// For each slot: the length of its durable log, up to the last committed entry.
    caught_up: Vec<LogIndex>,
    /// Since when the leader should give way, because only its own disk hangs.
    replaceable_since: Option<Time>,
}

impl World {
    pub fn has_write_gap(&self) -> bool {
        let gap = &self.availability.gap;
        self.plan.drill.is_none() && gap.written_at.max(gap.able_since) + self.plan.election_time() + SECOND < self.now
    }

    pub(super) fn check_writes(&mut self) -> Verdict {
        self.follow_gap();
        self.check_hung_leader()?;
        if self.availability.gap.written_at < self.now && (self.is_silent_phase() || !self.should_write()) {
            self.availability.gap.able_since = self.now;
            return excuse(PROPERTY);
        }
        let WriteGap { written_at, able_since, delayed_at, .. } = self.availability.gap;
        let since = written_at.max(able_since).max(delayed_at);
        // The pre-vote, the vote and the first entry each take a round trip.
        let election = self.plan.election_time() + 6 * self.plan.distant.map_or(0, |distant| distant.delay);
        ensure(PROPERTY, self.now <= since + RECOVERY_MAX + ELECTIONS_MAX * election, || {
            let fit = (0..self.plan.nodes).filter(|at| self.availability.conditions[*at].is_fit);
            let fit = Vec::from_iter(fit.map(|at| at + 1));
            format!("nodes {fit:?} are fit, and have not written since {} ms; {}", since / MILLI, self.describe_nodes())
        })
    }

    /// The followers' disks commit entries until the leader's memory for the log is full. So the writes alone seldom show such a leader.
    fn check_hung_leader(&mut self) -> Verdict {
        let is_replaceable = self.leader_slot().is_some_and(|leader| self.is_replaceable(leader));
        let since = &mut self.availability.gap.replaceable_since;
        *since = is_replaceable.then(|| since.unwrap_or(self.now));
        let Some(since) = *since else { return Ok(()) };
        let deadline = since + REPLICATION_MAX + 2 * self.plan.election_time();
        ensure("a leader whose disk hangs gives way to a fit quorum", self.now <= deadline, || {
            format!("it could have since {} ms; {}", since / MILLI, self.describe_nodes())
        })
    }

    fn is_replaceable(&self, leader: usize) -> bool {
        let conditions = &self.availability.conditions;
        if !conditions[leader].has_noticed_stall(self.now, QUICK_DISK_STALL) {
            return false;
        }
        let goal = self.commit_before(SECOND);
        let current = self.slots_with(|at| conditions[at].is_fit && self.holds_committed(at, goal));
        self.checks.needed().iter().all(|members| self.is_quorum_of(current & self.connected_with(leader), members))
    }

    fn follow_gap(&mut self) {
        let fit = self.slots_with(|at| self.availability.conditions[at].is_fit);
        let neighbours_of = |at| if contains(fit, at) { fit & self.connected_with(at) } else { 0 };
        let neighbours = Vec::from_iter((0..self.plan.nodes).map(neighbours_of));
        let ends = self.checks.shadows.iter().map(|shadow| LogIndex(shadow.durable.len() as u64));
        let caught_up = Vec::from_iter(ends.map(|end| end.min(self.checks.commit.last())));

        let gap = &mut self.availability.gap;
        let has_new_fault = gap.neighbours.iter().zip(&neighbours).any(|(before, now)| before & !now != 0);
        let catches_up =
            gap.caught_up.iter().zip(&caught_up).any(|(before, now)| before < now && *now < self.checks.commit.last());
        if has_new_fault || catches_up {
            gap.delayed_at = self.now;
        }
        gap.neighbours = neighbours;
        gap.caught_up = caught_up;
        if std::mem::replace(&mut gap.revision, self.checks.linear.floor()) < gap.revision {
            gap.written_at = self.now;
        }
    }

    pub fn slots_with(&self, holds: impl Fn(usize) -> bool) -> Slots {
        (0..self.plan.nodes).filter(|at| holds(*at)).fold(0, |slots, at| slots | 1 << at)
    }

    pub(super) fn connected_with(&self, at: usize) -> Slots {
        self.slots_with(|other| other == at || (self.is_path_clear(at, other) && self.is_path_clear(other, at)))
    }

    pub fn is_quorum_of(&self, slots: Slots, members: &Members) -> bool {
        let is_replaced = |member: &Member| members.is_rejoining(member.id) && members.outgoing.contains(member);
        is_quorum(members, |member| {
            contains(slots, slot_of(member.id)) && self.is_mounted(member) && !is_replaced(member)
        })
    }

    fn should_write(&self) -> bool {
        let (needed, neighbours) = (self.checks.needed(), &self.availability.gap.neighbours);
        let is_enough = |slots: Slots| needed.iter().all(|members| self.is_quorum_of(slots, members));
        let is_connected =
            |slots: Slots| (0..self.plan.nodes).all(|at| !contains(slots, at) || slots & !neighbours[at] == 0);
        let fit = self.slots_with(|at| neighbours[at] != 0);
        if !(1..=fit).rev().any(|slots| is_connected(slots) && is_enough(slots)) {
            return false;
        }
        let Some(leader) = self.leader_slot().filter(|at| self.is_awake(*at)) else { return true };
        // A leader stays while it hears a quorum, even if a part of that quorum can't write.
        let heard = self.connected_with(leader) & self.slots_with(|at| self.is_awake(at));
        if !needed.iter().any(|members| self.is_quorum_of(heard, members)) {
            return true;
        }
        let condition = &self.availability.conditions[leader];
        is_enough(heard & fit) && (condition.is_fit || condition.has_noticed_stall(self.now, QUICK_DISK_STALL))
    }

    /// A leader gives up a hand-over after an election timeout, whatever happens to the other nodes.
    pub(super) fn check_hand_overs(&mut self) -> Verdict {
        for at in 0..self.nodes.len() {
            // A leader that hands over names no leader. A leader without state does the same.
            let term = self.led_term(at).filter(|_| {
                self.is_awake(at)
                    && !self.is_impaired(at)
                    && self.nodes[at].replica().is_some_and(|replica| replica.view().leader.is_none())
            });
            let hand_over = &mut self.availability.conditions[at].hands_over_since;
            if let Some(since) = super::unchanged_since(hand_over, term, self.now) {
                let is_in_time = self.now <= since + timer_max(self.plan.election_time());
                ensure("a hand-over ends", is_in_time, || {
                    format!("node {} has refused writes since {} ms; {}", at + 1, since / MILLI, self.describe_nodes())
                })?;
            }
        }
        Ok(())
    }
}
