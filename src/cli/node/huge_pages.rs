//! Allows huge pages while a node loads a large snapshot. Page faults are a third of the work of such a start.
//!
//! The program turns huge pages off, because each new one stalls a thread for up to milliseconds. No client waits for a
//! single request during the load. A small node would only waste the unused rest of its pages.

use std::path::Path;

use raftkv_disk::SNAPSHOT_DIR;
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

const SNAPSHOT_BYTES_MIN: u64 = 128 * 1024 * 1024;

/// Turns huge pages off again when it is dropped.
pub struct HugePages(());

impl HugePages {
    /// `None`: the setting stays as it is.
    pub fn allow_for(data_dir: &Path) -> Option<HugePages> {
        let files = data_dir.join(SNAPSHOT_DIR).read_dir().ok()?.flatten();
        let largest = files.filter_map(|file| Some(file.metadata().ok()?.len())).max()?;
        if largest < SNAPSHOT_BYTES_MIN || !transparent_huge_pages_are_disabled().ok()? {
            return None;
        }
        disable_transparent_huge_pages(false).ok().map(HugePages)
    }
}

impl Drop for HugePages {
    fn drop(&mut self) {
        if let Err(error) = disable_transparent_huge_pages(true) {
            log::warn!("huge pages can't be turned off again, so some writes may take longer: {error}");
        }
    }
}
