//! Finds the process groups that a command has begun, in `/proc`. `timeout` and shells with job control begin such groups.

use std::collections::{BTreeMap, BTreeSet};

use rustix::process::{Pid, getsid};

/// The parent and the group of each process in this session. A daemon has left the session on purpose.
fn session() -> Option<BTreeMap<i32, (i32, i32)>> {
    let own = getsid(None).ok()?.as_raw_pid();
    let read = |entry: std::fs::DirEntry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        let stat = std::fs::read(entry.path().join("stat")).ok()?;
        // The program's name stands in parentheses, and may contain any bytes.
        let fields = str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?;
        let mut numbers = fields.split_whitespace().skip(1).map_while(|field| field.parse().ok());
        let process = (numbers.next()?, numbers.next()?);
        (numbers.next()? == own).then_some((id, process))
    };
    Some(std::fs::read_dir("/proc").ok()?.flatten().filter_map(read).collect())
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
