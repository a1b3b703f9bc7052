//! Prints the nodes' status and the machine's load after a failure. They show whether the machine was starved.

use std::fs;

use raftkv::api::Status;

/// The load averages, and the share of the time in which tasks have waited for a core or the disk. Needs Linux's `/proc`.
pub fn print_load() {
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    eprintln!("---- load of this machine, which has {cores} cores");
    for name in ["loadavg", "pressure/cpu", "pressure/io"] {
        if let Ok(text) = fs::read_to_string(format!("/proc/{name}")) {
            eprintln!("{name}: {}", text.lines().next().unwrap_or_default());
        }
    }
}

/// One line with the role, the term and the progress of a node, or with the reason why it gave no status.
pub fn print_status(node: impl std::fmt::Display, status: Result<Status, String>) {
    match status {
        Ok(Status { role, term, last, applied, problems, .. }) => {
            eprintln!("---- node {node}: {role:?} in term {term}, last entry {last}, applied {applied}, {problems:?}");
        }
        Err(why) => eprintln!("---- node {node} gives no status: {why}"),
    }
}
