//! Finds the folders of this process's control groups, in version 1 and 2. Only Linux has them.

use std::path::{Path, PathBuf};

/// The folders of one controller. They follow the process when it moves to another group.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupFolders {
    /// The content of `/proc/self/cgroup` for which `folders` holds.
    groups: Option<String>,
    folders: Vec<PathBuf>,
}

impl GroupFolders {
    pub fn current(&mut self, controller: &str, read: &impl Fn(&Path) -> Option<String>) -> &[PathBuf] {
        let groups = read(Path::new("/proc/self/cgroup"));
        if groups != self.groups {
            self.groups = groups;
            self.folders = group_folders(controller, read);
        }
        &self.folders
    }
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
