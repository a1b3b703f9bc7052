//! A cluster in which some nodes have no space for another client.

use std::io::{Read, Write};
use std::net::TcpStream;

use rustix::process::Signal;

use crate::client::{raftkv, succeed};
use crate::common::{Processes, eventually};

/// Takes both connections that `node` allows.
fn fill(cluster: &Processes, node: usize) -> [TcpStream; 2] {
    [(); 2].map(|()| take_connection(cluster, node))
}

/// Tries again while earlier clients still hold their connections.
fn take_connection(cluster: &Processes, node: usize) -> TcpStream {
    eventually(&format!("node {node} has room"), || {
        let mut stream = TcpStream::connect(cluster.address(node)).expect("the node listens");
        stream.write_all(b"PING\n").expect("it is written");
        let mut answer = [0; 5];
        (stream.read_exact(&mut answer).is_ok() && answer == *b"PONG\n").then_some(stream)
    })
}

/// Three nodes with space for two connections each. Also returns their numbers, the leader's first.
fn narrow_cluster() -> (Processes, [usize; 3]) {
    let mut cluster = Processes::start_with(3, &["--connections-max", "2"]);
    let leader = cluster.leader();
    let mut nodes = [1, 2, 3];
    nodes.sort_by_key(|node| *node != leader);
    (cluster, nodes)
}

#[test]
fn a_write_succeeds_while_one_node_has_space() {
    let (cluster, nodes) = narrow_cluster();
    let servers = nodes.map(|node| cluster.address(node));
    let _full = [fill(&cluster, nodes[0]), fill(&cluster, nodes[1])];
    for value in ["1", "2"] {
        succeed(&servers, &["put", "x", value]);
        assert_eq!(succeed(&servers, &["get", "x"]).0, format!("{value}\n"));
    }
    let _all_full = fill(&cluster, nodes[2]);
    let output = raftkv(&servers, &["put", "x", "3", "--timeout-ms", "500"]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && said.contains("busy"), "{:?}: {said}", output.status);
}

#[test]
fn a_leader_without_space_for_this_client_leads_all_the_same() {
    let (cluster, nodes) = narrow_cluster();
    let (leader, servers) = (nodes[0], nodes.map(|node| cluster.address(node)));
    let _full = fill(&cluster, leader);
    let (_, said) = succeed(&servers, &["status"]);
    assert!(said.contains(&format!("node {leader} leads, but can't be reached from here")), "{said}");
    succeed(&servers, &["status", "--wait"]);
    let (cluster_status, _) = succeed(&servers, &["status", "--json"]);
    let cluster_status: serde_json::Value = serde_json::from_str(&cluster_status).expect("it is JSON");
    assert_eq!(
        (&cluster_status["leader"]["id"], &cluster_status["leader"]["address"]),
        (&leader.into(), &servers[0].as_str().into())
    );
}

/// Followers name their leader until their election timeout, which is long here.
#[test]
fn a_leader_that_is_gone_is_no_leader_though_others_still_name_it() {
    let slow = ["--election-timeout-min-ms", "3000", "--election-timeout-max-ms", "6000"];
    let mut cluster = Processes::start_with(3, &slow);
    let leader = cluster.leader();
    let others: Vec<usize> = (1..=3).filter(|node| *node != leader).collect();
    cluster.kill(others[0]);
    cluster.signal(leader, Signal::STOP);
    let output = raftkv(&cluster.addresses(), &["status", "--timeout-ms", "300"]);
    cluster.signal(leader, Signal::CONT);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && said.contains("no leader"), "{:?}: {said}", output.status);
}
