//! Starts the faults of disks: a lack of space, failing operations, damage and wipes.

use raftkv_disk::DiskRates;

use crate::checkers::disk_record::{DiskStep, Newest};
use crate::checkers::ends::Causes;
use crate::disk::{Location, is_history};
use crate::nemesis::FaultEnd;
use crate::plan::Damages;
use crate::prelude::*;

impl World {
    pub fn fill_disk(&mut self, at: usize, free: u64, lasts: Time) {
        let disk = &self.nodes[at].disk;
        disk.set_capacity(disk.used_bytes() + free);
        disk.set_copies_on_write(free % 2 == 1);
        self.nodes[at].shortages.disk.extend(self.now + lasts);
        self.nodes[at].shortages.may_report_disk = true;
        self.checks.shadows[at].disk.lose_history(self.checks.model.revision());
        self.availability.full_disks.on_fault(at, self.now + lasts);
        self.heal_after(lasts, FaultEnd::DiskIsFine(at));
    }

    pub fn disk_fails(&mut self, at: usize, rates: DiskRates) {
        self.nodes[at].disk.set_rates(rates);
        let lasts = self.random.skewed(200 * MILLI, 5 * SECOND);
        if rates.sync_error > 0 {
            // A node that can't create a segment refuses writes as with a full disk.
            self.availability.full_disks.on_fault(at, self.now + lasts);
            self.nodes[at].shortages.may_report_disk = true;
        }
        if rates.read_error > 0 {
            self.checks.shadows[at].disk.on_failing_reads(self.now + lasts);
        }
        self.heal_after(lasts, FaultEnd::DiskIsFine(at));
    }

    /// Notes the faults of the node's disk since the last call. Call this after each step that uses the disk.
    pub fn causes_after(&mut self, at: usize, step: DiskStep) -> Causes<'_> {
        let newest = Newest { index: self.checks.matching.last_index(), revision: self.checks.model.revision() };
        let (node, disk) = (&self.nodes[at], &mut self.checks.shadows[at].disk);
        let in_step = disk.on_step(self.now, &node.disk, step, newest);
        Causes { id: node.id, in_step, disk, is_memory_short: node.shortages.memory.may_act() }
    }

    pub fn damage(&mut self, nemesis: Nemesis) {
        let at = match &self.plan.damages {
            Damages::None => return,
            Damages::One(at) => *at,
            Damages::Many => self.random.index(self.plan.nodes),
            Damages::Wipes(some) => *self.random.pick(&Vec::from_iter(some)),
        };
        match (&self.plan.damages, nemesis) {
            (Damages::Wipes(_), Nemesis::Wipe) => self.wipe(at),
            (Damages::Wipes(_), _) | (_, Nemesis::Wipe) => {}
            (_, Nemesis::Rot) => self.rot(at),
            (_, Nemesis::BitFlip | Nemesis::BadSector) => self.damage_location(at, nemesis),
            (Damages::One(_), Nemesis::Astray) => {
                self.note_damage(at, "writes go to the wrong place");
                self.disk_fails(at, DiskRates { misdirected_write: 200_000, ..DiskRates::default() });
            }
            (Damages::One(_), Nemesis::ReadErrors) => {
                self.note_damage(at, "reads fail");
                let read_error = self.random.skewed(20_000, 500_000) as u32;
                self.disk_fails(at, DiskRates { read_error, ..DiskRates::default() });
            }
            _ => {}
        }
    }

    pub fn note_damage(&mut self, at: usize, what: &str) {
        self.nodes[at].is_damaged = true;
        self.tally.count(Fault::Damaged);
        note!(self, at + 1, Kind::Nemesis, 0, "{what}");
        let damaged = self.nodes.iter().filter(|node| node.is_damaged).count();
        if 2 * damaged > self.plan.nodes && self.tally.times(Fault::MajorityDamaged) == 0 {
            self.tally.count(Fault::MajorityDamaged);
        }
    }

    /// The newest snapshot or all are damaged when the node starts again, and sometimes the history or the log, too.
    fn rot(&mut self, at: usize) {
        self.kill(at);
        self.restart_after(at, MILLI, SECOND);
        let locations = Location::draw_in_snapshots(&self.nodes[at].disk, &mut self.random);
        let [first, second] = [(); 2].map(|()| self.random.pick(&[Nemesis::BitFlip, Nemesis::BadSector]));
        let count = if self.random.one_in(4) { locations.len() } else { 1 };
        for location in locations.iter().rev().take(count) {
            let is_damaged = self.damage_if_held(at, first, location);
            self.tally.count_if(Fault::SnapshotDamaged, is_damaged);
        }
        if let Some(location) = Location::draw(&self.nodes[at].disk, is_history, &mut self.random)
            && self.random.below(3) > 0
        {
            let is_damaged = self.damage_if_held(at, second, &location);
            self.tally.count_if(Fault::HistoryDamaged, is_damaged);
        }
        if self.random.one_in(2) {
            self.damage_location(at, second);
        }
    }

    fn wipe(&mut self, at: usize) {
        self.tally.count(Fault::Wiped);
        self.nodes[at].is_wiped = true;
        self.empty(at);
        self.restart_after(at, 50 * MILLI, 3 * SECOND);
    }

    /// Kills the node and empties its directory.
    pub fn empty(&mut self, at: usize) {
        self.kill(at);
        self.nodes[at].disk.wipe();
        if self.nodes[at].has_refused() {
            self.nodes[at].process_state = ProcessState::Down;
        }
        self.checks.shadows[at].on_wiped();
    }
}
