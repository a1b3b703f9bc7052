//! Data directories on unusual volumes: owned by another user, without modes, or without durable names.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::process::Command;

use crate::common::{Processes, has, skip};

const GROUP: u32 = 4242;

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Runs a node on a directory with this mode, and returns the node's log. The command `before` starts the node.
fn run(mode: u32, before: &[&str]) -> String {
    let mut cluster = Processes::prepare(1);
    fs::create_dir(cluster.data_dir(1)).unwrap();
    // Only root can do this. A node of another user then reaches the directory only through its group.
    let _ = chown(cluster.data_dir(1), None, Some(GROUP));
    set_mode(&cluster.data_dir(1), mode);
    cluster.put_before(1, before);
    for value in ["first", "second"] {
        cluster.start_all();
        cluster.client().put("k", value).unwrap();
        cluster.kill(1);
    }
    cluster.put_before(1, &[]);
    cluster.log(1)
}

/// Kubernetes mounts volumes in this way for a pod with `fsGroup`.
#[test]
fn a_volume_that_belongs_to_a_group_is_used_with_a_warning() {
    let group = GROUP.to_string();
    let as_user = ["setpriv", "--reuid", &group, "--regid", &group, "--clear-groups"];
    if !Command::new(as_user[0]).args(&as_user[1..]).arg("true").status().is_ok_and(|status| status.success()) {
        return skip("another user's volume can't be made (root can, with setpriv)");
    }
    let log = run(0o2775, &as_user);
    assert!(log.contains("has mode 2775, and it can't be set to 700 (Operation not permitted"), "{log}");
}

/// vfat and some network file systems give these answers to a change of the mode. Shared folders give the last one to
/// an fsync of a directory.
#[test]
fn a_file_system_that_lacks_modes_or_durable_names_is_used_with_a_warning() {
    let traced = |call: &str, result: &str| {
        let (trace, inject) = (format!("trace={call}"), format!("inject={call}:{result}"));
        ["strace", "-D", "-f", "-qq", "-o", "/dev/null", "-e", &trace, "-e", &inject].map(str::to_string)
    };
    let works = has("strace") && {
        let command = traced("fsync", "error=EINVAL");
        Command::new(&command[0]).args(&command[1..]).arg("true").status().is_ok_and(|status| status.success())
    };
    if !works {
        return skip("there is no strace that may trace here");
    }
    for (call, result, said) in [
        ("/chmod", "error=EPERM", "can't be set to 700 (Operation not permitted"),
        ("/chmod", "retval=0", "can't be set to 700 (the file system ignores it)"),
        ("fsync", "error=EINVAL", "can't make the names of files durable"),
    ] {
        let command = traced(call, result);
        let log = run(0o750, &command.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(log.matches(said).count(), 2, "{call}, {result}: once at each start: {log}");
    }
}
