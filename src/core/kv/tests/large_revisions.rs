//! Revisions that delete many keys: their place in the history's index, their trims, and their watches.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_api::past::{PastAnswer, PastQuery};
use raftkv_api::protobuf::LoggedCommand;
use raftkv_api::{Expiry, Instruction, KeyRange, Order, Routine, Watch, WatchPoll};
use raftkv_base::limits::{LEAN_STORAGE_LEVEL, PEER_PROTOCOL_LEVEL};

use super::*;

const KEYS: u64 = 30_000;

/// The keys of a state, each with the revision that has written it.
type State = BTreeMap<Bytes, Revision>;

fn key(number: u64) -> Bytes {
    format!("k{number:05}").into()
}

fn routine(root: Instruction) -> Command {
    CommandKind::Routine(Routine::new(root).into()).into()
}

fn clear(start: u64, end: u64) -> Instruction {
    Instruction::Clear(KeyRange::between(key(start), key(end)))
}

fn fill(store: &mut Store) {
    let puts = Vec::from_iter((0..KEYS).map(|number| Action::put(key(number), "v")));
    puts.chunks(3000).for_each(|some| drop(store.apply(&doing(some.to_vec()))));
}

/// Its last revision has deleted all keys.
fn emptied(level: u32) -> Store {
    let mut store = Store::new();
    store.on_level(level);
    fill(&mut store);
    store.apply(&routine(clear(0, KEYS)));
    store
}

/// Applies `command` like a node, which frees the memory of a trim later.
fn begin(store: &mut Store, command: CommandKind) {
    store.apply_all(&[LoggedCommand::from(Command::from(command))], None);
}

fn current_state(store: &Store) -> State {
    let frozen = store.freeze();
    frozen.records_after(None).map(|record| (Bytes::copy_from_slice(record.key()), record.mod_revision())).collect()
}

fn assert_shows(store: &Store, at: Revision, expected: &State, range: &KeyRange) {
    for order in [Order::Ascending, Order::Descending] {
        let mut scan = Scan::keys(range.clone());
        scan.order = order;
        let pairs = pages(store, &scan, at).into_iter().flat_map(|page| page.pairs);
        let mut found = Vec::from_iter(pairs.map(|(key, found)| (key, found.mod_revision)));
        if order == Order::Descending {
            found.reverse();
        }
        let expected = expected.range::<[u8], _>(range.bounds()).map(|(key, revision)| (key.clone(), *revision));
        assert!(found.into_iter().eq(expected), "{range:?} at {at}, {order:?}");
    }
}

/// The revisions that `raftkv history` shows for a key, the newest first.
fn history_of(store: &Store, key: Bytes) -> Vec<Revision> {
    let Ok(PastAnswer::Versions(page)) = store.view().query_past(&PastQuery::Versions { key, until: None }, 0) else {
        panic!("the current revision is readable")
    };
    page.versions.iter().map(|version| version.revision).collect()
}

#[test]
fn a_large_delete_needs_few_entries_in_the_index_also_after_a_snapshot() {
    let store = emptied(PEER_PROTOCOL_LEVEL);
    for store in [&reloaded(&store), &store] {
        assert_eq!(store.view().history().unwrap().index_size(), (4096, 1));
    }
}

#[test]
fn overlapping_large_deletes_keep_each_past_state_readable() {
    let (random, mut store) = (&mut Random::new(1), Store::new());
    store.on_level(PEER_PROTOCOL_LEVEL);
    let mut states = Vec::new();
    for (start, end) in [(0, KEYS), (5_000, 21_000), (10_000, KEYS)] {
        fill(&mut store);
        states.push((store.view().revision(), current_state(&store)));
        let put_keys = [key(start + 7), format!("k{:05}x", start + 9).into(), key(end - 9)];
        let puts = put_keys.map(|key| Instruction::Put { key, value: "new".into(), expiry: Expiry::Never });
        store.apply(&routine(Instruction::all([clear(start, end)].into_iter().chain(puts).collect())));
        let state = current_state(&store);
        assert_eq!(state.range(key(start)..key(end)).count(), 3, "only the three puts are left");
        states.push((store.view().revision(), state));
    }
    assert_eq!(store.view().history().unwrap().index_size().1, 3);
    for store in [&reloaded(&store), &store] {
        for (at, state) in &states {
            let start = random.below(KEYS);
            assert_shows(store, *at, state, &KeyRange::default());
            assert_shows(store, *at, state, &KeyRange::between(key(start), key(start + 100)));
        }
        let deletes = [5, 3, 1].map(|position| states[position].0);
        let shown = history_of(store, key(20_000));
        assert_eq!((shown.len(), [shown[0], shown[2], shown[4]]), (6, deletes));
        let history = store.view().history().unwrap();
        let was_absent = |since| history.was_absent_since(&key(25_000), since);
        assert_eq!([deletes[0].prev(), deletes[0]].map(was_absent), [false, true]);
    }
}

#[test]
fn a_large_trim_takes_effect_at_once_and_frees_its_memory_in_steps() {
    let (mut store, mut control) = (emptied(PEER_PROTOCOL_LEVEL), emptied(PEER_PROTOCOL_LEVEL));
    let trim = CommandKind::Trim { oldest: store.view().revision() };
    control.apply(&trim.clone().into());
    begin(&mut store, trim);
    assert!(store.is_settled() && !control.has_unfreed_history());

    let mut steps = 0;
    while store.has_unfreed_history() {
        // The first keys have entries in the index, and the last keys lie in a sorted run.
        for number in [steps, KEYS - 1 - steps] {
            assert_eq!(history_of(&store, key(number)), []);
            for store in [&mut store, &mut control] {
                begin(store, CommandKind::Transaction(Transaction::new().then(Action::put(key(number), "v")).into()));
                begin(store, CommandKind::Transaction(Transaction::new().then(Action::delete(key(number))).into()));
            }
        }
        assert_eq!(items(&store), items(&control));
        store.free_trimmed();
        steps += 1;
    }
    assert!(steps >= 2 * KEYS / 4096, "{steps} steps");
    assert_eq!(store.view().history().unwrap().index_size(), (2 * steps as usize, 0));
    assert_eq!(store.view().digest(), control.view().digest());
    assert_eq!(history_of(&store, key(0)), history_of(&control, key(0)));
}

#[test]
fn a_large_trim_frees_everything_before_the_next_entry_in_tight_memory_and_at_old_levels() {
    for (level, allowance_bytes) in [(PEER_PROTOCOL_LEVEL, 1 << 20), (LEAN_STORAGE_LEVEL - 1, 1 << 30)] {
        let mut store = emptied(level);
        store.allow_deletes(allowance_bytes, 0);
        let oldest = store.view().revision();
        begin(&mut store, CommandKind::Trim { oldest });
        assert!(!store.is_settled());
        store.settle();
        assert!(!store.has_unfreed_history());
        assert_eq!(store.view().history().unwrap().index_size(), (0, 0));
    }
}

#[test]
fn a_watch_of_a_few_keys_skips_the_other_keys_of_a_large_delete() {
    let mut store = emptied(PEER_PROTOCOL_LEVEL);
    let deleted_at = store.view().revision();
    store.apply(&put(key(15_001).to_vec(), "again"));
    let poll =
        WatchPoll::from_watch(Watch::range(KeyRange::between(key(15_000), key(15_002))).from_revision(deleted_at));
    let mut visits = 0;
    let page = store.view().changes(&poll, &mut visits).unwrap();
    let changes = Vec::from_iter(page.changes.into_iter().map(|change| (change.revision, change.key)));
    assert_eq!(changes, [(deleted_at, key(15_000)), (deleted_at, key(15_001)), (deleted_at.next(), key(15_001))]);
    assert!(visits < 200, "{visits} visits");
}

#[test]
fn a_discarded_store_is_freed_by_its_frozen_copy() {
    let store = emptied(PEER_PROTOCOL_LEVEL);
    let copies = store.view().count_copy();
    let mut frozen = store.into_frozen();
    let holders = std::sync::Arc::strong_count(&copies);
    assert!(!frozen.free_some(1));
    // The store itself is one of the holders, and the copy of the history's blocks is another.
    assert_eq!(std::sync::Arc::strong_count(&copies), holders - 2);
}
