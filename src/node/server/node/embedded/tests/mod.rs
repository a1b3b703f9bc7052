mod damaged_snapshots;
mod images;

use std::collections::BTreeSet;

use raftkv_api as api;
use raftkv_api::{IfNotLeading, Operation, ReadBy, Reply};
use raftkv_base::Revision;
use raftkv_client::{Deadline, Dialer};
use wait::eventually;

use super::*;

fn started(nodes: u32, storage: Storage, tuning: Tuning) -> EmbeddedCluster {
    EmbeddedCluster::start(EmbeddedSettings { nodes, storage, tuning, seed: 1 }).unwrap()
}

fn disks(nodes: u32) -> Storage {
    let disks: Vec<MemoryDisk> = (0..nodes).map(|_| MemoryDisk::new()).collect();
    Storage::Disks(Arc::new(move |id| disks[id.get() as usize - 1].attach()))
}

#[test]
fn a_client_of_the_leader_reads_on_its_own_thread() {
    let cluster = started(3, disks(3), Tuning::default());
    let read = Request::Get { key: "k".into(), revision: None };
    let (leader, found, named) = eventually("a leader holds a lease", || {
        let leader = cluster.wait_for_leader(Duration::from_secs(60)).unwrap();
        let mut client = cluster.client(leader);
        client.put("k", "v").ok()?;
        match client.read_here(&read).unwrap()? {
            Reply { result: Ok(Outcome::Value { found, .. }), leader: named } => Some((leader, found, named)),
            _ => None,
        }
    });
    assert_eq!(found.map(|found| found.value), Some("v".into()));
    assert_eq!(named.map(|named| named.id), Some(leader));
}

/// A test of a program can see how the program treats a full cluster.
#[test]
fn a_cluster_with_limited_data_refuses_more_until_something_is_deleted() {
    let more = MoreSettings { data_bytes_max: Some(100_000), ..MoreSettings::default() };
    let cluster = EmbeddedCluster::start_with(EmbeddedSettings::default(), &more).unwrap();
    let mut client = cluster.connect(ClientSettings { timeout: Duration::from_secs(60), ..ClientSettings::default() });
    for key in 0..4 {
        client.put(format!("k{key}"), vec![0; 20_000]).unwrap();
    }
    let mut hasty = cluster.connect(ClientSettings { timeout: Duration::from_secs(1), ..ClientSettings::default() });
    let refused = hasty.put("k4", vec![0; 20_000]).unwrap_err().to_string();
    assert!(refused.contains("no_space") && refused.contains("every node has memory"), "{refused}");
    assert!(client.delete("k0").unwrap());
    client.put("k4", vec![0; 20_000]).unwrap();
}

#[test]
fn a_value_is_read_in_place_wherever_it_is_read() {
    let cluster = started(3, disks(3), Tuning::default());
    let mut read_here = BTreeSet::new();
    // The leader's client reads on its own thread while the leader holds a lease. All other reads are answered by the
    // leader.
    eventually("both the leader and a follower have answered", || {
        let leader = cluster.wait_for_leader(Duration::from_secs(60)).unwrap();
        for id in cluster.ids() {
            let mut client = cluster.client(id);
            if client.put("k", "v").is_err() {
                continue;
            }
            let mut called = 0;
            let mut length_of = |key: &str| {
                client.get_with(key, |value| {
                    called += 1;
                    value.map(<[u8]>::len)
                })
            };
            let Ok(found) = length_of("k") else { continue };
            assert_eq!((found, length_of("absent").unwrap_or(None)), (Some(1), None));
            assert_eq!(length_of(""), Err(api::check_key(b"").unwrap_err()));
            assert!(called <= 2, "called {called} times for two reads");
            read_here.insert(id == leader);
        }
        read_here.len() == 2
    });
}

/// The node may have lost promises and acknowledged entries.
#[test]
fn a_volatile_node_that_was_killed_counts_in_no_majority_any_more() {
    let mut cluster = started(3, Storage::Volatile, Tuning::default());
    let minute = Duration::from_secs(60);
    let leader = cluster.wait_for_leader(minute).unwrap();
    cluster.client(leader).put("k", "v").unwrap();
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    cluster.restart(follower).unwrap();
    let leader = cluster.wait_for_leader(minute).unwrap();
    let mut client = cluster.client(leader);
    assert_eq!(client.get("k").unwrap().map(|found| found.value), Some("v".into()), "two of three still hold it");
    client.put("k", "w").unwrap();
    let counts = |cluster: &EmbeddedCluster| {
        let status = cluster.status(leader, minute).unwrap();
        status.peers.iter().filter(|peer| peer.counted).map(|peer| peer.id).collect::<Vec<_>>()
    };
    // The node counts until it has answered this leader.
    let counted = eventually("the restarted node does not count", || {
        client.put("k", "w").unwrap();
        Some(counts(&cluster)).filter(|counted| !counted.contains(&follower))
    });
    assert_eq!(counted.len(), 1, "{counted:?}");
}

#[test]
fn a_client_of_any_node_reads_its_own_writes() {
    let cluster = started(3, disks(3), Tuning::default());
    cluster.wait_for_leader(Duration::from_secs(60)).unwrap();
    for id in cluster.ids() {
        let mut client = cluster.client(id);
        client.set_read_by(ReadBy::Any);
        for round in 0..20 {
            let value = format!("{id} {round}");
            client.put("k", value.clone()).unwrap();
            assert_eq!(client.get("k").unwrap().map(|found| found.value), Some(value.into()));
        }
    }
}

#[test]
fn a_client_that_is_gone_leaves_nothing_behind() {
    let cluster = started(1, disks(1), Tuning::default());
    let leader = cluster.wait_for_leader(Duration::from_secs(60)).unwrap();
    let mut client = cluster.client(leader);
    client.put("k", "v").unwrap();
    assert!(cluster.status(leader, Duration::from_secs(60)).is_some());
    assert_eq!(cluster.routes.clients.read().answers.len(), 1, "the one that still lives");
    drop(client);
    assert!(cluster.routes.clients.read().answers.is_empty());
}

/// The answer must wake the thread on which the client waits now. Otherwise each answer would take the whole timeout.
#[test]
fn a_client_that_was_moved_to_another_thread_is_woken_there() {
    let tuning = Tuning { spin: Some(Duration::ZERO), ..Tuning::default() };
    let cluster = started(1, Storage::Volatile, tuning);
    let leader = cluster.wait_for_leader(Duration::from_secs(60)).unwrap();
    let mut client = cluster.client(leader);
    assert_eq!(client.receive(Duration::from_millis(1)), None, "nothing was asked: it sleeps here");
    let (to_test, done) = crossbeam_channel::bounded(1);
    client.set_timeout(Duration::from_secs(3600));
    std::thread::spawn(move || to_test.send((0..100).try_for_each(|_| client.put("k", "v").map(drop))));
    assert_eq!(done.recv_timeout(Duration::from_secs(60)), Ok(Ok(())));
}

/// A TCP connection closes when the process of the node ends. A client then reports a write as unknown, and repeats a
/// read elsewhere.
#[test]
fn a_connection_closes_when_its_node_is_killed_and_a_client_of_one_node_waits() {
    let mut cluster = started(3, Storage::Volatile, Tuning::default());
    let id = cluster.ids()[0];
    let open = |after_kill| EmbeddedConnection::open(id, cluster.routes.clone(), cluster.spin, after_kill);
    let (mut closes, mut waits) = (open(AfterKill::Closes), open(AfterKill::Waits));
    assert!(!closes.is_closed());
    let waiting = std::thread::spawn(move || closes.receive(Duration::from_secs(3600)));
    cluster.kill(id);
    assert!(waiting.join().unwrap().is_err(), "nothing was asked, and nobody is left to say anything");
    assert!(!waits.is_closed());
    assert_eq!(waits.send(Request::Status, IfNotLeading::Refuse), None, "the node is down");
    cluster.restart(id).unwrap();
    let sent = waits.send(Request::Status, IfNotLeading::Refuse);
    let answered = waits.receive(Duration::from_secs(60)).unwrap().map(|(number, _)| number);
    assert_eq!((answered, sent.is_some()), (sent, true));
}

/// `client::Channel` promises that the second request sees the result of the first, on any node.
#[test]
fn requests_of_one_channel_take_effect_in_their_order() {
    let cluster = started(3, Storage::Volatile, Tuning::default());
    let leader = cluster.wait_for_leader(Duration::from_secs(60)).unwrap();
    let deadline = Deadline::until(Instant::now() + Duration::from_secs(60));
    let dialer = EmbeddedDialer { routes: cluster.routes.clone(), spin: cluster.spin };
    for id in cluster.ids() {
        let mut channel = dialer.dial(&address_of(id), deadline).unwrap();
        let value = Bytes::from(format!("through {id}"));
        let put = Request::Write(Operation::Put { key: "k".into(), value: value.clone() });
        let get = Request::Get { key: "k".into(), revision: None };
        let asked = [put, get].map(|request| channel.queue(&request, IfNotLeading::Forward));
        channel.flush(deadline).unwrap();
        let answers = asked.map(|_| channel.receive(deadline).unwrap());
        assert_eq!(answers.each_ref().map(|(id, _)| *id), asked);
        let Ok(Outcome::Value { found: Some(found), .. }) = &answers[1].1.result else {
            panic!("{answers:?} through {id}, while {leader} led");
        };
        assert_eq!(found.value, value);
        assert!(channel.is_quiet());
    }
    for nobody in ["embedded:4", "embedded:0", "embedded:", "127.0.0.1:1"] {
        assert_eq!(dialer.dial(nobody, deadline).unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    }
}

/// As with real nodes, the others learn at once that the leader is gone. So the write waits for the next leader, and is
/// not lost on its way to the old one.
#[test]
fn a_write_right_after_a_kill_or_a_cut_goes_to_the_next_leader() {
    let mut cluster = started(3, disks(3), Tuning::default());
    let minute = Duration::from_secs(60);
    for round in 0..4 {
        let leader = cluster.wait_for_leader(minute).unwrap();
        let others: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
        let mut client = cluster.client(others[0]);
        eventually("the follower hears of its leader", || client.put("k", "v"));
        if round % 2 == 0 {
            cluster.kill(leader);
            cluster.connect(ClientSettings::default()).put("k", "w").unwrap();
        } else {
            // Only the other nodes are asked: the leader would take the write, and wait for a majority.
            others.iter().for_each(|other| cluster.cut(*other, leader));
            eventually("another node leads", || {
                client
                    .put("k", "w")
                    .inspect_err(|refused| assert_ne!(refused.code, ErrorCode::OutcomeUnknown, "{refused}"))
            });
        }
        cluster.heal();
        cluster.restart(leader).unwrap();
    }
}

#[test]
fn a_snapshot_on_request_is_taken_again_only_after_a_change() {
    let cluster = started(3, disks(3), Tuning::default());
    let minute = Duration::from_secs(60);
    let leader = cluster.wait_for_leader(minute).unwrap();
    let mut client = cluster.connect(ClientSettings { timeout: minute, ..ClientSettings::default() });
    client.put("a", "1").unwrap();
    let first = cluster.snapshot(leader, minute).unwrap();
    assert_eq!((first.keys, first.revision), (1, Revision(1)));
    let written = client.put("b", "2").unwrap();
    for id in cluster.ids() {
        // A follower may learn a moment later that the entry is committed.
        let applied = cluster.status(leader, minute).unwrap().applied;
        let taken = client.snapshot(&address_of(id), applied, minute).unwrap();
        assert_eq!((taken.keys, taken.revision), (2, written), "node {id}");
        assert!(taken.index > first.index && taken.bytes > 0);
        assert_eq!(client.snapshot(&address_of(id), taken.index, minute), Ok(taken), "node {id}");
    }
}

#[test]
fn a_node_without_a_disk_or_without_space_says_why_it_takes_no_snapshot() {
    let minute = Duration::from_secs(60);
    let refusal = |cluster: &EmbeddedCluster| {
        let leader = cluster.wait_for_leader(minute).unwrap();
        match cluster.snapshot(leader, minute) {
            Err(ClientError::Refused(error)) => error,
            other => panic!("{other:?}"),
        }
    };
    let volatile = refusal(&started(1, Storage::Volatile, Tuning::default()));
    assert!(volatile.code == ErrorCode::NoSnapshot && volatile.message.contains("only in memory"), "{volatile}");
    let disk = MemoryDisk::new();
    let attached = disk.clone();
    let cluster = started(1, Storage::Disks(Arc::new(move |_| attached.attach())), Tuning::default());
    let leader = cluster.wait_for_leader(minute).unwrap();
    cluster.client(leader).put("k", vec![7; 100_000]).unwrap();
    disk.set_capacity(0);
    let full = refusal(&cluster);
    assert!(full.code == ErrorCode::NoSpace && full.message.contains("make room"), "{full}");
    disk.set_capacity(u64::MAX);
    assert_eq!(cluster.snapshot(leader, minute).map(|taken| taken.keys), Ok(1), "there is space again");
}

/// The node continues with its snapshot after the answer, and the client asks again.
#[test]
fn a_snapshot_may_take_longer_than_a_request_may_wait() {
    let (minute, disk) = (Duration::from_secs(60), MemoryDisk::new());
    let attached = disk.clone();
    let tuning = Tuning { request_timeout: Duration::from_millis(200), ..Tuning::default() };
    let cluster = started(1, Storage::Disks(Arc::new(move |_| attached.attach())), tuning);
    let leader = cluster.wait_for_leader(minute).unwrap();
    let mut client = cluster.connect(ClientSettings { timeout: minute, ..ClientSettings::default() });
    cluster.snapshot(leader, minute).unwrap();
    client.put("k", "v").unwrap();
    let held = disk.hold_syncs();
    let refused = cluster.client(leader).ask(Request::Snapshot { at_least: LogIndex::ZERO }, false).unwrap_err();
    assert_eq!(refused.code, ErrorCode::Timeout, "{refused}");
    let waiting = std::thread::spawn(move || client.snapshot(&address_of(leader), LogIndex::ZERO, minute));
    held.wait_for_one();
    drop(held);
    assert_eq!(waiting.join().unwrap().map(|taken| taken.keys), Ok(1));
}
