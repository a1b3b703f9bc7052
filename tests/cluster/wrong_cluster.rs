//! Clusters of one node that exist by mistake, and those that don't.

use std::fs;

use raftkv::api::ErrorCode;
use raftkv::client::{Client, ClientSettings};

use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::{Processes, WAIT_MAX, eventually, require};

const WRONG: &str = "is the wrong cluster, and serves no data";

/// Node 1 forms a cluster alone, and nodes 2 and 3 join it. The cluster has the key `k`.
fn grown_from_one(site: Site) -> Site {
    let mut site = site.start(&[]);
    for _ in 0..2 {
        let node = site.cluster.add_joining(1);
        if site.cluster.certificates.is_some() {
            site.cluster.add_options(node, &["--certs", site.path(&format!("certs/node{node}")).to_str().unwrap()]);
        }
        site.cluster.spawn(node);
    }
    (1..=3).for_each(|node| site.cluster.await_log(node, "of nodes 1, 2, 3\n", 1));
    site.cluster.client().put("k", "v").unwrap();
    site
}

fn lose_volume(cluster: &mut Processes, node: usize) {
    cluster.kill(node);
    fs::remove_dir_all(cluster.data_dir(node)).unwrap();
}

#[track_caller]
fn assert_serves_nothing(cluster: &Processes, node: usize) {
    for request in ["GET k", "PUT n 1", "LIST"] {
        let answer = netcat(cluster, node).say(request).line();
        assert!(answer.contains("no_leader") && answer.contains(WRONG), "{request}: {answer}");
    }
}

/// Waits until node 2 has dialed node 1, and node 1 has refused it. Node 1 must still serve afterwards.
#[track_caller]
fn assert_undisturbed(cluster: &Processes, refusals_before: usize) {
    cluster.await_log(1, "node 1 has no peer 2", refusals_before + 1);
    cluster.client_of(&[1], WAIT_MAX).put("n", "1").unwrap();
    assert!(!cluster.log(1).contains(WRONG), "{}", cluster.log(1));
}

/// Waits until nodes 2 and 3 have a leader, and node 1 has refused it.
fn await_old_leader(cluster: &Processes) {
    eventually("the old cluster has a leader", || {
        let status = cluster.client().status(&cluster.address(2));
        status.is_ok_and(|status| {
            status.leader.is_some() && status.peers[0].down_because.contains("a cluster of its own")
        })
    });
}

#[test]
fn a_first_node_that_has_lost_its_volume_serves_nothing_and_can_join_again() {
    require!("curl");
    let mut site = grown_from_one(Site::prepare(1));
    lose_volume(&mut site.cluster, 1);
    site.cluster.spawn(1);
    site.cluster.await_log(1, "and --auto-rejoin", 1);
    assert_serves_nothing(&site.cluster, 1);
    site.expect("curl -w '%{http_code}' http://$HTTP/ready", 0, "503");
    site.expect("raftkv status --server $NODE || true", 0, WRONG);
    assert_eq!(site.succeed("raftkv get k --timeout-ms 60000"), "v\n", "a client goes on to the other nodes");

    site.succeed("raftkv member remove 1 --timeout-ms 60000");
    site.cluster.kill(1);
    site.cluster.join_again(1, 2);
    site.cluster.spawn(1);
    site.cluster.await_log(1, "has taken this node in", 1);
    site.cluster.converge();
    assert_eq!(netcat(&site.cluster, 1).say("GET k").line(), "v");
}

#[test]
fn a_node_that_has_served_alone_stops_when_its_peers_return_and_after_each_restart() {
    let mut site = grown_from_one(Site::prepare(1));
    (2..=3).for_each(|node| site.cluster.kill(node));
    lose_volume(&mut site.cluster, 1);
    site.cluster.spawn(1);
    site.cluster.client_of(&[1], WAIT_MAX).put("n", "written in the wrong cluster").unwrap();
    site.cluster.spawn(2);
    site.cluster.await_log(1, WRONG, 1);
    assert_serves_nothing(&site.cluster, 1);
    site.cluster.kill(1);
    let before = site.cluster.log(1).matches(WRONG).count();
    site.cluster.spawn(1);
    site.cluster.await_log(1, WRONG, before + 1);
    site.cluster.kill(2);
    assert_serves_nothing(&site.cluster, 1);
}

#[test]
fn the_certificate_of_a_node_stops_the_wrong_cluster() {
    let mut site = grown_from_one(Site::prepare(1).secured());
    lose_volume(&mut site.cluster, 1);
    site.cluster.spawn(1);
    site.cluster.await_log(1, WRONG, 1);
}

#[test]
fn a_plain_hello_stops_no_node_with_tls() {
    let mut site = grown_from_one(Site::prepare(1));
    site.succeed("raftkv certs new-cluster certs --nodes 1=one.test");
    lose_volume(&mut site.cluster, 1);
    let refusals = site.cluster.log(1).matches("node 1 has no peer 2").count();
    site.cluster.add_options(1, &["--certs", site.path("certs/node1").to_str().unwrap(), "--tls-mode", "optional"]);
    site.cluster.spawn(1);
    assert_undisturbed(&site.cluster, refusals);
}

#[test]
fn one_backup_on_three_nodes_that_name_each_other_stops_all_three() {
    let mut site = Site::prepare(3).start(&[]);
    site.succeed("raftkv put k v; raftkv backup ./saved");
    for node in 1..=3 {
        lose_volume(&mut site.cluster, node);
        site.succeed(&format!("raftkv restore saved --id {node} --data-dir node{node}"));
    }
    (1..=3).for_each(|node| site.cluster.spawn(node));
    for node in 1..=3 {
        site.cluster.await_log(node, "restart this node without --peer", 1);
        assert_serves_nothing(&site.cluster, node);
    }
}

#[test]
fn old_nodes_stop_no_restored_or_recovered_cluster() {
    let restore = "rm -r node1; raftkv restore saved --data-dir node1 --address $NODE";
    for renew in [restore, "raftkv recover --new-cluster --yes --data-dir node1"] {
        let mut site = grown_from_one(Site::prepare(1));
        site.succeed("raftkv backup ./saved");
        (1..=3).for_each(|node| site.cluster.kill(node));
        site.succeed(renew);
        let refusals = site.cluster.log(1).matches("node 1 has no peer 2").count();
        site.cluster.spawn(1);
        site.cluster.spawn(2);
        assert_undisturbed(&site.cluster, refusals);
        for order in [[1, 2], [2, 1]] {
            let found = site.cluster.client_of(&order, WAIT_MAX).get("n").expect("one old node has no leader");
            assert!(found.is_some());
        }
        site.cluster.spawn(3);
        await_old_leader(&site.cluster);
        assert_undisturbed(&site.cluster, refusals);
    }
}

#[test]
fn a_recovered_node_with_its_old_peers_outlasts_their_return_and_clients_refuse_to_choose() {
    let mut site = Site::prepare(3).start(&[]);
    site.succeed("raftkv put k old");
    site.cluster.converge();
    (1..=3).for_each(|node| site.cluster.kill(node));
    site.succeed("raftkv recover --new-cluster --yes --data-dir node1");
    site.cluster.spawn(1);
    site.cluster.client_of(&[1], WAIT_MAX).put("k", "new").unwrap();
    (2..=3).for_each(|node| site.cluster.spawn(node));
    await_old_leader(&site.cluster);
    for order in [[1, 2], [2, 1]] {
        let error = site.cluster.client_of(&order, WAIT_MAX).get("k").unwrap_err();
        assert!(error.message().contains("two clusters"), "{error}");
    }
    assert_undisturbed(&site.cluster, 0);
}

#[test]
fn an_empty_node_at_the_address_of_a_removed_member_does_not_stop_the_last_one() {
    let mut site = Site::prepare(2).start(&[]);
    site.cluster.await_log(1, "feature level", 1);
    site.transfer_to(1);
    site.succeed("raftkv put k v; raftkv member remove 2 --force");
    site.cluster.kill(1);
    lose_volume(&mut site.cluster, 2);
    site.cluster.without_peers = Some(2);
    site.cluster.spawn(2);
    site.cluster.client_of(&[2], WAIT_MAX).get("k").expect("it is a cluster of its own");
    site.cluster.spawn(1);
    assert!(site.cluster.client_of(&[1], WAIT_MAX).get("k").unwrap().is_some());
}

#[test]
fn a_node_that_has_formed_alone_stops_if_its_join_names_another_cluster() {
    let (mut alone, other) = (Processes::start(1), Processes::start(1));
    alone.client().put("n", "1").unwrap();
    alone.kill(1);
    alone.add_options(1, &["--join", &other.address(1)]);
    alone.spawn(1);
    alone.await_log(1, WRONG, 1);
    assert_serves_nothing(&alone, 1);
}

#[test]
fn a_client_refuses_a_wrong_cluster_that_has_grown_beside_a_survivor() {
    let mut site = grown_from_one(Site::prepare(1));
    site.cluster.kill(3);
    (1..=2).for_each(|node| lose_volume(&mut site.cluster, node));
    (1..=2).for_each(|node| site.cluster.spawn(node));
    site.cluster.await_log(2, "has taken this node in", 2);
    site.cluster.spawn(3);
    eventually("node 3 answers", || site.cluster.client().status(&site.cluster.address(3)).is_ok());
    let error = site.cluster.client().get("k").unwrap_err();
    assert!(error.message().contains("two clusters"), "{error}");
}

#[test]
fn a_restored_node_whose_options_name_the_running_old_cluster_stops() {
    let mut site = Site::prepare(3).start(&[]);
    site.succeed("raftkv put k v; raftkv backup ./saved");
    lose_volume(&mut site.cluster, 1);
    site.succeed("raftkv restore saved --data-dir node1 --address $NODE");
    site.cluster.spawn(1);
    site.cluster.await_log(1, WRONG, 1);
    assert_serves_nothing(&site.cluster, 1);
}

#[test]
fn a_non_member_that_dials_a_cluster_with_data_does_not_stop_it() {
    let healthy = Processes::start(1);
    healthy.client().put("k", "v").unwrap();
    let mut non_members = Processes::start(2);
    non_members.converge();
    (1..=2).for_each(|node| non_members.kill(node));
    non_members.ports[0] = healthy.ports[0];
    non_members.spawn(2);
    assert_undisturbed(&healthy, 0);
}

#[test]
fn a_client_refuses_addresses_that_lead_to_two_clusters() {
    let (one, other) = (Processes::start(1), Processes::start(3));
    for cluster in [&one, &other] {
        cluster.client().put("k", "v").unwrap();
    }
    let leader = other.client().cluster_status().leader().unwrap().address.clone();
    for addresses in [vec![one.address(1), leader.clone()], vec![leader.clone(), one.address(1)]] {
        let mut client = Client::new(addresses, ClientSettings { timeout: WAIT_MAX, ..ClientSettings::default() });
        let error = client.put("k", "guessed").unwrap_err();
        let names_both = error.message().contains(&leader) && error.message().contains(&one.address(1));
        assert!(error.is(ErrorCode::BadArguments) && names_both, "{error}");
    }
    for cluster in [&one, &other] {
        assert_eq!(netcat(cluster, 1).say("GET k").line(), "v");
    }
}
