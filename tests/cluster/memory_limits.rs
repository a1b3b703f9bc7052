//! Real nodes whose memory is smaller than before: while they run, at a start, and when they join.

use std::fs;
use std::path::Path;
use std::time::Duration;

use raftkv::api::{ErrorCode, StoredData};
use raftkv::base::{LogIndex, Random, Revision};

use crate::common::{Processes, WAIT_MAX, eventually, secluded, small_file_system};

const MIB: u64 = 1024 * 1024;

fn storage(cluster: &Processes, node: usize) -> Option<StoredData> {
    cluster.client().storage(&cluster.address(node)).ok()
}

const CONTROL_GROUPS: &str = "/sys/fs/cgroup";

/// Files in a private mount stand in for the control groups. The node reads those of this machine's version.
fn mount_control_groups() {
    small_file_system::mount("size=1m", Path::new(CONTROL_GROUPS)).unwrap();
    fs::create_dir(Path::new(CONTROL_GROUPS).join("memory")).unwrap();
}

fn limit_to(mib: u64) {
    for file in ["memory.max", "memory/memory.limit_in_bytes"] {
        fs::write(Path::new(CONTROL_GROUPS).join(file), (mib * MIB).to_string()).unwrap();
    }
}

#[test]
fn a_member_learns_the_changing_memory_limit_of_another_member() {
    secluded::run(secluded::MOUNTS, || {
        mount_control_groups();
        limit_to(500);
        let mut cluster = Processes::prepare(2);
        cluster.add_options(1, &["--data-mib", "450"]);
        cluster.start_all();
        for (memory_mib, data_mib) in [(500, 244), (450, 194), (600, 344)] {
            limit_to(memory_mib);
            eventually("the limits are in force", || {
                storage(&cluster, 1).is_some_and(|other| other.data_bytes_max == data_mib * MIB)
                    && storage(&cluster, 2).is_some_and(|own| own.memory_bytes_max == Some(memory_mib * MIB))
            });
        }
        cluster.await_log(2, "the limit on the memory has changed from 450 MiB to 600 MiB; data: at most 344 MiB", 1);
        let mut client = cluster.client_of(&[1, 2], Duration::from_millis(500));
        eventually("a put passes", || client.put("kept", "value").is_ok());
        limit_to(1);
        eventually("puts are refused", || client.put("new", "value").is_err_and(|error| error.is(ErrorCode::NoSpace)));
        assert!(cluster.client().get("kept").unwrap().is_some());
        limit_to(500);
        eventually("a put passes again", || client.put("new", "value").is_ok());
    });
}

#[test]
fn files_in_memory_stay_within_their_share_and_the_node_says_why_it_refuses_puts() {
    secluded::run(secluded::MOUNTS, || {
        mount_control_groups();
        for (kind, folder) in [("tmpfs", ""), ("ramfs", "wal")] {
            limit_to(256);
            let mut cluster = Processes::start(1);
            cluster.kill(1);
            let (mounted, copy) = (cluster.data_dir(1).join(folder), cluster.data_dir(1).with_extension("copy"));
            let [at, copy] = [&mounted, &copy].map(|path| path.display());
            secluded::shell(&format!("cp -a {at} {copy}"));
            secluded::shell(&format!("mount -t {kind} none {at}"));
            secluded::shell(&format!("cp -a {copy}/. {at}"));
            cluster.start_all();
            cluster.await_log(1, "so they count as memory, and a reboot loses them; they may take 128 MiB", 1);
            cluster.await_log(1, "memory: 128 MiB; data: at most 32 MiB", 1);
            // A sparse file takes most of the share, so that few puts reach the limit.
            fs::File::create(cluster.data_dir(1).join("wal/filler")).unwrap().set_len(104 * MIB).unwrap();
            let mut client = cluster.client_of(&[1], Duration::from_secs(2));
            let mut number = 0;
            eventually("puts are refused", || {
                number += 1;
                assert!(number < 30, "the files exceed their share");
                client
                    .put(format!("k{number}"), vec![number; MIB as usize])
                    .is_err_and(|error| error.is(ErrorCode::NoSpace))
            });
            cluster.await_log(1, "files on tmpfs or ramfs count as memory, and may take 128 MiB", 1);
            cluster.client().delete("k1").unwrap();
            limit_to(1024);
            eventually("a put passes again", || client.put("new", "value").is_ok());
            cluster.kill(1);
            secluded::shell(&format!("umount {}", mounted.display()));
        }
    });
}

/// The options of a node that has less memory than [`write`] writes.
const SMALL: &[&str] = &["--memory-mib", "100"];
const VALUES: usize = 110;

/// Puts values of 1 MiB that don't shrink, to so many keys in turn.
fn write(cluster: &Processes, keys: usize) {
    let mut random = Random::new(1);
    let mut value: Vec<u8> = (0..(MIB - 1024) / 8).flat_map(|_| random.next().to_be_bytes()).collect();
    let mut client = cluster.client_of(&[1], WAIT_MAX);
    for put in 0..VALUES {
        // The compression must find no part of a version in the next one.
        value.rotate_left(300_001);
        client.put(format!("k{}", put % keys), value.clone()).unwrap();
    }
}

fn take_snapshot(cluster: &Processes) {
    let mut client = cluster.client_of(&[1], WAIT_MAX);
    client.put("last", "value").unwrap();
    client.snapshot(&cluster.address(1), LogIndex::ZERO, WAIT_MAX).unwrap();
}

/// The system can drop the pages of the program's code at any time, so they cause no lack of memory. It may have dropped some
/// since the peak, so `earlier_code_bytes` is a sample from about that time.
fn assert_small_peak(cluster: &Processes, node: usize, earlier_code_bytes: u64) {
    let code_bytes = earlier_code_bytes.max(cluster.memory_bytes(node, "RssFile"));
    let peak = cluster.memory_bytes(node, "VmHWM") - code_bytes;
    assert!(peak < 100 * MIB, "{} MiB", peak / MIB);
}

#[test]
fn a_small_member_joins_and_starts_with_the_newest_history_only() {
    let mut cluster = Processes::start_with(1, &["--history-mib", "1000"]);
    write(&cluster, 2);
    (0..2).for_each(|_| take_snapshot(&cluster));
    let small = cluster.add_joining(1);
    cluster.add_options(small, SMALL);
    for start in 1..=2 {
        cluster.spawn(small);
        cluster.await_log(small, "ready on", start);
        // The second start may find only the files that the first one has kept, and then needs no eviction.
        cluster.await_log(small, "holds the history only from revision", 1);
        let code_bytes = cluster.memory_bytes(small, "RssFile");
        cluster.converge();
        assert_small_peak(&cluster, small, code_bytes);
        cluster.kill(small);
    }
}

#[test]
fn a_single_node_gets_its_evicted_history_back_with_more_memory() {
    let mut cluster = Processes::start_with(1, &["--history-mib", "1000"]);
    write(&cluster, 2);
    take_snapshot(&cluster);
    cluster.kill(1);
    // As a leader, the small node would trim the history, depending on the memory that the program itself takes.
    let late_election = ["RAFTKV_NODE_ELECTION_TIMEOUT_MIN_MS=50000", "RAFTKV_NODE_ELECTION_TIMEOUT_MAX_MS=60000"];
    cluster.put_before(1, &[&["env", "RAFTKV_NODE_MEMORY_MIB=100"][..], &late_election].concat());
    cluster.spawn(1);
    cluster.await_log(1, "holds the history only from revision", 1);
    cluster.await_log(1, "ready on", 2);
    cluster.kill(1);
    cluster.put_before(1, &[]);
    cluster.start_all();
    assert!(cluster.client().get_at("k0", Revision(1)).unwrap().is_some());
}

#[test]
fn data_beyond_the_memory_stop_a_node_with_a_message_and_stay_on_its_disk() {
    const WHY: &str = "don't fit into this node's memory of 100 MiB";
    let mut cluster = Processes::start(1);
    write(&cluster, VALUES);
    // The data are first in the log, and then in a snapshot.
    for (stops, status) in [(1, 12), (2, 10)] {
        cluster.kill(1);
        cluster.put_before(1, &["env", "RAFTKV_NODE_MEMORY_MIB=100"]);
        cluster.spawn(1);
        assert_eq!(cluster.end(1), Some(status));
        cluster.await_log(1, WHY, stops);
        cluster.put_before(1, &[]);
        cluster.start_all();
        take_snapshot(&cluster);
    }
    assert!(cluster.client().get("k0").unwrap().is_some());
}
