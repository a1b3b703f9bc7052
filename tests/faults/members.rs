//! Clients write while the members of the cluster change.

use raftkv::api::{MemberChange, MemberRole};
use raftkv::client::{Client, Error};

use crate::common::{Processes, WAIT_MAX, eventually, id};
use crate::load::{Load, Progress, report_rounds, under_load};

fn role(client: &mut Client, node: usize) -> Option<MemberRole> {
    let members = client.members().expect("the others answer").members;
    members.into_iter().find(|member| member.id == id(node as u32)).map(|member| member.role)
}

/// Removes the node from the cluster. It may be the leader.
fn remove(client: &mut Client, node: usize) {
    let change = MemberChange::Remove { id: id(node as u32) };
    match client.change_members(change.clone(), false) {
        Ok(_) => {}
        // The leader that removes itself may be gone before its answer.
        Err(Error::OutcomeUnknown { .. }) if role(client, node).is_none() => {}
        Err(error) => panic!("node {node} is not removed: {error}"),
    }
}

/// Replaces each node twice by one with an empty directory. Returns the number of replacements.
fn replace_all(cluster: &mut Processes, progress: &Progress) -> u64 {
    for round in 0..2 {
        for node in 1..=3 {
            let others = [node % 3 + 1, (node + 1) % 3 + 1];
            let mut client = cluster.client_of(&others, WAIT_MAX);
            if round == 0 {
                remove(&mut client, node);
                cluster.kill(node);
            } else {
                cluster.kill(node); // its machine is lost
                remove(&mut client, node);
            }
            progress.await_acknowledged(100);
            cluster.join_again(node, others[0]);
            cluster.spawn(node);
            eventually(&format!("node {node} gets a vote"), || role(&mut client, node) == Some(MemberRole::Voter));
            progress.await_acknowledged(100);
        }
    }
    6
}

#[test]
fn every_node_is_replaced_twice_under_load() {
    let _alone = crate::alone();
    report_rounds("members", "nodes replaced", || under_load(Load::default(), Processes::start(3), replace_all));
}
