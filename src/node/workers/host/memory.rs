//! The memory that this process may use, and the memory that it uses. Reads `/proc` and the files of the control groups,
//! so only Linux has these figures.

use std::cell::Cell;
use std::io;
use std::path::Path;

pub use raftkv_replica::shared_budget_bytes;

use super::control_groups::GroupFolders;
use super::kernel_files::read_text;
use crate::limits::{DATA_MEMORY_PERCENT, MEMORY_RESERVE_BYTES, SMALL_DATA_MEMORY_PERCENT};

/// A node counts on this share of its machine's memory, in percent, however little is available. The available memory dips for
/// moments, and omits caches that the kernel can free, such as that of ZFS. Neither must cost the history, or stop the node.
const ASSURED_MACHINE_PERCENT: u64 = 90;

/// The default limit on the data of a node with this memory.
pub fn data_share(memory_bytes: u64) -> u64 {
    let [least, most] = [SMALL_DATA_MEMORY_PERCENT, DATA_MEMORY_PERCENT].map(|percent| memory_bytes / 100 * percent);
    memory_bytes.saturating_sub(MEMORY_RESERVE_BYTES).clamp(least, most)
}

/// The smallest limit on this process's memory: the machine's memory, or that of a control group.
pub fn limit() -> Option<u64> {
    LimitDetector::default().detect()
}

/// Reads the [`limit`] again and again.
#[derive(Debug, Default)]
pub(super) struct LimitDetector {
    folders: GroupFolders,
    last: Option<u64>,
}

impl LimitDetector {
    pub fn detect(&mut self) -> Option<u64> {
        self.detect_with(|path| read_text(path))
    }

    /// A missing file sets no limit. After any other error, such as a lack of descriptors, the limit does not rise.
    fn detect_with(&mut self, read: impl Fn(&Path) -> io::Result<String>) -> Option<u64> {
        let has_failed = Cell::new(false);
        let read = |path: &Path| {
            let text = read(path);
            if text.as_ref().is_err_and(|error| !is_lasting(error)) {
                has_failed.set(true);
            }
            text.ok()
        };
        let machine = read(Path::new("/proc/meminfo")).and_then(|text| kibibytes(&text, "MemTotal:"));
        let mut limits = group_limits(&mut self.folders, &read);
        if has_failed.get() {
            self.folders = GroupFolders::default();
            limits.extend(self.last);
        }
        self.last = limits.into_iter().chain(machine).min();
        self.last
    }
}

/// Whether each later attempt to read the file would fail too. systemd mounts the single file `memory.pressure` of a group into
/// a hardened unit. That mount looks like a hierarchy, but is no directory. A threaded group has no list of processes.
fn is_lasting(error: &io::Error) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied, Unsupported};
    matches!(error.kind(), NotFound | NotADirectory | PermissionDenied | Unsupported)
}

/// Our resident memory.
pub fn resident() -> Option<u64> {
    kibibytes(&read_text("/proc/self/status").ok()?, "VmRSS:")
}

/// The memory that this process has, plus the memory and the swap space that the machine could still give it.
pub(super) fn obtainable() -> Option<u64> {
    obtainable_on(&read_text("/proc/meminfo").ok()?, resident()?)
}

fn obtainable_on(machine: &str, resident_bytes: u64) -> Option<u64> {
    let bytes = resident_bytes + kibibytes(machine, "MemAvailable:")? + kibibytes(machine, "SwapFree:")?;
    Some(bytes.max(kibibytes(machine, "MemTotal:")? / 100 * ASSURED_MACHINE_PERCENT))
}

/// The value of the line `name  VALUE kB`, in bytes.
pub(super) fn kibibytes(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    value.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// The memory limits of this process's control groups and of the groups above them, in version 1 and 2.
///
/// A container sees no folder above its own group. Version 1 still shows the smallest limit of those groups. Version 2 does not.
fn group_limits(folders: &mut GroupFolders, read: &impl Fn(&Path) -> Option<String>) -> Vec<u64> {
    let mut limits = Vec::new();
    let mut own_of_version_1 = None;
    for folder in folders.current("memory", read) {
        // A file without a limit says `max`, or a number that no memory has.
        let limit = |name: &str| read(&folder.join(name))?.trim().parse::<u64>().ok();
        limits.extend(["memory.max", "memory.high"].into_iter().filter_map(limit));
        if let Some(bytes) = limit("memory.limit_in_bytes") {
            limits.push(bytes);
            own_of_version_1.get_or_insert(folder);
        }
    }
    limits.extend(own_of_version_1.and_then(|folder| inherited_limit(&read(&folder.join("memory.stat"))?)));
    limits
}

fn inherited_limit(statistics: &str) -> Option<u64> {
    statistics.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: (&str, &str) = ("/proc/self/mountinfo", "30 23 0:26 / /g rw - cgroup2 cgroup2 rw\n");

    fn read_from(files: &[(&str, &str)], path: &Path) -> io::Result<String> {
        let text = files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| text.to_string());
        text.ok_or(io::ErrorKind::NotFound.into())
    }

    fn found(files: &[(&str, &str)]) -> Vec<u64> {
        group_limits(&mut GroupFolders::default(), &|path| read_from(files, path).ok())
    }

    #[test]
    fn a_detector_follows_each_group_and_the_move_to_another_group() {
        let mut detector = LimitDetector::default();
        let mut detect = |group: &str, own: &str, parent: &str| {
            let files = [
                ("/proc/meminfo", "MemTotal: 8 kB\n"),
                ("/proc/self/cgroup", group),
                MOUNTS,
                ("/g/parent/own/memory.max", own),
                ("/g/parent/memory.max", parent),
                ("/g/other/memory.max", "700\n"),
            ];
            detector.detect_with(|path| read_from(&files, path))
        };
        for (own, parent, limit) in
            [("2000", "max", 2000), ("900", "max", 900), ("max", "3000", 3000), ("max", "max", 8192)]
        {
            assert_eq!(detect("0::/parent/own\n", own, parent), Some(limit));
        }
        assert_eq!(detect("0::/other\n", "1", "1"), Some(700));
    }

    #[test]
    fn a_detector_follows_a_limit_of_version_1() {
        let mut detector = LimitDetector::default();
        for limit in [2000, 900, 3000] {
            let text = limit.to_string();
            let files = [
                ("/proc/meminfo", "MemTotal: 8 kB\n"),
                ("/proc/self/cgroup", "4:memory:/own\n"),
                ("/proc/self/mountinfo", "36 35 0:31 / /g rw - cgroup cgroup rw,memory\n"),
                ("/g/own/memory.limit_in_bytes", text.as_str()),
            ];
            assert_eq!(detector.detect_with(|path| read_from(&files, path)), Some(limit));
        }
    }

    #[test]
    fn a_detector_follows_a_limit_above_the_folders_that_a_container_sees() {
        let mut detector = LimitDetector::default();
        for (inherited, limit) in [(2000, 2000), (900, 900), (i64::MAX, 8192)] {
            let statistics = format!("cache 1\nhierarchical_memory_limit {inherited}\nhierarchical_memsw_limit 5\n");
            let files = [
                ("/proc/meminfo", "MemTotal: 8 kB\n"),
                ("/proc/self/cgroup", "4:memory:/task/own\n"),
                ("/proc/self/mountinfo", "36 35 0:31 /task/own /g rw - cgroup cgroup rw,memory\n"),
                ("/g/memory.limit_in_bytes", "9223372036854771712\n"),
                ("/g/memory.stat", statistics.as_str()),
            ];
            assert_eq!(detector.detect_with(|path| read_from(&files, path)), Some(limit));
        }
    }

    #[test]
    fn a_limit_can_rise_although_systemd_has_mounted_a_single_file_of_the_group() {
        let mounts =
            format!("{}31 30 0:26 /own/memory.pressure /g/own/memory.pressure rw - cgroup2 cgroup2 rw\n", MOUNTS.1);
        let mut detector = LimitDetector::default();
        for limit in [500, 2000] {
            let text = limit.to_string();
            let files = [("/proc/self/cgroup", "0::/own\n"), (MOUNTS.0, &mounts), ("/g/own/memory.max", &text)];
            let read = |path: &Path| {
                if path.starts_with("/g/own/memory.pressure") {
                    return Err(io::ErrorKind::NotADirectory.into());
                }
                read_from(&files, path)
            };
            assert_eq!(detector.detect_with(read), Some(limit));
        }
    }

    #[test]
    fn a_limit_can_rise_although_the_host_has_a_threaded_group() {
        let host = tempfile::tempdir().unwrap();
        std::fs::create_dir(host.path().join("threaded")).unwrap();
        let mounts = format!("{}31 23 0:26 /.. {} rw - cgroup2 cgroup2 rw\n", MOUNTS.1, host.path().display());
        let mut detector = LimitDetector::default();
        for limit in [500, 2000] {
            let text = limit.to_string();
            let files = [("/proc/self/cgroup", "0::/\n"), (MOUNTS.0, &mounts), ("/g/memory.max", &text)];
            let read = |path: &Path| {
                if path.ends_with("threaded/cgroup.procs") {
                    return Err(rustix::io::Errno::OPNOTSUPP.into());
                }
                read_from(&files, path)
            };
            assert_eq!(detector.detect_with(read), Some(limit));
        }
    }

    #[test]
    fn a_file_that_can_t_be_opened_lifts_no_limit() {
        let files =
            [("/proc/meminfo", "MemTotal: 8 kB\n"), ("/proc/self/cgroup", "0::/\n"), MOUNTS, ("/g/memory.max", "500")];
        for (failing, _) in files {
            let mut detector = LimitDetector::default();
            let read = |path: &Path| {
                if path == Path::new(failing) {
                    Err(io::Error::other("too many open files"))
                } else {
                    read_from(&files, path)
                }
            };
            detector.detect_with(read);
            assert_eq!(detector.detect_with(|path| read_from(&files, path)), Some(500), "{failing}");
            assert_eq!(detector.detect_with(read), Some(500), "{failing}");
        }
    }

    #[test]
    fn little_available_memory_costs_at_most_a_tenth_of_the_machine() {
        let obtainable_kib = |available: u64| {
            let machine = format!("MemTotal: 1000 kB\nMemAvailable: {available} kB\nSwapFree: 0 kB\n");
            obtainable_on(&machine, 20 * 1024).unwrap() / 1024
        };
        assert_eq!([930, 10].map(obtainable_kib), [950, 900]);
    }

    #[test]
    fn a_small_node_keeps_a_reserve_beside_its_data() {
        assert_eq!([256, 512, 1024].map(|mib: u64| data_share(mib << 20) >> 20), [102, 256, 614]);
    }

    #[test]
    fn the_limits_of_all_groups_above_the_process_count_in_version_2() {
        let limits = found(&[
            ("/proc/self/cgroup", "0::/system.slice/raftkv.service\n"),
            ("/proc/self/mountinfo", "30 23 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n"),
            ("/sys/fs/cgroup/system.slice/raftkv.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/raftkv.service/memory.high", "3000\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "2000\n"),
            ("/sys/fs/cgroup/other.slice/memory.max", "1\n"),
        ]);
        assert_eq!(limits, [3000, 2000]);
    }

    #[test]
    fn the_memory_hierarchy_of_version_1_is_found_among_the_others() {
        let groups = ("/proc/self/cgroup", "5:cpu,cpuacct:/docker/ab\n4:hugetlb,memory:/docker/ab\n0::/\n");
        let mounts = |root: &str| {
            format!(
                "35 32 0:30 {root} /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct\n\
                 36 32 0:31 {root} /sys/fs/cgroup/memory rw shared:9 master:3 - cgroup cgroup rw,memory\n"
            )
        };
        // A container sees its group at the root of the mount.
        let limit = ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "1000");
        assert_eq!(found(&[groups, ("/proc/self/mountinfo", &mounts("/docker/ab")), limit]), [1000]);
        // The machine sees the whole hierarchy.
        let own = ("/sys/fs/cgroup/memory/docker/ab/memory.limit_in_bytes", "500");
        assert_eq!(found(&[groups, ("/proc/self/mountinfo", &mounts("/")), limit, own]), [500, 1000]);
    }

    #[test]
    fn without_any_group_there_is_no_limit() {
        assert_eq!(found(&[]), [0; 0]);
        let mounts = ("/proc/self/mountinfo", "garbage\n30 23 - cgroup2\n30 23 0:26 / /x rw - cgroup2 cgroup2 rw\n");
        assert_eq!(found(&[("/proc/self/cgroup", "0:\n:::\n"), mounts]), [0; 0]);
    }
}
