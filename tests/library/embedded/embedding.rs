//! Programs that run nodes themselves. Settings that can't work cause errors, never panics. The client of an embedded
//! cluster works like any other client.

use std::time::Duration;

use raftkv::api::{Action, Condition, ErrorCode, KeyRange, ReadBy, Scan, Transaction};
use raftkv::base::Revision;
use raftkv::client::{Client, ClientSettings, Error};
use raftkv::node::embedded::Storage;
use raftkv::node::settings::{Leases, MoreSettings, Tuning};
use raftkv::node::{EmbeddedCluster, EmbeddedSettings, Node, Settings};

use crate::common::{WAIT_MAX, eventually, id, temporary_directory};

const MS: Duration = Duration::from_millis(1);

/// Settings that can't work, each with the words that its error must contain.
fn impossible() -> Vec<(Tuning, &'static [&'static str])> {
    let leases = |promise| Some(Leases { promise, drift_percent: 10 });
    vec![
        (Tuning { election_timeout_min: 400 * MS, ..Tuning::default() }, &["400ms", "300ms", "less than"]),
        (Tuning { election_timeout_max: Duration::ZERO, ..Tuning::default() }, &["150ms", "0ns"]),
        (Tuning { heartbeat: 200 * MS, ..Tuning::default() }, &["heartbeat", "200ms", "75ms"]),
        (Tuning { heartbeat: Duration::ZERO, ..Tuning::default() }, &["heartbeat", "0ns", "75ms"]),
        (Tuning { leases: leases(Some(200 * MS)), ..Tuning::default() }, &["promise", "200ms", "150ms"]),
        (Tuning { leases: Some(Leases { promise: None, drift_percent: 100 }), ..Tuning::default() }, &["100", "90"]),
        (
            Tuning {
                election_timeout_min: Duration::MAX / 2,
                election_timeout_max: Duration::MAX,
                ..Tuning::default()
            },
            &["election_timeout_max"],
        ),
        (Tuning { request_timeout: Duration::ZERO, ..Tuning::default() }, &["request_timeout", "0ns"]),
        (Tuning { uncommitted_bytes_max: 0, ..Tuning::default() }, &["uncommitted_bytes_max", "0"]),
    ]
}

#[test]
fn tuning_that_can_not_work_starts_no_embedded_cluster() {
    for (tuning, words) in impossible() {
        let settings = EmbeddedSettings { nodes: 3, storage: Storage::Volatile, tuning: tuning.clone(), seed: 1 };
        let refusal = EmbeddedCluster::start(settings).err().unwrap_or_else(|| panic!("it starts with {tuning:?}"));
        assert!(words.iter().all(|word| refusal.to_string().contains(word)), "{words:?} are not all in: {refusal}");
    }
}

#[test]
fn tuning_that_can_not_work_starts_no_node_and_leaves_no_directory() {
    let directory = temporary_directory();
    let data_dir = directory.path().join("node1");
    let impossible = impossible().into_iter().map(|(tuning, _)| tuning);
    let small = Tuning { segment_bytes: 4096, ..Tuning::default() };
    for tuning in impossible.chain([small]) {
        let settings = Settings::new(id(1), "127.0.0.1:0".to_string(), Vec::new(), data_dir.clone());
        let refusal = Node::start(&Settings { tuning: tuning.clone(), ..settings }).err();
        assert!(refusal.is_some(), "it starts with {tuning:?}");
        assert!(!data_dir.exists(), "{tuning:?} has left a directory");
    }
}

#[test]
fn an_embedded_cluster_has_as_many_nodes_as_one_can_have() {
    let start = |nodes| {
        let tuning = Tuning::default();
        EmbeddedCluster::start(EmbeddedSettings { nodes, storage: Storage::Volatile, tuning, seed: 1 })
    };
    for nodes in [0, 8, u32::MAX] {
        let refusal = start(nodes).err().unwrap_or_else(|| panic!("{nodes} nodes start"));
        assert!(refusal.to_string().contains("1 to 7"), "{refusal}");
    }
    let mut cluster = start(7).expect("seven nodes are allowed");
    let refusal = cluster.restart(id(8)).expect_err("there is no node 8");
    assert!(refusal.to_string().contains("1 to 7"), "{refusal}");
}

/// With such bounds, a cluster is slow, but still correct.
#[test]
fn the_smallest_bounds_on_memory_work() {
    let directory = temporary_directory();
    let tuning = Tuning {
        segment_bytes: 4 * 1024 * 1024,
        log_memory_bytes_max: 1,
        uncommitted_bytes_max: 1,
        ..Tuning::default()
    };
    let storage = Storage::Directory(directory.path().to_path_buf());
    let cluster = EmbeddedCluster::start(EmbeddedSettings { storage, tuning, ..EmbeddedSettings::default() });
    let cluster = cluster.expect("it starts");
    let mut client = cluster.connect(long_timeouts());
    for key in 0..20 {
        client.put(format!("k{key}"), vec![b'v'; 1000]).expect("the cluster takes one write after the other");
    }
    assert_eq!(client.list("", None, 0).expect("the cluster answers").keys.len(), 20);
}

#[test]
fn a_program_may_wait_for_ever() {
    let tuning = Tuning { request_timeout: Duration::MAX, ..Tuning::default() };
    let settings = EmbeddedSettings { nodes: 1, storage: Storage::Volatile, tuning, seed: 1 };
    let cluster = EmbeddedCluster::start(settings).expect("it starts");
    let leader = cluster.wait_for_leader(Duration::MAX).expect("a leader");
    let mut client = cluster.client(leader);
    client.put("k", "v").expect("the cluster takes writes");
    client.set_timeout(Duration::MAX);
    client.put("k", "w").expect("the cluster takes writes");
    assert!(cluster.status(leader, WAIT_MAX).is_some());
}

/// A function of a program. It also works with a cluster of processes.
fn visit(client: &mut Client, user: &str) -> Result<u32, Error> {
    let key = format!("visits/{user}");
    let found = client.get(&key)?;
    let visits = found.map_or(0, |found| String::from_utf8_lossy(&found.value).parse().unwrap_or(0)) + 1;
    client.put(&key, visits.to_string())?;
    Ok(visits)
}

fn long_timeouts() -> ClientSettings {
    ClientSettings { timeout: WAIT_MAX, ..ClientSettings::default() }
}

#[test]
fn a_program_for_a_client_runs_on_an_embedded_cluster() {
    let cluster = EmbeddedCluster::start(EmbeddedSettings::default()).expect("the defaults can work");
    let mut client = cluster.connect(long_timeouts());
    assert_eq!([1, 2].map(|_| visit(&mut client, "ada").unwrap()), [1, 2]);
    assert_eq!(visit(&mut client, "bob"), Ok(1));
    let keys: Vec<_> = client.list_all("visits/", None, None).flat_map(|page| page.unwrap().keys).collect();
    assert_eq!(keys, ["visits/ada", "visits/bob"]);
    assert_eq!(client.delete("visits/ada"), Ok(true));
    let mut other = cluster.connect(ClientSettings { read_by: ReadBy::Any, ..long_timeouts() });
    assert_eq!(other.get("visits/ada"), Ok(None));

    let cluster_status = client.cluster_status();
    assert_eq!(cluster_status.nodes.len(), 3);
    let leader = cluster_status.leader().expect("somebody has taken the writes");
    assert!(!client.latency(&leader.address).unwrap().stages.is_empty());
}

#[test]
fn a_client_of_an_embedded_cluster_outlives_its_leader() {
    let mut cluster = EmbeddedCluster::start(EmbeddedSettings::default()).expect("the defaults can work");
    let mut client = cluster.connect(long_timeouts());
    client.put("k", "v").unwrap();
    let (_, asked) = client.server().expect("it has asked a node");
    cluster.kill(asked.expect("the node has said who it is"));
    let found = client.get("k").unwrap().expect("a majority holds it");
    assert_eq!(found.value, "v");
    client.put("k", "w").unwrap();
    drop(cluster);
    let brief = ClientSettings { timeout: Duration::from_millis(10), ..ClientSettings::default() };
    let mut client = Client::new(client.addresses().to_vec(), brief);
    assert!(client.put("k", "x").is_err(), "a client by TCP reached an embedded node");
}

#[test]
fn an_embedded_cluster_runs_transactions_and_keeps_its_budget_of_history() {
    let mut more = MoreSettings::default();
    more.history.bytes_max = 1000;
    let cluster =
        EmbeddedCluster::start_with(EmbeddedSettings { nodes: 1, ..EmbeddedSettings::default() }, &more).unwrap();
    let mut client = cluster.client(cluster.wait_for_leader(WAIT_MAX).unwrap());
    client.set_timeout(WAIT_MAX);
    assert_eq!(client.add("n", 2), Ok(2));
    let change = Transaction::new().when(Condition::exists("n")).when(Condition::version("n", 1));
    let change = change.then(Action::add("n", 1)).then(Action::put("large", vec![0; 2000]));
    assert!(client.transact(change.clone()).unwrap().is_committed());
    assert_eq!(client.transact(change).unwrap().unmet.unwrap().condition, 1);
    assert_eq!(client.get_at("n", Revision(1)).unwrap().unwrap().value, "2");
    let (revision, page) = client.scan_page(Scan::count(KeyRange::default()), None).unwrap();
    assert_eq!((revision, page.count), (Revision(2), 2));
    client.delete("large").unwrap();
    eventually("the history is trimmed to its budget", || {
        client.get_at("n", Revision(1)).is_err_and(|error| error.code == ErrorCode::RevisionCompacted)
    });
}
