//! The memory of a node. Its use is modelled from the data and the history, and its limit can change.

use parking_lot::Mutex;
use raftkv_replica::MemoryLimits;
use raftkv_workers::host::memory::data_share;
use raftkv_workers::host::memory_gauge::MemoryGauge;

use crate::nemesis::FaultEnd;
use crate::prelude::*;

pub const AMPLE_MEMORY_BYTES: u64 = 64 << 30;

/// A node has at most this share of the plan's least memory, in percent. So all data that the largest limit admits still fit into the
/// smallest memory, and a node that gets less memory has no excuse for outgrowing it.
const MEMORY_PERCENT_MAX: u64 = 175;

#[derive(Debug)]
pub struct ModelledMemory(Mutex<MemoryFigures>);

#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryFigures {
    pub limit_bytes: u64,
    /// The data and the stored history.
    pub state_bytes: u64,
    /// The state at the node's last sample, and all growth since. A node does not count on memory that it has freed since then.
    pub touched_bytes: u64,
    /// The log in memory, and its growth since the last sample.
    pub log_bytes: u64,
    pub log_growth_bytes: u64,
    /// Buffers fill the memory up to this share of the limit, in percent.
    pub filled_percent: u64,
}

impl ModelledMemory {
    pub fn new(limit_bytes: u64) -> ModelledMemory {
        ModelledMemory(Mutex::new(MemoryFigures { limit_bytes, ..MemoryFigures::default() }))
    }

    pub fn change<T>(&self, change: impl FnOnce(&mut MemoryFigures) -> T) -> T {
        change(&mut self.0.lock())
    }

    pub fn limits(&self) -> MemoryLimits {
        let memory_bytes = self.0.lock().limit_bytes;
        let data_bytes = data_share(memory_bytes);
        MemoryLimits { memory_bytes, usable_bytes: memory_bytes, data_bytes, default_data_bytes: data_bytes }
    }
}

impl MemoryGauge for ModelledMemory {
    fn at_start(&self) -> Option<MemoryLimits> {
        Some(self.limits())
    }

    fn current(&self, _: Moment) -> Option<MemoryLimits> {
        Some(self.limits())
    }

    fn resident_bytes(&self) -> Option<u64> {
        let mut figures = self.0.lock();
        figures.touched_bytes = figures.state_bytes;
        figures.log_growth_bytes = 0;
        Some(figures.state_bytes.max(figures.limit_bytes / 100 * figures.filled_percent))
    }
}

impl World {
    /// Mostly all nodes get the same new limit.
    pub fn resize_memory(&mut self, at: usize) {
        let Some(least_bytes) = self.plan.memory_bytes_min else { return };
        let limit_bytes = least_bytes * self.random.within(100, MEMORY_PERCENT_MAX) / 100;
        let resized = if self.random.one_in(3) { at..at + 1 } else { 0..self.nodes.len() };
        for node in &self.nodes[resized] {
            node.memory.change(|figures| figures.limit_bytes = limit_bytes);
        }
        self.tally.count(Fault::MemoryResized);
    }

    pub(super) fn note_short_memory(&mut self, at: usize, until: Time) {
        self.nodes[at].shortages.memory.extend(until);
        self.nodes.iter_mut().for_each(|node| node.shortages.any_memory.extend(until));
    }

    pub fn fill_memory(&mut self, at: usize) {
        let (percent, lasts) = (self.random.within(80, 97), self.random.skewed(SECOND / 2, 4 * SECOND));
        self.nodes[at].memory.change(|figures| figures.filled_percent = percent);
        self.checks.refusals.on_memory_short(self.now + lasts);
        self.note_short_memory(at, self.now + lasts);
        self.tally.count(Fault::MemoryShort);
        self.heal_after(lasts, FaultEnd::BuffersFreed(at));
    }
}
