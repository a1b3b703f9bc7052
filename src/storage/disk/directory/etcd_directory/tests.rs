use std::fs;
use std::process::Command;

use raftkv_base::{ClusterId, InstanceId, NodeId};
use tempfile::TempDir;

use super::*;
use crate::{DataDir, DirectoryOwner, StoppedDir, Wanted};

fn wanted() -> Wanted {
    Wanted { node: NodeId::new(1).unwrap(), cluster_name: "etcd".into() }
}

fn refusal<T>(result: Result<T, OpenError>) -> String {
    result.err().expect("it was opened").to_string()
}

fn shell(path: &Path, script: &str) {
    assert!(Command::new("sh").args(["-ec", script]).current_dir(path).status().unwrap().success(), "{script}");
}

fn open(path: &Path) -> Result<TakeoverDirectory, OpenError> {
    TakeoverDirectory::open(path, None)
}

fn instance(path: &Path) -> InstanceId {
    DataDir::open(path, &wanted()).unwrap().instance()
}

const ETCD_FILES: &str = "mkdir -p member/snap member/wal; echo bolt > member/snap/db; echo log > member/wal/0-0.wal";

fn directory_of_etcd() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    shell(folder.path(), ETCD_FILES);
    folder
}

fn stage(directory: &TakeoverDirectory) {
    let mut data_dir = directory.stage(&wanted(), InstanceId(5)).unwrap();
    assert_eq!(directory.staged().unwrap(), None);
    data_dir.record_cluster_id(ClusterId(7)).unwrap();
}

fn take_over(directory: &TakeoverDirectory) {
    stage(directory);
    directory.fence().unwrap();
    directory.publish().unwrap();
}

fn started() -> (TempDir, InstanceId) {
    started_in(tempfile::tempdir().unwrap())
}

/// A directory from `raftkv node` begins flat.
fn started_flat() -> (TempDir, InstanceId) {
    let folder = tempfile::tempdir().unwrap();
    drop(DataDir::open(folder.path(), &wanted()).unwrap());
    started_in(folder)
}

fn started_in(folder: TempDir) -> (TempDir, InstanceId) {
    fs::create_dir(folder.path().join("fixtures")).unwrap();
    open(folder.path()).unwrap().prepare_for_node().unwrap();
    let instance = instance(folder.path());
    (folder, instance)
}

#[test]
fn a_node_starts_only_after_the_publication() {
    let folder = directory_of_etcd();
    let (path, directory) = (folder.path(), open(folder.path()).unwrap());
    stage(&directory);
    assert!(refusal(DataDir::open(path, &wanted())).contains("holds data of etcd"));
    directory.fence().unwrap();
    assert!(refusal(DataDir::open(path, &wanted())).contains("holds data of etcd"));
    directory.publish().unwrap();
    assert_eq!(instance(path), InstanceId(5));
    assert_eq!(fs::read_dir(path).unwrap().count(), 1, "all state is in member");
    assert!(StoppedDir::open(path).is_ok());
    assert!(refusal(StoppedDir::open(&path.join(MEMBER))).contains("name the directory above it"));
}

#[test]
fn outdated_data_of_etcd_are_never_taken_over_again() {
    for (change, reason) in [
        ("rm member/snap; cp -r member/before-raftkv/snap member", "holds both"),
        ("cp member/before-raftkv/wal/0-0.wal member/wal", "holds both"),
        ("touch identity", "holds both"),
        ("rm -r member/raftkv", "is outdated"),
        ("mv member/before-raftkv member.before-raftkv; rm -r member; touch member", "is outdated"),
    ] {
        let folder = directory_of_etcd();
        take_over(&open(folder.path()).unwrap());
        shell(folder.path(), change);
        assert!(refusal(open(folder.path())).contains(reason), "{change}");
        assert!(refusal(DataDir::open(folder.path(), &wanted())).contains(reason), "{change}");
    }
}

#[test]
fn a_half_wiped_member_is_refused_with_both_ways_on() {
    for wipe in ["rm -r member/wal member/snap", "rm -r member/wal", "rm -rf member/wal/* member/snap"] {
        let (folder, before) = started();
        shell(folder.path(), wipe);
        let why = refusal(open(folder.path()));
        assert!(why.contains("To finish the wipe"), "{why}");
        shell(folder.path(), why.split_once("run: ").unwrap().1);
        open(folder.path()).unwrap().prepare_for_node().unwrap();
        assert_eq!(instance(folder.path()), before);
        assert!(folder.path().join("member/snap").is_symlink());
    }
}

#[test]
fn with_a_separate_log_the_removal_of_snap_is_a_wipe() {
    let (folder, before) = started();
    let open = || TakeoverDirectory::open(folder.path(), Some(&folder.path().join("volume")));
    shell(folder.path(), "rm member/snap");
    shell(folder.path(), refusal(open()).split_once("run: ").unwrap().1);
    open().unwrap();
    assert_eq!(instance(folder.path()), before);
}

#[test]
fn a_copy_that_is_put_back_in_part_or_over_newer_data_is_refused() {
    for (put_back, reason) in [
        ("rm -r member; tar -xf copy member/snap member/wal", "but not its data"),
        ("rm -r member/snap member/wal; tar -xf copy member/snap member/wal", "from different times"),
        ("tar -xf copy", "from different times"),
    ] {
        let (folder, before) = started();
        let start = || open(folder.path()).and_then(|directory| directory.prepare_for_node());
        shell(folder.path(), "tar -cf copy member");
        start().unwrap();
        shell(folder.path(), put_back);
        assert!(refusal(start()).contains(reason), "{put_back}");
        shell(folder.path(), "rm -r member; tar -xf copy");
        start().unwrap();
        assert_eq!(instance(folder.path()), before);
    }
}

#[test]
fn an_empty_log_folder_with_the_name_of_a_nodes_log_is_no_node() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("wal")).unwrap();
    assert_eq!(DirectoryOwner::read(folder.path()).unwrap(), DirectoryOwner::Nobody);
    open(folder.path()).unwrap().prepare_for_node().unwrap();
    assert!(DataDir::open(folder.path(), &wanted()).is_ok());
}

#[test]
fn a_file_for_an_installer_in_place_of_the_link_is_no_database() {
    let (folder, before) = started();
    shell(folder.path(), "rm member/snap; mkdir member/snap; echo raftkv > member/snap/db");
    open(folder.path()).unwrap().prepare_for_node().unwrap();
    assert_eq!(instance(folder.path()), before);
    assert!(folder.path().join("member/snap/db").is_file());
}

#[test]
fn a_copy_of_the_flat_fence_alone_is_no_empty_member() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join(MEMBER), "").unwrap();
    assert!(refusal(open(folder.path())).contains("these data are missing"));
}

#[test]
fn a_copy_of_member_from_an_unfinished_move_opens_only_with_the_identity() {
    let parts = ["wal", "term", "identity"];
    for count in 0..=parts.len() {
        let ((folder, before), copy) = (started_flat(), tempfile::tempdir().unwrap());
        shell(folder.path(), "mkdir wal; touch term; mv member proxy; mkdir -p member/raftkv.unfinished");
        fence::fence_member(&folder.path().join(MEMBER)).unwrap();
        parts[..count].iter().for_each(|part| shell(folder.path(), &format!("mv {part} member/raftkv.unfinished")));
        shell(folder.path(), &format!("cp -a member {}", copy.path().display()));
        if count < parts.len() {
            assert!(refusal(open(copy.path())).contains("is incomplete"), "after {count} parts");
            assert!(refusal(DataDir::open(copy.path(), &wanted())).contains("is incomplete"), "after {count} parts");
        } else {
            open(copy.path()).unwrap();
            assert_eq!(instance(copy.path()), before);
        }
        open(folder.path()).unwrap();
        assert_eq!(instance(folder.path()), before);
    }
}

/// On overlayfs, a folder moves name by name. A copy of such a directory may then start on another file system.
#[test]
fn a_move_that_was_interrupted_within_a_folder_goes_on() {
    let within_wal = "mkdir member/raftkv.unfinished/wal; mv wal/1 member/raftkv.unfinished/wal";
    let within_node = "mv wal term identity member/raftkv.unfinished; cd member; mkdir -p raftkv/wal; \
                       mv raftkv.unfinished/wal/1 raftkv/wal";
    for interrupted in [within_wal, within_node] {
        let (folder, before) = started_flat();
        shell(folder.path(), "mkdir wal; touch term wal/1 wal/2; mv member proxy; mkdir -p member/raftkv.unfinished");
        fence::fence_member(&folder.path().join(MEMBER)).unwrap();
        shell(folder.path(), interrupted);
        open(folder.path()).unwrap();
        assert_eq!(instance(folder.path()), before);
        assert_eq!(fs::read_dir(folder.path().join("member/raftkv/wal")).unwrap().count(), 2, "{interrupted}");
    }
}

#[test]
fn a_trial_of_the_fence_leaves_no_name_and_removes_those_of_a_killed_trial() {
    let folder = directory_of_etcd();
    let names = || Command::new("sh").args(["-c", "find . | sort"]).current_dir(&folder).output().unwrap().stdout;
    let before = names();
    shell(folder.path(), "mkdir -p member/raftkv-trial.new/target");
    open(folder.path()).unwrap().try_fence().unwrap();
    assert_eq!(names(), before);
    shell(folder.path(), "mkdir proxy");
    assert!(refusal(open(folder.path()).unwrap().try_fence()).contains("needs that name"));
}

#[test]
fn the_flat_layout_stays_while_the_old_program_can_return() {
    let (folder, before) = started_flat();
    open(folder.path()).unwrap().prepare_for_node().unwrap();
    assert!(folder.path().join(MEMBER).is_file() && folder.path().join("identity").is_file());
    assert_eq!(instance(folder.path()), before);
}

#[test]
fn a_log_outside_of_the_directory_is_fenced_inside_its_folder() {
    let (folder, volume) = (directory_of_etcd(), tempfile::tempdir().unwrap());
    shell(folder.path(), &format!("mv member/wal/* {}; rmdir member/wal", volume.path().display()));
    let directory = TakeoverDirectory::open(folder.path(), Some(volume.path())).unwrap();
    stage(&directory);
    directory.fence().unwrap();
    assert!(!directory.is_log_outdated(), "the takeover may have to read it again");
    directory.publish().unwrap();
    assert!(directory.is_log_outdated());
    assert!(volume.path().join("0-0.wal").is_file() && folder.path().join("member/wal").is_dir());
}

#[test]
fn relative_links_to_other_volumes_still_lead_to_the_files_after_the_fence() {
    let folder = directory_of_etcd();
    shell(
        folder.path(),
        "mkdir other; for name in snap wal; do mv member/$name other; ln -s ../other/$name member; done",
    );
    let directory = open(folder.path()).unwrap();
    stage(&directory);
    directory.fence().unwrap();
    assert!(directory.is_fenced());
    assert!(directory.database_folder().is_some() && directory.log_folder().join("0-0.wal").is_file());
}

#[test]
fn a_takeover_that_the_old_program_has_begun_goes_on_from_each_of_its_steps() {
    let steps = [
        "mv member/takeover.unfinished .",
        "touch proxy",
        "mv member member.before-raftkv",
        "mv proxy member",
        "mv takeover.unfinished/snapshot .",
        "mv takeover.unfinished/identity .",
    ];
    for count in 1..=steps.len() {
        let folder = directory_of_etcd();
        stage(&open(folder.path()).unwrap());
        shell(folder.path(), &format!("mkdir member/takeover.unfinished/snapshot; {}", steps[..count].join("; ")));
        let directory = open(folder.path()).unwrap();
        if !directory.has_node() {
            assert_eq!(directory.is_fenced(), count > 1, "after {count} steps");
            assert!(directory.log_folder().join("0-0.wal").is_file(), "after {count} steps");
            directory.fence().unwrap();
            directory.publish().unwrap();
        }
        directory.prepare_for_node().unwrap();
        assert_eq!(instance(folder.path()), InstanceId(5), "after {count} steps");
    }
}

#[test]
fn a_link_to_a_missing_volume_is_no_empty_directory() {
    let folder = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("missing", folder.path().join(MEMBER)).unwrap();
    assert!(refusal(open(folder.path())).contains("is a volume missing?"));
}
