//! Nodes restart with their data at another address.

use crate::common::commands::{run, text};
use crate::common::{Processes, WAIT_MAX, eventually, free_ports, id};

#[test]
fn a_node_moves_to_another_port_after_its_peers_know_the_new_address() {
    let mut cluster = Processes::start(3);
    cluster.client().put("before", "1").expect("the cluster works");
    let (old_port, new_port) = (cluster.ports[2], free_ports(1)[0]);
    for peer in [1, 2] {
        assert_eq!(cluster.stop(peer), Some(0));
        cluster.ports[2] = new_port;
        cluster.spawn(peer);
        cluster.ports[2] = old_port;
        cluster.converge(); // the peers still find the node at its old address
    }
    assert_eq!(cluster.stop(3), Some(0));
    cluster.ports[2] = new_port;
    cluster.spawn(3);
    cluster.converge();
    let address = cluster.address(3);
    for peer in [1, 2] {
        cluster.await_log(peer, &format!("node 3 has moved from 127.0.0.1:{old_port} to {address}\n"), 1);
        let status = cluster.client().status(&cluster.address(peer)).expect("it runs");
        let shown = status.peers.iter().find(|peer| peer.id == id(3)).expect("it is a member");
        assert_eq!((&*shown.address, &*shown.down_because), (&*address, ""));
    }

    // A client that asks another node is sent to the new address.
    cluster.make_leader(3);
    cluster.client_of(&[1], WAIT_MAX).put("after", "1").expect("the moved node leads");
    let status = cluster.client().status(&cluster.address(1)).expect("it runs");
    assert_eq!(status.leader.map(|leader| leader.address.to_string()), Some(address));
}

#[test]
fn a_node_tells_the_others_where_it_has_moved_and_the_log_gets_its_address() {
    let mut cluster = Processes::start(3);
    assert_eq!(cluster.stop(3), Some(0));
    cluster.ports[2] = free_ports(1)[0];
    cluster.spawn(3);
    cluster.converge();
    await_addresses(&cluster);
}

/// Waits until the log lists each node at its current address.
fn await_addresses(cluster: &Processes) {
    eventually("the log has the new addresses", || {
        let members = cluster.client().members().expect("the cluster works").members;
        members.iter().map(|member| member.address.to_string()).eq(cluster.addresses())
    });
}

#[test]
fn two_nodes_that_move_at_once_find_each_other_through_the_third() {
    let mut cluster = Processes::start(3);
    cluster.converge();
    let old = cluster.ports.clone();
    (1..=2).for_each(|node| cluster.kill(node));
    let new = free_ports(2);
    for node in 1..=2 {
        // The options of each node have the old address of the other one.
        cluster.ports.clone_from(&old);
        cluster.ports[node - 1] = new[node - 1];
        cluster.spawn(node);
    }
    cluster.ports[..2].copy_from_slice(&new);
    // Under node 3 as the leader, the log would tell both nodes where the other one is.
    eventually("node 1 leads", || cluster.client().transfer(Some(id(1))).is_ok());
    cluster.await_log(1, "node 2 has moved", 1);
    cluster.await_log(2, "node 1 has moved", 1);
    cluster.kill(3);
    cluster.client().put("after", "1").expect("the moved nodes are a majority");
}

#[test]
fn nodes_that_swap_their_addresses_are_listed_at_the_new_ones() {
    let mut cluster = Processes::start(3);
    cluster.converge();
    (2..=3).for_each(|node| cluster.kill(node));
    cluster.ports.swap(1, 2);
    cluster.start_all();
    await_addresses(&cluster);
    // Node 2 returns to its first address. Without the entry about its move, it would count as an old copy.
    cluster.converge();
    (1..=3).for_each(|node| assert_eq!(cluster.stop(node), Some(0)));
    cluster.ports.rotate_left(1);
    cluster.start_all();
    await_addresses(&cluster);
}

#[test]
fn a_dead_node_is_replaced_at_its_own_address() {
    let mut cluster = Processes::start(3);
    cluster.converge();
    let new = format!("4={}", cluster.address(2));
    let replace = |cluster: &Processes| run(cluster, &["member", "replace", "2", &new, "--no-wait"], "");
    assert!(text(&replace(&cluster).stderr).contains("stop node 2 first"));
    cluster.kill(2);
    eventually("the leader misses node 2", || replace(&cluster).status.success());
    let node = cluster.add_joining(1);
    cluster.ports[node - 1] = cluster.ports[1];
    cluster.spawn(node);
    cluster.await_log(node, "of nodes 1, 3, 4\n", 1);
    assert!(!cluster.log(node).contains("the cluster knows node 4 by"), "{}", cluster.log(node));
}

#[test]
fn a_whole_cluster_that_moves_finds_itself_by_its_options() {
    let mut cluster = Processes::start(3);
    cluster.client().put("before", "1").expect("the cluster works");
    (1..=3).for_each(|node| assert_eq!(cluster.stop(node), Some(0)));
    cluster.ports = free_ports(3);
    cluster.start_all();
    cluster.converge();
    assert!(cluster.client().get("before").expect("the cluster works").is_some());
}

/// The node advertises an address at which nobody listens. It reaches its peers, but they don't reach it.
#[test]
fn a_node_that_nobody_can_reach_says_that_the_other_direction_is_missing() {
    let mut cluster = Processes::start(3);
    assert_eq!(cluster.stop(3), Some(0));
    cluster.ports[2] = free_ports(1)[0];
    cluster.add_options(3, &["--advertise", &format!("127.0.0.1:{}", free_ports(1)[0])]);
    cluster.spawn(3);
    cluster.await_log(3, "no leader for 5 s", 1);
    let log = cluster.log(3);
    let line = log.lines().find(|line| line.contains("no leader for 5 s")).expect("it was awaited");
    assert!(line.contains("it has no connection to this node") && !line.contains("all peers are connected"), "{line}");
}
