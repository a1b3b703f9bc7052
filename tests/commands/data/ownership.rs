//! Root works in the data directory of a service's user, and the service starts afterwards.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use crate::common::commands::{succeed, text};
use crate::common::{Processes, RAFTKV, WAIT_MAX, skip};

const SERVICE: (u32, u32) = (4242, 4343);
const AS_SERVICE: [&str; 6] = ["setpriv", "--reuid", "4242", "--regid", "4343", "--clear-groups"];

/// A cluster whose directory belongs to the service. `None`: the test can't run here.
fn prepare(nodes: usize) -> Option<Processes> {
    let cluster = Processes::prepare(nodes);
    let home = cluster.directory.path();
    let mut probe = Command::new(AS_SERVICE[0]);
    probe.args(&AS_SERVICE[1..]).args(["test", "-x", RAFTKV, "-a", "-w"]).arg(home);
    let is_given = std::os::unix::fs::chown(home, Some(SERVICE.0), Some(SERVICE.1)).is_ok();
    if !is_given || !probe.status().is_ok_and(|status| status.success()) {
        skip("the program can't run as another user (root can do that, with setpriv)");
        return None;
    }
    Some(cluster)
}

fn assert_belongs_to_service(path: &Path) {
    let about = path.symlink_metadata().unwrap();
    assert_eq!((about.uid(), about.gid()), SERVICE, "{}", path.display());
    fs::read_dir(path).into_iter().flatten().for_each(|entry| assert_belongs_to_service(&entry.unwrap().path()));
}

fn run_on_directory(cluster: &Processes, arguments: &[&str]) {
    let output = Command::new(RAFTKV).args(arguments).arg("--data-dir").arg(cluster.data_dir(1)).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let advice = String::from_utf8_lossy(&output.stdout);
    assert!(advice.contains("systemctl start raftkv") && !advice.contains("raftkv node"), "{output:?}");
    assert_belongs_to_service(&cluster.data_dir(1));
}

/// Starts node 1 as the service, and ends it again.
fn assert_service_has_the_key(cluster: &mut Processes) {
    cluster.put_before(1, &AS_SERVICE);
    cluster.spawn(1);
    let mut client = cluster.client_of(&[1], WAIT_MAX);
    assert!(client.get("k").unwrap().is_some());
    client.put("later", "v").unwrap();
    cluster.kill(1);
}

#[test]
fn a_start_a_recovery_and_a_restore_by_root_leave_a_service_that_starts() {
    let Some(mut cluster) = prepare(2) else {
        return;
    };
    let (backup, audit_log) = (cluster.directory.path().join("backup"), cluster.directory.path().join("audit"));
    cluster.add_options(1, &["--audit-log", audit_log.to_str().unwrap()]);
    cluster.start_all();
    cluster.client().put("k", "v").unwrap();
    // Only root can read this file.
    succeed(&cluster, &["backup", backup.to_str().unwrap()], "");
    (1..=2).for_each(|node| cluster.kill(node));
    assert_belongs_to_service(&cluster.data_dir(1));

    fs::set_permissions(cluster.data_dir(1), Permissions::from_mode(0o750)).unwrap();
    run_on_directory(&cluster, &["recover", "--new-cluster", "--yes"]);
    assert_eq!(cluster.data_dir(1).metadata().unwrap().mode() & 0o777, 0o750);
    assert_service_has_the_key(&mut cluster);

    fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    run_on_directory(&cluster, &["restore", backup.to_str().unwrap(), "--address", &cluster.address(1)]);
    assert_service_has_the_key(&mut cluster);
}

#[test]
fn a_file_of_root_is_named_with_a_command_that_repairs_it() {
    let Some(mut cluster) = prepare(1) else { return };
    cluster.put_before(1, &AS_SERVICE);
    cluster.start_all();
    cluster.client().put("k", "v").unwrap();
    succeed(&cluster, &["snapshot"], "");
    cluster.kill(1);
    let segment = cluster.first_segment(1);
    let segment = format!("wal/{}", segment.rsplit('/').next().unwrap());
    for name in ["", "lock", "identity", "term", "wal", &segment, "snapshot"] {
        let path = cluster.data_dir(1).join(name);
        std::os::unix::fs::chown(&path, Some(0), Some(0)).unwrap();
        let output = cluster.command(1).output().unwrap();
        let said = text(&output.stderr).lines().last().unwrap_or_default();
        let fact = format!("{} belongs to user root", path.to_str().unwrap().trim_end_matches('/'));
        assert!(said.replace("/ ", " ").contains(&fact), "{name}: {said}");
        let repair = &said[said.find("chown -R").expect(said)..];
        assert!(Command::new("sh").args(["-c", repair]).status().unwrap().success(), "{repair}");
        assert_belongs_to_service(&cluster.data_dir(1));
    }
    assert_service_has_the_key(&mut cluster);
}

#[test]
fn a_node_that_has_run_as_root_stays_root_in_the_directory_of_a_user() {
    let Some(mut cluster) = prepare(1) else {
        return;
    };
    let (data_dir, audit_log) = (cluster.data_dir(1), cluster.directory.path().join("audit"));
    cluster.start_all();
    cluster.client().put("k", "v").unwrap();
    cluster.kill(1);
    // Version 0.3.1 leaves these owners.
    assert!(Command::new("chown").args(["-R", "0:0"]).arg(&data_dir).status().unwrap().success());
    std::os::unix::fs::chown(&data_dir, Some(SERVICE.0), Some(SERVICE.1)).unwrap();
    let other_disk = cluster.directory.path().join("other-disk");
    fs::rename(data_dir.join("wal"), &other_disk).unwrap();
    std::os::unix::fs::symlink(&other_disk, data_dir.join("wal")).unwrap();

    cluster.add_options(1, &["--audit-log", audit_log.to_str().unwrap()]);
    cluster.start_all();
    assert!(cluster.client().get("k").unwrap().is_some());
    assert_eq!([data_dir.join("identity"), audit_log].map(|path| path.metadata().unwrap().uid()), [0, 0]);
}
