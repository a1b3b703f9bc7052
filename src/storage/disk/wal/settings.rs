//! The settings of the log, and their limits. The wal, recovery and the readers of a stopped node share them. Pure.

use std::sync::Arc;

use raftkv_base::limits::{ENTRY_DATA_BYTES_MAX, LOG_MEMORY_BYTES_MAX, SEGMENT_BYTES};

use crate::error::OpenError;
use crate::limits::SEGMENT_BYTES_MAX;
use crate::snapshot::load_budget::LoadBudget;
use crate::wal::record::{BATCH_HEADER_BYTES, RECORD_HEADER_BYTES, extent_of};
use crate::wal::sector::BLOCK_BYTES;
use crate::wal::segment::SEGMENT_HEADER_BYTES;

/// The settings of the log. They may differ between nodes and between starts.
#[derive(Clone, Debug)]
pub struct WalSettings {
    /// The size of new segments: a multiple of 4096 that holds the largest entry.
    pub segment_bytes: u64,
    /// How much of the log's end recovery keeps in memory, measured by [`raftkv_base::Entry::cost_bytes`].
    pub log_memory_bytes_max: usize,
    /// The largest entry that will be appended. A small embedded node can lower it, and then use small segments.
    pub entry_bytes_max: usize,
    /// The memory for the state. `None`: recovery loads the whole history, also the part that the log trims later.
    pub load_budget: Option<Arc<dyn LoadBudget>>,
}

impl Default for WalSettings {
    fn default() -> WalSettings {
        WalSettings {
            segment_bytes: SEGMENT_BYTES,
            log_memory_bytes_max: LOG_MEMORY_BYTES_MAX,
            entry_bytes_max: ENTRY_DATA_BYTES_MAX,
            load_budget: None,
        }
    }
}

impl WalSettings {
    pub fn check(&self) -> Result<(), OpenError> {
        let refuse = |message: String| Err(OpenError::Configuration(message));
        if self.entry_bytes_max > ENTRY_DATA_BYTES_MAX {
            let limit = ENTRY_DATA_BYTES_MAX;
            return refuse(format!(
                "entries of {} bytes are allowed by the settings, but {limit} is the limit",
                self.entry_bytes_max
            ));
        }
        let least = self.segment_bytes_min();
        if !(least..=SEGMENT_BYTES_MAX).contains(&self.segment_bytes) || !self.segment_bytes.is_multiple_of(BLOCK_BYTES)
        {
            return refuse(format!(
                "the segment size is set to {} bytes; it must be a multiple of {BLOCK_BYTES} from {least} to \
                 {SEGMENT_BYTES_MAX}",
                self.segment_bytes
            ));
        }
        Ok(())
    }

    /// The smallest segment that holds the largest entry.
    pub fn segment_bytes_min(&self) -> u64 {
        SEGMENT_HEADER_BYTES + extent_of(BATCH_HEADER_BYTES + RECORD_HEADER_BYTES + self.entry_bytes_max)
    }
}
