//! Divides the memory of a node whose files lie on tmpfs or ramfs between the process and these files.

use std::sync::Arc;

use raftkv_base::mebibytes;
use raftkv_disk::{DataDir, FilesInMemory};
use raftkv_workers::host::memory_gauge::MemoryGauge;
use raftkv_workers::host::memory_limits::{LimitTracker, MemoryOptions};
use raftkv_workers::host::memory_watch::MemoryWatch;

use crate::node::settings::{MoreSettings, memory};

/// Completes the limits on the memory, and limits the size of `data_dir` if it lies in memory.
pub(super) fn watch_memory(
    settings: &MoreSettings,
    data_dir: &mut DataDir,
    warnings: &mut Vec<String>,
) -> (MoreSettings, MemoryWatch) {
    let Some(files) = data_dir.limit_files_in_memory() else { return memory::with_watched_limits(settings) };
    let options = MemoryOptions { memory_bytes: settings.memory_bytes_max, data_bytes: settings.data_bytes_max };
    let tracker = LimitTracker::beside_files(options, Some(Arc::clone(&files)));
    let mut completed = settings.clone();
    if let Some(limits) = tracker.at_start() {
        completed.memory_bytes_max = Some(limits.memory_bytes);
        completed.data_bytes_max = Some(limits.data_bytes);
    }
    warnings.push(warning(&files));
    (completed, MemoryWatch::tracking(Arc::new(tracker), settings.option_names))
}

fn warning(files: &FilesInMemory) -> String {
    let folders: Vec<String> = files.folders().map(|folder| folder.display().to_string()).collect();
    let share = files.bytes_max().map_or("the size of their file system".to_string(), mebibytes);
    format!(
        "the files in {} are on tmpfs or ramfs, so they count as memory, and a reboot loses them; they may take {share}, \
         and the node keeps that memory free for them; see raftkv manual sizing",
        folders.join(" and ")
    )
}
