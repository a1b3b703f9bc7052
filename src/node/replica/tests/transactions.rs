//! Transactions, sessions and trims on their way through a leader's log.

use raftkv_api::{Action, ActionResult, Expected, KeyRange, WriteId};
use raftkv_base::limits::{TRANSACTION_KEYS_MAX, TRANSACTIONS_LEVEL, WRITES_MAX};

use super::*;
use crate::writes::range_deletes::LARGE_RANGE_DELETES_LEVEL;
use crate::{HistoryBudget, MemoryUse};

fn create() -> Request {
    Action::put("k", "v").into_request(vec![Expected::Absent])
}

fn are_committed(effects: &Effects) -> Vec<bool> {
    let is_committed = |(_, reply): (u64, &Reply)| match &reply.result {
        Ok(Outcome::Transaction(result)) => result.is_committed(),
        Ok(Outcome::Put { .. }) => true,
        other => panic!("{other:?}"),
    };
    replies(effects).into_iter().map(is_committed).collect()
}

#[test]
fn a_condition_sees_the_writes_that_were_not_applied_when_it_arrived() {
    let mut rig = leader_at(TRANSACTIONS_LEVEL);
    rig.ask(create());
    rig.ask(create());
    assert_eq!(are_committed(&commit(&mut rig)), [true, false]);
}

#[test]
fn a_cluster_with_an_older_member_takes_only_plain_writes() {
    let mut rig = leader_at(TRANSACTIONS_LEVEL - 1);
    for request in [create(), Request::OpenSession] {
        let effects = rig.ask(request);
        let error = replies(&effects)[0].1.result.clone().unwrap_err();
        assert!(error.code == ErrorCode::UpgradeNeeded && error.message.contains("node 5"), "{error}");
    }
    let entry = rig.ask(put()).raft.persists[0].entries[0].clone();
    assert_eq!(raftkv_api::protobuf::decode_envelope(entry.data).unwrap().version, 1);
    assert!(rig.replica.store().view().history().is_none(), "the older member keeps none either");
}

#[test]
fn writes_wait_in_their_order_until_a_new_leader_knows_the_level() {
    let mut rig = Rig::start(0);
    rig.win([(2, false), (3, false)]);
    (2..=5).for_each(|peer| drop(rig.on_net(link_up_with(peer, TRANSACTIONS_LEVEL, 0))));
    for request in [create(), put()] {
        let effects = rig.ask(request);
        assert!(effects.raft.persists.is_empty() && replies(&effects).is_empty());
    }
    commit(&mut rig);
    rig.tick();
    assert_eq!(are_committed(&commit(&mut rig)), [true, true]);
}

#[test]
fn the_history_shrinks_only_when_the_leaders_entry_is_applied() {
    let mut rig = leader_at(TRANSACTIONS_LEVEL);
    rig.replica = rig.replica.keeping_history(HistoryBudget { bytes_max: 0, ..HistoryBudget::default() });
    (0..3).for_each(|_| drop(rig.ask(put())));
    commit(&mut rig);
    let last = rig.replica.view().last;
    (0..2).for_each(|_| drop(rig.tick()));
    assert_eq!((rig.replica.store().view().oldest_revision(), rig.replica.view().last), (Revision(0), last.next()));
    commit(&mut rig);
    assert_eq!(rig.replica.store().view().oldest_revision(), Revision(3));
}

#[test]
fn many_committed_ranges_are_applied_in_several_turns() {
    let mut rig = leader_at(TRANSACTIONS_LEVEL);
    let put = |at| Operation::Put { key: format!("{}/{at}", at % 5).into(), value: "".into() };
    for list in (0..5 * TRANSACTION_KEYS_MAX).map(put).collect::<Vec<_>>().chunks(WRITES_MAX) {
        rig.ask(Request::Writes(list.to_vec()));
    }
    commit(&mut rig);
    for prefix in 0..5 {
        rig.ask(Action::DeleteRange(KeyRange::prefix(prefix.to_string())).into_request(Vec::new()));
    }
    assert_eq!(are_committed(&commit(&mut rig)), [true; 2]);
    assert_eq!(rig.replica.plan_ticks().extra_tick_at, Some(rig.now));
    assert_eq!([(); 3].map(|()| are_committed(&rig.tick()).len()), [2, 1, 0]);
    assert!(rig.replica.store().view().is_empty());
}

/// Commits and applies `request`, and returns its reply.
fn reply_to(rig: &mut Rig, request: Request) -> Result<Outcome, ErrorCode> {
    rig.ask(request);
    let mut effects = commit(rig);
    for _ in 0..10 {
        if let Some((_, reply)) = replies(&effects).first() {
            return reply.result.clone().map_err(|error| error.code);
        }
        effects = rig.tick();
    }
    panic!("the request has no answer")
}

#[test]
fn a_lone_range_delete_loses_its_limit_with_the_upgrade_and_each_copy_gets_the_first_reply() {
    let mut rig = leader_at(LARGE_RANGE_DELETES_LEVEL - 1);
    let put = |at| Operation::Put { key: format!("k{at}").into(), value: "".into() };
    for list in (0..5000).map(put).collect::<Vec<_>>().chunks(WRITES_MAX) {
        reply_to(&mut rig, Request::Writes(list.to_vec())).unwrap();
    }
    let Ok(Outcome::Session { id: session, .. }) = reply_to(&mut rig, Request::OpenSession) else { panic!() };
    let delete = |rig: &mut Rig, prefix: &str, number| {
        let request = Action::DeleteRange(KeyRange::prefix(prefix)).into_request(Vec::new());
        let outcome = reply_to(rig, request.numbered(Some(WriteId { session, number, confirmed: 0 })));
        outcome.map(|outcome| outcome.only_result().cloned())
    };
    let deleted = |count| Ok(Some(ActionResult::DeletedRange { count }));
    assert_eq!(delete(&mut rig, "k4999", 1), deleted(1));
    assert_eq!(delete(&mut rig, "k", 2), Err(ErrorCode::TooManyKeys));

    rig.on_net(link_up_with(5, limits::PEER_PROTOCOL_LEVEL, 0));
    rig.tick();
    commit(&mut rig);
    assert_eq!(delete(&mut rig, "k4999", 1), deleted(1));
    for _copy in 0..2 {
        assert_eq!(delete(&mut rig, "k", 3), deleted(4999));
    }
    assert_eq!(rig.replica.store().view().revision(), Revision(5002));
}

fn delete_all() -> Request {
    Action::DeleteRange(KeyRange::prefix("k")).into_request(Vec::new())
}

#[test]
fn a_range_delete_keeps_its_form_if_the_level_rises_before_its_first_copy_is_applied() {
    let mut rig = leader_at(LARGE_RANGE_DELETES_LEVEL - 1);
    reply_to(&mut rig, put()).unwrap();
    let Ok(Outcome::Session { id: session, .. }) = reply_to(&mut rig, Request::OpenSession) else { panic!() };
    let delete = delete_all().numbered(Some(WriteId { session, number: 1, confirmed: 0 }));
    rig.ask(delete.clone());
    rig.on_net(link_up_with(5, limits::PEER_PROTOCOL_LEVEL, 0));
    rig.tick();
    rig.ask(delete);
    let mut results = Vec::new();
    for _ in 0..5 {
        for effects in [commit(&mut rig), rig.tick()] {
            results.extend(replies(&effects).into_iter().map(|(_, reply)| reply.result.clone()));
        }
    }
    assert!(results.len() == 2 && results[0].is_ok() && results[0] == results[1], "{results:?}");
}

#[test]
fn a_new_leader_logs_no_range_delete_before_it_has_applied_its_log() {
    let mut rig = leader_at(LARGE_RANGE_DELETES_LEVEL - 1);
    rig.receive(2, 3, Body::Heartbeat { commit: LogIndex::ZERO, round: 0, check: Check::default(), promise_ms: 0 });
    rig.win_term(4, [(2, false), (3, false)]);
    let last = rig.replica.view().last;
    assert!(replies(&rig.ask(delete_all())).is_empty());
    assert_eq!(rig.replica.view().last, last);
    rig.now = rig.now + crate::limits::LEADER_AWAITED_MAX;
    assert_eq!(code(replies(&rig.turn(|_, _| {}))[0].1), Some(ErrorCode::Busy));
}

#[test]
fn a_leader_that_does_not_learn_the_level_ends_the_wait() {
    let mut rig = Rig::start(0);
    rig.win([(2, false), (3, false)]);
    rig.ask(create());
    rig.now = rig.now + crate::limits::LEADER_AWAITED_MAX;
    assert_eq!(code(replies(&rig.turn(|_, _| {}))[0].1), Some(ErrorCode::Busy));
    rig.on_disk(DiskEvent::Space(Space::Exhausted));
    assert_eq!(code(replies(&rig.ask(create()))[0].1), Some(ErrorCode::NoSpace));
}

#[test]
fn the_history_gives_way_to_the_data_and_transactions_keep_the_budget() {
    let mut rig = leader_at(TRANSACTIONS_LEVEL);
    rig.replica = rig.replica.limited(Some(100_000));
    rig.ask(Request::Writes(vec![Operation::Put { key: "k".into(), value: "v".into() }; 1000]));
    commit(&mut rig);
    let history_bytes = |rig: &mut Rig| {
        rig.tick();
        commit(rig);
        rig.replica.store().view().history().unwrap().bytes()
    };
    assert!((14_000..=15_000).contains(&history_bytes(&mut rig)));
    let large = raftkv_api::Transaction::new().otherwise(Action::put("large", vec![0; 100_000]));
    assert_eq!(code(replies(&rig.ask(large.into()))[0].1), Some(ErrorCode::NoSpace));
    rig.replica.on_memory(Some(MemoryUse { resident: 910, limit: 1000 }));
    assert_eq!(history_bytes(&mut rig), 0);
}

#[test]
fn a_trim_that_found_the_log_full_comes_before_the_next_write() {
    let mut rig = leader_at(TRANSACTIONS_LEVEL);
    rig.replica = rig.replica.keeping_history(HistoryBudget { bytes_max: 0, ..HistoryBudget::default() });
    (0..2).for_each(|_| drop(rig.ask(put())));
    commit(&mut rig);
    let large = Request::Write(Operation::Put { key: "k".into(), value: vec![0; 1 << 20].into() });
    while replies(&rig.ask(large.clone())).is_empty() {}
    assert!(rig.tick().raft.persists.is_empty());
    let entry = commit(&mut rig).raft.persists.into_iter().flat_map(|persist| persist.entries).next();
    let envelope = raftkv_api::protobuf::decode_envelope(entry.expect("it needs no further tick").data).unwrap();
    assert_eq!(envelope.commands, [raftkv_api::CommandKind::Trim { oldest: Revision(2) }.into()]);
}
