//! Real nodes whose data reach the limit. They refuse more data, keep everything across restarts, accept deletes, and stay
//! within their memory while they write and receive snapshots. After deletes, they give memory back.

use std::time::Duration;

use raftkv::api::{ErrorCode, Status};
use raftkv::base::{LogIndex, Operation};
use raftkv::client::{Client, Error};

use crate::common::{Processes, WAIT_MAX, commands, eventually, repeat_until, report, turn_for_heavy_load};

const VALUE_BYTES: usize = 100_000;
/// A client repeats a refused put for this long.
const SHORT: Duration = Duration::from_millis(500);

fn is_put(client: &mut Client, key: usize, fill: u8) -> bool {
    eventually("a put gets an answer", || match client.put(format!("k{key}"), vec![fill; VALUE_BYTES]) {
        Ok(_) => Ok(true),
        Err(Error::Refused(error)) if error.code == ErrorCode::NoSpace => {
            let says_why = error.message.contains("delete keys") && error.message.contains("nothing was done");
            assert!(says_why, "{error}");
            Ok(false)
        }
        // A busy machine may need more than `SHORT` for an answer. The same put twice does no harm.
        Err(error @ (Error::OutcomeUnknown { .. } | Error::Timeout { .. })) => Err(error),
        Err(error) => panic!("{error}"),
    })
}

/// Puts keys until there is no memory for another one. Returns their number.
fn fill(cluster: &Processes) -> usize {
    let mut client = cluster.client_of(&(1..=cluster.len()).collect::<Vec<_>>(), SHORT);
    (0..10_000).find(|key| !is_put(&mut client, *key, 0)).expect("the data have a limit")
}

/// Waits until every node's status says `what`. A node knows the limit of another one only once it has reached that node.
fn await_warnings(cluster: &Processes, what: &str) {
    eventually(&format!("all nodes warn of {what:?}"), || {
        let seen = cluster.client().cluster_status().nodes;
        let warns = |status: &Status| status.problems.iter().any(|problem| problem.contains(what));
        seen.iter().all(|node| node.status.as_ref().is_ok_and(warns)).ok_or(seen)
    });
}

#[test]
fn a_full_cluster_keeps_its_data_over_restarts_and_continues_after_a_delete() {
    let mut cluster = Processes::prepare(3);
    cluster.add_options(1, &["--data-mib", "100"]);
    cluster.add_options(2, &["--data-mib", "8"]);
    cluster.add_options(3, &["--data-mib", "100"]);
    cluster.start_all();
    let keys = fill(&cluster);
    // The allocator rounds up a value of 100,000 bytes to 112 KiB.
    assert_eq!(keys, 8 * 1024 / 112, "node 2 has memory for 8 MiB");
    for round in 0..3 {
        await_warnings(&cluster, " 99 % of the 8 MiB for which node 2 has memory");
        let mut client = cluster.client_of(&[1, 2, 3], SHORT);
        assert!(!is_put(&mut client, keys, 1), "there is no more memory than before");
        assert!(is_put(&mut client, 0, round), "the new value is as long as the old one");
        (1..=3).for_each(|node| cluster.kill(node));
        cluster.start_all();
    }
    let mut client = cluster.client();
    assert!(client.delete("k0").unwrap() && is_put(&mut client, keys, 1));
    for key in 1..=keys {
        assert!(client.get(format!("k{key}")).unwrap().is_some(), "k{key} was acknowledged");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn full_nodes_stay_within_their_memory_while_they_write_and_receive_snapshots() {
    fill_and_catch_up(256, 40);
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "takes three minutes; tools/release/long runs it"]
fn nodes_whose_data_take_60_percent_stay_within_their_memory() {
    fill_and_catch_up(640, 60);
    fill_and_catch_up(1536, 60);
}

/// Fills three nodes. Every value then changes twice while two nodes write snapshots, and the third one gets a snapshot.
#[cfg(target_os = "linux")]
fn fill_and_catch_up(memory_mib: u64, data_percent: u64) {
    let _turn = turn_for_heavy_load();
    let options = ["--memory-mib", &memory_mib.to_string(), "--snapshot-log-mib", "1"];
    let mut cluster = Processes::start_with(3, &options);
    let keys = fill(&cluster);
    let data_mib = keys as f64 * 112.0 / 1024.0;
    let share = (100.0 * data_mib / memory_mib as f64).round() as u64;
    assert_eq!(share, data_percent, "the share of the data in {memory_mib} MiB");
    cluster.converge();
    cluster.kill(3);
    let nodes = [1, 2];
    // Every value changes while the nodes write snapshots, until both have dropped the log that node 3 needs.
    let before = nodes.map(|node| cluster.last_segment(node));
    let is_dropped = || nodes.iter().zip(&before).all(|(node, last)| cluster.first_segment(*node) > *last);
    let mut client = cluster.client_of(&[1, 2], WAIT_MAX);
    let mut puts = 0;
    // Each node needs two further snapshots, and their time grows with the data.
    let wait_max = WAIT_MAX * (2 + memory_mib as u32 / 256);
    repeat_until("the log is dropped", wait_max, || {
        assert!(is_put(&mut client, puts % keys, 1));
        puts += 1;
        puts >= 2 * keys && is_dropped()
    });
    cluster.spawn(3);
    cluster.await_log(3, "another node's snapshot", 1);
    cluster.converge();
    let peaks = [1, 2, 3].map(|node| peak_mib(&cluster, node));
    report(&format!("memory: full nodes with {memory_mib} MiB used at most {peaks:?} MiB in {puts} overwrites"));
    assert!(peaks.iter().all(|peak| *peak < memory_mib), "{peaks:?} MiB");
}

/// The system can drop the pages of the program's code at any time, so they cause no lack of memory.
#[cfg(target_os = "linux")]
fn peak_mib(cluster: &Processes, node: usize) -> u64 {
    (cluster.memory_bytes(node, "VmHWM") - cluster.memory_bytes(node, "RssFile")) >> 20
}

/// The backlog changes every value several times. A snapshot meanwhile would keep a second copy of the data.
#[test]
#[cfg(target_os = "linux")]
fn a_full_node_with_a_backlog_catches_up_before_its_snapshot() {
    const MEMORY_MIB: u64 = 256;
    const SNAPSHOT_LINE: &str = "took a snapshot up to entry ";
    let _turn = turn_for_heavy_load();
    let mut cluster = Processes::prepare(3);
    // The other nodes keep their log, so node 3 needs none of their snapshots.
    (1..=2).for_each(|node| cluster.add_options(node, &["--snapshot-log-mib", "4096"]));
    cluster.add_options(3, &["--memory-mib", &MEMORY_MIB.to_string(), "--snapshot-log-mib", "1"]);
    cluster.start_all();
    let keys = fill(&cluster);
    cluster.converge();
    // After a start from an early snapshot, the data would be small enough for another snapshot at once.
    let filled = cluster.client().status(&cluster.address(3)).unwrap().commit;
    cluster.client().snapshot(&cluster.address(3), filled, WAIT_MAX).unwrap();
    cluster.kill(3);
    let snapshots = cluster.log(3).matches(SNAPSHOT_LINE).count();
    let mut client = cluster.client_of(&[1, 2], WAIT_MAX);
    (0..3 * keys).for_each(|put| assert!(is_put(&mut client, put % keys, 1)));
    let backlog_end = client.status(&cluster.address(1)).unwrap().commit.0;
    cluster.spawn(3);
    cluster.await_log(3, SNAPSHOT_LINE, snapshots + 1);
    let log = cluster.log(3);
    let (entry, _) = log.split(SNAPSHOT_LINE).nth(snapshots + 1).unwrap().split_once(':').unwrap();
    assert!(entry.parse::<u64>().unwrap() >= backlog_end, "the snapshot ends at {entry}, the backlog at {backlog_end}");
    let peak = peak_mib(&cluster, 3);
    report(&format!("memory: a full node with {MEMORY_MIB} MiB used at most {peak} MiB for its backlog"));
    assert!(peak < MEMORY_MIB, "{peak} MiB");
}

/// Each page of the allocator keeps a few values, so only a defragmentation frees it. Longer values can't use the holes.
#[test]
#[cfg(target_os = "linux")]
fn a_node_gives_back_the_memory_of_scattered_deletes_and_has_space_for_other_sizes() {
    const KEYS: usize = 60_000;
    let _turn = turn_for_heavy_load();
    let mut cluster = Processes::start_with(
        1,
        &["--memory-mib", "400", "--data-mib", "240", "--history-mib", "4", "--snapshot-log-mib", "0"],
    );
    let mut client = cluster.client();
    let put =
        |key: usize, bytes| Operation::Put { key: format!("k{key}").into(), value: vec![key as u8; bytes].into() };
    let mut write = |operations: Vec<Operation>| {
        for list in operations.chunks(100) {
            client.write_all(list).unwrap();
        }
    };
    write((0..KEYS).map(|key| put(key, 3000)).collect());
    let full = cluster.memory_bytes(1, "VmRSS");
    write(
        (0..KEYS).filter(|key| key % 10 > 0).map(|key| Operation::Delete { key: format!("k{key}").into() }).collect(),
    );
    cluster.await_log(1, "defragmented the memory", 1);
    eventually("the memory is back", || cluster.memory_bytes(1, "VmRSS") < full / 2);
    write((KEYS..KEYS + 25_000).map(|key| put(key, 8000)).collect());
    for key in (0..KEYS).step_by(1000) {
        assert_eq!(client.get(format!("k{key}")).unwrap().unwrap().value, vec![key as u8; 3000]);
    }
    cluster.converge();
}

/// A start loads a snapshot of this size on further threads, while it still reads the log.
#[test]
fn a_start_with_a_large_damaged_snapshot_uses_the_older_one() {
    const KEYS: usize = 200;
    let _turn = turn_for_heavy_load();
    let mut cluster = Processes::start_with(1, &["--snapshot-log-mib", "0"]);
    let mut client = cluster.client();
    for fill in [1, 2] {
        (0..KEYS).for_each(|key| assert!(is_put(&mut client, key, fill)));
        client.snapshot(&cluster.address(1), LogIndex::ZERO, WAIT_MAX).unwrap();
    }
    cluster.kill(1);
    let files = cluster.data_dir(1).join("snapshot").read_dir().unwrap();
    let paths = files.map(|file| file.unwrap().path());
    let newest = paths.filter(|path| path.extension() == Some("snap".as_ref())).max().unwrap();
    let mut bytes = std::fs::read(&newest).unwrap();
    assert!(bytes.len() > 16 << 20);
    bytes[10 << 20] ^= 1;
    std::fs::write(&newest, bytes).unwrap();
    cluster.spawn(1);
    cluster.await_log(1, "fails its checksum", 1);
    let mut client = cluster.client();
    for key in 0..KEYS {
        assert!(client.get(format!("k{key}")).unwrap().unwrap().value == vec![2; VALUE_BYTES], "k{key}");
    }
}

/// Long keys fill a store with few puts, and the history's index holds each of them once more.
#[test]
#[cfg(target_os = "linux")]
fn a_prefix_delete_in_a_full_store_stays_within_the_memory_also_at_a_replay() {
    const MEMORY_MIB: u64 = 128;
    let _turn = turn_for_heavy_load();
    let mut cluster = Processes::prepare(2);
    cluster.add_options(1, &["--memory-mib", &MEMORY_MIB.to_string(), "--data-mib", "64", "--log-memory-mib", "1"]);
    cluster.start_all();
    cluster.make_leader(2);
    let (mut client, mut random) = (cluster.client_of(&[2], WAIT_MAX), raftkv::base::Random::new(1));
    for _ in 0..75 {
        let put = |_| {
            let key = format!("cache/{:016x}", random.next()).repeat(180);
            Operation::Put { key: key.into(), value: "v".into() }
        };
        client.write_all(&Vec::from_iter((0..200).map(put))).unwrap();
    }
    cluster.converge();
    let assert_within_memory = |cluster: &mut Processes| {
        cluster.converge();
        let peak_mib = peak_mib(cluster, 1);
        report(&format!("the small node has taken {peak_mib} of {MEMORY_MIB} MiB"));
        assert!(peak_mib < MEMORY_MIB);
        let digests = [1, 2].map(|node| cluster.client().status(&cluster.address(node)).unwrap().digest);
        assert_eq!(digests[0], digests[1]);
    };

    assert_eq!(client.delete_range(raftkv::api::KeyRange::prefix("cache/")).unwrap(), 15_000);
    assert_within_memory(&mut cluster);
    cluster.kill(1);
    cluster.spawn(1);
    assert_within_memory(&mut cluster);
    // Unless memory is short, the history holds a large delete for a minute.
    wait::eventually_within("the index of the deleted keys is freed", 2 * WAIT_MAX, || {
        let stored = cluster.client().storage(&cluster.address(1));
        stored.is_ok_and(|stored| stored.history.is_some_and(|history| history.stored_bytes < 1 << 20))
    });
    eventually("the emptied cluster takes new data", || client.put("new", vec![0; VALUE_BYTES]).is_ok());
}

#[test]
fn a_prefix_delete_warns_only_if_the_history_does_not_keep_the_old_values() {
    let cluster = Processes::start_with(1, &["--history-mib", "1"]);
    let mut client = cluster.client();
    let deletes: [(&[&str], &str); 3] = [
        (&["delete", "--prefix", "old/"], ""),
        (&["txn"], "PUT other 1\nPREFIX DELETE old/\n"),
        (&["client"], "PREFIX DELETE old/\nGET other\n"),
    ];
    for (arguments, input) in deletes {
        for (keys, is_lost) in [(2, false), (20, true)] {
            for key in 0..keys {
                client.put(format!("old/{key}"), vec![0; VALUE_BYTES]).unwrap();
            }
            let done = commands::run(&cluster, arguments, input);
            let warning = String::from_utf8_lossy(&done.stderr);
            assert!(done.status.success(), "{warning}");
            assert_eq!(warning.contains("raftkv revert can't bring them back"), is_lost, "{arguments:?}: {warning}");
        }
    }
}
