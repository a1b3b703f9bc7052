//! Counts the work that the size of the commands does not show: ranges, trims and large stored values. The count bounds a
//! slice of the backlog, and a turn of the consensus thread. It is no part of the state. Pure.

use raftkv_base::limits::KEY_WORK_BYTES;

/// The unit is the work for one key. The count only grows.
#[derive(Debug, Default)]
pub(crate) struct HiddenWork(u64);

impl HiddenWork {
    #[inline]
    pub fn keys(&self) -> u64 {
        self.0
    }

    #[inline]
    pub fn add_keys(&mut self, keys: usize) {
        self.0 += keys as u64;
    }

    /// Counts stored bytes that a command has hashed, copied or compared.
    #[inline]
    pub fn add_bytes(&mut self, bytes: usize) {
        self.add_keys(bytes / KEY_WORK_BYTES);
    }
}
