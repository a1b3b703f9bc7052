//! Nodes restart with their data at another address.

use std::time::Instant;

use crate::common::{PATIENCE, Processes, free_ports, id};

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
    cluster.client_of(&[1], PATIENCE).put("after", "1").expect("the moved node leads");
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
    let (address, mut client) = (cluster.address(3), cluster.client_of(&[1, 2], PATIENCE));
    let deadline = Instant::now() + PATIENCE;
    loop {
        let members = client.members().expect("the cluster works").members;
        if members.iter().any(|member| member.id == id(3) && *member.address == *address) {
            break;
        }
        assert!(Instant::now() < deadline, "the log has no new address: {members:?}");
    }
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
