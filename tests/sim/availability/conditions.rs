//! Which nodes and paths no fault touches. Such a node is *fit*.
//!
//! The facts come from the simulated world. A node's own report counts only after damage, where it tells whether the repair is complete.

use crate::bounds::{QUICK_AFTER, SHORTAGE_AFTERMATH, SLOW_DISK_STALL, timer_max};
use crate::prelude::*;

#[derive(Clone, Default)]
pub struct NodeFitness {
    epoch: u32,
    pub is_fit: bool,
    /// The last sample that has found a fault.
    pub(super) disturbed_at: Time,
    /// The end of the last lack of disk space or memory, or of failing disk operations.
    short_until: Time,
    durable_entries: usize,
    /// No fault has prolonged the last completed write. A node adapts its timeouts to that write.
    is_disk_quick: bool,
    /// Since when the running process waits for its stalled disk.
    stalled_since: Option<Time>,
    pub(super) hands_over_since: Option<(Term, Time)>,
}

impl NodeFitness {
    pub fn on_shortage(&mut self, until: Time) {
        self.short_until = self.short_until.max(until + SHORTAGE_AFTERMATH);
    }

    /// The disk stalls from now on. An earlier stall may have ended since the last sample.
    pub fn on_stall_begun(&mut self) {
        self.stalled_since = None;
        self.is_disk_quick &= self.is_fit;
    }

    /// The write in flight seems slow to the node.
    pub fn on_clock_jump(&mut self, now: Time) {
        self.disturbed_at = now;
    }

    /// The leader tells a successor to take over. One hand-over may follow the other at once.
    pub fn on_hand_over_begun(&mut self) {
        self.hands_over_since = None;
    }

    /// Whether the node must have noticed the stall of its disk at `time`. With a quick disk, that takes `usual` on its clock.
    pub(super) fn has_noticed_stall(&self, time: Time, usual: Time) -> bool {
        let threshold = if self.is_disk_quick { usual } else { SLOW_DISK_STALL };
        self.stalled_since.is_some_and(|since| since + timer_max(threshold) < time)
    }
}

impl World {
    /// The last entry that the process in slot `at` has applied.
    pub fn applied_by(&self, at: usize) -> LogIndex {
        self.nodes[at].replica().map_or(LogIndex::ZERO, Replica::applied)
    }

    pub fn led_term(&self, at: usize) -> Option<Term> {
        self.nodes[at].replica().filter(|replica| replica.role() == Role::Leader).map(|replica| replica.view().term)
    }

    pub(super) fn is_awake(&self, at: usize) -> bool {
        self.nodes[at].is_up() && self.nodes[at].consensus_paused_until <= self.now
    }

    pub(super) fn sample_conditions(&mut self) {
        let starts = (0..self.nodes.len()).filter_map(|at| Some(self.nodes[at].replica()?.log_start().index));
        // A node without this entry may need a snapshot, whose transfer has no bound.
        let needed = starts.fold(LogIndex(1), LogIndex::max);
        for at in 0..self.nodes.len() {
            let (now, node, shadow) = (self.now, &self.nodes[at], &self.checks.shadows[at]);
            let is_same_process = self.availability.conditions[at].epoch == node.epoch;
            let works = is_same_process && self.is_awake(at) && !self.is_impaired(at);
            let is_stalled = node.stalled_until > now;
            let is_fit = works && !is_stalled && self.holds_committed(at, needed);

            let condition = &mut self.availability.conditions[at];
            condition.epoch = node.epoch;
            condition.is_fit = is_fit;
            if std::mem::replace(&mut condition.durable_entries, shadow.durable.len()) != shadow.durable.len() {
                condition.is_disk_quick = condition.disturbed_at + QUICK_AFTER < now;
            }
            // The write that ends a stall may store only a vote, and leave the log's length unchanged.
            condition.is_disk_quick &= works && (is_stalled || condition.disturbed_at + QUICK_AFTER < now);
            let waits = works && is_stalled && !shadow.pending.is_empty();
            condition.stalled_since = waits.then(|| condition.stalled_since.unwrap_or(now));
            if !is_fit {
                condition.disturbed_at = now;
            }
        }
    }

    pub(super) fn sample_damage(&mut self) {
        if !self.availability.was_quorum_damaged && self.nodes.iter().any(|node| node.is_damaged) {
            let is_undamaged = |member: &Member| !self.nodes[slot_of(member.id)].is_damaged;
            self.availability.was_quorum_damaged =
                self.checks.needed().iter().any(|members| !is_quorum(members, is_undamaged));
        }
    }

    /// Whether the node lacks space or memory, has unrepaired damage, or shares its id with another process.
    pub(super) fn is_impaired(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        let may_need_repair =
            node.is_damaged || self.tally.times(Fault::StateSpoiled) + self.tally.times(Fault::StateWrong) > 0;
        self.availability.conditions[at].short_until > self.now
            || node.is_wrong
            || (may_need_repair && self.nodes[at].replica().is_some_and(|replica| !replica.is_intact()))
            || self.shares_id(at)
    }

    /// Whether another process runs under the node's id. The peers then end their links to both processes again and again.
    pub(super) fn shares_id(&self, at: usize) -> bool {
        self.second_process_of() == Some(slot_of(self.nodes[at].id))
    }

    /// Whether the node has made the committed log durable up to `index`.
    pub(super) fn holds_committed(&self, at: usize, index: LogIndex) -> bool {
        let Some(term) = self.checks.commit.term(index) else { return index == LogIndex::ZERO };
        self.checks.shadows[at].durable.get(index.0 as usize - 1) == Some(&term)
    }

    /// Whether the member may have the committed log up to `index`. It may also have acknowledged the log, and lost it since.
    pub(super) fn may_have_acknowledged(&self, member: &Member, index: LogIndex) -> bool {
        let at = slot_of(member.id);
        self.holds_committed(at, index) || self.nodes[at].is_damaged || !self.is_mounted(member)
    }

    /// Whether no fault keeps `from` from sending to `to`. A moved node may be unable to tell its address, so it needs an open link.
    pub(super) fn is_path_clear(&self, from: usize, to: usize) -> bool {
        let network = &self.network;
        let can_dial = self.nodes[to].addresses.len() == 1 && !network.dialing.is_disturbed(self.now, from, to);
        network.paths.is_clear(from, to) && (can_dial || self.has_link(from, to))
    }
}
