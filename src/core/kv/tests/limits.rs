//! Transactions, scans and trims do a bounded amount of work.

use raftkv_api::{Attribute, Comparison, Instruction, KeyRange, Routine, RoutineCondition};
use raftkv_base::limits::{TRANSACTION_KEYS_MAX, TRANSACTION_REPLACED_BYTES_MAX, VALUE_BYTES_MAX};

use super::*;
use crate::limits::TRIM_VERSIONS_MAX;
use crate::{RoutineError, TransactionError};

fn key(number: usize) -> String {
    format!("k{number:05}")
}

fn filled(keys: usize, value_bytes: usize) -> Store {
    let mut store = store();
    (0..keys).for_each(|number| drop(store.apply(&put(key(number), vec![b'v'; value_bytes]))));
    store
}

fn delete_all() -> Action {
    Action::DeleteRange(KeyRange::default())
}

#[track_caller]
fn assert_refused(store: &mut Store, command: &Command, refusal: TransactionError) {
    let before = store.view().digest();
    assert_eq!((store.apply(command), store.view().digest()), (CommandResult::Refused(refusal.into()), before));
}

#[test]
fn a_range_with_too_many_keys_is_refused_whole() {
    let mut store = filled(TRANSACTION_KEYS_MAX + 1, 1);
    assert_refused(&mut store, &doing([delete_all()]), TransactionError::TooManyKeys);
    store.apply(&doing([Action::delete(key(0))]));
    assert_refused(&mut store, &doing([delete_all(), Action::put("a", "1")]), TransactionError::TooManyKeys);
    store.apply(&doing([delete_all()]));
    assert!(store.view().is_empty());
}

#[test]
fn a_transaction_reads_and_replaces_a_bounded_number_of_bytes() {
    let mut store = filled(TRANSACTION_REPLACED_BYTES_MAX / VALUE_BYTES_MAX + 1, VALUE_BYTES_MAX);
    let reads = doing([Action::put("a", "1"), Action::get(key(0)), Action::get(key(1))]);
    assert_refused(&mut store, &reads, TransactionError::ReadsTooMuch);
    assert_refused(&mut store, &doing([delete_all()]), TransactionError::ReplacesTooMuch);
}

#[test]
fn the_pages_of_a_past_revision_cover_its_keys_in_both_orders() {
    let mut store = filled(20_000, 1);
    for number in (0..20_000).step_by(3) {
        store.apply(&doing([Action::delete(key(number)), Action::put(key(number + 1), "new")]));
    }
    let (scan, at) = (Scan::pairs(KeyRange::between(key(10), key(19_990))), Revision(9000));
    let pairs = |scan: &Scan| {
        let pairs = pages(&store, scan, at).into_iter().flat_map(|page| page.pairs);
        pairs.map(|(key, found)| String::from_utf8([&key[..], &found.value].concat()).unwrap())
    };
    let expected = || (10..9000).map(|number| key(number) + "v");
    assert!(pairs(&scan).eq(expected()));
    let descending = scan.descending();
    assert!(pairs(&descending).eq(expected().rev()));
    assert_eq!(pages(&store, &descending, at)[0].count, 0, "a page visits a bounded number of keys");
    assert!(pairs(&descending.limit(5000)).eq(expected().rev().take(5000)));
}

#[test]
fn a_read_of_an_old_version_takes_few_steps() {
    let mut store = store();
    (1..=5000).for_each(|number| drop(store.apply(&put("k", number.to_string()))));
    store.apply(&CommandKind::Trim { oldest: Revision(100) }.into());
    for at in 100..=5000 {
        let (view, mut steps) = (store.view(), 0);
        let found = view.history().unwrap().record_at(b"k", view.get(b"k"), Revision(at), &mut steps);
        assert!(
            found.unwrap().record.stored_parts().value == at.to_string().as_bytes() && steps < 32,
            "{found:?} after {steps} steps"
        );
    }
}

#[test]
fn trims_reach_the_budget_of_bytes_and_of_time_in_bounded_steps() {
    let mut store = store();
    for revision in 1..=30_000 {
        store.on_time(revision);
        store.apply(&put("k", "v"));
    }
    let mut trim = |bytes_max, expired_ms| {
        while let Some(oldest) =
            store.view().history().unwrap().trim_for(crate::HistoryLimits::plain(bytes_max), expired_ms, Revision::ZERO)
        {
            assert!(oldest.0 - store.view().oldest_revision().0 <= TRIM_VERSIONS_MAX as u64 + 1);
            store.apply(&CommandKind::Trim { oldest }.into());
        }
        (store.view().oldest_revision().0, store.view().history().unwrap().bytes())
    };
    assert_eq!(trim(u64::MAX, 999).0, 0);
    assert_eq!(trim(u64::MAX, 2500).0, 1999);
    assert!((98_000..=100_000).contains(&trim(100_000, 0).1));
    assert_eq!(trim(0, 0), (30_000, 0));
}

#[test]
fn the_ranges_of_a_routine_share_one_limit() {
    let condition =
        RoutineCondition::Each { range: KeyRange::default(), how: Comparison::Equal, attribute: Attribute::Version(1) };
    let compare = Instruction::If { conditions: vec![condition], then: vec![], otherwise: vec![] };
    let scan = Instruction::Scan { scan: Box::default(), at: None };
    let run = |then: Vec<Instruction>| {
        let routine = Routine::new(Instruction::If { conditions: vec![], then, otherwise: vec![] });
        match filled(TRANSACTION_KEYS_MAX / 2 + 1, 1).apply(&CommandKind::Routine(routine.into()).into()) {
            CommandResult::Routine(result) => result.err().map(|error| *error),
            other => panic!("{other:?}"),
        }
    };
    for range in [compare.clone(), scan, Instruction::DeleteRange(KeyRange::default())] {
        assert_eq!(run(vec![range.clone()]), None);
        assert_eq!(run(vec![compare.clone(), range]), Some(RoutineError::Transaction(TransactionError::TooManyKeys)));
    }
}
