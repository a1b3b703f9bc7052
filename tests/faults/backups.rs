//! Backups of much data. Neither the node nor the commands may hold the data in memory once more.

use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use rustix::process::Pid;

use crate::common::{self, Processes, RAFTKV, temporary_directory};
use crate::snapshots::{Ballast, EXTRA_MEMORY_BYTES_MAX, MIB, data_mib, forget_peak};

/// Runs a command of raftkv until its end. Returns the most memory that it had.
fn peak_of(arguments: &[&str]) -> u64 {
    let mut child = Command::new(RAFTKV).args(arguments).stdout(Stdio::null()).spawn().expect("raftkv starts");
    let mut peak = 0;
    let status = loop {
        peak = common::memory_bytes(Pid::from_child(&child), "VmHWM").unwrap_or(peak);
        if let Some(status) = child.try_wait().expect("it is a child") {
            break status;
        }
        thread::sleep(Duration::from_millis(5));
    };
    assert!(status.success(), "{arguments:?}: {status}");
    peak
}

#[test]
fn a_backup_and_a_restore_of_much_data_need_little_memory() {
    let _alone = crate::alone();
    let mib = data_mib();
    let mut cluster = Processes::start(1);
    let ballast = Ballast::put(&cluster, mib);
    let folder = temporary_directory();
    let file = folder.path().join("backup").display().to_string();

    let before = cluster.memory_bytes(1, "VmRSS");
    forget_peak(&cluster, 1);
    let backup = peak_of(&["backup", "--server", &cluster.address(1), &file]);
    let node = cluster.memory_bytes(1, "VmHWM").saturating_sub(before);
    let verify = peak_of(&["verify", &file]);

    cluster.kill(1);
    let data_dir = cluster.data_dir(1).display().to_string();
    // The log holds all data now, and after the restore a snapshot does.
    let log = peak_of(&["inspect", &data_dir]);
    fs::remove_dir_all(&data_dir).expect("the node has ended");
    let restore = peak_of(&["restore", &file, "--data-dir", &data_dir]);
    let inspect = log.max(peak_of(&["inspect", &data_dir]));
    cluster.start_all();
    ballast.check(&cluster);

    let [node, backup, verify, restore, inspect] =
        [node, backup, verify, restore, inspect].map(|bytes| bytes.div_ceil(MIB));
    common::report(&format!(
        "a backup of {mib} MiB took {node} MiB of memory on the node and {backup} MiB in the command; verify took {verify} \
         MiB, restore {restore} MiB, and inspect {inspect} MiB"
    ));
    let most = [node, backup, verify, restore, inspect].into_iter().max().expect("there are five");
    assert!(most * MIB <= EXTRA_MEMORY_BYTES_MAX, "a backup takes too much memory");
}
