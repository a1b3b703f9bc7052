//! Finds a command's processes, and the process groups that it has begun, in `/proc`. `timeout` and shells with job control
//! begin such groups.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::DirEntry;
use std::os::unix::fs::DirEntryExt;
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
    name: String,
    is_alive: bool,
}

fn ids_of(folder: &Path) -> Option<ProcessIds> {
    let stat = std::fs::read(folder.join("stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The program's name stands in parentheses, and may contain any bytes.
    let (front, rest) = stat.rsplit_once(')')?;
    let (id, name) = front.split_once(" (")?;
    let mut fields = rest.split_whitespace();
    let is_alive = !matches!(fields.next()?, "Z" | "X");
    let mut numbers = [id].into_iter().chain(fields).map_while(|field| field.parse().ok());
    Some(ProcessIds {
        id: numbers.next()?,
        parent: numbers.next()?,
        group: numbers.next()?,
        session: numbers.next()?,
        name: name.to_string(),
        is_alive,
    })
}

fn process_folders() -> Option<impl Iterator<Item = DirEntry>> {
    let is_process = |entry: &DirEntry| entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit);
    Some(std::fs::read_dir("/proc").ok()?.flatten().filter(is_process))
}

fn all_processes() -> Option<impl Iterator<Item = ProcessIds>> {
    Some(process_folders()?.filter_map(|entry| ids_of(&entry.path())))
}

/// The folders of `/proc` at the last listing. Listing them is much quicker than reading each process's session.
pub struct KnownProcesses {
    /// The name and inode of each folder. The inode tells a new process from an old one with the same id.
    folders: BTreeSet<(OsString, u64)>,
    own_session: Option<i32>,
}

impl KnownProcesses {
    pub fn now() -> KnownProcesses {
        let folders = process_folders().into_iter().flatten().map(|entry| (entry.file_name(), entry.ino())).collect();
        KnownProcesses { folders, own_session: ids_of(Path::new("/proc/self")).map(|own| own.session) }
    }

    /// Looks again. True: each process that has begun since the last look is certainly in another session.
    pub fn has_no_newcomer_in_session(&mut self) -> bool {
        let before = std::mem::replace(self, KnownProcesses::now());
        let Some(own_session) = self.own_session else { return false };
        // A process that has just ended may have left a child that this look has missed.
        let is_elsewhere = |name| ids_of(&Path::new("/proc").join(name)).is_some_and(|ids| ids.session != own_session);
        !self.folders.is_empty() && self.folders.difference(&before.folders).all(|(name, _)| is_elsewhere(name))
    }
}

/// The id of this process as `/proc` shows it, which may be the id in an outer namespace.
pub fn shown_id() -> Option<i32> {
    ids_of(Path::new("/proc/self")).map(|own| own.id)
}

/// The names of the living processes in the group of `leader`, without that leader, and in `others`. The ids are those of
/// `/proc`.
pub fn members(leader: i32, others: &[Pid]) -> Option<Vec<String>> {
    let is_in_group = |group| group == leader || others.iter().any(|other| other.as_raw_pid() == group);
    let members = all_processes()?.filter(|ids| ids.is_alive && ids.id != leader && is_in_group(ids.group));
    Some(members.map(|ids| ids.name).collect())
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
    let all = all_processes()?;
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
