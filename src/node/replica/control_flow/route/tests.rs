//! Checks the tables of `decision`, for each state of a node.

use raftkv_api::{IfNotLeading, Instruction};
use raftkv_base::Term;
use raftkv_base::limits::PEER_PROTOCOL_LEVEL;
use raftkv_interthread::events::{FromNet, Origin, RedisMark};

use super::decision::{Arrival, Decision};
use super::*;
use crate::Recipient;
use crate::testing::{CLIENT, Rig, get, link_up_with, node, put};

fn leader() -> Rig {
    let mut rig = Rig::start(0);
    rig.lead();
    rig.on_net(link_up_with(2, PEER_PROTOCOL_LEVEL, 0));
    rig
}

fn follower() -> Rig {
    let mut rig = Rig::start(0);
    rig.follow();
    rig
}

/// A leader hands over first.
fn stopping(mut rig: Rig) -> Rig {
    rig.turn(|replica, effects| replica.stop(effects));
    rig
}

/// The decisions about a status, a request about the node, a put, a transfer, a get, a login and a backup.
/// A refusal shows its error code.
fn decisions(rig: &Rig, arrival: Arrival, recipient: Recipient) -> String {
    let login = Request::Login(Credentials::password("ada", "secret").into());
    let transfer = Request::Transfer { to: None };
    let requests = [Request::Status, Request::Storage, put(), transfer, get(), login, Request::WholeImage];
    let name_of = |request| match rig.replica.decide(arrival, recipient, &request) {
        Decision::Refuse(reply) => reply.result.unwrap_err().code.as_str().to_string(),
        other => format!("{other:?}").chars().take_while(char::is_ascii_alphabetic).collect(),
    };
    requests.map(name_of).join(" ")
}

fn for_client(rig: &Rig, arrival: Arrival, rule: IfNotLeading) -> String {
    decisions(rig, arrival, Recipient::Client(Origin::single(CLIENT, 99), rule))
}

#[test]
fn a_node_that_does_not_lead_forwards_unless_told_otherwise() {
    for (rule, expected) in [
        (IfNotLeading::Forward, "Serve Serve Forward Forward Forward ReadAsFollower ReadAsFollower"),
        (IfNotLeading::Read, "Serve Serve Forward Forward ReadAsFollower ReadAsFollower ReadAsFollower"),
        (IfNotLeading::Refuse, "Serve Serve not_leader not_leader not_leader ReadAsFollower ReadAsFollower"),
    ] {
        assert_eq!(for_client(&follower(), Arrival::Again, rule), expected);
        assert_eq!(for_client(&leader(), Arrival::Again, rule), ["Serve"; 7].join(" "));
    }
    let recipient = Recipient::Client(Origin::single(CLIENT, 1), IfNotLeading::Refuse);
    let Decision::Refuse(reply) = follower().replica.decide(Arrival::New, recipient, &put()) else {
        panic!("not refused")
    };
    assert_eq!(reply.leader.map(|leader| leader.id), Some(node(2)));
}

#[test]
fn a_request_that_needs_a_leader_waits_until_one_is_reachable() {
    let mut leaderless = Rig::start(0);
    leaderless.tick();
    let mut cut_off = follower();
    cut_off.on_net(FromNet::LinkDown { peer: node(2), why: "cut".into() });
    for (rig, expected) in [
        (leaderless, "Serve Serve Hold Hold Hold LogInUnconfirmed Hold"),
        (cut_off, "Serve Serve Hold Hold Hold LogInUnconfirmed ReadAsFollower"),
        (stopping(leader()), "Serve Serve Hold JoinTransfer Hold Hold Hold"),
    ] {
        assert_eq!(for_client(&rig, Arrival::Again, IfNotLeading::Forward), expected);
    }
}

#[test]
fn even_an_exception_waits_behind_a_held_request_of_its_connection() {
    for mut rig in [Rig::start(0), stopping(leader())] {
        rig.ask(put());
        let decide = |arrival| for_client(&rig, arrival, IfNotLeading::Forward);
        assert_eq!(decide(Arrival::Again), "Serve Serve Hold Hold Hold Hold Hold");
        assert_ne!(decide(Arrival::AgainInOrder), decide(Arrival::Again));
    }
}

#[test]
fn a_stopping_node_refuses_only_new_requests_and_still_shows_its_status() {
    let rig = stopping(follower());
    let rule = IfNotLeading::Forward;
    assert_eq!(for_client(&rig, Arrival::New, rule), format!("Serve{}", " shutting_down".repeat(6)));
    assert_eq!(for_client(&rig, Arrival::Again, rule), for_client(&follower(), Arrival::Again, rule));
}

#[test]
fn only_the_leader_of_its_term_serves_a_forwarded_request() {
    let peer = Recipient::Peer {
        from: node(3),
        id: 1,
        caller: Default::default(),
        proves_lead: false,
        is_interleaved: false,
        redis_mark: RedisMark::NONE,
    };
    let too_late = "Serve Serve no_leader no_leader no_leader bad_arguments bad_arguments";
    for (rig, term, expected) in [
        (leader(), 2, "Serve Serve Serve Serve Serve bad_arguments bad_arguments"),
        (leader(), 1, too_late),
        (follower(), 2, too_late),
        (stopping(leader()), 2, "Serve HoldForPeer HoldForPeer JoinTransfer HoldForPeer HoldForPeer HoldForPeer"),
        (stopping(leader()), 1, too_late),
        (stopping(follower()), 2, &format!("Serve{}", " shutting_down".repeat(6))),
    ] {
        assert_eq!(decisions(&rig, Arrival::FromPeer(Term(term)), peer), expected);
    }
}

#[test]
fn a_routine_takes_the_route_of_a_write_only_if_it_writes() {
    assert!(matches!(Route::from_request(&Instruction::Delete("k".into()).into()), Route::Write));
    assert!(matches!(Route::from_request(&Instruction::Survey("k".into()).into()), Route::Read(ReadRoute::Routine(_))));
}

#[test]
fn a_peer_may_ask_about_this_node_but_gets_no_image_and_no_report() {
    for request in [put(), get(), Request::Status, Request::Storage, Request::Slow(SlowCommand::List)] {
        assert!(Route::from_request(&request).is_open_to_peers(), "{request:?}");
    }
    for request in [Request::WholeImage, Request::ImageChunk { image: 1, chunk: 1 }, Request::Report] {
        assert!(!Route::from_request(&request).is_open_to_peers(), "{request:?}");
    }
}
