//! The limit on the data, and the memory of the members.

use raftkv_api::{Operation, Request};
use raftkv_base::limits::SNAPSHOTS_LEVEL;
use raftkv_interthread::events::{FromNet, ToNet};
use raftkv_raft::Body;

use super::*;
use crate::testing::{Rig, link_up_with, node, noop};

const RECORD: u64 = 214;

pub fn put(key: &str, value_bytes: usize) -> Operation {
    Operation::Put { key: format!("{key:0>16}").into(), value: vec![b'v'; value_bytes].into() }
}

pub fn delete(key: &str) -> Operation {
    Operation::Delete { key: format!("{key:0>16}").into() }
}

/// A leader whose budget has space for `records` records with values of 128 bytes.
pub fn leader(records: u64) -> Rig {
    let mut rig = Rig::start(0);
    rig.replica = rig.replica.limited(Some(records * RECORD));
    rig.lead();
    rig.tick();
    rig
}

/// The reason for which the write is refused. `None`: it is in the log.
fn refusal(rig: &mut Rig, request: Request) -> Option<String> {
    let effects = rig.ask(request);
    let [ToNet::Reply { reply, .. }] = &effects.net[..] else { return None };
    let error = reply.result.as_ref().expect_err("nothing is committed yet");
    assert_eq!(error.code, ErrorCode::NoSpace, "{error}");
    Some(error.message.clone())
}

pub fn is_taken(rig: &mut Rig, operation: Operation) -> bool {
    refusal(rig, Request::Write(operation)).is_none()
}

pub fn commit(rig: &mut Rig) {
    let matched = rig.replica.view().last;
    for voter in [2, 3] {
        rig.receive(voter, 2, Body::AppendAccepted { matched, round: 0 });
    }
    assert_eq!(rig.replica.applied(), matched);
    rig.tick();
}

/// Node 2 replaces the leader's uncommitted entries. Then the leader wins the next term, and applies its whole log.
pub fn lose_uncommitted_and_lead_again(rig: &mut Rig) {
    let kept = rig.replica.view().commit.0;
    rig.append(2, 3, (kept, 2), vec![noop(kept + 1, 3)], kept + 1);
    rig.win_term(4, [(2, false), (3, false)]);
    let matched = rig.replica.view().last;
    for voter in [2, 3] {
        rig.receive(voter, 4, Body::AppendAccepted { matched, round: 0 });
    }
    rig.tick();
    assert_eq!(rig.replica.applied(), matched);
}

fn announce(rig: &mut Rig, peer: u32, data_bytes_max: u64) {
    rig.on_net(link_up_with(peer, SNAPSHOTS_LEVEL - 1, data_bytes_max));
    rig.tick();
}

#[test]
fn above_the_budget_writes_that_add_data_are_refused_and_others_pass() {
    let mut rig = leader(2);
    assert!(is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, put("b", 128)));
    commit(&mut rig);
    let why = refusal(&mut rig, Request::Write(put("c", 0))).expect("there is no room");
    for said in ["for which node 1 has memory; nothing was done; delete keys, or give node 1 more", "--data-mib"] {
        assert!(why.contains(said), "{said:?} is missing: {why}");
    }
    assert!(!is_taken(&mut rig, put("a", 200)));
    assert!(is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, put("b", 0)));
    commit(&mut rig);
    assert!(!is_taken(&mut rig, put("c", 128)));
    assert!(is_taken(&mut rig, delete("a")) && is_taken(&mut rig, delete("absent")));
    assert!(!is_taken(&mut rig, put("c", 128)), "the delete is not applied yet");
    commit(&mut rig);
    assert!(is_taken(&mut rig, put("c", 128)));
}

#[test]
fn holes_in_the_memory_refuse_no_write_before_a_defragmentation_has_failed_to_close_them() {
    let mut rig = leader(1000);
    let see = |rig: &mut Rig, resident: u64| {
        rig.turn(|replica, effects| replica.on_resident(MemoryUse { resident, limit: 1_000_000 }, effects));
        (0..3).for_each(|_| {
            rig.now = rig.now + std::time::Duration::from_millis(1);
            rig.tick();
        });
    };
    see(&mut rig, 1000);
    see(&mut rig, 910_000);
    assert!(is_taken(&mut rig, put("a", 128)));
    commit(&mut rig);
    let later = rig.now + std::time::Duration::from_secs(5);
    rig.replica.begin_turn(later);
    rig.replica.on_resident(MemoryUse { resident: 910_000, limit: 1_000_000 }, &mut Default::default());
    see(&mut rig, 910_000);
    assert!(!is_taken(&mut rig, put("b", 128)));
}

#[test]
fn writes_in_the_log_count_before_they_are_applied() {
    let mut rig = leader(10);
    let taken = (0..100).filter(|key| is_taken(&mut rig, put(&key.to_string(), 128))).count();
    assert_eq!(taken, 10);
    commit(&mut rig);
    assert_eq!(rig.replica.store().view().bytes(), 10 * RECORD);
    assert_eq!(rig.replica.budget().0.reserved.bytes, 0);
    assert!(!is_taken(&mut rig, put("x", 128)) && is_taken(&mut rig, put("1", 128)));
    assert_eq!(rig.replica.budget().0.reserved.bytes, 0);
}

#[test]
fn the_watches_of_a_small_node_get_a_share_of_its_memory() {
    let mebibytes_for = |data_mib: u64| {
        let mut rig = leader((data_mib << 20) / RECORD + 1);
        [false, true].map(|has_spare_memory| rig.replica.budget().0.watch_sets_bytes_max(has_spare_memory) >> 20)
    };
    assert_eq!([8, 300, 10_000].map(mebibytes_for), [[16, 16], [60, 120], [256, 256]]);
}

#[test]
fn a_node_lends_none_of_the_memory_for_its_history_or_for_data_that_it_awaits() {
    let mut rig = leader(1000);
    let (budget, turn) = rig.replica.budget();
    let changes = [false, true].map(|awaits_data| budget.expected_change_bytes(&turn.state, awaits_data, u64::MAX));
    let limit_bytes = budget.own_limit().unwrap();
    assert_eq!(changes, [limit_bytes / 100 * 15, limit_bytes - turn.state.data_bytes()].map(u64::cast_signed));
}

#[test]
fn of_a_list_the_sum_counts() {
    let mut rig = leader(2);
    assert!(is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, put("b", 128)));
    commit(&mut rig);
    let list = |operations: &[Operation]| Request::Writes(operations.to_vec());
    let swap = |new: &str| list(&[delete("a"), put(new, 128)]);
    assert!(refusal(&mut rig, list(&[put("c", 128), put("a", 128)])).is_some());
    assert!(refusal(&mut rig, list(&[delete("a"), put("a", 128), put("c", 128)])).is_some());
    assert_eq!(refusal(&mut rig, swap("c")), None);
    assert!(refusal(&mut rig, swap("d")).is_some(), "key a can be deleted only once");
    commit(&mut rig);
    assert!(refusal(&mut rig, swap("d")).is_some(), "key a is gone");
    assert_eq!(rig.replica.store().view().bytes(), 2 * RECORD);
}

#[test]
fn the_member_with_the_least_memory_limits_the_data_also_while_it_is_down() {
    let mut rig = leader(2);
    announce(&mut rig, 2, 0);
    assert!(is_taken(&mut rig, put("a", 128)), "an older version says nothing");
    announce(&mut rig, 3, 9 * RECORD);
    announce(&mut rig, 4, RECORD);
    rig.on_net(FromNet::LinkDown { peer: node(4), why: "refused".to_string() });
    rig.tick();
    commit(&mut rig);
    let why = refusal(&mut rig, Request::Write(put("b", 128))).expect("node 4 has memory for one record");
    assert!(why.contains("for which node 4 has memory"), "{why}");
    announce(&mut rig, 4, 9 * RECORD);
    assert!(is_taken(&mut rig, put("b", 128)), "node 4 got more memory");
}

pub fn report(rig: &mut Rig, peer: u32, memory: Space) {
    let space = Space::Plenty;
    rig.receive(peer, 2, Body::HeartbeatReply { round: 0, digest: None, space, promise_ms: 0, memory });
    rig.tick();
}

#[test]
fn one_member_without_memory_stops_the_growth_whatever_the_budget_says() {
    let mut rig = leader(100);
    assert!(is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, put("b", 128)));
    commit(&mut rig);
    report(&mut rig, 5, Space::Low);
    let why = refusal(&mut rig, Request::Write(put("c", 128))).expect("node 5 has no memory");
    assert!(why.starts_with("the memory of node 5 is nearly full, and only writes that add no data"), "{why}");
    assert!(is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, delete("b")));
    assert!(!rig.problems().is_empty());
    commit(&mut rig);
    assert!(is_taken(&mut rig, put("c", 128)), "the delete made room");
    report(&mut rig, 5, Space::Exhausted);
    assert!(!is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, delete("a")));
    report(&mut rig, 5, Space::Plenty);
    assert!(is_taken(&mut rig, put("d", 128)) && rig.problems().is_empty());
}

#[test]
fn near_its_limit_a_node_takes_no_put_while_a_frozen_copy_exists() {
    let mut rig = leader(100);
    assert!(is_taken(&mut rig, put("a", 128)));
    commit(&mut rig);
    rig.replica.on_memory(Some(MemoryUse { resident: 91_000, limit: 100_000 }));
    rig.tick();
    assert!(is_taken(&mut rig, put("a", 128)) && !is_taken(&mut rig, put("b", 128)));
    let copy = rig.shared.served.store().freeze();
    rig.tick();
    assert!(!is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, delete("x")));
    drop(copy);
    rig.tick();
    assert!(is_taken(&mut rig, put("a", 128)));
    rig.replica.on_memory(Some(MemoryUse { resident: 95_000, limit: 100_000 }));
    rig.tick();
    assert!(!is_taken(&mut rig, put("a", 128)));
    let problems = rig.problems();
    let [memory, alarm] = &problems[..] else { panic!("{problems:?}") };
    assert!(memory.starts_with("its memory is nearly full") && alarm.contains("NOSPACE"), "{problems:?}");
    rig.replica.on_memory(None);
    rig.tick();
    assert!(is_taken(&mut rig, put("b", 128)) && rig.problems().is_empty());
}

#[test]
fn the_status_warns_from_four_fifths_of_the_budget_on_also_on_a_follower() {
    let mut rig = leader(10);
    for key in 0..7 {
        assert!(is_taken(&mut rig, put(&key.to_string(), 128)));
    }
    commit(&mut rig);
    assert!(rig.problems().is_empty());
    assert!(is_taken(&mut rig, put("8", 128)));
    commit(&mut rig);
    let problem = |rig: &Rig| rig.problems().remove(0);
    let said = problem(&rig);
    assert!(said.contains(", 80 % of the") && said.contains("there is room for less than 0.1 MiB more"), "{said}");
    rig.replica.on_memory(Some(MemoryUse { resident: 95_000, limit: 100_000 }));
    rig.tick();
    assert!(!problem(&rig).contains("room for"), "{}", problem(&rig));
    rig.replica.on_memory(None);
    rig.tick();
    rig.receive(
        4,
        3,
        Body::Append {
            prev_index: rig.replica.view().last,
            prev_term: raftkv_base::Term(2),
            entries: Vec::new(),
            commit: rig.replica.view().commit,
            round: 0,
        },
    );
    announce(&mut rig, 3, 7 * RECORD);
    assert_eq!(rig.replica.view().leader, Some(node(4)));
    let said = problem(&rig);
    assert!(said.contains("for which node 3 has memory: writes that add data get no_space"), "{said}");
    assert!(said.ends_with("or give node 3 more memory and a larger --data-mib"), "{said}");
}

#[test]
fn the_puts_of_replaced_entries_take_no_space_in_a_later_term() {
    let mut rig = leader(10);
    assert!((0..10).all(|key| is_taken(&mut rig, put(&key.to_string(), 128))));
    assert!(!is_taken(&mut rig, put("a", 1000)));
    lose_uncommitted_and_lead_again(&mut rig);
    assert_eq!(refusal(&mut rig, Request::Write(put("a", 1000))), None);
}
