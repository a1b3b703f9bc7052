//! Two processes that run with one id, on different directories.
//!
//! | fault | the first process | the second process |
//! |---|---|---|
//! | a second process | goes on | runs for a while at another address, on an empty or a kept directory |
//! | a hung process | does nothing, but its kernel accepts data until its machine is turned off | starts at another address, on an empty directory |
//!
//! No run has two processes on copies of one directory, because no cluster can be safe from that.

use super::{LAST_RETURN_BEFORE_END, Standing, VolumeEvent};
use crate::prelude::*;

const SECOND_PROCESS_MAX: Time = 6 * SECOND;
const HANG_MAX: Time = 8 * SECOND;

impl World {
    fn second_slot(&self) -> usize {
        self.plan.nodes
    }

    /// The slot of the node whose id a second process has.
    pub fn second_process_of(&self) -> Option<usize> {
        let second = &self.nodes[self.second_slot()];
        (!second.is_absent).then(|| slot_of(second.id))
    }

    pub fn start_second_process(&mut self, at: usize) {
        let lasts = self.volumes.random.within(SECOND, SECOND_PROCESS_MAX);
        let ends_in_time = self.now + lasts + LAST_RETURN_BEFORE_END < self.plan.faults_end();
        let is_member = self.standing(at) != Standing::Outside;
        if !ends_in_time || !is_member || self.second_process_of().is_some() || !self.is_log_elsewhere(at) {
            return;
        }
        let kept = self.nodes[at].kept.len();
        let directory = if kept > 0 && self.volumes.random.one_in(2) {
            self.nodes[at].kept.remove(self.volumes.random.index(kept))
        } else {
            self.volumes.empty_directory()
        };
        let (slot, id, program) = (self.second_slot(), self.nodes[at].id, self.nodes[at].program);
        self.exchange_directory(slot, directory);
        let second = &mut self.nodes[slot];
        second.id = id;
        second.program = program;
        second.is_absent = false;
        self.tally.count(Fault::SecondProcess);
        note!(self, slot + 1, Kind::Members, at as u64, "runs as node {id}");
        self.start(slot);
        self.schedule(lasts, Event::Volumes(VolumeEvent::EndSecondProcess));
    }

    /// The operator keeps its directory, which the cluster may have taken in.
    pub(super) fn end_second_process(&mut self) {
        let (slot, at) = (self.second_slot(), self.second_process_of().expect("only one event ends it"));
        let empty = self.volumes.empty_directory();
        let mut directory = self.exchange_directory(slot, empty);
        directory.shadow = self.checks.shadows[at].take_back(directory.shadow);
        self.keep(at, directory);
        self.nodes[slot].is_absent = true;
    }

    /// Whether the process in this slot may hang, and get a successor.
    pub(super) fn may_hang(&self, at: usize) -> bool {
        self.is_expendable(at) && self.nodes[at].is_up() && self.may_move(at) && self.may_lose_volume(at)
    }

    pub fn hang_any_process(&mut self) {
        let slots = self.slots_where(World::may_hang);
        if let Some(at) = self.volumes.random.try_pick(&slots).filter(|_| !self.volumes.rests) {
            self.replace_hung_process(at);
        }
    }

    pub(super) fn replace_hung_process(&mut self, at: usize) {
        let (process, successor) = (self.process_in(at), self.nodes[at].unused_address());
        self.hang_ports(at);
        self.kill(at);
        self.tally.count(Fault::ProcessHung);
        note!(self, at + 1, Kind::Kill, 2, "hangs; its successor runs at {successor}");
        self.nodes[at].addresses.push(successor);
        self.lose_volume(at);
        let lasts = self.volumes.random.skewed(SECOND, HANG_MAX);
        self.schedule(lasts, Event::Volumes(VolumeEvent::TurnOff(process)));
    }
}
