//! The faults of the paths between nodes, and of the connections on them.

use simulated_sockets::SharedKernel;

use crate::prelude::*;

pub struct Paths {
    kernel: SharedKernel,
    /// By sender and receiver.
    faults: Vec<Vec<PathFaults>>,
}

#[derive(Clone, Default, PartialEq, Eq)]
struct PathFaults {
    partitions: u32,
    /// The bandwidth that a clog leaves, which may be 0.
    clogged_bytes_per_second: Option<u64>,
    /// The link was lost in silence, and no new one is up yet.
    has_lost_link: bool,
}

impl Paths {
    pub(super) fn new(kernel: SharedKernel, slots: usize) -> Paths {
        Paths { kernel, faults: vec![vec![PathFaults::default(); slots]; slots] }
    }

    fn change(&mut self, from: usize, to: usize, change: impl FnOnce(&mut PathFaults)) {
        let (faults, mut kernel) = (&mut self.faults[from][to], self.kernel.lock());
        change(faults);
        kernel.set_blocked(from, to, faults.partitions > 0 || faults.clogged_bytes_per_second == Some(0));
        kernel.set_bandwidth(from, to, faults.clogged_bytes_per_second.filter(|rate| *rate > 0));
    }

    pub(super) fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.faults[from][to].partitions > 0
    }

    pub fn is_clear(&self, from: usize, to: usize) -> bool {
        self.faults[from][to] == PathFaults::default()
    }

    pub fn block(&mut self, pairs: &[(usize, usize)]) {
        pairs.iter().for_each(|&(from, to)| self.change(from, to, |faults| faults.partitions += 1));
    }

    pub fn unblock(&mut self, pairs: &[(usize, usize)]) {
        pairs.iter().for_each(|&(from, to)| self.change(from, to, |faults| faults.partitions -= 1));
    }

    pub fn clog(&mut self, from: usize, to: usize, bytes_per_second: u64) {
        self.change(from, to, |faults| faults.clogged_bytes_per_second = Some(bytes_per_second));
    }

    pub fn unclog(&mut self, from: usize, to: usize) {
        self.change(from, to, |faults| faults.clogged_bytes_per_second = None);
    }

    pub(super) fn on_link_up(&mut self, from: usize, to: usize) {
        self.faults[from][to].has_lost_link = false;
    }
}

impl World {
    pub fn break_link(&mut self, from: usize, to: usize) {
        let mut kernel = self.network.kernel.lock();
        for socket in kernel.connections(from, to) {
            self.tally.count(Fault::LinkBroken);
            kernel.reset(socket);
        }
    }

    /// Only a timeout tells the sender.
    pub fn lose_link(&mut self, from: usize, to: usize) {
        let mut kernel = self.network.kernel.lock();
        for socket in kernel.connections(from, to) {
            self.tally.count(Fault::LinkLost);
            self.network.paths.faults[from][to].has_lost_link = true;
            kernel.lose(socket);
        }
    }

    /// Opens all paths, and ends the connections that lead nowhere.
    pub fn heal(&mut self) {
        self.send_held_forwards();
        for from in 0..self.plan.slots() {
            for to in 0..self.plan.slots() {
                self.network.paths.change(from, to, |faults| *faults = PathFaults::default());
            }
            self.network.kernel.lock().power_on(from);
            self.arm_loops(from);
        }
        self.network.kernel.lock().send_keep_alives();
    }
}
