//! How a process ends, by itself or killed, and what happens to its unfinished disk operations.

use raftkv_disk::DiskFault;

use crate::prelude::*;

impl World {
    /// Kills the process in the middle of its work.
    pub fn kill(&mut self, at: usize) {
        self.close_ports(at);
        let operations = 1 + self.random.below(8);
        match self.nodes[at].process_state {
            ProcessState::Up(_) => self.cut_short(at, operations),
            ProcessState::Starting => {
                self.nodes[at].disk.power_off_at(operations);
                let _ = self.open(at, &self.memory_watch(at));
            }
            ProcessState::Down | ProcessState::Refused => {}
        }
        let node = &mut self.nodes[at];
        node.end_process(if node.has_refused() { ProcessState::Refused } else { ProcessState::Down });
        node.end_pause();
    }

    /// The threads that use the disk do a part of their current work, up to one of its operations.
    fn cut_short(&mut self, at: usize, operations: u64) {
        let disk = self.nodes[at].disk.clone();
        let now = self.nodes[at].clock.now(self.now);
        let mut cut_installs = 0;
        let Some((actors, mut outbox)) = self.turn(at, Actor::Wal) else { return };
        if actors.wal_busy_until.is_some() {
            disk.power_off_at(operations);
            let installs = actors.wal.persists().iter().any(|persist| persist.install.is_some());
            let before = disk.faults(DiskFault::InterruptedOperation);
            let _ = actors.wal.persist(&mut outbox);
            cut_installs = u64::from(installs && disk.faults(DiskFault::InterruptedOperation) > before);
        }
        if let Some((_, event)) = actors.background_busy.take() {
            disk.power_off_at(operations.div_ceil(3)); // a step has few operations
            let _ = match event {
                Some(event) => actors.background.on_event(now, event, &mut outbox),
                None => actors.background.on_time(now, &mut outbox),
            };
        }
        self.tally.add(Fault::InstallCut, cut_installs);
    }

    /// The node has ended by itself.
    pub(super) fn end(&mut self, at: usize, why: &str) {
        self.close_ports(at);
        self.end_core(at, why);
    }

    /// All threads end, except the event loops.
    pub(super) fn end_core(&mut self, at: usize, why: &str) {
        note!(self, at + 1, Kind::End, 0, "{why}");
        self.nodes[at].end_process(ProcessState::Down);
        let delay = self.random.within(SECOND / 20, 2 * SECOND);
        self.schedule_for(at, delay, ProcessEvent::Restart);
    }

    /// The disk completes no operation before `until`.
    pub fn stall(&mut self, at: usize, until: Time) {
        let Some(running) = self.nodes[at].running_mut() else { return };
        self.tally.count(Fault::Stalled);
        if let Some(busy) = &mut running.actors.wal_busy_until {
            *busy = until.max(*busy);
        }
        if let Some((busy, _)) = &mut running.actors.background_busy {
            *busy = until.max(*busy);
        }
    }
}
