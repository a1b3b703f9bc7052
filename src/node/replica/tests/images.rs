//! When a client that asks for an image gets it, and what the image includes.

use std::time::Duration;

use raftkv_api::{ErrorCode, ImageChunk, Outcome, Reply, Request};
use raftkv_base::{LogIndex, Term};
use raftkv_interthread::events::{FromNet, RedisMark, ToNet};
use raftkv_raft::{Body, DiskEvent, MissingEntry};

use super::snapshot_requests::following;
use super::snapshots::without_state;
use super::{code, read_index_token, replies};
use crate::jobs::NodeRequest;
use crate::testing::{Rig, node, noop};
use crate::{Effects, MemoryUse};

fn ask(rig: &mut Rig) -> Effects {
    rig.ask(Request::Image { prefix: "".into() })
}

/// The number of the request for the background thread, and the last entry in the image.
fn begun(effects: &Effects) -> Option<(u64, LogIndex)> {
    match &effects.node_requests[..] {
        [] => None,
        [(number, NodeRequest::Image(start))] => Some((*number, start.state.last.index)),
        other => panic!("{other:?}"),
    }
}

fn refusal(effects: &Effects) -> (ErrorCode, String) {
    let [(_, Reply { result: Err(error), .. })] = &replies(effects)[..] else { panic!("{effects:?}") };
    (error.code, error.message.clone())
}

#[test]
fn an_image_of_a_follower_includes_all_writes_that_the_leader_has_acknowledged() {
    let mut rig = following();
    let asked = ask(&mut rig);
    let token = read_index_token(&asked).expect("it asks node 2");
    assert_eq!(begun(&asked), None);
    let told = rig.receive(2, 2, Body::ReadIndexReply { token, index: LogIndex(5) });
    assert_eq!(begun(&told), None, "entry 5 is not here yet");
    let applied = rig.append(2, 2, (4, 2), vec![noop(5, 2)], 5);
    let (number, last) = begun(&applied).expect("the state is new enough");
    assert_eq!(last, LogIndex(5));
    let result = || {
        Ok(Outcome::ImageChunk(Box::new({
            let mut chunk = ImageChunk::default();
            chunk.data = "chunk".into();
            chunk
        })))
    };
    let replied = rig.turn(|replica, effects| replica.on_background_reply(number, result(), effects));
    assert_eq!(
        replies(&replied).iter().map(|(sequence, reply)| (*sequence, code(reply))).collect::<Vec<_>>(),
        [(1, None)]
    );
    let again = rig.turn(|replica, effects| replica.on_background_reply(number, result(), effects));
    assert!(replies(&again).is_empty());
}

#[test]
fn a_node_without_a_right_state_gives_no_image_and_asks_no_other_node() {
    let mut damaged = following();
    damaged.on_disk(DiskEvent::StateDamaged { index: LogIndex(4) });
    let (code, why) = refusal(&ask(&mut damaged));
    assert!(code == ErrorCode::NoSnapshot && why.contains("is damaged"), "{why}");

    let mut empty = without_state();
    empty.follow();
    let (code, why) = refusal(&ask(&mut empty));
    assert!(code == ErrorCode::NoSnapshot && why.contains("no snapshot on the disk of node 1 is sound"), "{why}");
}

/// While a frozen copy exists, a node without memory makes the leader refuse all puts. Clients repeat their requests.
#[test]
fn a_node_that_is_short_of_memory_does_not_even_freeze_its_state() {
    for (memory, begins) in [(Some(MemoryUse { resident: 91, limit: 100 }), false), (None, true)] {
        let mut rig = following();
        rig.replica.on_memory(memory);
        let token = read_index_token(&ask(&mut rig)).expect("it asks node 2");
        let told = rig.receive(2, 2, Body::ReadIndexReply { token, index: LogIndex(4) });
        assert_eq!(begun(&told).is_some(), begins);
        assert!(begins || refusal(&told).0 == ErrorCode::Busy, "{told:?}");
    }
}

/// The state may turn out to be wrong while the request waits.
#[test]
fn no_image_is_made_of_a_state_that_has_become_wrong() {
    let mut rig = following();
    let token = read_index_token(&ask(&mut rig)).expect("it asks node 2");
    rig.receive(2, 2, Body::ReadIndexReply { token, index: LogIndex(5) });
    rig.on_disk(DiskEvent::StateDamaged { index: LogIndex(4) });
    let applied = rig.append(2, 2, (4, 2), vec![noop(5, 2)], 5);
    assert_eq!((begun(&applied), refusal(&applied).0), (None, ErrorCode::NoLeader));
}

#[test]
fn a_request_that_the_background_thread_does_not_answer_expires() {
    let mut rig = following();
    for request in [Request::ImageChunk { image: 7, chunk: 1 }, Request::Storage, Request::Report] {
        let asked = rig.ask(request);
        let [(number, _)] = asked.node_requests[..] else { panic!("{asked:?}") };
        assert!(replies(&asked).is_empty());
        rig.now = rig.now + Duration::from_secs(5);
        assert_eq!(refusal(&rig.tick()).0, ErrorCode::Timeout);
        let late = Ok(Outcome::Report(Box::default()));
        assert!(replies(&rig.turn(|replica, effects| replica.on_background_reply(number, late, effects))).is_empty());
    }
}

/// The reply would be about the wrong node. `Request::Storage` is no such request: a member asks it for its page.
#[test]
fn requests_about_a_node_itself_are_not_answered_for_another_node() {
    let mut rig = following();
    let requests = [Request::Image { prefix: "".into() }, Request::ImageChunk { image: 7, chunk: 1 }, Request::Report];
    for request in requests {
        let forwarded = rig.on_net(FromNet::Forwarded {
            caller: Default::default(),
            from: node(2),
            instance: crate::testing::instance(2),
            id: 7,
            term: Term(2),
            request,
            is_interleaved: false,
            redis_mark: RedisMark::NONE,
        });
        let [ToNet::ForwardReply { id: 7, reply, .. }] = &forwarded.net[..] else { panic!("{forwarded:?}") };
        assert_eq!(code(reply), Some(ErrorCode::BadArguments));
    }
}

/// The previous release refuses to restore a backup of a higher level.
#[test]
fn an_image_names_no_level_above_the_floor() {
    let rig = super::leader_at(raftkv_base::limits::PEER_PROTOCOL_LEVEL);
    assert_eq!(rig.replica.freeze_for_image().unwrap().level, raftkv_base::limits::LEVEL_FLOOR);
}

fn ask_for_stale(rig: &mut Rig) -> Effects {
    rig.ask(Request::EtcdImage { taken_ms: 0, cluster_name: String::new(), may_be_stale: true })
}

#[test]
fn a_stale_image_has_the_applied_state_and_waits_for_no_leader() {
    let asked = ask_for_stale(&mut following());
    assert_eq!((begun(&asked).map(|(_, last)| last), read_index_token(&asked)), (Some(LogIndex(4)), None));
}

#[test]
fn no_stale_image_is_made_before_catching_up_during_a_repair_or_of_a_wrong_state() {
    let mut wrong = following();
    wrong.on_disk(DiskEvent::StateDamaged { index: LogIndex(4) });
    let mut repaired = following();
    let lost = MissingEntry { index: LogIndex(4), term: Term(2), checksum: None };
    repaired.on_disk(DiskEvent::Damaged { missing: vec![lost] });
    for (mut rig, reason) in [
        (Rig::start(1), "has not caught up with a leader since its start"),
        (repaired, "its repair needs the other nodes"),
        (wrong, "differs from the majority's"),
    ] {
        let (code, why) = refusal(&ask_for_stale(&mut rig));
        assert!(code == ErrorCode::NoSnapshot && why.contains(reason), "{why}");
    }
}
