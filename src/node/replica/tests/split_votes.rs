//! An election whose round trips take longer than the election timeouts.

use std::time::Duration;

use raftkv_base::{LogIndex, Role, Term};
use raftkv_interthread::events::FromNet;
use raftkv_raft::{Body, Message};

use crate::testing::{Rig, instance, node, noop};

fn receive(rig: &mut Rig, from: u32, body: Body) {
    let message = Message { from: node(from), to: rig.replica.id(), instance: instance(from), term: Term(1), body };
    rig.on_net(FromNet::Raft { message });
}

fn pre_vote(last: u64) -> Body {
    Body::PreVote { proposed: Term(2), last_index: LogIndex(last), last_term: Term(1) }
}

/// Node 5 leads, and then its connection breaks.
fn lose_leader(rig: &mut Rig) {
    let (prev_index, prev_term, entries) = (LogIndex(1), Term(1), vec![noop(2, 1)]);
    receive(rig, 5, Body::Append { prev_index, prev_term, entries, commit: LogIndex(1), round: 0 });
    rig.on_net(FromNet::InboundDown { peer: node(5) });
}

/// Node 3, which has deferred its campaign to node 1.
fn deferring_node() -> Rig {
    let mut rig = Rig::start_as(3, 0);
    lose_leader(&mut rig);
    rig.now = rig.now + Duration::from_secs(3);
    rig.tick();
    assert_eq!(rig.replica.role(), Role::PreCandidate);
    receive(&mut rig, 1, pre_vote(2));
    rig
}

#[test]
fn the_pre_vote_of_a_lagging_node_ends_no_deferral() {
    let mut rig = deferring_node();
    receive(&mut rig, 2, pre_vote(1));
    rig.now = rig.now + Duration::from_millis(100);
    rig.tick();
    assert_eq!(rig.replica.role(), Role::Follower);
}

#[test]
fn a_deferral_ends_when_the_leader_is_heard_again() {
    let mut rig = deferring_node();
    lose_leader(&mut rig);
    receive(&mut rig, 2, pre_vote(1));
    rig.tick();
    assert_eq!(rig.replica.role(), Role::PreCandidate);
}
