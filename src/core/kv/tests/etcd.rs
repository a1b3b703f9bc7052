//! The store's features for etcd's clients: long deletes, counts, leases of past versions, compactions, and outages.

use bytes::Bytes;
use raftkv_api::protobuf::LoggedCommand;
use raftkv_api::{Expiry, Instruction, InstructionResult, KeyRange, LeaseCommand, Routine};
use raftkv_base::limits::{ETCD_LEVEL, OLD_VALUE_BYTES_MAX, TRANSACTION_KEYS_MAX, WRITE_GROUPS_LEVEL};
use raftkv_base::{LeaseId, NodeId, Random};

use super::expiry::{lease_with_keys, put_for};
use super::*;

fn store_at(level: u32) -> Store {
    let mut store = Store::new();
    store.on_level(level);
    store
}

fn routine(root: Instruction) -> Command {
    CommandKind::Routine(Routine::new(root).into()).into()
}

/// `None`: the store has refused the routine.
fn perform(store: &mut Store, root: Instruction) -> Option<InstructionResult> {
    match store.apply(&routine(root)) {
        CommandResult::Routine(result) => result.ok().map(|result| result.returned),
        _ => None,
    }
}

fn put_instruction(key: &str, value: impl Into<Bytes>) -> Instruction {
    Instruction::Put { key: key.to_string().into(), value: value.into(), expiry: Expiry::Never }
}

fn with_keys(count: usize) -> Store {
    let mut store = store_at(ETCD_LEVEL);
    for key in ["a".to_string(), "z".to_string()].into_iter().chain((0..count).map(|at| format!("k/{at:06}"))) {
        store.apply(&put(key, "v"));
    }
    store
}

#[test]
fn a_long_delete_takes_slices_and_makes_one_revision() {
    const KEYS: usize = 3 * TRANSACTION_KEYS_MAX + 7;
    let mut store = with_keys(KEYS);
    let before = store.view().revision();
    let clear = Instruction::Clear(KeyRange::prefix("k/"));
    let both = routine(Instruction::all(vec![put_instruction("b", "1"), clear, put_instruction("m", "2")]));
    store.apply_all(&[LoggedCommand::Other(Box::new(both))], None);
    let mut slices = 0;
    while !store.is_settled() {
        store.settle_some();
        slices += 1;
    }
    assert!(slices >= 2, "{slices} slices");

    for store in [&store, &reloaded(&store)] {
        let count_at =
            |at| pages(store, &Scan::count(KeyRange::prefix("k/")), at).iter().map(|page| page.count).sum::<u64>();
        assert_eq!((store.view().revision().0, store.view().len()), (before.0 + 1, 4));
        assert_eq!([before, store.view().revision()].map(count_at), [KEYS as u64, 0]);
    }
}

#[test]
fn a_delete_of_no_key_makes_no_revision_and_the_first_request_makes_revision_1() {
    let store = &mut store_at(ETCD_LEVEL);
    for _ in 0..2 {
        perform(store, Instruction::BeginRevisions).unwrap();
        assert_eq!(perform(store, Instruction::Clear(KeyRange::prefix("k/"))), Some(InstructionResult::Number(0)));
        assert_eq!(store.view().revision(), Revision(1));
    }
}

#[test]
fn a_count_equals_the_number_of_keys_in_its_range_after_any_writes() {
    let (mut store, mut random) = (store_at(ETCD_LEVEL), Random::new(7));
    let mut keys = std::collections::BTreeSet::new();
    for round in 0..20_000 {
        let [key, start, end] = [(); 3].map(|()| format!("{:04}", random.below(5000)));
        // The store grows, and then shrinks.
        if (random.below(4) == 0) == (round < 10_000) {
            store.apply(&Operation::Delete { key: key.clone().into() }.into());
            keys.remove(&key);
        } else {
            store.apply(&put(key.clone(), ""));
            keys.insert(key);
        }
        if round % 50 == 0 {
            let expected = keys.iter().filter(|key| (&start..&end).contains(key)).count();
            assert_eq!(store.view().count(&KeyRange::between(start, end)), expected, "round {round}");
        }
    }
    assert_eq!(reloaded(&store).view().count(&KeyRange::default()), keys.len());
}

#[test]
fn a_past_version_keeps_its_lease_from_the_level_of_etcd_on() {
    for (level, is_kept) in [(WRITE_GROUPS_LEVEL, false), (ETCD_LEVEL, true)] {
        let store = &mut store_at(level);
        let id = lease_with_keys(store, 1000, "k", 3);
        let leased = store.view().revision();
        store.apply(&put("k0", "replaced"));
        store.apply(&Operation::Delete { key: "k1".into() }.into());
        store.apply(&CommandKind::Lease { command: LeaseCommand::End(id), after: SessionId(0) }.into());
        let store = reloaded(store);
        let view = store.view();
        let lease_at = |key: &str, at| view.lease_of_version(view.version_at(key.as_bytes(), at, &mut 0).unwrap());
        assert_eq!(["k0", "k1", "k2"].map(|key| lease_at(key, leased)), [if is_kept { id } else { LeaseId(0) }; 3]);
        assert_eq!(lease_at("k0", view.revision()), LeaseId(0));
    }
}

#[test]
fn an_old_log_replays_with_the_old_limit_on_values() {
    for (level, is_applied) in [(WRITE_GROUPS_LEVEL, false), (ETCD_LEVEL, true)] {
        let store = &mut store_at(level);
        store.apply(&put("k", vec![0; OLD_VALUE_BYTES_MAX]));
        store.apply(&routine(Instruction::Splice { key: "k".into(), offset: None, bytes: "x".into() }));
        assert_eq!(store.view().get(b"k").unwrap().value().len(), OLD_VALUE_BYTES_MAX + usize::from(is_applied));
    }
}

#[test]
fn a_compaction_hides_earlier_revisions_and_only_moves_forward() {
    let store = &mut with_keys(8);
    assert!(perform(store, Instruction::Compact(Revision(5))).is_some());
    for refused in [4, 5, 11] {
        assert_eq!(perform(store, Instruction::Compact(Revision(refused))), None, "{refused}");
    }
    perform(store, Instruction::NoteUrl { node: NodeId::new(2).unwrap(), url: "http://two:1".into() }).unwrap();
    let store = reloaded(store);
    let view = store.view();
    assert_eq!([4, 5, 10, 11].map(|at| view.check_uncompacted(Revision(at)).is_ok()), [false, true, true, false]);
    assert_eq!((view.kept_for_compaction(), view.revision()), (Some(Revision(4)), Revision(10)));
    assert_eq!(view.url_of(NodeId::new(2).unwrap()).unwrap(), "http://two:1");
}

#[test]
fn a_compaction_counts_as_the_only_one_until_a_second_one_or_a_reload() {
    let store = &mut with_keys(8);
    perform(store, Instruction::Compact(Revision(5))).unwrap();
    assert!(store.view().is_compacted_once());
    assert!(!reloaded(store).view().is_compacted_once());
    perform(store, Instruction::Compact(Revision(6))).unwrap();
    assert!(!store.view().is_compacted_once());
}

/// The cluster time at which the next keys expire, and the number of keys that stay.
fn expire_next(store: &mut Store) -> (u64, usize) {
    let last_ms = store.view().next_deadline_ms().unwrap() - 1;
    store.on_time(last_ms + 1);
    store.apply(&CommandKind::Expire.into());
    (last_ms, store.view().len())
}

#[test]
fn an_outage_extends_each_lease_once_and_no_key() {
    let store = &mut store_at(ETCD_LEVEL);
    for (ttl_ms, prefix) in [(2000, "short"), (8000, "middle"), (60_000, "long")] {
        lease_with_keys(store, ttl_ms, prefix, 1);
    }
    store.apply(&doing([put_for("own", 1000)]));
    for now_ms in [7000, 8500] {
        perform(store, Instruction::ExtendLeases { now_ms }).unwrap();
        *store = reloaded(store);
    }
    assert_eq!([(); 4].map(|()| expire_next(store)), [(1000, 3), (9000, 2), (12_000, 1), (60_000, 0)]);
}

#[test]
fn a_keep_alive_allows_a_further_extension_and_an_expired_lease_is_not_extended() {
    let store = &mut store_at(ETCD_LEVEL);
    lease_with_keys(store, 500, "ended", 1);
    let id = lease_with_keys(store, 2000, "kept", 1);
    store.on_time(1000);
    perform(store, Instruction::ExtendLeases { now_ms: 5000 }).unwrap();
    store.on_time(6000);
    store.apply(&CommandKind::Lease { command: LeaseCommand::Keep(id), after: SessionId(0) }.into());
    perform(store, Instruction::ExtendLeases { now_ms: 20_000 }).unwrap();
    assert_eq!([(); 2].map(|()| expire_next(store)), [(500, 1), (22_000, 0)]);
}
