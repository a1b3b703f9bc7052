//! Which requests wait for a batch while a node is throttled.

use raftkv_api::{Instruction, LeaseCommand};
use raftkv_base::LeaseId;

use super::*;

/// A throttled leader, whose queue holds one put.
fn collecting_leader() -> Rig {
    let mut rig = leader_at(LEVEL_FLOOR);
    // The first keep-alive of this lease needs an entry.
    rig.ask(raftkv_api::Instruction::Grant { id: LeaseId(7), ttl_ms: 60_000 }.into());
    commit(&mut rig);
    rig.now = rig.now + std::time::Duration::from_millis(20);
    rig.throttle();
    assert!(appends(&rig.ask(put())), "the first write after a pause does not wait");
    assert!(!appends(&rig.ask(put())));
    rig
}

fn appends(effects: &Effects) -> bool {
    effects.raft.persists.iter().any(|persist| !persist.entries.is_empty())
}

#[test]
fn the_writes_of_several_turns_share_one_entry() {
    let mut rig = collecting_leader();
    let last = rig.replica.view().last;
    rig.ask(put());
    rig.now = rig.replica.collects_writes_until().unwrap();
    rig.turn(|_, _| {});
    assert_eq!((rig.replica.view().last, rig.replica.collects_writes_until()), (last.next(), None));
    assert_eq!(replies(&commit(&mut rig)).len(), 3);
}

#[test]
fn a_keep_alive_and_a_full_entry_end_the_wait() {
    let large = Request::Write(Operation::Put { key: "k".into(), value: vec![0; limits::BATCH_BYTES_MAX].into() });
    for request in [Request::Lease(LeaseCommand::Keep(LeaseId(7))), large] {
        let mut rig = collecting_leader();
        assert!(appends(&rig.ask(request)));
        assert_eq!(rig.replica.collects_writes_until(), None);
    }
}

#[test]
fn without_a_quota_each_read_asks_for_its_confirmation_at_once() {
    let mut rig = leader_at(LEVEL_FLOOR);
    assert!((0..3).all(|_| opened_round(&rig.ask(get())).is_some()));
}

#[test]
fn the_reads_of_several_turns_share_one_round_under_a_quota() {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.throttle();
    assert_eq!([(); 3].map(|()| opened_round(&rig.ask(get())).is_some()), [true, false, false]);
    rig.now = rig.replica.collects_until().unwrap();
    let round = opened_round(&rig.turn(|_, _| {})).expect("the interval has passed");
    echo(&mut rig, 2, round);
    assert_eq!((replies(&echo(&mut rig, 3, round)).len(), rig.replica.collects_until()), (3, None));
}

#[test]
fn a_throttled_follower_collects_its_reads_until_it_stops() {
    let mut rig = following();
    rig.throttle();
    let token = read_index_token(&read_here(&mut rig, 1)).expect("the first read after a pause does not wait");
    rig.receive(2, 2, Body::ReadIndexReply { token, index: LogIndex(2) });
    assert_eq!(read_index_token(&read_here(&mut rig, 2)), None);
    assert!(read_index_token(&rig.turn(|replica, effects| replica.stop(effects))).is_some());
}

#[test]
fn a_leader_that_hands_over_appends_its_waiting_writes_first() {
    let mut rig = collecting_leader();
    commit(&mut rig);
    assert!(appends(&rig.turn(|replica, effects| replica.stop(effects))));
}

#[test]
fn a_leader_that_gives_up_refuses_its_waiting_writes() {
    let mut rig = collecting_leader();
    let stopped = rig.turn(|replica, effects| replica.give_up(effects));
    let codes = stopped.net.iter().filter_map(|event| match event {
        ToNet::Reply { origin, reply, .. } => Some((origin.sequence, reply.result.as_ref().err()?.code)),
        _ => None,
    });
    assert_eq!(Vec::from_iter(codes), [(3, ErrorCode::ShuttingDown), (2, ErrorCode::OutcomeUnknown)]);
    assert!(!appends(&stopped));
}

#[test]
fn a_deposed_leader_forwards_its_waiting_writes() {
    let mut rig = collecting_leader();
    rig.append(3, 3, (2, 2), Vec::new(), 2);
    assert_eq!(rig.replica.collects_writes_until(), None);
    assert!(matches!(
        rig.replica.locate(|at| at == crate::testing::client(3)),
        Some(crate::RequestLocation::Forwarded { .. })
    ));
}

#[test]
fn an_applied_copy_asks_for_no_tick_while_writes_collect() {
    let mut rig = leader_at(limits::PEER_PROTOCOL_LEVEL);
    rig.throttle();
    rig.ask(Instruction::Splice { key: "k".into(), offset: None, bytes: "x".into() }.into());
    assert!(!appends(&rig.ask(put())));
    assert_eq!(replies(&commit(&mut rig)).len(), 1);
    assert_ne!(rig.replica.plan_ticks().extra_tick_at, Some(rig.now));
}
