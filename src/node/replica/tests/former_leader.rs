//! Writes that a follower has forwarded to a leader that leads no more, or whose replies are lost.

use std::time::Duration;

use raftkv_api::{ErrorCode, IfNotLeading, Outcome, Reply, Request};
use raftkv_base::{LogIndex, Moment, Revision};
use raftkv_interthread::events::{FromNet, Origin, ToNet};
use raftkv_raft::{Body, Check};

use super::forwarded;
use crate::Effects;
use crate::forwarding::FORMER_LEADER_WAIT;
use crate::limits::LEADER_AWAITED_MAX;
use crate::testing::{CLIENT, Rig, get, node, put};

fn hear_leader_3(rig: &mut Rig) -> Effects {
    rig.receive(3, 3, Body::Heartbeat { commit: LogIndex::ZERO, round: 0, check: Check::default(), promise_ms: 0 })
}

/// The error codes of the replies to clients. `None` stands for a success.
fn replies(effects: &Effects) -> Vec<Option<ErrorCode>> {
    let code = |event: &ToNet| match event {
        ToNet::Reply { reply, .. } => Some(reply.result.as_ref().err().map(|error| error.code)),
        _ => None,
    };
    effects.net.iter().filter_map(code).collect()
}

/// The requests that go to another node.
fn forwards(effects: &Effects) -> Vec<Request> {
    let request = |event: &ToNet| if let ToNet::Forward { request, .. } = event { Some(request.clone()) } else { None };
    effects.net.iter().filter_map(request).collect()
}

fn delete() -> Request {
    Request::Write(raftkv_api::Operation::Delete { key: "k".into() })
}

fn refuse(rig: &mut Rig, id: u64) -> Effects {
    let reply = Reply::refused(ErrorCode::NoLeader, "nothing was done".to_string(), None);
    rig.on_net(FromNet::ForwardReply { from: node(2), id, reply })
}

fn serve(rig: &mut Rig, id: u64) -> Effects {
    let reply = Reply { result: Ok(Outcome::Put { revision: Revision(1) }), leader: None };
    rig.on_net(FromNet::ForwardReply { from: node(2), id, reply })
}

/// A follower that has forwarded a write to node 2, and has heard nothing of it for `silence`.
fn with_forwarded_write(silence: Duration) -> (Rig, u64) {
    let mut rig = Rig::start(0);
    rig.follow();
    let id = forwarded(&rig.ask(put()));
    rig.now = rig.now + silence;
    (rig, id)
}

#[test]
fn a_write_with_a_frozen_leader_is_answered_when_the_next_leader_is_known_and_is_not_sent_again() {
    let (mut rig, _) = with_forwarded_write(Duration::from_millis(200));
    let effects = hear_leader_3(&mut rig);
    assert_eq!(replies(&effects), [Some(ErrorCode::OutcomeUnknown)]);
    assert!(!effects.net.iter().any(|event| matches!(event, ToNet::Forward { .. })), "{effects:?}");
    forwarded(&rig.ask(put()));
}

#[test]
fn a_leader_that_hands_over_still_answers_its_writes() {
    let (mut rig, id) = with_forwarded_write(Duration::from_millis(20));
    assert_eq!(replies(&hear_leader_3(&mut rig)), []);
    assert_eq!(replies(&serve(&mut rig, id)), [None]);
}

#[test]
fn a_write_with_a_leader_that_freezes_after_its_hand_over_waits_only_for_a_second() {
    let (mut rig, _) = with_forwarded_write(Duration::from_millis(20));
    hear_leader_3(&mut rig);
    rig.now = rig.now + LEADER_AWAITED_MAX;
    assert_eq!(replies(&rig.tick()), [Some(ErrorCode::OutcomeUnknown)]);
}

#[test]
fn a_write_is_answered_at_once_when_the_leader_has_replaced_the_link_for_its_replies() {
    let (mut rig, _) = with_forwarded_write(Duration::from_millis(20));
    assert_eq!(replies(&rig.on_net(FromNet::InboundUp { peer: node(3) })), []);
    assert_eq!(replies(&rig.on_net(FromNet::InboundUp { peer: node(2) })), [Some(ErrorCode::OutcomeUnknown)]);
}

/// A follower that has forwarded a write and a later request of the same connection to node 2. Returns the ids of both.
fn with_later_request(request: Request) -> (Rig, [u64; 2]) {
    let (mut rig, first) = with_forwarded_write(Duration::ZERO);
    let origin = Origin { is_interleaved: !request.is_write(), ..Origin::single(CLIENT, 100) };
    let if_not_leading = IfNotLeading::Forward;
    let later =
        forwarded(&rig.on_net(FromNet::Request { origin, request, if_not_leading, delivered_at: Moment::ZERO }));
    (rig, [first, later])
}

#[test]
fn a_refused_write_is_not_repeated_behind_a_later_request() {
    for request in [delete(), get()] {
        let (mut rig, [first, later]) = with_later_request(request);
        assert_eq!(replies(&refuse(&mut rig, first)), []);
        assert_eq!(forwards(&hear_leader_3(&mut rig)), [], "node 2 may still serve the later request");
        let effects = serve(&mut rig, later);
        assert_eq!((replies(&effects), forwards(&effects)), (vec![Some(ErrorCode::NoLeader), None], vec![]));
    }
}

#[test]
fn a_write_is_not_repeated_if_its_refusal_comes_after_the_reply_to_a_later_request() {
    for request in [delete(), get()] {
        let (mut rig, [first, later]) = with_later_request(request);
        assert_eq!(replies(&serve(&mut rig, later)), [None]);
        assert_eq!(replies(&refuse(&mut rig, first)), [Some(ErrorCode::NoLeader)]);
        assert_eq!(forwards(&hear_leader_3(&mut rig)), []);
    }
}

#[test]
fn a_refused_write_is_not_repeated_behind_a_write_with_an_unknown_outcome() {
    let (mut rig, [first, _]) = with_later_request(delete());
    refuse(&mut rig, first);
    let effects = rig.on_net(FromNet::InboundUp { peer: node(2) });
    assert_eq!(replies(&effects), [Some(ErrorCode::NoLeader), Some(ErrorCode::OutcomeUnknown)]);
    assert_eq!(forwards(&hear_leader_3(&mut rig)), []);
}

#[test]
fn a_refused_write_is_repeated_if_the_later_one_has_found_the_leader_busy() {
    let (mut rig, [first, later]) = with_later_request(delete());
    let reply = crate::reply::busy("too many requests wait for the next leader", None);
    rig.on_net(FromNet::ForwardReply { from: node(2), id: later, reply });
    refuse(&mut rig, first);
    assert_eq!(forwards(&hear_leader_3(&mut rig)), [put()]);
}

#[test]
fn refused_writes_are_repeated_in_their_order_whichever_refusal_comes_first() {
    for [one, other] in [[0, 1], [1, 0]] {
        let (mut rig, ids) = with_later_request(delete());
        hear_leader_3(&mut rig);
        let effects = refuse(&mut rig, ids[one]);
        assert_eq!((replies(&effects), forwards(&effects)), (vec![], vec![]));
        assert_eq!(forwards(&refuse(&mut rig, ids[other])), [put(), delete()]);
    }
}

#[test]
fn a_write_waits_while_the_former_leader_may_give_back_an_earlier_one() {
    let (mut rig, id) = with_forwarded_write(Duration::ZERO);
    hear_leader_3(&mut rig);
    assert_eq!(forwards(&rig.ask(delete())), []);
    assert_eq!(forwards(&refuse(&mut rig, id)), [put(), delete()]);
}

#[test]
fn a_write_goes_on_once_the_former_leader_has_served_the_earlier_one() {
    let (mut rig, id) = with_forwarded_write(Duration::ZERO);
    hear_leader_3(&mut rig);
    rig.ask(delete());
    assert_eq!(forwards(&serve(&mut rig, id)), [delete()]);
}

#[test]
fn after_the_wait_for_a_frozen_leader_a_later_write_goes_on_and_the_earlier_one_is_not_repeated() {
    let (mut rig, id) = with_forwarded_write(Duration::ZERO);
    hear_leader_3(&mut rig);
    rig.ask(delete());
    rig.now = rig.now + FORMER_LEADER_WAIT;
    hear_leader_3(&mut rig);
    assert_eq!(forwards(&rig.tick()), [delete()]);
    assert_eq!(replies(&refuse(&mut rig, id)), [Some(ErrorCode::NoLeader)]);
}
