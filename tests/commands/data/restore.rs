//! Real clusters that are restored from real backups.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use raftkv::api::{ErrorCode, Lifetime, Request};
use raftkv::base::limits::RESTORE_REVISION_GAP;
use raftkv::base::{ClusterId, Revision};
use raftkv::client::{Client, ClientSettings, Error};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::common;
use crate::common::{Processes, RAFTKV, WAIT_MAX, eventually, free_ports, signal, temporary_directory};

const KEYS: usize = 50;

fn raftkv(arguments: &[&str]) -> Output {
    Command::new(RAFTKV).args(arguments).env_remove("RAFTKV_SERVERS").output().expect("raftkv runs")
}

/// What a command has printed. It must have succeeded.
fn printed(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("the output is text")
}

fn key(number: usize) -> Vec<u8> {
    format!("key {number}\n").into_bytes()
}

fn value(number: usize) -> Vec<u8> {
    [vec![number as u8; number * 100], b"\0\xff".to_vec()].concat()
}

fn write_all(client: &mut Client) {
    for number in 0..KEYS {
        client.put(key(number), value(number)).expect("the cluster works");
    }
}

fn assert_has_all(client: &mut Client) {
    for number in 0..KEYS {
        let found = client.get(key(number)).expect("the cluster works").expect("the key is there");
        assert_eq!(&found.value[..], value(number), "key {number}");
    }
}

/// A directory with a backup of a cluster, and the cluster.
fn backed_up(nodes: usize) -> (TempDir, Processes) {
    let (folder, cluster) = (temporary_directory(), Processes::start(nodes));
    write_all(&mut cluster.client());
    printed(raftkv(&["backup", "--server", &cluster.address(1), text(&folder.path().join("backup"))]));
    (folder, cluster)
}

fn text(path: &Path) -> &str {
    path.to_str().expect("the tests use no other names")
}

/// A node that a shell has started.
struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        self.0.kill().expect("it can be killed");
        self.0.wait().expect("it ends");
    }
}

/// Gives `line` to a shell that finds this version of raftkv.
fn start(folder: &Path, line: &str) -> Node {
    let programs = Path::new(RAFTKV).parent().expect("it is in a folder").display();
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap_or_default());
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("exec {line}")]).current_dir(folder).env("PATH", path);
    shell.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    Node(shell.spawn().expect("the shell starts"))
}

fn client_of(address: &str) -> Client {
    Client::new(vec![address.to_string()], ClientSettings { timeout: WAIT_MAX, ..ClientSettings::default() })
}

/// The folder with the backup is all that is left.
#[test]
fn a_cluster_that_has_lost_every_disk_comes_back_from_its_backup() {
    let (folder, cluster) = backed_up(3);
    drop(cluster);
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let (backup, data_dir) = (folder.path().join("backup"), folder.path().join("new"));
    printed(raftkv(&["restore", text(&backup), "--data-dir", text(&data_dir), "--address", &address]));
    let _node = start(folder.path(), &format!("raftkv node --id 1 --listen {address} --data-dir new"));
    let mut client = client_of(&address);
    assert_has_all(&mut client);
    let written = client.put("after", "1").expect("the node leads");
    assert!(written > Revision(RESTORE_REVISION_GAP), "{written}");
    match client.call(&Request::Get { key: key(0).into(), revision: Some(Revision(KEYS as u64)) }) {
        Err(Error::Refused(error)) => assert_eq!(error.code, ErrorCode::RevisionCompacted),
        other => panic!("a revision of the old cluster has a meaning: {other:?}"),
    }
}

/// `etcdctl snapshot save` got such a file from older versions.
#[test]
fn a_backup_may_end_with_its_sha_256() {
    let site = common::site::Site::prepare(1).start(&[]);
    write_all(&mut site.cluster.client());
    let sum = site.succeed("raftkv backup ./plain > /dev/null; sha256sum plain");
    let hash = (0..32).map(|byte| u8::from_str_radix(&sum[2 * byte..][..2], 16).expect("it is hexadecimal"));
    let mut bytes = fs::read(site.path("plain")).expect("the backup is there");
    bytes.extend(hash);
    fs::write(site.path("hashed"), &bytes).expect("the disk has room");
    fs::write(site.path("cut"), &bytes[..bytes.len() - 1]).expect("the disk has room");
    *bytes.last_mut().expect("it has bytes") ^= 1;
    fs::write(site.path("wrong"), &bytes).expect("the disk has room");

    site.expect("raftkv verify hashed", 0, "intact");
    site.expect("cat hashed | raftkv verify -", 0, "intact");
    site.expect("raftkv verify cut", 1, "more bytes follow its end");
    site.expect("cat wrong | raftkv verify -", 1, "SHA-256 at its end does not match");
    site.expect("raftkv restore wrong --data-dir new", 1, "SHA-256 at its end does not match");
    assert!(!site.path("new").exists());
    site.expect("raftkv restore hashed --data-dir new", 0, "50 keys restored");
}

#[test]
fn only_a_restore_under_the_old_name_is_a_successor() {
    let site = common::site::Site::prepare(1).start(&[]);
    let id = |command: &str| {
        let result: serde_json::Value = serde_json::from_str(&site.succeed(command)).expect("JSON");
        ClusterId(u128::from_str_radix(result["cluster_id"].as_str().expect("it has an id"), 16).expect("hexadecimal"))
    };
    let old = id("raftkv backup a.backup > /dev/null; raftkv verify a.backup --json");
    let successor = id("raftkv restore a.backup --data-dir same --json");
    let drill = id("raftkv restore a.backup --data-dir drill --cluster drill --json");
    assert!(successor != old && successor.shares_lineage_with(old) && !drill.shares_lineage_with(old));
}

#[test]
fn the_time_since_a_backup_counts_against_ttls_but_not_against_leases() {
    const HOUR: Duration = Duration::from_secs(3600);
    let mut site = common::site::Site::prepare(1).start(&[]);
    let mut client = site.cluster.client();
    let lease = client.grant_lease(HOUR).expect("the cluster works");
    client.put_expiring("leased", "v", Lifetime::Lease(lease)).expect("the cluster works");
    // The long keys fill several chunks.
    for (name, hours) in [("over", 1), ("timed", 5)] {
        for number in 0..150 {
            let key = format!("{name}/{number:02000}");
            client.put_expiring(key, "v", Lifetime::Ttl(hours * HOUR)).expect("the cluster works");
        }
    }
    site.succeed("raftkv backup a.backup");
    common::golden::change_date_of_backup(&site.path("a.backup"), |date_ms| date_ms - 2 * HOUR.as_millis() as u64);

    site.cluster.kill(1);
    site.succeed("rm -r node1; raftkv restore - --data-dir node1 --address $NODE < a.backup");
    site.cluster.start_all();
    eventually("the expired keys are gone", || site.succeed("raftkv list --count --timeout-ms 60000") == "151\n");
    let hours_left = [format!("timed/{:02000}", 149), "leased".to_string()].map(|key| {
        client.key_time_left(key).expect("the client follows").expect("the key expires").time.as_secs().div_ceil(3600)
    });
    assert_eq!(hours_left, [3, 1]);
}

#[test]
fn the_printed_command_starts_the_new_node() {
    let (folder, _cluster) = backed_up(1);
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let arguments = ["restore", "backup", "--data-dir", "it's new", "--id", "7", "--address", &address, "--json"];
    let restored = Command::new(RAFTKV).args(arguments).args(["--cluster", "copy"]).current_dir(folder.path()).output();
    let restored: serde_json::Value = serde_json::from_str(&printed(restored.expect("raftkv runs"))).expect("JSON");
    assert_eq!((restored["keys"].as_u64(), restored["cluster"].as_str()), (Some(KEYS as u64), Some("copy")));
    let start_again = restored["start"].as_str().expect("it is a command").trim_suffix(" --certs CERTS_DIR");
    // The directory is complete even if this can't be printed.
    let full = fs::File::options().write(true).open("/dev/full").expect("Linux has this device");
    let mut again = Command::new(RAFTKV);
    let unprinted = again.args(["restore", "backup", "--data-dir", "other"]).current_dir(folder.path()).stdout(full);
    let unprinted = unprinted.output().expect("raftkv runs");
    let said = String::from_utf8_lossy(&unprinted.stderr).into_owned();
    assert!(unprinted.status.success() && said.contains("no TLS: raftkv node"), "{said}");
    assert!(folder.path().join("other/identity").exists());
    let _node = start(folder.path(), start_again);
    let mut client = client_of(&address);
    assert_has_all(&mut client);
    let status = client.status(&address).expect("the node answers");
    assert_eq!(status.id, common::id(7));
    assert!(status.cluster.starts_with("copy "), "{}", status.cluster);
}

#[test]
fn the_printed_command_starts_no_node_without_tls() {
    let mut site = common::site::Site::prepare(1).secured().start(&[]);
    site.succeed("export RAFTKV_CERTS=certs/client; raftkv put k v --timeout-ms 60000; raftkv backup a.backup");
    site.cluster.kill(1);
    let said = site.succeed("raftkv restore a.backup --data-dir new --address $NODE");
    let command = &said[said.find("raftkv node").expect("it prints a command")..];
    assert!(said.contains("replace CERTS_DIR with") && command.ends_with(" --certs CERTS_DIR\n"), "{said}");
    assert_ne!(site.shell(command).0, 0);

    let _node = start(&site.path(""), &command.trim().replace("CERTS_DIR", "certs/node1"));
    eventually("the node serves", || site.shell("raftkv get k --certs certs/client").1 == "v\n");
    assert!(site.shell("raftkv get k").1.contains("tls_required"));
}

/// The restored node has the id, the address and the cluster name of an old one.
#[test]
fn the_old_cluster_refuses_a_restored_node() {
    let (folder, mut cluster) = backed_up(3);
    assert_eq!(cluster.stop(2), Some(0));
    fs::remove_dir_all(cluster.data_dir(2)).expect("the directory is lost");
    let (backup, data_dir) = (folder.path().join("backup"), cluster.data_dir(2));
    let arguments = ["--data-dir", text(&data_dir), "--id", "2", "--address", &cluster.address(2)];
    printed(raftkv(&[&["restore", text(&backup)], &arguments[..]].concat()));
    cluster.without_peers = Some(2);
    cluster.spawn(2);
    let mut new = client_of(&cluster.address(2));
    new.put("new", "1").expect("the node leads a cluster of its own");
    let refused = "node 2 has no peer";
    [1, 3].into_iter().for_each(|node| cluster.await_log(node, refused, 1));
    let mut old = cluster.client_of(&[1, 3], WAIT_MAX);
    old.put("old", "1").expect("two of three nodes are a majority");
    assert_eq!(old.get("new").expect("the old cluster works"), None);
    assert_eq!(new.get("old").expect("the new cluster works"), None);
}

/// Everything below a directory, with the sizes of files.
fn tree(path: &Path) -> Vec<(PathBuf, u64)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(path).into_iter().flatten() {
        let path = entry.expect("it can be read").path();
        found.push((path.clone(), path.metadata().map_or(0, |about| about.len())));
        found.extend(tree(&path));
    }
    found.sort();
    found
}

#[test]
fn a_restore_that_fails_changes_nothing_and_says_why() {
    let (folder, _cluster) = backed_up(1);
    let path = |name: &str| folder.path().join(name);
    let mut damaged = fs::read(path("backup")).expect("the backup is readable");
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    fs::write(path("damaged"), &damaged).expect("the file is writable");
    fs::write(path("short"), &damaged[..middle]).expect("the file is writable");
    fs::write(path("letter"), "dear").expect("the file is writable");
    fs::create_dir_all(path("used/wal")).expect("a directory");
    fs::create_dir(path("empty")).expect("a directory");
    let before = tree(folder.path());
    let cases = [
        ("damaged", "new/deep", "damaged: damaged at byte"),
        ("damaged", "empty", "damaged: damaged at byte"),
        ("short", "new", "short: damaged at byte"),
        ("letter", "new", "raftkv import"),
        ("absent", "new", "absent: No such file"),
        ("used", "new", "is a directory"),
        ("backup", "used", "is not empty (it holds \"wal\")"),
        ("backup", "letter", "is a file"),
    ];
    for (file, data_dir, said) in cases {
        let refused = raftkv(&["restore", text(&path(file)), "--data-dir", text(&path(data_dir))]);
        let message = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert_eq!(refused.status.code(), Some(1), "{message}");
        assert!(message.contains(said), "{said:?} is missing: {message}");
        assert_eq!(tree(folder.path()), before, "{file} into {data_dir}");
    }
}

#[test]
fn verify_names_the_damaged_file_and_location() {
    let (folder, _cluster) = backed_up(1);
    let (intact, damaged) = (folder.path().join("backup"), folder.path().join("damaged"));
    let mut bytes = fs::read(&intact).expect("the backup is readable");
    bytes[8192 + 20] ^= 1;
    fs::write(&damaged, bytes).expect("the file is writable");
    let line = printed(raftkv(&["verify", text(&intact)]));
    assert!(line.contains("backup: intact; cluster raftkv, 20") && line.contains("50 keys"), "{line}");
    let both = raftkv(&["verify", text(&damaged), text(&intact), "--json"]);
    assert_eq!(both.status.code(), Some(1), "{both:?}");
    let lines: Vec<serde_json::Value> =
        both.stdout.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect();
    assert_eq!((lines[0]["ok"].as_bool(), lines[1]["ok"].as_bool()), (Some(false), Some(true)));
    assert_eq!(lines[0]["error"]["code"], "damaged");
    let message = lines[0]["error"]["message"].as_str().expect("a sentence");
    assert!(message.contains("damaged: damaged at byte 8192"), "{message}");
}

#[test]
fn an_interrupted_restore_leaves_nothing_behind() {
    let (folder, _cluster) = backed_up(1);
    let backup = fs::read(folder.path().join("backup")).expect("the backup is readable");
    let data_dir = folder.path().join("new/node1");
    let mut command = Command::new(RAFTKV);
    command.args(["restore", "-", "--data-dir", text(&data_dir)]).stdin(Stdio::piped()).stderr(Stdio::null());
    let mut restore = command.spawn().expect("raftkv starts");
    let mut pipe = restore.stdin.take().expect("it is piped");
    pipe.write_all(&backup[..backup.len() - 4096]).expect("the restore reads");
    eventually("the restore has begun its file", || {
        let files = tree(&data_dir);
        files.iter().any(|(path, _)| text(path).ends_with(".received.new")).ok_or(files)
    });
    signal(&restore, Signal::INT);
    drop(pipe);
    let status = restore.wait().expect("it ends");
    assert!(!status.success(), "{status}");
    assert!(!folder.path().join("new").exists(), "{:?}", tree(folder.path()));
}
