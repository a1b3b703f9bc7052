//! A real node on a real file system that is full, either of the node's own log or of other files. etcd's Defragment frees its files.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use raftkv::api::ErrorCode;
use raftkv::base::limits::{PEER_PROTOCOL_LEVEL, SEGMENTS_READY};
use raftkv::client::Error;

use crate::common::site::Site;
use crate::common::small_file_system::{SmallFileSystem, mount, run};
use crate::common::{Processes, RAFTKV, WAIT_MAX, eventually, free_ports, repeat_until, require, skip};

/// FreeSpace for a log, and the space that stays free for small files.
const SMALL: &str = "size=48m,mode=700";
const LARGE: &str = "size=256m,mode=700";
const VALUE_BYTES: usize = 256 * 1024;

fn no_space(result: Result<(), Error>) -> Option<String> {
    match result {
        Ok(()) => None,
        Err(Error::Refused(error)) if error.code == ErrorCode::NoSpace => Some(error.message),
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn a_node_on_a_full_file_system_refuses_growth_restarts_and_goes_on_once_there_is_space() {
    let mut cluster = Processes::start(1);
    assert_eq!(cluster.stop(1), Some(0));
    fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    let file_system = match SmallFileSystem::mount(SMALL, &cluster.data_dir(1)) {
        Ok(file_system) => file_system,
        Err(why) => return skip(&format!("no file system can be mounted (root can): {why}")),
    };
    cluster.spawn(1);
    cluster.leader();

    let put = |cluster: &Processes, key: usize, wait_max: Duration| {
        let mut client = cluster.client_of(&[1], wait_max);
        client.put(format!("k{key}"), vec![key as u8; VALUE_BYTES]).map(|_| ())
    };
    // A client repeats requests that may succeed later. This is how long it does so.
    let (mut keys, short) = (0, Duration::from_secs(3));
    let why = loop {
        assert!(keys * VALUE_BYTES < 48 << 20, "more is acknowledged than the file system holds");
        match no_space(put(&cluster, keys, short)) {
            None => keys += 1,
            Some(why) => break why,
        }
    };
    assert!(why.contains("the disk of node 1 is nearly full"), "{why}");
    assert!(cluster.client().delete("k0").expect("deletes go on"));
    cluster.await_log(1, "a log segment can't be prepared", 1);
    cluster.await_log(1, "make room in the file system of its data directory", 1);

    for again in 0..2 {
        if again == 0 {
            cluster.kill(1)
        } else {
            assert_eq!(cluster.stop(1), Some(0))
        }
        cluster.spawn(1);
        cluster.leader();
        assert!(no_space(put(&cluster, keys, short)).is_some(), "there is no more room than before");
    }

    mount(&format!("remount,{LARGE}"), &file_system.0).expect("the file system can grow");
    eventually("a put finds the room", || no_space(put(&cluster, keys, WAIT_MAX)).map_or(Ok(()), Err));
    let mut client = cluster.client();
    assert!(client.get("k0").unwrap().is_none(), "it was deleted");
    for key in 1..=keys {
        let found = client.get(format!("k{key}")).unwrap().expect("it was acknowledged");
        assert!(found.value == vec![key as u8; VALUE_BYTES], "k{key}");
    }
    // The node has tried once a second.
    let said = cluster.log(1).matches("a log segment can't be prepared").count();
    assert!(said <= 3, "each of three starts says it once, not {said} times together");
    assert_eq!(cluster.stop(1), Some(0));
}

#[test]
fn disks_without_a_free_byte_fail_the_checks_but_no_probe_while_the_log_has_prepared_space() {
    require!("curl");
    let site = Site::prepare(3);
    let mounted = [2, 3].into_iter().map(|node| SmallFileSystem::mount(SMALL, &site.cluster.data_dir(node)));
    let file_systems: Vec<SmallFileSystem> = match mounted.collect() {
        Ok(file_systems) => file_systems,
        Err(why) => return skip(&format!("no file system can be mounted (root can): {why}")),
    };
    let site = site.start(&[]);
    site.transfer_to(1);
    let await_well =
        "raftkv status --check --wait --timeout-ms 60000; raftkv status --safe-to-stop 1 --wait --timeout-ms 60000";
    site.succeed(await_well);
    for node in [2, 3] {
        site.cluster.await_log(node, &format!("feature level {PEER_PROTOCOL_LEVEL}"), 1);
        let reserve = site.cluster.data_dir(node).join(format!("wal/{:016}.seg", 1 + SEGMENTS_READY));
        eventually("the segments are prepared", || reserve.exists());
    }

    let fillers = Vec::from_iter(file_systems.iter().map(SmallFileSystem::fill));
    site.expect("raftkv status --check --json", 1, r#""code":"disk_nearly_full""#);
    for node in 1..=3 {
        eventually("the full disk of another voter forbids the stop", || {
            let (status, said) = site.shell(&format!("raftkv status --safe-to-stop {node}"));
            (status == 1 && said.contains("less than 16 MiB free")).ok_or(said)
        });
    }
    site.cluster.await_log(2, "less than 16 MiB free", 1);
    site.expect(&format!("curl {}/metrics", site.http(2)), 0, r#"{code="disk_nearly_full",severity="warning"} 1"#);
    for probe in ["ready", "ready?write", "readyz", "livez", "health"] {
        site.succeed(&format!("curl -f '{}/{probe}'", site.http(2)));
    }
    site.succeed("raftkv put k v --timeout-ms 60000");

    fillers.iter().for_each(|filler| fs::remove_dir_all(filler).unwrap());
    site.succeed(await_well);
}

/// The data directory is a file system of its own, as in many containers.
#[test]
fn a_restore_without_space_leaves_nothing_behind_and_works_once_there_is_space() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    (0..32).for_each(|key| client.put(format!("k{key}"), vec![1; VALUE_BYTES]).map(|_| ()).expect("there is room"));
    let (backup, volume) = (cluster.directory.path().join("backup"), cluster.directory.path().join("volume"));
    let file_system = match SmallFileSystem::mount("size=6m,mode=700", &volume) {
        Ok(file_system) => file_system,
        Err(why) => return skip(&format!("no file system can be mounted (root can): {why}")),
    };
    run(Command::new(RAFTKV).args(["backup", "--server", &cluster.address(1)]).arg(&backup)).expect("there is room");
    let restore = || run(Command::new(RAFTKV).arg("restore").arg(&backup).arg("--data-dir").arg(&volume));
    let refused = restore().expect_err("the file system is too small");
    assert!(refused.contains("No space left"), "{refused}");
    assert_eq!(fs::read_dir(&volume).unwrap().count(), 0, "{refused}");
    mount(&format!("remount,{LARGE}"), &file_system.0).expect("the file system can grow");
    restore().expect("there is room");
    assert!(volume.join("identity").exists());
}

#[test]
fn a_leader_whose_disk_alone_is_full_hands_over_and_puts_go_on() {
    let mut cluster = Processes::prepare(3);
    let file_system = match SmallFileSystem::mount(LARGE, &cluster.data_dir(3)) {
        Ok(file_system) => file_system,
        Err(why) => return skip(&format!("no file system can be mounted (root can): {why}")),
    };
    cluster.start_all();
    cluster.make_leader(3);
    file_system.fill();
    let put = |key: usize| no_space(cluster.client().put(format!("k{key}"), vec![1; VALUE_BYTES]).map(|_| ()));
    let mut keys = 0;
    repeat_until("the leader gives up the lead", WAIT_MAX, || {
        put(keys);
        keys += 1;
        cluster.log(3).contains("a majority has more room")
    });
    eventually("the new leader takes a put", || put(keys).map_or(Ok(()), Err));
    assert_ne!(cluster.leader(), 3);
}

/// Such a file system reports 0 of 0 bytes free.
#[test]
fn a_file_system_without_a_size_is_never_full() {
    let mut cluster = Processes::prepare(1);
    let _file_system = match SmallFileSystem::mount("size=0,mode=700", &cluster.data_dir(1)) {
        Ok(file_system) => file_system,
        Err(why) => return skip(&format!("no file system can be mounted (root can): {why}")),
    };
    cluster.start_all();
    cluster.client().put("k", "v").unwrap();
    await_segments(&cluster);
    assert_eq!(cluster.stop(1), Some(0));
    assert!(!cluster.log(1).contains("can't be prepared"), "{}", cluster.log(1));
}

/// Starts a node whose data directory is a btrfs of its own.
fn start_on_btrfs() -> Option<(Processes, SmallFileSystem)> {
    let mut cluster = Processes::prepare(1);
    let file_system = match SmallFileSystem::btrfs(&cluster.data_dir(1)) {
        Ok(file_system) => file_system,
        Err(why) => {
            skip(&format!("no btrfs can be mounted (root can, with btrfs-progs): {why}"));
            return None;
        }
    };
    cluster.start_all();
    cluster.client().put("before", "1").unwrap();
    await_segments(&cluster);
    Some((cluster, file_system))
}

/// Waits until the node has prepared its segments, because they are its own reserve of space.
fn await_segments(cluster: &Processes) {
    let is_segment = |name: &fs::DirEntry| name.path().extension().is_some_and(|extension| extension == "seg");
    let segments = || fs::read_dir(cluster.data_dir(1).join("wal")).unwrap().flatten().filter(is_segment).count();
    eventually("a further segment is prepared", || segments() > SEGMENTS_READY);
}

#[test]
fn a_node_on_btrfs_runs_and_restarts_on_a_disk_that_somebody_else_has_filled() {
    let Some((mut cluster, file_system)) = start_on_btrfs() else { return };
    let filler = file_system.fill();
    for round in 0..3 {
        // The prepared segments have space for this.
        cluster.client().put("meanwhile", round.to_string()).unwrap();
        assert!(cluster.client().delete("meanwhile").expect("deletes go on"));
        if round % 2 == 0 {
            cluster.kill(1)
        } else {
            assert_eq!(cluster.stop(1), Some(0))
        }
        cluster.start_all();
        assert_eq!(cluster.client().get("before").unwrap().expect("it was acknowledged").value, "1");
    }
    fs::remove_dir_all(filler).unwrap();
    cluster.client().put("after", "1").unwrap();
    assert_eq!(cluster.stop(1), Some(0));
}

/// The files are from a time before copy-on-write was turned off, or from a backup.
#[test]
fn a_log_that_is_copied_on_write_gets_the_space_of_its_unused_segments_on_a_full_disk() {
    let Some((mut cluster, file_system)) = start_on_btrfs() else { return };
    assert_eq!(cluster.stop(1), Some(0));
    let directory = cluster.data_dir(1);
    let of_folder = |folder: &str| fs::read_dir(directory.join(folder)).unwrap().flatten().map(|name| name.path());
    for path in of_folder("").chain(of_folder("wal")).filter(|path| path.is_file()) {
        let bytes = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        fs::write(&path, bytes).unwrap();
    }
    let filler = file_system.fill();
    cluster.start_all();
    assert!(cluster.client().delete("before").expect("deletes go on"));
    fs::remove_dir_all(filler).unwrap();
    cluster.client().put("after", "1").unwrap();
    assert_eq!(cluster.stop(1), Some(0));
}

/// A snapshot shares all blocks of the log. Every overwrite then takes new space, even in a file without copy-on-write.
/// The removal of a segment frees no space.
fn snapshot_and_fill(file_system: &SmallFileSystem) -> PathBuf {
    let snapshot = file_system.0.join("snapshot");
    run(Command::new("btrfs").args(["subvolume", "snapshot"]).arg(&file_system.0).arg(snapshot)).unwrap();
    file_system.fill()
}

#[test]
fn a_node_whose_overwrites_have_no_space_answers_reads_and_goes_on_once_there_is_space() {
    let Some((mut cluster, file_system)) = start_on_btrfs() else { return };
    let filler = snapshot_and_fill(&file_system);
    let short = Duration::from_secs(3);
    assert!(cluster.client_of(&[1], short).put("meanwhile", "1").is_err(), "there is no room for it");
    cluster.await_log(1, "the log can't be written before there is room", 1);
    let said = no_space(cluster.client_of(&[1], short).put("refused", "1").map(|_| ()));
    assert!(said.is_some_and(|why| why.contains("No space left")), "{}", cluster.log(1));
    assert_eq!(cluster.client().get("before").unwrap().expect("reads go on").value, "1");
    fs::remove_dir_all(filler).unwrap();
    cluster.client().put("after", "1").unwrap();
    assert!(cluster.client().get("refused").unwrap().is_none(), "it was refused");
    assert_eq!(cluster.stop(1), Some(0));
}

#[test]
fn a_start_whose_overwrites_have_no_space_waits_for_it() {
    let Some((mut cluster, file_system)) = start_on_btrfs() else { return };
    assert_eq!(cluster.stop(1), Some(0));
    let filler = snapshot_and_fill(&file_system);
    cluster.spawn(1);
    cluster.await_log(1, "the node starts once there is room", 1);
    assert_eq!(cluster.stop(1), Some(0), "a signal ends the wait");
    cluster.spawn(1);
    cluster.await_log(1, "the node starts once there is room", 2);
    fs::remove_dir_all(filler).unwrap();
    cluster.leader();
    assert_eq!(cluster.client().get("before").unwrap().expect("it was acknowledged").value, "1");
    assert_eq!(cluster.stop(1), Some(0));
}

fn defragment(address: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let headers = format!("Host: {address}\r\nContent-Length: 2\r\nConnection: close");
    write!(stream, "POST /v3/maintenance/defragment HTTP/1.1\r\n{headers}\r\n\r\n{{}}").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn defragment_returns_when_the_old_files_are_gone_and_the_data_survive_a_kill() {
    let http = format!("127.0.0.1:{}", free_ports(1)[0]);
    let mut cluster = Processes::start_with(1, &["--history-mib", "1", "--http", &http]);
    let files = |cluster: &Processes, folder: &str| -> Vec<String> {
        let names = fs::read_dir(cluster.data_dir(1).join(folder)).into_iter().flatten().flatten();
        names.map(|name| name.file_name().into_string().unwrap()).collect()
    };
    let mut client = cluster.client();
    client.put("k", "small").unwrap();
    assert!(defragment(&http).starts_with("HTTP/1.1 200"));
    assert_eq!(files(&cluster, "snapshot"), [""; 0], "a snapshot would gain nothing");

    (0..20).for_each(|byte| client.put("k", vec![byte; 256 * 1024]).map(|_| ()).unwrap());
    let response = defragment(&http);
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    let log = files(&cluster, "wal");
    assert!(!log.iter().any(|name| name.starts_with("0000000000000001")), "{log:?}");

    let snapshots = |cluster: &Processes| -> Vec<String> {
        files(cluster, "snapshot").into_iter().filter(|name| name.ends_with(".snap")).collect()
    };
    cluster.kill(1);
    assert_eq!(snapshots(&cluster).len(), 2);
    // A node that has freed a full disk has only the newer one.
    let older = snapshots(&cluster).into_iter().min().unwrap();
    fs::remove_file(cluster.data_dir(1).join("snapshot").join(older)).unwrap();
    cluster.start_all();
    assert!(cluster.client().get("k").unwrap().unwrap().value == vec![19; 256 * 1024]);
    eventually("the node has a second snapshot", || snapshots(&cluster).len() == 2);
}
