//! A history that stays until a compaction, and its quota. The reserve for locks, with and without a quota.

use raftkv_api::incident::PeerNote;
use raftkv_api::{Action, Expiry, Instruction, KeyRange, LeaseCommand, LeaseResult, Lifetime};
use raftkv_base::LeaseId;
use raftkv_interthread::quota::QuotaUsage;
use raftkv_interthread::status::NodeCondition;

use super::*;
use crate::limits::{LOCK_KEYS_ASSURED, TURN_APPLIED_KEYS_MAX};
use crate::{AutoCompaction, HistoryBudget, MemoryUse, RetentionPolicy};

/// Space for eleven and a half of the values in [`fill`].
const SMALL: u64 = 96_000;
const LARGE: u64 = 2 << 30;

fn leader(quota_bytes: u64, data_bytes_max: u64) -> Rig {
    let mut rig = leader_at(limits::PEER_PROTOCOL_LEVEL);
    let policy = RetentionPolicy { quota_bytes: Some(quota_bytes), auto_compaction: None };
    let nothing = HistoryBudget { bytes_max: 0, age_max: Duration::ZERO, resumes_after_compaction: true };
    rig.replica = rig.replica.limited(Some(data_bytes_max)).keeping_history(nothing).retaining(Some(policy));
    rig.tick();
    rig
}

/// Commits the log, and the entries that the leader adds by itself.
fn settle(rig: &mut Rig) {
    for _ in 0..3 {
        commit(rig);
        rig.tick();
    }
}

/// Returns the sentence of the refusal. `None`: the put is in the log.
fn refusal(rig: &mut Rig, key: &str, bytes: usize) -> Option<String> {
    let effects = rig.ask(Request::Write(Operation::Put { key: key.to_string().into(), value: vec![0; bytes].into() }));
    let error = replies(&effects).first()?.1.result.clone().unwrap_err();
    assert_eq!(error.code, ErrorCode::NoSpace);
    Some(error.message)
}

/// No put is applied before the refusal.
fn fill(rig: &mut Rig, keys: usize) -> String {
    let why = (0..100).find_map(|count| refusal(rig, &(count % keys).to_string(), 8000)).expect("the room ends");
    settle(rig);
    why
}

fn compact(rig: &mut Rig) -> Revision {
    let revision = rig.replica.store().view().revision();
    rig.ask(Instruction::Compact(revision).into());
    settle(rig);
    revision
}

fn usage(rig: &Rig) -> QuotaUsage {
    rig.shared.status.quota.usage().unwrap()
}

fn oldest(rig: &Rig) -> Revision {
    rig.replica.store().view().oldest_revision()
}

fn has_alarm(rig: &mut Rig) -> bool {
    rig.tick();
    rig.shared.status.conditions.has(NodeCondition::Full)
}

fn problems(rig: &mut Rig) -> String {
    let effects = rig.ask(Request::Status);
    let Ok(Outcome::Status(status)) = &replies(&effects)[0].1.result else { panic!("{effects:?}") };
    status.problems.join("\n")
}

#[test]
fn the_versions_of_one_key_fill_the_quota_until_a_compaction() {
    let mut rig = leader(SMALL, LARGE);
    assert!(fill(&mut rig, 1).contains("(etcdctl compact), or raise --quota-backend-bytes"));
    assert!((SMALL * 9 / 10..=SMALL).contains(&usage(&rig).used_bytes));
    assert_eq!(oldest(&rig), Revision::ZERO);
    assert!(has_alarm(&mut rig) && refusal(&mut rig, "small", 1).is_some());
    assert_eq!(compact(&mut rig).prev(), oldest(&rig));
    assert!(has_alarm(&mut rig) && problems(&mut rig).contains("etcdctl alarm disarm"));
    assert!(refusal(&mut rig, "small", 1).is_none() && !has_alarm(&mut rig));
    assert_eq!(problems(&mut rig), "");
}

#[test]
fn a_compaction_at_the_revision_of_a_delete_frees_the_quota_and_the_memory() {
    for mut rig in [leader(SMALL, LARGE), leader(LARGE, SMALL)] {
        fill(&mut rig, 100);
        assert!(replies(&rig.ask(Instruction::Clear(KeyRange::default()).into())).is_empty());
        settle(&mut rig);
        assert!(refusal(&mut rig, "k", 8000).is_some());
        compact(&mut rig);
        assert!(usage(&rig).used_bytes < 100 && refusal(&mut rig, "k", 50_000).is_none());
    }
}

#[test]
fn a_compaction_after_a_long_delete_frees_the_quota_although_the_delete_holds_its_values_for_watches() {
    let mut rig = leader(4 << 20, 64 << 20);
    let put = |key| Operation::Put { key: format!("k{key}").into(), value: vec![0; 100].into() };
    for list in Vec::from_iter((0..2 * TURN_APPLIED_KEYS_MAX).map(put)).chunks(limits::WRITES_MAX) {
        rig.ask(Request::Writes(list.to_vec()));
        commit(&mut rig);
    }
    while refusal(&mut rig, "large", 100_000).is_none() {
        settle(&mut rig);
    }
    rig.ask(Instruction::Clear(KeyRange::prefix("k")).into());
    settle(&mut rig);
    rig.ask(Instruction::Clear(KeyRange::prefix("large")).into());
    settle(&mut rig);
    compact(&mut rig);
    settle(&mut rig);
    assert!(usage(&rig).used_bytes < 200_000, "{:?}", usage(&rig));
}

#[test]
fn a_compaction_in_a_full_store_leaves_a_transaction_the_history_for_its_reads() {
    let mut rig = leader(4 << 20, 64 << 20);
    let held = rig.replica.store().view().revision();
    let put = Instruction::Put { key: "small".into(), value: "v".into(), expiry: Expiry::Never };
    let then = vec![Instruction::HoldHistory, put];
    rig.ask(Instruction::If { conditions: Vec::new(), then, otherwise: Vec::new() }.into());
    settle(&mut rig);
    while refusal(&mut rig, "large", 100_000).is_none() {
        settle(&mut rig);
    }
    for key in ["large", "small"] {
        rig.ask(Request::Write(Operation::Delete { key: key.into() }));
        settle(&mut rig);
    }
    compact(&mut rig);
    assert_eq!(oldest(&rig), held);
}

#[test]
fn a_disarm_at_the_leader_or_at_a_follower_lasts_until_the_next_refusal() {
    let mut follower = Rig::start(0);
    follower.replica = follower.replica.retaining(Some(RetentionPolicy::default()));
    follower.follow();
    follower.shared.status.quota.request_disarm();
    let note = follower.tick().net.into_iter().find_map(|event| match event {
        ToNet::Tell { to, note: note @ PeerNote::SpaceAlarm { .. } } if to == Some(node(2)) => Some(note),
        _ => None,
    });
    let mut rig = leader(1, LARGE);
    assert!(refusal(&mut rig, "k", 0).is_some() && has_alarm(&mut rig));
    rig.on_net(FromNet::Told { from: node(3), note: note.unwrap() });
    assert!(!has_alarm(&mut rig));
    assert!(refusal(&mut rig, "k", 0).is_some() && has_alarm(&mut rig));
    rig.shared.status.quota.request_disarm();
    assert!(!has_alarm(&mut rig));
}

#[test]
fn memory_that_ends_before_the_quota_costs_puts_and_no_history() {
    let mut rig = leader(LARGE, SMALL);
    assert_eq!((usage(&rig).limit_bytes, problems(&mut rig)), (LARGE, String::new()));
    assert!(fill(&mut rig, 1).ends_with("or give node 1 more memory"));
    assert_eq!(usage(&rig).limit_bytes, SMALL);
    rig.replica.on_memory(Some(MemoryUse { resident: 99, limit: 100 }));
    settle(&mut rig);
    assert!(refusal(&mut rig, "k", 0).unwrap().contains("etcdctl compact"));
    assert_eq!(oldest(&rig), Revision::ZERO);
}

#[test]
fn a_history_beyond_the_limit_gives_way_only_to_full_memory_and_the_status_says_so() {
    let mut rig = leader(LARGE, LARGE);
    for _ in 0..8 {
        assert_eq!(refusal(&mut rig, "k", 1_000_000), None);
        settle(&mut rig);
    }
    rig.replica = rig.replica.limited(Some(6_500_000));
    settle(&mut rig);
    assert_eq!(oldest(&rig), Revision::ZERO);
    rig.replica.on_memory(Some(MemoryUse { resident: 99, limit: 100 }));
    settle(&mut rig);
    assert!(problems(&mut rig).contains("before revision 3 without a compaction"));
    compact(&mut rig);
    assert!(!problems(&mut rig).contains("without a compaction"));
}

#[test]
fn an_automatic_compaction_counts_the_age_of_an_inherited_history_from_its_own_start() {
    let mut rig = leader(SMALL, LARGE);
    fill(&mut rig, 1);
    let inherited = rig.replica.store().view().revision();
    let retention = Duration::from_millis(100);
    let policy = RetentionPolicy { quota_bytes: None, auto_compaction: Some(AutoCompaction::Periodic(retention)) };
    rig.replica = rig.replica.retaining(Some(policy));
    for expected in [None, None, Some(inherited)] {
        settle(&mut rig);
        assert_eq!(rig.replica.store().view().compacted(), expected);
        assert_eq!(refusal(&mut rig, "k", 1), None);
        rig.now = rig.now + retention / 2;
    }
    assert_eq!(oldest(&rig), inherited.prev());
}

#[test]
fn the_leader_moves_a_new_store_to_revision_one_with_a_single_entry() {
    let mut rig = leader(SMALL, LARGE);
    let last = rig.replica.view().last;
    rig.replica = rig.replica.beginning_at_revision_one(true);
    rig.tick();
    rig.tick();
    settle(&mut rig);
    assert_eq!((rig.replica.store().view().revision(), rig.replica.view().last), (Revision(1), last.next()));
}

fn grant(rig: &mut Rig) -> LeaseId {
    rig.ask(Request::Lease(LeaseCommand::Grant { ttl: Duration::from_secs(600) }));
    let effects = commit(rig);
    let Ok(Outcome::Lease { result: LeaseResult::Granted(lease), .. }) = replies(&effects)[0].1.result else {
        panic!("the lease is refused")
    };
    lease
}

fn own_lock(number: usize, lease: LeaseId) -> Request {
    Action::put_expiring(format!("lock/{number}/{lease}"), "", Lifetime::Lease(lease)).into_request(Vec::new())
}

fn etcd_lock(number: usize, lease: LeaseId) -> Request {
    let key = format!("{number}/{:x}", lease.0).into();
    Instruction::Put { key, value: Bytes::new(), expiry: Expiry::Lease(lease) }.into()
}

/// Asks for locks until one is refused, and returns their number. Every third one is committed at once.
fn take_locks(rig: &mut Rig, lock: impl Fn(usize) -> Request) -> usize {
    let is_refused = |number: &usize| {
        let refusal = replies(&rig.ask(lock(*number))).first().map(|(_, reply)| code(reply));
        if number.is_multiple_of(3) {
            commit(rig);
        }
        refusal.inspect(|code| assert_eq!(*code, Some(ErrorCode::NoSpace))).is_some()
    };
    let count = (0..200).find(is_refused).expect("the reserve has a bound");
    settle(rig);
    count
}

fn fill_to_the_last_byte(rig: &mut Rig) {
    for bytes in [8000, 400, 0] {
        (0..1000).find_map(|key| refusal(rig, &format!("{bytes}/{key}"), bytes)).expect("the room ends");
        settle(rig);
    }
}

#[test]
fn without_a_quota_a_full_store_grants_a_bounded_reserve_for_locks() {
    for lock in [own_lock, etcd_lock] {
        let mut rig = leader_at(limits::PEER_PROTOCOL_LEVEL);
        rig.replica = rig.replica.limited(Some(SMALL));
        rig.tick();
        fill_to_the_last_byte(&mut rig);
        let mut lease = grant(&mut rig);
        assert!(take_locks(&mut rig, |number| lock(number, lease)) > LOCK_KEYS_ASSURED);
        assert!(rig.replica.store().view().bytes() < SMALL / 100 * 112);
        assert!(refusal(&mut rig, "other", 0).is_some());

        rig.replica = rig.replica.limited(Some(SMALL / 2));
        for _ in 0..2 {
            rig.ask(Request::Lease(LeaseCommand::End(lease)));
            settle(&mut rig);
            lease = grant(&mut rig);
            assert_eq!(take_locks(&mut rig, |number| lock(number, lease)), LOCK_KEYS_ASSURED);
        }
    }
}

#[test]
fn at_the_quota_only_raftkvs_own_locks_get_a_reserve() {
    let mut rig = leader(SMALL, LARGE);
    let lease = grant(&mut rig);
    fill(&mut rig, 100);
    assert_eq!(take_locks(&mut rig, |number| etcd_lock(number, lease)), 0);
    assert!(take_locks(&mut rig, |number| own_lock(number, lease)) > 0);
    assert!(usage(&rig).used_bytes <= SMALL / 100 * 105 && has_alarm(&mut rig));
}
