//! Processes that are stopped for a while, and processes that are killed.

use raftkv::base::Role;
use rustix::process::Signal;

use crate::common::{Processes, WAIT_MAX, eventually};
use crate::load::{Load, Progress, report_rounds, under_load};

fn followers_of(leader: usize) -> [usize; 2] {
    [leader % 3 + 1, (leader + 1) % 3 + 1]
}

/// Waits until one of `nodes` reports that it leads.
fn await_leader_among(cluster: &Processes, nodes: &[usize]) {
    let leads = |node: &usize| {
        let status = cluster.client_of(&[*node], WAIT_MAX).status(&cluster.address(*node));
        status.is_ok_and(|status| status.role == Role::Leader)
    };
    eventually(&format!("one of {nodes:?} leads"), || nodes.iter().any(leads));
}

/// Waits until `node` no longer leads. Without the other nodes, this takes an election timeout.
fn await_resignation(cluster: &Processes, node: usize) {
    let client = cluster.client_of(&[node], WAIT_MAX);
    let leads = || client.status(&cluster.address(node)).is_ok_and(|status| status.role == Role::Leader);
    eventually(&format!("node {node} steps down without followers"), || !leads());
}

/// Stops and continues nodes in three ways. Returns the number of stops.
fn stops(cluster: &mut Processes, progress: &Progress) -> u64 {
    progress.await_acknowledged(100);
    let leader = cluster.leader();
    cluster.signal(leader, Signal::STOP);
    await_leader_among(cluster, &followers_of(leader));
    progress.await_acknowledged(100);
    cluster.signal(leader, Signal::CONT);
    progress.await_acknowledged(100);

    // Both followers are stopped for longer than an election timeout. Without a majority, the leader gives up after
    // this time.
    let leader = cluster.leader();
    let followers = followers_of(leader);
    followers.iter().for_each(|node| cluster.signal(*node, Signal::STOP));
    await_resignation(cluster, leader);
    followers.iter().for_each(|node| cluster.signal(*node, Signal::CONT));
    cluster.leader();
    progress.await_acknowledged(100);

    // A stopped follower misses some writes. Then the leader is stopped, so the next election needs this follower's
    // vote.
    let leader = cluster.leader();
    let [sleeper, other] = followers_of(leader);
    cluster.signal(sleeper, Signal::STOP);
    progress.await_acknowledged(100);
    cluster.signal(leader, Signal::STOP);
    cluster.signal(sleeper, Signal::CONT);
    await_leader_among(cluster, &[sleeper, other]);
    progress.await_acknowledged(100);
    cluster.signal(leader, Signal::CONT);
    progress.await_acknowledged(100);
    5
}

#[test]
fn nodes_that_are_stopped_for_longer_than_an_election_timeout_do_no_harm() {
    let _alone = crate::alone();
    report_rounds("stop and continue", "stops", || under_load(Load::default(), Processes::start(3), stops));
}

/// Kills all nodes in each of the six orders. Returns the number of kills.
fn kills(cluster: &mut Processes, progress: &Progress) -> u64 {
    let orders = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];
    for [first, second, third] in orders {
        progress.await_acknowledged(100);
        cluster.kill(first);
        progress.await_acknowledged(100);
        cluster.kill(second);
        cluster.kill(third);
        // The node with the oldest log starts first.
        cluster.spawn(first);
        cluster.spawn(second);
        progress.await_acknowledged(100);
        cluster.spawn(third);
        cluster.leader();
    }
    18
}

#[test]
fn all_nodes_are_killed_in_every_order_and_nothing_is_lost() {
    let _alone = crate::alone();
    report_rounds("kill -9", "kills", || under_load(Load::default(), Processes::start(3), kills));
}
