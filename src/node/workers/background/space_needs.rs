//! The disk space that the next snapshot and its history files need, while a node is short of space.

use super::unsaved_history::UnsavedHistory;

#[derive(Default)]
pub(super) struct SpaceNeeds {
    /// The free space that new segments must leave while the node frees its disk; otherwise 0.
    reserved_bytes: u64,
    /// The free space that history files must leave on a disk that is or was short of space.
    history_margin_bytes: u64,
    pub unsaved_history: UnsavedHistory,
}

impl SpaceNeeds {
    pub fn reserve(&mut self, free_bytes: u64) {
        self.reserved_bytes = free_bytes;
    }

    /// `None`: the node is not freeing its disk.
    pub fn reserved_bytes(&self) -> Option<u64> {
        (self.reserved_bytes > 0).then_some(self.reserved_bytes)
    }

    pub fn history_margin_bytes(&self) -> u64 {
        self.history_margin_bytes
    }

    /// `fits`: the history would leave `margin_bytes` free. Returns whether a snapshot should save the history now.
    pub fn on_measured(&mut self, margin_bytes: u64, fits: bool) -> bool {
        self.history_margin_bytes = margin_bytes;
        self.unsaved_history.on_measured(fits)
    }
}
