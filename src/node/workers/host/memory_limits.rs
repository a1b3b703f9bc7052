//! Combines the options with the detected limit on the memory, which may change while the node runs.
//!
//! | option | limit in force |
//! |---|---|
//! | no option for the memory | the detected limit |
//! | `--memory-mib` | the option, unless the detected limit has fallen below it since the start |
//! | no option for the data | the default share of the memory in force |
//! | `--data-mib` | the option |
//!
//! Files on tmpfs or ramfs take their share of the detected limit first. The memory in force never exceeds the rest.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftkv_base::Moment;
use raftkv_disk::FilesInMemory;
use raftkv_replica::MemoryLimits;

use super::memory::{LimitDetector, data_share, obtainable, resident};
use super::memory_gauge::MemoryGauge;
use super::memory_watch::AMPLE_CHECK_INTERVAL;
use crate::limits::MEMORY_RESERVE_BYTES;

/// The control groups are read at most this often. With a longer interval, only every second sample would read them.
const DETECTION_INTERVAL: Duration = AMPLE_CHECK_INTERVAL;

/// Files in memory need this multiple of the data, for two snapshots and the log. With less, they could not shrink after a delete.
const FILES_PER_DATA: u64 = 4;

/// The limits that the operator has named, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryOptions {
    pub memory_bytes: Option<u64>,
    pub data_bytes: Option<u64>,
}

impl MemoryOptions {
    /// `None`: the memory has no limit.
    fn in_force(self, detected_at_start: Option<u64>, detected: Option<u64>) -> Option<MemoryLimits> {
        // A start accepts an option that is a little above the detected limit.
        let fallen = detected.filter(|detected| Some(*detected) < detected_at_start);
        let memory_bytes = match self.memory_bytes {
            Some(named) => fallen.map_or(named, |fallen| fallen.min(named)),
            None => detected?,
        };
        let default_data_bytes = data_share(memory_bytes);
        Some(MemoryLimits {
            memory_bytes,
            usable_bytes: detected.map_or(memory_bytes, |detected| detected.min(memory_bytes)),
            data_bytes: self.data_bytes.unwrap_or(default_data_bytes),
            default_data_bytes,
        })
    }
}

/// The sizes of a node's files on tmpfs or ramfs, in bytes.
#[derive(Clone, Copy, Debug)]
struct FileSizes {
    used_bytes: u64,
    file_system_bytes: u64,
}

impl FileSizes {
    /// The part of `detected` that the process may use.
    ///
    /// A data directory is far larger than the process, so the files get two thirds. A small process needs up to half.
    fn rest_of(self, detected: u64) -> u64 {
        let process_bytes = (detected / 3).max(MEMORY_RESERVE_BYTES.min(detected / 2));
        let files_bytes = self.file_system_bytes.min(detected - process_bytes).max(self.used_bytes);
        // Older files may be charged to another control group. They must not keep the node from starting.
        detected.saturating_sub(files_bytes).max(process_bytes / 2)
    }
}

/// Counts only the memory that the machine can give. It rounds to 1 % of the limit, so that the result seldom changes.
fn within_machine(mut limits: MemoryLimits, obtainable_bytes: Option<u64>) -> MemoryLimits {
    if let Some(bytes) = obtainable_bytes.filter(|bytes| *bytes < limits.usable_bytes) {
        limits.usable_bytes = bytes - bytes % (limits.memory_bytes / 100).max(1);
    }
    limits
}

/// Follows the limits of this process.
#[derive(Debug)]
pub struct LimitTracker {
    options: MemoryOptions,
    detected_at_start: Option<u64>,
    at_start: Option<MemoryLimits>,
    /// `None`: the node's files are on a disk.
    files: Option<Arc<FilesInMemory>>,
    detection: Mutex<Detection>,
}

#[derive(Debug)]
struct Detection {
    detector: LimitDetector,
    limits: Option<MemoryLimits>,
    due_at: Moment,
}

impl LimitTracker {
    /// The tracker keeps the limit of `files` up to date.
    pub fn new(options: MemoryOptions, files: Option<Arc<FilesInMemory>>) -> LimitTracker {
        let mut detector = LimitDetector::default();
        let detected_at_start = detector.detect();
        let detection = Mutex::new(Detection { detector, limits: None, due_at: Moment::ZERO });
        let mut tracker = LimitTracker { options, detected_at_start, at_start: None, files, detection };
        tracker.at_start = tracker.divide(detected_at_start);
        tracker
    }

    /// Returns the limits of the process, and leaves the rest of `detected` to the files.
    fn divide(&self, detected: Option<u64>) -> Option<MemoryLimits> {
        let (Some(files), Some(detected)) = (&self.files, detected) else {
            return self.options.in_force(self.detected_at_start, detected);
        };
        let sizes = FileSizes { used_bytes: files.measure(), file_system_bytes: files.file_system_bytes() };
        let memory_bytes = sizes.rest_of(detected).min(self.options.memory_bytes.unwrap_or(u64::MAX));
        let files_bytes = Some(detected - memory_bytes).filter(|bytes| *bytes < sizes.file_system_bytes);
        files.limit_to(files_bytes);
        let fitting_bytes = files_bytes.map(|bytes| data_share(memory_bytes).min(bytes / FILES_PER_DATA));
        let options = MemoryOptions { memory_bytes: None, data_bytes: self.options.data_bytes.or(fitting_bytes) };
        options.in_force(None, Some(memory_bytes))
    }
}

impl MemoryGauge for LimitTracker {
    fn at_start(&self) -> Option<MemoryLimits> {
        self.at_start
    }

    fn resident_bytes(&self) -> Option<u64> {
        resident()
    }

    fn current(&self, now: Moment) -> Option<MemoryLimits> {
        let detection = &mut *self.detection.lock();
        if now >= detection.due_at {
            detection.due_at = now + DETECTION_INTERVAL;
            let limits = self.divide(detection.detector.detect());
            detection.limits = limits.map(|limits| within_machine(limits, obtainable()));
        }
        detection.limits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limits on the memory and on the data of a node that has started with 2,000 MB. All figures are in MB.
    fn in_force(memory: Option<u64>, data: Option<u64>, detected: u64) -> (u64, u64) {
        const MB: u64 = 1_000_000;
        let options = MemoryOptions { memory_bytes: memory.map(|mb| mb * MB), data_bytes: data.map(|mb| mb * MB) };
        let limits = options.in_force(Some(2000 * MB), Some(detected * MB)).unwrap();
        (limits.memory_bytes / MB, limits.data_bytes / MB)
    }

    #[test]
    fn the_default_limits_follow_the_detected_limit_in_both_directions() {
        assert_eq!([1000, 4000].map(|detected| in_force(None, None, detected)), [(1000, 600), (4000, 2400)]);
    }

    #[test]
    fn neither_an_option_nor_a_limit_makes_more_memory_usable_than_there_is() {
        let limits =
            MemoryOptions { memory_bytes: Some(2100), data_bytes: None }.in_force(Some(2000), Some(2000)).unwrap();
        let usable = [None, Some(5000), Some(1900)].map(|obtainable| within_machine(limits, obtainable).usable_bytes);
        assert_eq!(usable, [2000, 2000, 1890]);
    }

    #[test]
    fn files_in_memory_take_their_share_their_file_system_or_their_present_size() {
        let rest_mib = |(detected, file_system, used): (u64, u64, u64)| {
            FileSizes { used_bytes: used << 20, file_system_bytes: file_system << 20 }.rest_of(detected << 20) >> 20
        };
        assert_eq!([(256, 9000, 0), (600, 9000, 0), (3000, 9000, 0)].map(rest_mib), [128, 256, 1000]);
        assert_eq!([(3000, 100, 0), (3000, 9000, 2200), (3000, 9000, 5000)].map(rest_mib), [2900, 800, 500]);
    }

    #[test]
    fn an_option_stays_unless_the_memory_falls_below_it() {
        assert_eq!([1600, 4000].map(|detected| in_force(Some(1500), None, detected)), [(1500, 900); 2]);
        assert_eq!(in_force(Some(1500), None, 1000), (1000, 600));
        assert_eq!(in_force(Some(2100), None, 2000), (2100, 1260));
        assert_eq!([1000, 4000].map(|detected| in_force(None, Some(800), detected)), [(1000, 800), (4000, 800)]);
    }
}
