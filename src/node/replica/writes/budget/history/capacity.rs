//! How much data and stored history this node can hold together. Pure.

use raftkv_api::incident::StorageCapacity;
use raftkv_base::Moment;

use crate::defragmenter::RETURN_DELAY;
use crate::writes::budget::MemoryUse;

/// The budget for the data and the history, in percent of the limit on the data. By default, that is 78 % of the memory.
const SHARED_BUDGET_PERCENT: u64 = 130;
/// The history keeps the process below this share of its memory, in percent. Refusals begin at `MEMORY_SHORT_PERCENT`.
pub const MEMORY_TARGET_PERCENT: u64 = 85;
/// It also leaves this much memory free. A flood of writes needs it until trims take effect, however small the node is.
const MEMORY_HEADROOM_BYTES: u64 = 256 * 1024 * 1024;
/// The free disk space that the history leaves for the log.
const DISK_RESERVE_BYTES: u64 = 256 * 1024 * 1024;

/// The memory that the data and the stored history share on a node with this limit on the data.
pub fn shared_budget_bytes(data_bytes_max: u64) -> u64 {
    (data_bytes_max / 100).saturating_mul(SHARED_BUDGET_PERCENT)
}

/// The largest recent size of the data and the history. Freed memory stays resident for a while. If it counted as overhead, each
/// trim would cause another trim.
#[derive(Debug, Default)]
pub struct RecentPeak {
    bytes: u64,
    at: Moment,
}

impl RecentPeak {
    /// Takes the present size, and returns the peak.
    pub fn update(&mut self, now: Moment, bytes: u64) -> u64 {
        if bytes >= self.bytes || now.since(self.at) >= RETURN_DELAY {
            *self = RecentPeak { bytes, at: now };
        }
        self.bytes
    }
}

/// The limits that follow from the samples of the memory and of the disk.
#[derive(Debug, Default)]
pub struct MeasuredCapacity {
    peak: RecentPeak,
    memory_bytes: Option<u64>,
    disk_bytes: Option<u64>,
}

impl MeasuredCapacity {
    /// The data and the stored history take `used_bytes` of the `memory`.
    pub fn on_resident(&mut self, now: Moment, memory: MemoryUse, used_bytes: u64) {
        let overhead_bytes = memory.resident.saturating_sub(self.peak.update(now, used_bytes));
        let target_bytes =
            (memory.limit / 100 * MEMORY_TARGET_PERCENT).min(memory.limit.saturating_sub(MEMORY_HEADROOM_BYTES));
        self.memory_bytes = Some(target_bytes.saturating_sub(overhead_bytes));
    }

    /// A trim frees disk space only after later snapshots. So the data and the history must fit into the free space once more.
    pub fn on_disk_free(&mut self, free_bytes: u64) {
        self.disk_bytes = Some(free_bytes.saturating_sub(DISK_RESERVE_BYTES));
    }

    pub fn within(&self, data_bytes_max: Option<u64>) -> StorageCapacity {
        let budget_bytes = data_bytes_max.map_or(u64::MAX, shared_budget_bytes);
        let memory_bytes = budget_bytes.min(self.memory_bytes.unwrap_or(u64::MAX));
        match self.disk_bytes {
            Some(bytes) if bytes < memory_bytes => StorageCapacity { bytes, is_limited_by_disk: true },
            _ => StorageCapacity { bytes: memory_bytes, is_limited_by_disk: false },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn six_gibibytes_hold_three_of_data_and_one_and_a_half_of_history() {
        let (limit, used_bytes) = (6144 << 20, (3072 + 1536) << 20);
        let mut measured = MeasuredCapacity::default();
        measured.on_resident(Moment::ZERO, MemoryUse { resident: used_bytes + (500 << 20), limit }, used_bytes);
        assert!((used_bytes..limit / 5 * 4).contains(&measured.within(Some(limit / 100 * 60)).bytes));
    }

    #[test]
    fn freed_memory_counts_as_overhead_only_after_the_allocator_could_have_returned_it() {
        let mut measured = MeasuredCapacity::default();
        let capacities = [(0, 700), (1, 670), (2, 670)].map(|(step, used_mib)| {
            let now = Moment::ZERO + RETURN_DELAY / 2 * step;
            measured.on_resident(now, MemoryUse { resident: 774 << 20, limit: 1000 << 20 }, used_mib << 20);
            measured.within(None).bytes >> 20
        });
        assert_eq!(capacities, [670, 670, 640]);
    }
}
