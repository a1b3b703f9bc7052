//! `raftkv recover` with real processes: a cluster has lost its majority for good, and goes on from one survivor.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use raftkv::api::release::HOLD_VARIABLE;
use raftkv::base::Revision;
use raftkv::base::limits::RESTORE_REVISION_GAP;

use crate::common;
use crate::common::site::Site;
use crate::common::terminal::Terminal;
use crate::common::{Processes, RAFTKV, eventually};

const KEYS: usize = 50;

/// Runs `raftkv recover` on the directory of node 1, without a terminal.
fn recover(directory: &Path, options: &[&str]) -> Output {
    let mut command = Command::new(RAFTKV);
    command.args(["recover", "--new-cluster", "--data-dir"]).arg(directory).args(options);
    command.stdin(Stdio::null()).output().expect("raftkv runs")
}

/// The whole output. The command must have succeeded.
fn recovered(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("the output is text")
}

/// The reason why a command was refused.
fn refusal(output: Output) -> String {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).expect("the message is text")
}

/// A cluster of three that has stored some keys. No node runs.
fn stopped() -> Processes {
    let mut cluster = Processes::start(3);
    let mut client = cluster.client();
    for key in 0..KEYS {
        client.put(format!("key {key}"), vec![key as u8; 100 * key]).expect("the cluster works");
    }
    cluster.converge();
    (1..=3).for_each(|node| cluster.kill(node));
    cluster
}

fn assert_has_all(cluster: &Processes, node: usize) {
    let mut client = cluster.client_of(&[node], common::WAIT_MAX);
    for key in 0..KEYS {
        let found = client.get(format!("key {key}")).expect("the cluster works").expect("the key is there");
        assert_eq!(&found.value[..], vec![key as u8; 100 * key], "key {key}");
    }
}

/// Everything below a directory except for the lock, with the sizes of files.
fn tree(path: &Path) -> Vec<(PathBuf, u64)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(path).into_iter().flatten() {
        let path = entry.expect("it can be read").path();
        if !path.ends_with("lock") {
            found.push((path.clone(), path.metadata().map_or(0, |about| about.len())));
            found.extend(tree(&path));
        }
    }
    found.sort();
    found
}

#[test]
fn one_survivor_becomes_a_cluster_that_other_nodes_join() {
    let mut cluster = stopped();
    fs::remove_dir_all(cluster.data_dir(2)).expect("the directory is lost");
    let said = recovered(recover(&cluster.data_dir(1), &["--yes"]));
    let start = format!("no TLS: raftkv node --id 1 --listen {} --data-dir", cluster.address(1));
    for expected in ["50 keys recovered", &start, "--join", "before-recovery-"] {
        assert!(said.contains(expected), "{expected:?} is missing: {said}");
    }
    assert_eq!(said.matches("--certs CERTS_DIR\n").count(), said.matches("raftkv node --id").count(), "{said}");
    // The options still name the old peers.
    cluster.spawn(1);
    assert_has_all(&cluster, 1);
    let written = cluster.client_of(&[1], common::WAIT_MAX).put("after", "1").expect("the node leads alone");
    assert!(written > Revision(RESTORE_REVISION_GAP) && written.to_string().len() <= 14, "{written}");

    // Node 3 comes back with its old directory, and the new cluster refuses it.
    cluster.spawn(3);
    cluster.await_log(3, "node 1 has no peer 3", 1);
    cluster.kill(3);

    fs::create_dir(cluster.data_dir(2)).expect("a new disk");
    for node in [2, 3] {
        cluster.join_again(node, 1);
        cluster.spawn(node);
    }
    cluster.converge();
    assert_has_all(&cluster, 2);
}

#[test]
fn the_printed_commands_keep_a_hold() {
    // The data show only the oldest release of their level. The command's variable names a later one.
    for (release, variable, format) in [("0.3.3", "", 18), ("0.3.4", "0.3.4", 18), ("0.3.5", "", 19)] {
        let mut site = Site::prepare(2);
        site.cluster.hold_at(2, release);
        let mut site = site.start(&[]);
        eventually("the level is the held one", || site.cluster.data_format(1) == format);
        site.succeed("raftkv put k v");
        (1..=2).for_each(|node| site.cluster.kill(node));
        let program = format!("{HOLD_VARIABLE}={variable} raftkv");
        let hold = format!("{HOLD_VARIABLE}={release}");
        let directory = site.cluster.data_dir(1);
        let said = site.succeed(&format!("{program} recover --new-cluster --yes --data-dir {}", directory.display()));
        assert_eq!(said.matches(&format!(": env {hold} raftkv node --id ")).count(), 2, "{said}");

        site.cluster.hold_at(1, release);
        site.cluster.spawn(1);
        site.cluster.client_of(&[1], common::WAIT_MAX).put("after", "1").expect("the node leads alone");
        assert_eq!(site.cluster.data_format(1), format);
    }
}

#[test]
fn an_interrupted_recovery_refuses_nodes_until_it_is_repeated() {
    let mut cluster = stopped();
    let directory = cluster.data_dir(1);
    // This one was killed before it changed the old files.
    fs::create_dir_all(directory.join("recovered.new/wal")).expect("a directory");
    recovered(recover(&directory, &["--yes"]));
    let old_files = fs::read_dir(&directory).expect("it can be read").flatten().map(|entry| entry.path());
    let old_files = old_files.filter(|path| path.to_string_lossy().contains("before-recovery-"));
    let old_files: Vec<PathBuf> = old_files.collect();
    let [old_files] = &old_files[..] else { panic!("not one folder: {old_files:?}") };

    // Undoes the moves, the last one first. So the directory gets the state after a kill at each step.
    let new_files = directory.join("recovered");
    let new = ["identity", "term", "wal", "snapshot"].map(|part| (directory.join(part), new_files.join(part)));
    let old = ["identity", "term", "wal"].map(|part| (old_files.join(part), directory.join(part)));
    let moves: Vec<(PathBuf, PathBuf)> = new.into_iter().chain(old).collect();
    for undone in 1..=moves.len() {
        fs::create_dir(&new_files).expect("the recovery has removed its folder");
        moves[..undone].iter().for_each(|(from, to)| fs::rename(from, to).expect("they move back"));
        cluster.spawn(1);
        assert_eq!(cluster.end(1), Some(10), "after {undone} moves back");
        assert!(cluster.log(1).contains("recovery was interrupted"), "{}", cluster.log(1));
        let said = recovered(recover(&directory, &[]));
        assert!(said.contains("50 keys recovered"), "{said}");
    }
    cluster.spawn(1);
    assert_has_all(&cluster, 1);
}

#[test]
fn nothing_changes_before_the_user_has_typed_yes() {
    let cluster = stopped();
    let directory = cluster.data_dir(1);
    let before = tree(&directory);
    let message = refusal(recover(&directory, &[]));
    for said in ["50 keys, revision 50", "no damage", "are lost", "raftkv inspect", "go on with --yes"] {
        assert!(message.contains(said), "{said:?} is missing: {message}");
    }
    let command = format!("{RAFTKV} recover --new-cluster --data-dir {}", directory.display());
    let closed = Command::new("sh").args(["-c", &format!("exec {command} <&-")]).output().expect("sh runs");
    assert!(refusal(closed).contains("go on with --yes"));
    let mut terminal = Terminal::run(&command, cluster.directory.path());
    terminal.expect("Type yes to go on: ");
    terminal.type_in("y\n");
    terminal.expect("nothing has changed");
    assert_eq!(terminal.end(), Some(1));
    assert_eq!(tree(&directory), before);
    let mut terminal = Terminal::run(&command, cluster.directory.path());
    terminal.expect("Type yes to go on: ");
    terminal.type_in("yes\n");
    terminal.expect("50 keys recovered");
    assert_eq!(terminal.end(), Some(0));
}

#[test]
fn a_directory_that_needs_no_recovery_is_refused_and_stays_as_it_is() {
    let mut cluster = Processes::start(1);
    // A node leads before its cluster is on the disk. An acknowledged write comes after that.
    cluster.client().put("greeting", "hello").expect("the cluster works");
    let folder = cluster.directory.path().to_path_buf();
    fs::create_dir_all(folder.join("empty")).expect("a directory");
    fs::create_dir_all(folder.join("other/photos")).expect("a directory");
    assert!(refusal(recover(&cluster.data_dir(1), &["--yes"])).contains("a node runs on"));
    cluster.kill(1);
    let before = tree(&folder);
    for (directory, said) in [
        ("node1", "the only voter of its cluster"),
        ("empty", "the directory is empty"),
        ("other", "not the data directory of a node"),
        ("absent", "No such file"),
    ] {
        let message = refusal(recover(&folder.join(directory), &["--yes"]));
        assert!(message.contains(said), "{said:?} is missing: {message}");
    }
    assert_eq!(tree(&folder), before);
    let unconfirmed = Command::new(RAFTKV).args(["recover", "--data-dir", "x"]).output().expect("raftkv runs");
    assert_eq!(unconfirmed.status.code(), Some(2), "{unconfirmed:?}");
}

#[test]
fn a_running_node_of_the_old_cluster_keeps_a_recovery_from_beginning() {
    let mut cluster = Processes::start(3);
    cluster.client().put("greeting", "hello").expect("the cluster works");
    cluster.converge();
    assert_eq!(cluster.stop(1), Some(0));
    let directory = cluster.data_dir(1);
    let before = tree(&directory);
    let why = refusal(recover(&directory, &["--yes"]));
    assert!(why.contains("they are a majority, so nothing is lost"), "{why}");
    assert_eq!(cluster.stop(2), Some(0));
    let why = refusal(recover(&directory, &["--yes"]));
    assert!(why.contains("node 3 still runs, and its log ends with entry"), "{why}");
    assert_eq!(tree(&directory), before);
}

#[test]
fn a_recovery_begins_above_the_named_revision() {
    let cluster = stopped();
    let said = recovered(recover(&cluster.data_dir(1), &["--yes", "--revision-above", "700000000000000000"]));
    assert!(said.contains("begins with revision 700"), "{said}");
}
