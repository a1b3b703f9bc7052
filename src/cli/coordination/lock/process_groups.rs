//! Finds the process groups that a command has begun, in `/proc`. `timeout` and shells with job control begin such groups.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rustix::process::{Pid, getpid};

/// The ids of a process. In a container, an id from outside appears as 0.
///
/// rustix's `getsid`, `getpgid` and `getpgrp` have undefined behaviour for such an id, so only this file finds the ids.
struct ProcessIds {
    id: i32,
    parent: i32,
    group: i32,
    session: i32,
}

fn ids_of(folder: &Path) -> Option<ProcessIds> {
    let stat = std::fs::read(folder.join("stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The program's name stands in parentheses, and may contain any bytes.
    let fields = stat.rsplit(')').next()?.split_whitespace().skip(1);
    let mut numbers = stat.split(' ').take(1).chain(fields).map_while(|field| field.parse().ok());
    Some(ProcessIds { id: numbers.next()?, parent: numbers.next()?, group: numbers.next()?, session: numbers.next()? })
}

/// `None`: `/proc` is missing, or shows the processes of another namespace.
fn own_ids() -> Option<ProcessIds> {
    ids_of(Path::new("/proc/self")).filter(|own| own.id == getpid().as_raw_pid())
}

/// `None`: the group has no id in this namespace, or `/proc` can't tell.
pub fn group_of(process: Pid) -> Option<Pid> {
    if cfg!(not(target_os = "linux")) {
        return rustix::process::getpgid(Some(process)).ok();
    }
    own_ids()?;
    Pid::from_raw(ids_of(&Path::new("/proc").join(process.as_raw_pid().to_string()))?.group)
}

/// The parent and the group of each process in this session. A daemon has left the session on purpose.
fn session() -> Option<BTreeMap<i32, (i32, i32)>> {
    let own = own_ids()?;
    let all = std::fs::read_dir("/proc").ok()?.flatten().filter_map(|entry| ids_of(&entry.path()));
    Some(all.filter(|ids| ids.session == own.session).map(|ids| (ids.id, (ids.parent, ids.group))).collect())
}

/// The groups among `known` that still exist, and all groups that descend from them.
pub fn with_descendants(known: impl Iterator<Item = Pid>) -> Vec<Pid> {
    let processes = session().unwrap_or_default();
    let exists = |known: &i32| processes.values().any(|(_, group)| group == known);
    let mut groups: BTreeSet<i32> = known.map(Pid::as_raw_pid).filter(exists).collect();
    loop {
        let before = groups.len();
        for (parent, group) in processes.values() {
            if processes.get(parent).is_some_and(|(_, of_parent)| groups.contains(of_parent)) {
                groups.insert(*group);
            }
        }
        if groups.len() == before {
            // For `kill`, the group 1 means all processes.
            return groups.into_iter().filter(|group| *group > 1).filter_map(Pid::from_raw).collect();
        }
    }
}
