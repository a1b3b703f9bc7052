//! The memory that this process may use, and the memory that it uses. Reads `/proc` and the files of the control groups,
//! so only Linux has these figures.
//!
//! The background thread looks at the memory regularly. Consensus then stops the growth of the data if the process is near
//! its limit, and defragments the memory if it has large holes.

use std::fs;
use std::path::{Path, PathBuf};

use raftkv_base::Moment;
use raftkv_replica::MemoryUse;
pub use raftkv_replica::shared_budget_bytes;

use crate::consensus::ConsensusEvent;
use crate::event_sink::EventSink;
use crate::limits::{DATA_MEMORY_PERCENT, MEMORY_CHECK_INTERVAL, MEMORY_RESERVE_BYTES, SMALL_DATA_MEMORY_PERCENT};

/// The default limit on the data of a node with this memory.
pub fn data_share(memory_bytes: u64) -> u64 {
    let [least, most] = [SMALL_DATA_MEMORY_PERCENT, DATA_MEMORY_PERCENT].map(|percent| memory_bytes / 100 * percent);
    memory_bytes.saturating_sub(MEMORY_RESERVE_BYTES).clamp(least, most)
}

/// The smallest limit on this process's memory: the machine's memory, or that of a control group.
pub fn limit() -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(path).ok();
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| kibibytes(&text, "MemTotal:"));
    machine.into_iter().chain(group_limits(&read)).min()
}

/// Our resident memory.
pub fn resident() -> Option<u64> {
    kibibytes(&fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")
}

/// The value of the line `name  VALUE kB`, in bytes.
pub(super) fn kibibytes(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    value.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// The memory limits of this process's control groups and of the groups above them, in version 1 and 2.
fn group_limits(read: &impl Fn(&Path) -> Option<String>) -> Vec<u64> {
    let folders = group_folders("memory", read).into_iter();
    let files =
        folders.flat_map(|folder| ["memory.max", "memory.high", "memory.limit_in_bytes"].map(|name| folder.join(name)));
    // A file without a limit says `max`, or a number that no memory has.
    files.filter_map(|file| read(&file)?.trim().parse().ok()).collect()
}

/// The folders of this process's control groups with `controller`, and of the groups above them.
pub(super) fn group_folders(controller: &str, read: &impl Fn(&Path) -> Option<String>) -> Vec<PathBuf> {
    let own = |file: &str| read(Path::new(file)).unwrap_or_default();
    let (groups, mounts) = (own("/proc/self/cgroup"), own("/proc/self/mountinfo"));
    mounts.lines().filter_map(|mount| folders(mount, &groups, controller)).flatten().collect()
}

/// The folder of the process's group in this mounted hierarchy, and the folders above it. `None`: this mount is no
/// hierarchy with `controller`.
///
/// ```text
/// 36 35 0:31 /root /sys/fs/cgroup/memory rw,nosuid shared:9 - cgroup cgroup rw,memory       a line of `mountinfo`
/// 4:memory:/root/group                                                                      a line of `groups`
/// ```
fn folders(mount: &str, groups: &str, controller: &str) -> Option<Vec<PathBuf>> {
    let (mount_fields, kind) = mount.split_once(" - ")?;
    let mut mount_fields = mount_fields.split(' ').skip(3);
    let (root, mounted_at) = (mount_fields.next()?, Path::new(mount_fields.next()?));
    let mut kind = kind.split(' ');
    let controller = match kind.next()? {
        "cgroup2" => "",
        "cgroup" if kind.next_back()?.split(',').any(|option| option == controller) => controller,
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|name| name == controller).then_some(group)
    })?;
    // A container may see its own group as the root of the hierarchy.
    let below = Path::new(group).strip_prefix(root).unwrap_or(Path::new(""));
    let folder = mounted_at.join(below);
    Some(folder.ancestors().take_while(|above| above.starts_with(mounted_at)).map(Path::to_path_buf).collect())
}

/// Tells consensus how much memory the process uses.
#[derive(Default)]
pub struct MemoryWatch {
    /// `None`: the watch does nothing.
    limit: Option<u64>,
    due_at: Moment,
    /// The last report.
    told: Option<MemoryUse>,
}

impl MemoryWatch {
    pub fn new(limit: Option<u64>) -> MemoryWatch {
        MemoryWatch { limit, ..MemoryWatch::default() }
    }

    pub fn due_at(&self) -> Option<Moment> {
        self.limit.map(|_| self.due_at)
    }

    /// Whether the process is near its limit.
    pub fn is_short(&self) -> bool {
        self.told.is_some_and(MemoryUse::is_short)
    }

    pub fn is_tight(&self) -> bool {
        self.told.is_some_and(MemoryUse::is_tight)
    }

    pub fn step(&mut self, now: Moment, exits: &mut impl EventSink) {
        self.due_at = now + MEMORY_CHECK_INTERVAL;
        let (Some(limit), Some(resident)) = (self.limit, resident()) else { return };
        let memory = MemoryUse { resident, limit };
        self.told = Some(memory);
        exits.to_consensus(ConsensusEvent::Memory(memory));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads from a list of files.
    fn found(files: &[(&str, &str)]) -> Vec<u64> {
        let read = |path: &Path| {
            let text = files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| *text);
            text.map(str::to_string)
        };
        group_limits(&read)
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
