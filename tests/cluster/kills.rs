//! Real node processes with TCP and disks. No acknowledged write is lost, whichever nodes are killed.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use raftkv::api::{ErrorCode, ReadBy};
use raftkv::client::{Client, Error};
use rustix::process::Signal;

use crate::common;
use crate::common::{Processes, WAIT_MAX, eventually};

/// What a writer knows about one key. The value must be between the last acknowledged number and the last sent number.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    acknowledged: u64,
    sent: u64,
}

/// Writes increasing numbers to its own keys until `stop` is set.
fn write_on(mut client: Client, writer: usize, stop: &AtomicBool, acknowledged: &AtomicU64) -> BTreeMap<String, Known> {
    let mut known: BTreeMap<String, Known> = BTreeMap::new();
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        let key = format!("writer{writer}/{}", number % 7);
        let entry = known.entry(key.clone()).or_default();
        entry.sent = number;
        match client.put(key, number.to_string()) {
            Ok(_) => {
                entry.acknowledged = number;
                acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            Err(Error::OutcomeUnknown { .. } | Error::Unreachable { .. } | Error::Timeout { .. }) => {}
            Err(Error::Refused(error)) => assert!(error.code.worth_a_retry(), "refused for good: {error}"),
            Err(other) => panic!("unexpected: {other}"),
        }
    }
    known
}

/// Waits until `count` more writes are acknowledged.
fn await_acknowledged(acknowledged: &AtomicU64, count: u64) {
    let goal = acknowledged.load(Ordering::Relaxed) + count;
    eventually("the writers make progress", || acknowledged.load(Ordering::Relaxed) >= goal);
}

/// Runs 64 writers while `disturb` kills or stops nodes. Then checks every key on every node.
fn under_load(mut cluster: Processes, disturb: impl FnOnce(&mut Processes, &AtomicU64)) {
    let stop = AtomicBool::new(false);
    let acknowledged = AtomicU64::new(0);
    let known: BTreeMap<String, Known> = thread::scope(|scope| {
        let (stop, acknowledged) = (&stop, &acknowledged);
        let clients: Vec<Client> = (0..64).map(|_| cluster.client()).collect();
        let writers: Vec<_> = clients
            .into_iter()
            .enumerate()
            .map(|(writer, client)| scope.spawn(move || write_on(client, writer, stop, acknowledged)))
            .collect();
        // Stops the writers even after a panic, so that a failed test does not hang.
        let disturbed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| disturb(&mut cluster, acknowledged)));
        stop.store(true, Ordering::Relaxed);
        let known = writers.into_iter().flat_map(|writer| writer.join().expect("the writer ends well")).collect();
        if let Err(panic) = disturbed {
            std::panic::resume_unwind(panic);
        }
        known
    });
    println!("acknowledged {}, keys {}", acknowledged.load(Ordering::Relaxed), known.len());
    check_every_node(&mut cluster, &known);
}

/// Reads every key through every node, and compares the states on the disks of all nodes.
fn check_every_node(cluster: &mut Processes, known: &BTreeMap<String, Known>) {
    cluster.leader();
    cluster.converge();
    for node in 1..=cluster.len() {
        let mut client = cluster.client_of(&[node], WAIT_MAX);
        for (key, known) in known {
            let found = client.get(key.clone()).expect("a healed cluster answers");
            let value = found.map_or(0, |found| str::from_utf8(&found.value).unwrap().parse::<u64>().unwrap());
            assert!(
                (known.acknowledged..=known.sent).contains(&value),
                "node {node}: {key} is {value}, acknowledged {}, sent {}",
                known.acknowledged,
                known.sent
            );
        }
    }
    for node in 1..=cluster.len() {
        assert_eq!(cluster.stop(node), Some(0), "node {node} did not stop cleanly:\n{}", cluster.log(node));
    }
    let states: Vec<_> = (1..=cluster.len()).map(|node| common::disk_state(&cluster.data_dir(node))).collect();
    for (node, state) in states.iter().enumerate().skip(1) {
        assert_eq!(state, &states[0], "nodes 1 and {} hold different states", node + 1);
    }
}

#[test]
fn nothing_acknowledged_is_lost_when_each_node_is_killed_in_turn_thirty_times() {
    under_load(Processes::start(3), |cluster, acknowledged| {
        for round in 0..30 {
            let node = round % 3 + 1;
            await_acknowledged(acknowledged, 1000);
            cluster.kill(node);
            if round % 2 == 0 {
                // The node stays down for a while. The other nodes must continue.
                await_acknowledged(acknowledged, 100);
            }
            cluster.spawn(node);
            cluster.leader();
        }
    });
}

#[test]
fn nothing_acknowledged_is_lost_when_nodes_with_several_loops_are_killed_or_stopped() {
    under_load(Processes::start_with(3, &["--net-threads", "3"]), |cluster, acknowledged| {
        for node in (1..=3).cycle().take(6) {
            await_acknowledged(acknowledged, 500);
            if cluster.leader() == node {
                cluster.kill(node);
            } else {
                assert_eq!(cluster.stop(node), Some(0));
            }
            cluster.spawn(node);
        }
    });
}

#[test]
fn a_cluster_of_five_survives_the_loss_of_two() {
    under_load(Processes::start(5), |cluster, acknowledged| {
        for (first, second) in [(1, 2), (3, 4), (5, 1)] {
            await_acknowledged(acknowledged, 300);
            cluster.kill(first);
            cluster.kill(second);
            await_acknowledged(acknowledged, 300);
            cluster.spawn(first);
            cluster.spawn(second);
        }
    });
}

#[test]
fn a_cluster_of_one_comes_back_with_everything() {
    under_load(Processes::start(1), |cluster, acknowledged| {
        for _ in 0..5 {
            await_acknowledged(acknowledged, 300);
            cluster.kill(1);
            cluster.spawn(1);
        }
    });
}

#[test]
fn all_nodes_killed_at_once_come_back() {
    under_load(Processes::start(3), |cluster, acknowledged| {
        for _ in 0..4 {
            await_acknowledged(acknowledged, 1000);
            for node in 1..=3 {
                cluster.signal(node, Signal::KILL);
            }
            for node in 1..=3 {
                cluster.kill(node);
                cluster.spawn(node);
            }
            cluster.leader();
        }
    });
}

#[test]
fn a_leader_that_is_stopped_and_continued_does_no_harm() {
    under_load(Processes::start(3), |cluster, acknowledged| {
        for _ in 0..5 {
            await_acknowledged(acknowledged, 500);
            let leader = cluster.leader();
            cluster.signal(leader, Signal::STOP);
            let others: Vec<usize> = (1..=3).filter(|node| *node != leader).collect();
            // The write succeeds only after another node has become leader.
            let mut client = cluster.client_of(&others, WAIT_MAX);
            while let Err(error) = client.put("while/stopped", "1") {
                // A node may have forwarded the write to the stopped leader. There must be no other error.
                assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
            }
            cluster.signal(leader, Signal::CONT);
            await_acknowledged(acknowledged, 100);
        }
    });
}

#[test]
fn a_minority_can_not_write_and_reads_nothing_stale() {
    let mut cluster = Processes::start(3);
    cluster.client().put("k", "before").unwrap();
    let leader = cluster.leader();
    for node in (1..=3).filter(|node| *node != leader) {
        cluster.kill(node);
    }
    let mut minority = cluster.client_of(&[leader], Duration::from_secs(2));
    match minority.put("k", "lost") {
        Err(Error::OutcomeUnknown { .. } | Error::Unreachable { .. } | Error::Timeout { .. }) => {}
        Err(Error::Refused(error)) => {
            assert!([ErrorCode::NoLeader, ErrorCode::OutcomeUnknown].contains(&error.code), "{error}");
        }
        other => panic!("a minority answered a write: {other:?}"),
    }
    assert!(minority.get("k").is_err(), "a minority answered a read");
    for node in (1..=3).filter(|node| *node != leader) {
        cluster.spawn(node);
    }
    let value = cluster.client().get("k").unwrap().expect("it was acknowledged").value;
    assert!(["before", "lost"].contains(&str::from_utf8(&value).unwrap()));
}

#[test]
fn every_node_answers_reads_itself_and_shows_all_acknowledged_writes() {
    let mut cluster = Processes::start(3);
    cluster.leader();
    let mut readers: Vec<Client> = (1..=3).map(|node| cluster.client_of(&[node], WAIT_MAX)).collect();
    readers.iter_mut().for_each(|reader| reader.set_read_by(ReadBy::Any));
    for round in 0..100_usize {
        // Most of these nodes don't lead, so they forward the write.
        while let Err(error) = readers[round % 3].put("k", round.to_string()) {
            // On a busy machine, the leader may change meanwhile. The same write can be repeated without harm.
            assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
        }
        for reader in &mut readers {
            let found = reader.get("k").unwrap().expect("it was put");
            assert_eq!(str::from_utf8(&found.value).unwrap(), round.to_string());
            assert_eq!(reader.list("", None, 0).unwrap().keys, ["k"]);
        }
    }
    // The leader and the other follower are killed, so this node has nobody to ask.
    let leader = cluster.leader();
    let left = leader % 3 + 1;
    cluster.kill(leader);
    cluster.kill(left % 3 + 1);
    let mut minority = cluster.client_of(&[left], Duration::from_secs(2));
    minority.set_read_by(ReadBy::Any);
    assert!(minority.get("k").is_err(), "a minority answered a read");
}

#[test]
fn requests_of_one_connection_keep_their_order_though_any_node_answers_the_reads() {
    let mut cluster = Processes::start(3);
    let lines: String = (0..200)
        .map(|round| format!("PUT k {round}\nANY GET k\nGET k\nANY GET k\nANY LIST\n"))
        .chain(["QUIT\n".to_string()])
        .collect();
    let mut converse = || {
        let leader = cluster.leader();
        let mut stream = TcpStream::connect(cluster.address(leader % 3 + 1)).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        stream.write_all(lines.as_bytes()).unwrap();
        let mut heard = String::new();
        stream.read_to_string(&mut heard).unwrap();
        heard
    };
    // On a busy machine, the leader may change meanwhile, so this tries several times.
    let heard = (0..10).map(|_| converse()).find(|heard| !heard.contains("ERR ")).expect("a leader lasts for a second");
    let expected: String = (0..200).map(|round| format!("OK\n{round}\n{round}\n{round}\nk\nEND\n")).collect();
    assert_eq!(heard, expected);
}

#[test]
fn a_wiped_directory_follows_along_but_counts_in_no_quorum() {
    let mut cluster = Processes::start(3);
    cluster.client().put("k", "v").unwrap();
    cluster.converge();
    let leader = cluster.leader();
    let wiped = leader % 3 + 1;
    let third = wiped % 3 + 1;
    cluster.kill(wiped);
    std::fs::remove_dir_all(cluster.data_dir(wiped)).unwrap();
    cluster.spawn(wiped);
    cluster.client().put("k", "after the wipe").expect("two sound nodes are a majority");
    let (sender, receiver) = mpsc::channel();
    thread::scope(|scope| {
        // The wiped node catches up, and reports that it counts in no majority.
        let cluster = &cluster;
        scope.spawn(move || {
            loop {
                let status = cluster.client_of(&[wiped], WAIT_MAX).status(&cluster.address(wiped)).ok();
                if status.is_some_and(|status| status.role == raftkv::base::Role::Uncounted && status.revision.0 >= 2) {
                    return sender.send(()).unwrap();
                }
            }
        });
        receiver.recv_timeout(WAIT_MAX).expect("the wiped node follows along as uncounted");
    });
    assert!(cluster.log(wiped).contains("counts in no quorum"), "it does not say so:\n{}", cluster.log(wiped));
    // One healthy node and the wiped node are no majority.
    cluster.kill(third);
    let result = cluster.client_of(&[leader, wiped], Duration::from_secs(2)).put("k", "by a minority");
    assert!(result.is_err(), "a wiped directory was counted: {result:?}");
    cluster.spawn(third);
    cluster.client().put("k", "by a majority").expect("two sound nodes are a majority again");
}

#[test]
fn by_default_a_leader_answers_no_read_alone() {
    // With the longest lease, the leader would still answer after the stop of its followers.
    let leases = ["--lease-promise-ms", "500"];
    let mut cluster = Processes::start_with(3, &[&crate::common::timeouts::STEADY[..], &leases].concat());
    let leader = cluster.leader();
    cluster.client().put("k", "v").unwrap();
    assert_eq!(cluster.client_of(&[leader], WAIT_MAX).get("k").unwrap().expect("it was put").value, "v");
    (1..=3).filter(|node| *node != leader).for_each(|node| cluster.signal(node, Signal::STOP));
    let read = cluster.client_of(&[leader], Duration::from_secs(1)).get("k");
    assert!(read.is_err(), "no majority has confirmed {read:?}");
}

#[test]
fn a_leader_reads_alone_with_lease_reads_or_as_the_only_voter() {
    for (nodes, options) in [(3, &["--lease-reads", "on"][..]), (1, &[])] {
        let mut cluster = Processes::start_with(nodes, options);
        eventually("a leader holds its lease", || {
            let leader = cluster.leader();
            cluster.client().status(&cluster.address(leader)).is_ok_and(|status| status.holds_lease)
        });
    }
}
