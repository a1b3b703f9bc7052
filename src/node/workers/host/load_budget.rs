//! Keeps the load of a snapshot within the memory of this process. It measures the resident memory, because an estimate alone would
//! refuse data that fit.

use std::sync::Arc;

use parking_lot::Mutex;
use raftkv_base::OptionNames;
use raftkv_disk::LoadBudget;
use raftkv_replica::{MemoryLimits, MemoryUse};

use super::memory_gauge::MemoryGauge;

#[derive(Debug)]
pub struct ProcessBudget {
    gauge: Arc<dyn MemoryGauge>,
    option_names: OptionNames,
    /// The limits within which the last load has chosen its history.
    of_load: Mutex<Option<MemoryLimits>>,
}

impl ProcessBudget {
    pub(super) fn new(gauge: Arc<dyn MemoryGauge>, option_names: OptionNames) -> ProcessBudget {
        ProcessBudget { gauge, option_names, of_load: Mutex::default() }
    }

    pub(super) fn gauge(&self) -> &dyn MemoryGauge {
        &*self.gauge
    }

    /// `None`: the node has loaded no snapshot.
    pub(super) fn of_load(&self) -> Option<MemoryLimits> {
        *self.of_load.lock()
    }

    /// The limits in force, and the resident memory. `None`: the system does not tell them.
    fn measure(&self) -> Option<(MemoryLimits, u64)> {
        self.gauge.current(raftkv_clock::now()).zip(self.gauge.resident_bytes())
    }

    /// Whether `added_bytes` would make the memory tight.
    pub fn is_tight_with(&self, added_bytes: u64) -> bool {
        self.measure().is_some_and(|(limits, resident)| {
            MemoryUse { resident: resident.saturating_add(added_bytes), limit: limits.usable_bytes }.is_tight()
        })
    }
}

impl LoadBudget for ProcessBudget {
    fn check_data(&self, loaded_bytes: u64, expected_bytes: u64) -> Result<(), String> {
        // Small data always pass, so the usual load measures nothing here.
        let limits =
            self.gauge.current(raftkv_clock::now()).filter(|limits| limits.is_exhausted_by(loaded_bytes, u64::MAX));
        match limits {
            Some(limits)
                if self
                    .gauge
                    .resident_bytes()
                    .is_some_and(|resident| limits.is_exhausted_by(loaded_bytes, resident)) =>
            {
                Err(limits.describe_exhaustion(expected_bytes, self.option_names))
            }
            _ => Ok(()),
        }
    }

    fn history_bytes_max(&self, data_bytes: u64, history_bytes: u64) -> u64 {
        let Some((limits, resident)) = self.measure() else { return u64::MAX };
        *self.of_load.lock() = Some(limits);
        limits.history_bytes_max(data_bytes, history_bytes, resident)
    }
}
