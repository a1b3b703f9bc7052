//! Completes the settings for memory from the limits of the machine.

use std::sync::Arc;

use raftkv_base::limits::{BUFFERED_BYTES_MAX, LOG_MEMORY_BYTES_MAX};
use raftkv_base::mebibytes;
use raftkv_disk::FilesInMemory;
use raftkv_interthread::memory_shares::MemoryShares;
use raftkv_net::{BudgetSizing, NetLimits};
use raftkv_workers::host::memory_gauge::MemoryGauge;
use raftkv_workers::host::memory_limits::{LimitTracker, MemoryOptions};
use raftkv_workers::host::memory_watch::MemoryWatch;

use super::{MoreSettings, Tuning};

/// Replaces the default limits by those of this machine.
pub fn with_limits(settings: &MoreSettings) -> MoreSettings {
    with_watched_limits(settings, None).0
}

/// Like [`with_limits`], but leaves memory for the node's `files` on tmpfs or ramfs. The watch follows later changes of the limits.
pub(crate) fn with_watched_limits(
    settings: &MoreSettings,
    files: Option<Arc<FilesInMemory>>,
) -> (MoreSettings, MemoryWatch) {
    let options = MemoryOptions { memory_bytes: settings.memory_bytes_max, data_bytes: settings.data_bytes_max };
    let tracker = LimitTracker::new(options, files);
    let mut completed = settings.clone();
    if let Some(limits) = tracker.at_start() {
        completed.memory_bytes_max = Some(limits.memory_bytes);
        completed.data_bytes_max = Some(limits.data_bytes);
    }
    (completed, MemoryWatch::tracking(Arc::new(tracker), settings.option_names))
}

/// Only the default limit on the buffers follows the memory.
pub(crate) fn budget_sizing(limits: &NetLimits, settings: &MoreSettings) -> BudgetSizing {
    if settings.has_named_buffers || limits.buffered_bytes_max != BUFFERED_BYTES_MAX {
        BudgetSizing::Fixed
    } else {
        BudgetSizing::WithinShare
    }
}

/// Lowers the default memory for the log to its share.
pub(crate) fn within_log_share(mut tuning: Tuning, settings: &MoreSettings) -> Tuning {
    if !settings.has_named_log_memory && tuning.log_memory_bytes_max == LOG_MEMORY_BYTES_MAX {
        tuning.log_memory_bytes_max =
            LOG_MEMORY_BYTES_MAX.min(MemoryShares::from_memory(settings.memory_bytes_max).log_bytes());
    }
    tuning
}

/// The limits, for the log.
pub fn describe(settings: &MoreSettings) -> String {
    let shown = |bytes: Option<u64>| bytes.map_or("any amount".to_string(), mebibytes);
    format!("memory: {}; data: at most {}", shown(settings.memory_bytes_max), shown(settings.data_bytes_max))
}

#[cfg(test)]
mod tests {
    use raftkv_workers::host::memory::resident;

    use super::*;

    #[test]
    fn only_the_default_memory_for_the_log_follows_the_memory_of_the_node() {
        let log_mib = |(memory_mib, has_named_log_memory): (u64, bool)| {
            let settings = MoreSettings {
                memory_bytes_max: Some(memory_mib << 20),
                has_named_log_memory,
                ..MoreSettings::default()
            };
            within_log_share(Tuning::default(), &settings).log_memory_bytes_max >> 20
        };
        assert_eq!([(64, false), (512, false), (4096, false), (256, true)].map(log_mib), [4, 8, 16, 16]);
    }

    #[test]
    fn an_option_replaces_the_default_and_the_data_get_a_share_of_the_memory() {
        let with = |memory_bytes_max, data_bytes_max| {
            let settings = MoreSettings { memory_bytes_max, data_bytes_max, ..MoreSettings::default() };
            let MoreSettings { memory_bytes_max, data_bytes_max, .. } = with_limits(&settings);
            (memory_bytes_max, data_bytes_max)
        };
        assert_eq!(with(Some(1_000_000_000), None), (Some(1_000_000_000), Some(600_000_000)));
        assert_eq!(with(Some(1000), Some(900)), (Some(1000), Some(900)));
        if cfg!(target_os = "linux") {
            let (Some(memory), Some(data)) = with(None, None) else { panic!("no limit was found") };
            let resident = resident().expect("a process has memory");
            assert!(0 < resident && resident < memory && data < memory, "{resident} of {memory}, data {data}");
        }
    }
}
