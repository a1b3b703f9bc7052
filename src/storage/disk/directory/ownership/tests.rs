//! These tests need root. For another user, they report that they were skipped, and `tools/check` lists them.

use std::fs::{self, Permissions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::path::{Path, PathBuf};

use raftkv_base::NodeId;
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};
use tempfile::TempDir;

use super::{OwnerRights, as_root};
use crate::{DataDir, Wanted};

const SERVICE: (u32, u32) = (4242, 4343);
const ROOT: (u32, u32) = (0, 0);

/// A directory of root with the file `secret`, and with the service's directory `home`.
struct Machine(TempDir);

impl Machine {
    fn new() -> Option<Machine> {
        let machine = Machine(tempfile::tempdir().unwrap());
        set_mode(machine.0.path(), 0o755);
        fs::write(machine.path("secret"), "secret").unwrap();
        set_mode(&machine.path("secret"), 0o600);
        fs::create_dir(machine.path("home")).unwrap();
        if let Err(error) = chown(machine.path("home"), Some(SERVICE.0), Some(SERVICE.1)) {
            let thread = std::thread::current();
            let line = format!("SKIPPED {}: only root can change an owner: {error}\n", thread.name().unwrap());
            // The test harness would hide the output of `eprintln!`, because the test passes.
            std::io::stderr().write_all(line.as_bytes()).unwrap();
            return None;
        }
        Some(machine)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn directory(&self, name: &str, (user, group): (u32, u32), mode: u32) -> PathBuf {
        let path = self.path(name);
        fs::create_dir(&path).unwrap();
        chown(&path, Some(user), Some(group)).unwrap();
        set_mode(&path, mode);
        path
    }

    fn link_of_service(&self, name: &str, target: &str) {
        symlink(self.path(target), self.path(name)).unwrap();
        lchown(self.path(name), Some(SERVICE.0), Some(SERVICE.1)).unwrap();
    }

    fn assert_secret_is_untouched(&self) {
        assert_eq!(fs::read_to_string(self.path("secret")).unwrap(), "secret");
        assert_eq!(owner(&self.path("secret")), ROOT);
    }
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn owner(path: &Path) -> (u32, u32) {
    let about = path.symlink_metadata().unwrap();
    (about.uid(), about.gid())
}

fn open(path: &Path) -> Result<DataDir, crate::OpenError> {
    DataDir::open(path, &Wanted { node: NodeId::new(1).unwrap(), cluster_name: "test".into() })
}

/// Opens the directory as a command of root, and returns the owner of its identity.
fn start(path: &Path) -> (u32, u32) {
    let _rights = OwnerRights::assume(path).unwrap();
    open(path).unwrap();
    owner(&path.join("identity"))
}

/// Starts a node as root. Returns its user and its notes.
fn start_node(path: &Path) -> (u32, String) {
    let rights = OwnerRights::assume_for_node(path).unwrap();
    open(path).unwrap();
    (rustix::process::geteuid().as_raw(), rights.notes().concat())
}

fn assert_node_stays_root(path: &Path, warning: &str) {
    let (user, notes) = start_node(path);
    assert!(user == 0 && notes.contains(warning), "user {user}: {notes}");
}

/// Runs `work` in a thread that has lost a capability.
fn without(capability: CapabilitySet, work: impl FnOnce() + Send) {
    let limited = || {
        let mut sets = capabilities(None).unwrap();
        sets.effective -= capability;
        sets.permitted -= capability;
        set_capabilities(None, sets).unwrap();
        work();
    };
    std::thread::scope(|scope| scope.spawn(limited).join().unwrap());
}

fn refusal(path: &Path) -> String {
    OwnerRights::assume(path).err().expect("root has taken the rights").to_string()
}

#[test]
fn new_files_belong_to_the_user_of_the_directory_or_else_of_its_parent() {
    let Some(machine) = Machine::new() else { return };
    assert_eq!(start(&machine.directory("own", SERVICE, 0o700)), SERVICE);
    assert_eq!(start(&machine.path("home/new/node1")), SERVICE);
    assert_eq!(owner(&machine.path("home/new")), SERVICE);
    assert_eq!(start(&machine.directory("home/empty", ROOT, 0o755)), SERVICE);
    assert_eq!(start(&machine.path("of-root")), ROOT);
    machine.directory("closed", ROOT, 0o700);
    assert_eq!(start(&machine.directory("closed/copy", SERVICE, 0o700)), SERVICE);
    assert!(OwnerRights::assume(&machine.path("closed/copy")).unwrap().notes()[0].contains("closed to this user"));
}

#[test]
fn a_node_of_root_in_the_directory_of_a_user_stays_roots_with_a_warning() {
    let Some(machine) = Machine::new() else { return };
    let path = machine.path("home/data");
    open(&path).unwrap();
    assert_eq!(start(&path), ROOT);
    assert!(OwnerRights::assume(&path).unwrap().notes()[0].contains("user 4242 can replace"));
    fs::write(machine.directory("home/other", ROOT, 0o700).join("letter"), "").unwrap();
    assert!(refusal(&machine.path("home/other")).contains("not a raftkv data directory"));
}

#[test]
fn a_volume_of_a_group_keeps_its_owner_and_its_mode_and_gets_the_user_of_its_files() {
    let Some(machine) = Machine::new() else { return };
    let volume = machine.directory("volume", (0, 77), 0o770);
    assert!(OwnerRights::assume(&volume).unwrap().notes()[0].contains("chown -R USER:"));
    open(&volume).unwrap();
    set_mode(&volume, 0o770);
    chown(volume.join("identity"), Some(SERVICE.0), Some(SERVICE.1)).unwrap();
    fs::remove_file(volume.join("lock")).unwrap();
    start(&volume);
    assert_eq!(owner(&volume.join("lock")), SERVICE);
    assert_eq!((owner(&volume), volume.metadata().unwrap().mode() & 0o777), ((0, 77), 0o770));
}

#[test]
fn only_the_nodes_own_files_pass_from_root_to_the_user_of_the_directory() {
    let Some(machine) = Machine::new() else { return };
    let path = machine.directory("data", SERVICE, 0o700);
    open(&path).unwrap();
    fs::create_dir(path.join("snapshot")).unwrap();
    for name in ["snapshot/file", "backup.key"] {
        fs::write(path.join(name), "").unwrap();
    }
    assert_eq!(start(&path), SERVICE);
    assert_eq!(["snapshot/file", "backup.key"].map(|name| owner(&path.join(name))), [SERVICE, ROOT]);
}

#[test]
fn a_link_of_the_user_is_refused_in_the_path_and_in_the_directory() {
    let Some(machine) = Machine::new() else { return };
    machine.directory("victim", ROOT, 0o700);
    machine.link_of_service("home/link", "victim");
    symlink("home/link", machine.path("through")).unwrap();
    for name in ["home/link", "home/link/below", "through"] {
        assert!(refusal(&machine.path(name)).contains("link is a symbolic link of user 4242"), "{name}");
    }
    let path = machine.directory("home/data", SERVICE, 0o700);
    machine.directory("home/data/wal", SERVICE, 0o700);
    for name in ["home/data/lock", "home/data/identity.new", "home/data/wal/segment"] {
        machine.link_of_service(name, "secret");
        assert!(refusal(&path).contains("is a symbolic link of user 4242"), "{name}");
        fs::remove_file(machine.path(name)).unwrap();
        fs::hard_link(machine.path("secret"), machine.path(name)).unwrap();
        assert!(refusal(&path).contains("is a hard link"), "{name}");
        fs::remove_file(machine.path(name)).unwrap();
    }
    machine.assert_secret_is_untouched();
}

#[test]
fn a_link_that_only_root_can_have_placed_leads_to_the_directory() {
    let Some(machine) = Machine::new() else { return };
    machine.directory("disk", SERVICE, 0o700);
    symlink("../disk", machine.path("home/data")).unwrap();
    assert_eq!(start(&machine.path("home/data")), SERVICE);
    // `chown -R` on a link changes the link.
    machine.link_of_service("chowned", "disk");
    assert_eq!(start(&machine.path("chowned")), SERVICE);
}

#[test]
fn a_link_that_appears_after_the_checks_reaches_no_file_of_root() {
    let Some(machine) = Machine::new() else { return };
    let path = machine.directory("home/data", SERVICE, 0o700);
    let _rights = OwnerRights::assume(&path).unwrap();
    symlink(machine.path("secret"), path.join("lock")).unwrap();
    let opened = std::thread::scope(|scope| scope.spawn(|| open(&path).map(drop)).join().unwrap());
    assert!(opened.unwrap_err().to_string().contains("belongs to user root"));
    assert_eq!(fs::read(path.join("lock")).unwrap_err().kind(), ErrorKind::PermissionDenied);
    as_root(|| machine.assert_secret_is_untouched());
    assert_eq!(rustix::process::geteuid().as_raw(), SERVICE.0);
}

#[test]
fn a_log_file_belongs_to_the_user_of_its_directory() {
    let Some(machine) = Machine::new() else { return };
    fs::write(machine.path("home/old.log"), "").unwrap();
    for (name, expected) in [("home/new.log", SERVICE), ("home/old.log", SERVICE), ("root.log", ROOT)] {
        let _rights = OwnerRights::assume_for_file(&machine.path(name)).unwrap();
        fs::write(machine.path(name), "line").unwrap();
        assert_eq!(owner(&machine.path(name)), expected, "{name}");
    }
    machine.link_of_service("home/link.log", "secret");
    fs::hard_link(machine.path("secret"), machine.path("home/hard.log")).unwrap();
    for name in ["home/link.log", "home/hard.log"] {
        assert!(OwnerRights::assume_for_file(&machine.path(name)).is_err(), "{name}");
    }
    assert!(OwnerRights::assume_for_file(Path::new("/dev/stderr")).is_ok());
    machine.assert_secret_is_untouched();
}

#[test]
fn root_stays_root_for_the_log_of_an_etcd_that_has_run_as_root() {
    let Some(machine) = Machine::new() else { return };
    fs::create_dir_all(machine.path("home/member/snap")).unwrap();
    fs::write(machine.path("home/member/snap/db"), "").unwrap();
    for (name, ids) in [("wal-of-root", ROOT), ("wal-of-service", SERVICE)] {
        let wal_dir = machine.directory(name, ids, 0o700);
        fs::write(wal_dir.join("0-0.wal"), "").unwrap();
        let _rights = OwnerRights::assume_with_etcd_log(&machine.path("home"), Some(&wal_dir)).unwrap();
        assert_eq!((rustix::process::geteuid().as_raw(), owner(&wal_dir.join("0-0.wal"))), (ids.0, ids));
    }
}

#[test]
fn a_node_with_an_identity_of_root_stays_root_with_its_log_and_changes_no_owner() {
    let Some(machine) = Machine::new() else { return };
    let path = machine.directory("home/data", SERVICE, 0o700);
    open(&path).unwrap();
    assert_node_stays_root(&path, "chown -R USER:");
    fs::hard_link(path.join("identity"), machine.path("copy")).unwrap();
    machine.link_of_service("home/link", "home");
    assert_node_stays_root(&machine.path("home/link/data"), "chown -R USER:");
    let log = machine.path("home/log");
    fs::write(&log, "").unwrap();
    drop(OwnerRights::assume_for_log(&log, &path).unwrap());
    assert_eq!([owner(&path.join("identity")), owner(&path.join("lock")), owner(&log)], [ROOT; 3]);
}

#[test]
fn a_node_stays_root_if_the_user_could_not_use_its_files() {
    let Some(machine) = Machine::new() else { return };
    let path = machine.path("home/data");
    assert_eq!(start_node(&path).0, SERVICE.0);

    let disk = machine.directory("disk", ROOT, 0o700);
    symlink(&disk, path.join("wal")).unwrap();
    assert_node_stays_root(&path, "wal belongs to user root");
    lchown(path.join("wal"), Some(SERVICE.0), None).unwrap();
    fs::write(disk.join("segment"), "").unwrap();
    chown(&disk, Some(SERVICE.0), None).unwrap();
    assert_node_stays_root(&path, "segment belongs to user root");
    chown(disk.join("segment"), Some(SERVICE.0), None).unwrap();
    assert_eq!(start_node(&path).0, SERVICE.0);

    fs::hard_link(machine.path("secret"), path.join("backup")).unwrap();
    assert_node_stays_root(&path, "is a hard link");
    machine.assert_secret_is_untouched();
    fs::remove_file(path.join("backup")).unwrap();

    chown(&path, Some(5001), Some(5001)).unwrap();
    assert_node_stays_root(&path, "belongs to user 4242");
}

#[test]
fn a_first_start_follows_a_link_of_a_user_to_a_directory() {
    let Some(machine) = Machine::new() else { return };
    machine.directory("of-root", ROOT, 0o755);
    machine.directory("of-service", SERVICE, 0o755);
    for (name, ids) in [("of-root", ROOT), ("of-service", SERVICE)] {
        machine.link_of_service(&format!("home/{name}"), name);
        let (path, log) = (machine.path(&format!("home/{name}/data")), machine.path(&format!("home/{name}/log")));
        let rights = OwnerRights::assume_for_log(&log, &path).unwrap();
        fs::write(&log, "").unwrap();
        drop(rights);
        assert_eq!((start_node(&path).0, owner(&log)), (ids.0, ids));
    }
}

#[test]
fn a_link_of_a_user_to_a_file_of_root_does_not_keep_a_node_root() {
    let Some(machine) = Machine::new() else { return };
    let path = machine.directory("home/data", SERVICE, 0o700);
    machine.link_of_service("home/log", "secret");
    assert!(OwnerRights::assume_for_log(&machine.path("home/log"), &path).is_err());
    machine.link_of_service("home/data/identity", "secret");
    let refusal = OwnerRights::assume_for_node(&path).err().unwrap().to_string();
    assert!(refusal.contains("identity is a symbolic link of user 4242"), "{refusal}");
    machine.assert_secret_is_untouched();
}

#[test]
fn root_stays_root_without_a_capability_that_the_switch_needs() {
    let Some(machine) = Machine::new() else { return };
    // The first switch of the process records root's capabilities for `as_root`.
    drop(OwnerRights::assume(&machine.path("home")).unwrap());
    machine.directory("closed", ROOT, 0o700);
    let below_closed = machine.directory("closed/data", SERVICE, 0o700);
    let with_file_of_root = machine.directory("data", SERVICE, 0o700);
    fs::write(with_file_of_root.join("lock"), "").unwrap();
    for (capability, name, path) in [
        (CapabilitySet::DAC_READ_SEARCH, "DAC_READ_SEARCH", &below_closed),
        (CapabilitySet::CHOWN, "CHOWN", &with_file_of_root),
    ] {
        without(capability, || {
            assert!(OwnerRights::assume(path).unwrap().notes()[0].contains(name));
            assert_node_stays_root(path, name);
        });
    }
}
