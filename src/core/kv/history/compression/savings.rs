//! Running totals of the memory that compression has saved. Pure.

use raftkv_base::ChunkedQueue;

/// Names each version by its offset: see `versions`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Savings {
    slots: ChunkedQueue<SavingSlot>,
    total_bytes: u64,
}

#[derive(Clone, Debug)]
struct SavingSlot {
    offset: u64,
    before_bytes: u64,
}

impl Savings {
    /// The offsets must ascend.
    pub fn push(&mut self, offset: u64, saved_bytes: u64) {
        self.slots.push_back(SavingSlot { offset, before_bytes: self.total_bytes });
        self.total_bytes += saved_bytes;
    }

    pub fn bytes_from(&self, offset: u64) -> u64 {
        self.slots.get(self.count_before(offset)).map_or(0, |first| self.total_bytes - first.before_bytes)
    }

    pub fn drop_before(&mut self, offset: u64) {
        self.slots.drop_front(self.count_before(offset));
    }

    fn count_before(&self, offset: u64) -> usize {
        self.slots.partition_point(|slot| slot.offset < offset)
    }
}
