//! Transactions, sessions and trims on their way through a leader's log.

use raftkv_api::{
    Action, ActionResult, Comparison, Condition, Expected, GroupAdmission, KeyRange, Transaction, WriteGroup, WriteId,
};
use raftkv_base::limits::{TRANSACTION_KEYS_MAX, WRITES_MAX};

use super::*;
use crate::HistoryBudget;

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
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.ask(create());
    rig.ask(create());
    assert_eq!(are_committed(&commit(&mut rig)), [true, false]);
}

#[test]
fn a_cluster_with_an_older_member_refuses_only_the_writes_above_its_level() {
    let mut rig = leader_at(limits::PEER_PROTOCOL_LEVEL_MIN);
    let below_50 = Expected::Number(Comparison::Less, 50);
    let effects = rig.ask(Action::put("k", "v").into_request(vec![below_50]));
    let error = replies(&effects)[0].1.result.clone().unwrap_err();
    assert!(error.code == ErrorCode::UpgradeNeeded && error.message.contains("node 5"), "{error}");
    rig.ask(create());
    assert_eq!(are_committed(&commit(&mut rig)), [true]);
}

#[test]
fn the_first_write_follows_the_floor_although_members_are_absent() {
    for request in [put(), create(), Request::OpenSession] {
        let mut rig = Rig::start(0);
        rig.lead_below_floor();
        let entries = rig.ask(request).raft.persists.into_iter().flat_map(|persist| persist.entries);
        assert_eq!(Vec::from_iter(entries.map(|entry| entry.kind)), [EntryKind::Level, EntryKind::Commands]);
        assert_eq!(code(replies(&commit(&mut rig))[0].1), None);
        assert_eq!(rig.replica.level(), LEVEL_FLOOR);
    }
}

#[test]
fn a_full_disk_below_the_floor_refuses_writes_and_serves_reads() {
    let mut rig = Rig::start(0);
    rig.lead_below_floor();
    rig.on_disk(DiskEvent::Space(Space::Exhausted));
    assert!(rig.tick().raft.persists.is_empty());
    assert_eq!(code(replies(&rig.ask(create()))[0].1), Some(ErrorCode::NoSpace));
    assert_eq!(code(replies(&rig.ask(Request::Status))[0].1), None);
    let round = opened_round(&rig.ask(get())).expect("the read needs a confirmation");
    echo(&mut rig, 2, round);
    assert_eq!(code(replies(&echo(&mut rig, 3, round))[0].1), None);

    rig.on_disk(DiskEvent::Space(Space::Plenty));
    rig.ask(create());
    assert_eq!(are_committed(&commit(&mut rig)), [true]);
}

/// The raise would need a new identity file, and all later entries would wait for that file.
#[test]
fn old_data_on_a_nearly_full_disk_take_deletes_and_changes_of_members_and_reach_the_floor_afterwards() {
    let mut rig = Rig::start(0);
    let level = entry(2, 1, EntryKind::Level, limits::ROUTINES_LEVEL.to_be_bytes().to_vec().into());
    rig.append(2, 1, (1, 1), vec![level], 2);
    rig.win([(2, false), (3, false)]);
    rig.on_disk(DiskEvent::Space(Space::Low));
    commit(&mut rig);
    for delete in [Request::Write(Operation::Delete { key: "k".into() }), delete_all()] {
        assert!(reply_to(&mut rig, delete).is_ok());
    }
    let clear = raftkv_api::Instruction::Clear(KeyRange::default());
    assert_eq!(code(replies(&rig.ask(clear.into()))[0].1), Some(ErrorCode::NoSpace));
    let change = raftkv_api::MemberChange::Remove { id: crate::testing::node(5) };
    let removal = rig.ask(Request::ChangeMembers { change, force: true });
    let appended = removal.raft.persists.iter().flat_map(|persist| &persist.entries);
    assert_eq!(Vec::from_iter(appended.map(|entry| entry.kind)), [EntryKind::Members]);
    assert_eq!(rig.replica.level(), limits::ROUTINES_LEVEL);

    rig.on_disk(DiskEvent::Space(Space::Plenty));
    rig.tick();
    commit(&mut rig);
    assert_eq!(rig.replica.level(), LEVEL_FLOOR);
}

#[test]
fn writes_wait_in_their_order_until_a_new_leader_knows_the_level() {
    let mut rig = Rig::start(0);
    rig.win([(2, false), (3, false)]);
    (2..=5).for_each(|peer| drop(rig.on_net(link_up(peer))));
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
    let mut rig = leader_at(LEVEL_FLOOR);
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
    let mut rig = leader_at(LEVEL_FLOOR);
    let put = |at| Operation::Put { key: format!("{}/{at}", at % 5).into(), value: "".into() };
    for list in (0..5 * (TRANSACTION_KEYS_MAX - 1)).map(put).collect::<Vec<_>>().chunks(WRITES_MAX) {
        rig.ask(Request::Writes(list.to_vec()));
    }
    commit(&mut rig);
    for prefix in 0..5 {
        // With a condition, the delete stays a transaction.
        let delete = Action::DeleteRange(KeyRange::prefix(prefix.to_string()));
        rig.ask(Transaction::new().when(Condition::absent("other")).then(delete).into());
    }
    assert_eq!(are_committed(&commit(&mut rig)), [true; 3]);
    assert_eq!(rig.replica.plan_ticks().extra_tick_at, Some(rig.now));
    assert_eq!([(); 2].map(|()| are_committed(&rig.tick()).len()), [2, 0]);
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
fn a_lone_range_delete_has_no_limit_and_each_copy_gets_the_first_reply() {
    let mut rig = leader_at(LEVEL_FLOOR);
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
    // In a write group, the delete stays a transaction, as it does under a leader below the floor.
    let mut group = WriteGroup::new(GroupAdmission::AllOrNone);
    let first_copy = Action::DeleteRange(KeyRange::prefix("k4999")).into_request(Vec::new());
    assert!(group.push(first_copy.numbered(Some(WriteId { session, number: 1, confirmed: 0 }))).is_ok());
    reply_to(&mut rig, Request::WriteGroup(Box::new(group))).unwrap();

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
fn a_new_leader_logs_no_range_delete_before_it_has_applied_its_log() {
    let mut rig = leader_at(LEVEL_FLOOR);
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
fn a_transaction_needs_space_for_both_of_its_branches() {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.replica = rig.replica.limited(Some(100_000));
    rig.tick();
    let large = Transaction::new().otherwise(Action::put("large", vec![0; 100_000]));
    assert_eq!(code(replies(&rig.ask(large.into()))[0].1), Some(ErrorCode::NoSpace));
}

#[test]
fn a_trim_that_found_the_log_full_comes_before_the_next_write() {
    let mut rig = leader_at(LEVEL_FLOOR);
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
