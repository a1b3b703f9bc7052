//! The space for puts while the history stays until a compaction. Pure.
//!
//! The history can't give way then, so each put needs space, also if it replaces a value. Two limits hold:
//!
//! | limit | counts the data and |
//! |---|---|
//! | the quota | the plain history since the last compaction, so the result does not depend on the compressor |
//! | the limit on the data, which follows from the memory | the stored history |

use raftkv_health::{DataLimit, QuotaUse};
use raftkv_interthread::quota::QuotaUsage;
use raftkv_kv::View;

use crate::limits::DATA_WARNING_PERCENT;
use crate::writes::budget::lock_reserve::reserve_bytes;

/// The quota and the memory, with their use at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuotaBalance {
    plain_bytes: u64,
    quota_bytes: u64,
    stored_bytes: u64,
    memory: Option<DataLimit>,
}

fn is_most_of(bytes: u64, limit: u64) -> bool {
    u128::from(bytes) * 100 >= u128::from(limit) * u128::from(DATA_WARNING_PERCENT)
}

impl QuotaBalance {
    pub fn new(view: View<'_>, quota_bytes: u64, memory: Option<DataLimit>) -> QuotaBalance {
        let history = view.history();
        QuotaBalance {
            plain_bytes: view.bytes()
                + history.map_or(0, |history| history.plain_bytes_after(view.first_uncompacted())),
            quota_bytes,
            stored_bytes: view.data_and_history_bytes(),
            memory,
        }
    }

    fn quota_available_bytes(&self) -> u64 {
        self.quota_bytes.saturating_sub(self.plain_bytes)
    }

    /// The limit of the memory, if it leaves less space than the quota.
    fn nearer_memory(&self) -> Option<DataLimit> {
        self.memory.filter(|memory| memory.bytes.saturating_sub(self.stored_bytes) < self.quota_available_bytes())
    }

    pub fn available_bytes(&self) -> u64 {
        self.nearer_memory()
            .map_or(self.quota_available_bytes(), |memory| memory.bytes.saturating_sub(self.stored_bytes))
    }

    /// Whether `added_bytes` stay within the reserves for locks above both limits.
    pub fn has_reserve_for(&self, added_bytes: u64) -> bool {
        let fits = |used: u64, limit: u64| (used + added_bytes).saturating_sub(limit) <= reserve_bytes(limit);
        fits(self.plain_bytes, self.quota_bytes)
            && self.memory.is_none_or(|memory| fits(self.stored_bytes, memory.bytes))
    }

    /// The plain size of the history at which puts fail, beside `data_bytes` of data. `None`: nothing limits it.
    pub fn history_bytes_max(&self, data_bytes: u64) -> Option<u64> {
        let is_limited = self.quota_bytes < u64::MAX || self.memory.is_some();
        let limit_bytes = self.quota_bytes.min(self.plain_bytes.saturating_add(self.available_bytes()));
        is_limited.then(|| limit_bytes.saturating_sub(data_bytes))
    }

    fn is_memory_nearly_full(&self) -> bool {
        self.memory.is_some_and(|memory| is_most_of(self.stored_bytes, memory.bytes))
    }

    pub fn is_nearly_full(&self) -> bool {
        is_most_of(self.plain_bytes, self.quota_bytes) || self.is_memory_nearly_full()
    }

    /// The figures for etcd's metrics. Alerts compare the use with the limit. If the memory is nearly full and will end
    /// before the quota, the limit shows the memory, so that these alerts still fire.
    pub fn usage(&self) -> QuotaUsage {
        let limit_bytes = if self.is_memory_nearly_full() || self.quota_bytes == u64::MAX {
            self.quota_bytes.min(self.plain_bytes.saturating_add(self.available_bytes()))
        } else {
            self.quota_bytes
        };
        QuotaUsage { used_bytes: self.plain_bytes, limit_bytes }
    }

    pub fn nearer_use(&self) -> QuotaUse {
        match self.nearer_memory() {
            Some(limit) => QuotaUse::Memory { used_bytes: self.stored_bytes, limit },
            None => QuotaUse::Quota { used_bytes: self.plain_bytes, quota_bytes: self.quota_bytes },
        }
    }
}
