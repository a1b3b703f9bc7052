//! Finds the folders of this process's control groups, in version 1 and 2. Only Linux has them.

use std::fs;
use std::path::{Component, Path, PathBuf};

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
    mounts.lines().filter_map(|mount| folders(mount, &groups, controller, read)).flatten().collect()
}

/// The folder of the process's group in this mounted hierarchy, and the folders above it. `None`: this mount is no
/// hierarchy with `controller`.
///
/// ```text
/// 36 35 0:31 /root /sys/fs/cgroup/memory rw,nosuid shared:9 - cgroup cgroup rw,memory       a line of `mountinfo`
/// 4:memory:/root/group                                                                      a line of `groups`
/// ```
fn folders(
    mount: &str,
    groups: &str,
    controller: &str,
    read: &impl Fn(&Path) -> Option<String>,
) -> Option<Vec<PathBuf>> {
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
    let folder = match Path::new(group).strip_prefix(root) {
        Ok(below) => Some(mounted_at.join(below)),
        Err(_) => depth_below(root, group).and_then(|depth| find_own_group(mounted_at, depth, read)),
    };
    // A container may see its own group as the root of the hierarchy.
    let folder = folder.unwrap_or_else(|| mounted_at.to_path_buf());
    Some(folder.ancestors().take_while(|above| above.starts_with(mounted_at)).map(Path::to_path_buf).collect())
}

/// The number of folders from a mount's `root` down to `group`, if the mount begins above the process's cgroup namespace.
///
/// A container that mounts the host's hierarchy sees a root such as `/../..`. The kernel hides the names on the way down.
fn depth_below(root: &str, group: &str) -> Option<usize> {
    let steps_up = |path: &str| Path::new(path).components().filter(|step| *step == Component::ParentDir).count();
    let steps_down =
        |path: &str| Path::new(path).components().filter(|step| matches!(step, Component::Normal(_))).count();
    if steps_up(root) == 0 {
        return None;
    }
    (steps_up(root) + steps_down(group)).checked_sub(steps_down(root) + steps_up(group))
}

/// The group that lists this process, `depth` folders below `folder`. A list shows the processes of other containers as 0.
fn find_own_group(folder: &Path, depth: usize, read: &impl Fn(&Path) -> Option<String>) -> Option<PathBuf> {
    if depth == 0 {
        let is_own = read(&folder.join("cgroup.procs"))?.lines().any(|id| id.parse() == Ok(std::process::id()));
        return is_own.then(|| folder.to_path_buf());
    }
    let mut groups =
        fs::read_dir(folder).ok()?.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    groups.find_map(|group| find_own_group(&group.path(), depth - 1, read))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_finds_its_group_in_the_hierarchy_of_the_host() {
        let host = tempfile::tempdir().unwrap();
        let own = format!("0\n{}\n", std::process::id());
        for (group, processes) in [("pods/other/inner", "0\n"), ("pods/own/inner", own.as_str()), ("system/a/b", "")] {
            fs::create_dir_all(host.path().join(group)).unwrap();
            fs::write(host.path().join(group).join("cgroup.procs"), processes).unwrap();
        }
        let found = |root: &str, group: &str| {
            let mount = format!("30 23 0:26 {root} {} ro - cgroup2 cgroup2 rw", host.path().display());
            folders(&mount, &format!("0::{group}\n"), "memory", &|path| fs::read_to_string(path).ok()).unwrap()
        };
        let expected = ["pods/own/inner", "pods/own", "pods", ""].map(|group| host.path().join(group));
        assert_eq!(found("/../../..", "/"), expected);
        assert_eq!(found("/../..", "/inner"), expected);
        assert_eq!(found("/../..", "/../own/inner"), expected);
        assert_eq!(found("/../..", "/"), [host.path()], "no group of that depth lists the process");
    }
}
