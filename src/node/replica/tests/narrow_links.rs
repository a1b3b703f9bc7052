//! Messages that take longer than the timeouts of their requests.

use raftkv_api::WriteId;
use raftkv_base::SessionId;

use super::*;

fn large_put(byte: u8) -> Request {
    Request::Write(Operation::Put { key: "k".into(), value: vec![byte; 100_000].into() })
}

fn numbered(write: Request, session: SessionId, number: u64) -> Request {
    write.numbered(Some(WriteId { session, number, confirmed: 0 }))
}

fn leader_with_session() -> (Rig, SessionId) {
    let mut rig = leader_at(limits::PEER_PROTOCOL_LEVEL);
    rig.ask(Request::OpenSession);
    let effects = commit(&mut rig);
    let Ok(Outcome::Session { id, .. }) = replies(&effects)[0].1.result else { panic!("{effects:?}") };
    (rig, id)
}

/// Lets time pass while large messages of nodes 2 and 3 arrive.
fn receive_slowly(rig: &mut Rig, seconds: u64) -> Effects {
    let mut all = Effects::default();
    for _ in 0..seconds * 40 {
        rig.now = rig.now + Duration::from_millis(25);
        for peer in [2, 3] {
            rig.on_net(FromNet::Arriving { peer: node(peer) });
        }
        all.net.extend(rig.tick().net);
    }
    all
}

fn codes(effects: &Effects) -> Vec<(u64, Option<ErrorCode>)> {
    replies(effects).into_iter().map(|(sequence, reply)| (sequence, code(reply))).collect()
}

#[test]
fn each_retry_of_a_large_write_waits_for_the_first_entry_within_its_own_timeout() {
    const UNKNOWN: Option<ErrorCode> = Some(ErrorCode::OutcomeUnknown);
    let (mut rig, session) = leader_with_session();
    let write = numbered(large_put(1), session, 1);
    rig.ask(write.clone());
    receive_slowly(&mut rig, 3);
    let retried = rig.ask(write.clone());
    assert!(retried.raft.persists.is_empty());
    assert_eq!(codes(&retried), [(2, UNKNOWN)]);
    assert_eq!(codes(&receive_slowly(&mut rig, 4)), []);
    assert_eq!(codes(&receive_slowly(&mut rig, 2)), [(3, UNKNOWN)]);
    assert!(rig.ask(write).raft.persists.is_empty());
    assert_eq!(codes(&commit(&mut rig)), [(4, None)]);
}

#[test]
fn a_write_with_another_number_or_value_or_without_a_session_is_no_retry() {
    let (mut rig, session) = leader_with_session();
    let of_session = [(1, 1), (1, 2), (2, 1)].map(|(byte, number)| numbered(large_put(byte), session, number));
    for write in of_session.into_iter().chain([large_put(1), large_put(1)]) {
        assert_eq!(rig.ask(write).raft.persists.len(), 1);
    }
}

#[test]
fn a_node_asks_for_a_part_of_a_snapshot_again_only_after_a_minute_while_a_large_message_arrives() {
    let mut rig = Rig::following_to_entry_4();
    rig.receive(2, 2, Body::LogDropped { start: LogIndex(9) });
    assert_eq!(snapshot_requests(&receive_slowly(&mut rig, 60)), 1);
    assert_eq!(snapshot_requests(&receive_slowly(&mut rig, 5)), 1);
}

#[test]
fn the_large_messages_of_other_peers_delay_no_request() {
    let mut rig = Rig::start(0);
    rig.append(4, 2, (1, 1), Vec::new(), 1);
    rig.receive(4, 2, Body::LogDropped { start: LogIndex(9) });
    assert_eq!(snapshot_requests(&receive_slowly(&mut rig, 3)), 2);
}

#[test]
fn a_follower_campaigns_although_the_refusals_of_its_former_leader_keep_arriving() {
    let has_pre_vote = |effects: Effects| {
        let mut events = effects.net.iter();
        events.any(|event| matches!(event, ToNet::Send { message: Message { body: Body::PreVote { .. }, .. } }))
    };
    let mut rig = Rig::following_to_entry_4();
    assert!(!has_pre_vote(receive_slowly(&mut rig, 5)));
    let refusal = Reply::refused(ErrorCode::NoLeader, "it no longer leads", None);
    rig.on_net(FromNet::ForwardReply { from: node(2), id: 1, reply: refusal });
    assert!(has_pre_vote(receive_slowly(&mut rig, 5)));
}

fn snapshot_requests(effects: &Effects) -> usize {
    let is_request =
        |event: &&ToNet| matches!(event, ToNet::Send { message: Message { body: Body::SnapshotWanted { .. }, .. } });
    effects.net.iter().filter(is_request).count()
}
