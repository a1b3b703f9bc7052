//! Allows huge pages while a node loads a large snapshot. Page faults are a third of the work of such a start.
//!
//! The program turns huge pages off, because each new one stalls a thread for up to milliseconds. That does no harm
//! during a start. But the unused rest of a huge page is resident, too. So a node needs a large snapshot, and much more memory.

use std::path::Path;

use raftkv_disk::{SNAPSHOT_DIR, node_folder};
use raftkv_server::node::settings::MoreSettings;
use raftkv_server::node::settings::memory::with_limits;
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

const SNAPSHOT_BYTES_MIN: u64 = 128 * 1024 * 1024;
/// The memory must hold this many snapshots.
const MEMORY_PER_SNAPSHOT_MIN: u64 = 3;
/// Both limits above suit huge pages of this size. On Arm, kernels with pages of 16 or 64 KiB have huge pages of 32 or 512 MiB.
/// The unused rest of these could exceed the node's memory.
const HUGE_PAGE_BYTES_MAX: u64 = 2 * 1024 * 1024;

fn huge_page_bytes() -> Option<u64> {
    std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/hpage_pmd_size").ok()?.trim().parse().ok()
}

fn are_huge_pages_worthwhile(snapshot_bytes: u64, memory_bytes: u64, huge_page_bytes: u64) -> bool {
    huge_page_bytes <= HUGE_PAGE_BYTES_MAX
        && (SNAPSHOT_BYTES_MIN..=memory_bytes / MEMORY_PER_SNAPSHOT_MIN).contains(&snapshot_bytes)
}

/// Turns huge pages off again when it is dropped.
pub struct HugePages(());

impl HugePages {
    /// `None`: the setting stays as it is.
    pub fn allow_for(data_dir: &Path, settings: &MoreSettings) -> Option<HugePages> {
        let files = node_folder(data_dir).join(SNAPSHOT_DIR).read_dir().ok()?.flatten();
        let largest = files.filter_map(|file| Some(file.metadata().ok()?.len())).max()?;
        let memory_bytes = with_limits(settings).memory_bytes_max?;
        if !are_huge_pages_worthwhile(largest, memory_bytes, huge_page_bytes()?)
            || !transparent_huge_pages_are_disabled().ok()?
        {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_snapshot_in_much_larger_memory_gets_huge_pages() {
        assert_eq!(
            [100, 200, 600].map(|mib: u64| are_huge_pages_worthwhile(mib << 20, 1000 << 20, 2 << 20)),
            [false, true, false]
        );
    }

    #[test]
    fn the_huge_pages_of_kernels_with_larger_pages_stay_off() {
        assert!([32, 512].iter().all(|mib| !are_huge_pages_worthwhile(200 << 20, 1000 << 20, mib << 20)));
    }
}
